//! The encoding of settings in commands and snapshots.

use std::collections::BTreeMap;

use crate::metadata::settings::setting::{
    LONG_VALUE_BYTES_MAX, SETTING_NAME_BYTES_MAX, SETTINGS_MAX,
};
use hutong_protocol::model::codec::{DecodeError, Reader, put_list, put_text};

/// Reads settings. Their names must be in strictly ascending order, so that equal settings have
/// equal bytes.
pub(super) fn read_settings(
    reader: &mut Reader<'_>,
) -> Result<BTreeMap<String, String>, DecodeError> {
    let mut settings = BTreeMap::new();
    for _ in 0..reader.count("settings", SETTINGS_MAX)? {
        let name = reader.text(SETTING_NAME_BYTES_MAX)?;
        let value = reader.text(LONG_VALUE_BYTES_MAX)?;
        if settings.last_key_value().is_some_and(|(last, _): (&String, _)| **last >= *name) {
            return Err(DecodeError::Inconsistent(format!("setting {name} is out of order")));
        }
        settings.insert(name.to_owned(), value.to_owned());
    }
    Ok(settings)
}

/// Appends settings and their values.
pub(super) fn put_settings(out: &mut Vec<u8>, settings: &BTreeMap<String, String>) {
    put_list(out, settings, |out, (name, value)| {
        put_text(out, name);
        put_text(out, value);
    });
}
