//! The first settings of the cluster: from the file, the environment and `--set`. A later one of
//! these beats an earlier one.

use std::ffi::OsString;

use super::checks::ConfigError;
pub use hutong_core::metadata::settings::first_settings::{FirstSettings, instead};
use hutong_core::metadata::settings::first_settings::{check, cure, exists};
use hutong_protocol::model::units;

/// The start of a variable's name. The rest is the setting's name, with `_` for each dot.
const VARIABLE_PREFIX: &str = "HUTONG_SET_";

/// A setting's name with Kafka's dots.
pub(super) fn dotted(name: &str) -> String {
    name.replace(['_', '-'], ".")
}

/// Whether a name is that of a setting which a node may be started with.
pub(super) fn is_known(name: &str) -> bool {
    exists(name) && instead(name).is_none()
}

/// Advice on which setting to use in place of a name that isn't supported.
pub(super) fn cure_for(name: &str) -> Option<String> {
    instead(name).map(str::to_owned).or_else(|| cure(name))
}

/// Adds the settings of the environment and of the options to those of the file.
pub(super) fn add(
    settings: &mut FirstSettings,
    environment: impl Iterator<Item = (OsString, OsString)>,
    options: &[String],
) -> Result<(), ConfigError> {
    let mut put = |source: &str, name: &str, value: &str| {
        let wrong = |why: String| ConfigError::Invalid(format!("{source} can't be used: {why}"));
        let name = dotted(&name.to_lowercase());
        if !is_known(&name) {
            let cure = cure_for(&name).unwrap_or("'hutong cluster config list' shows all.".into());
            return Err(wrong(format!("the cluster has no setting {name:?}; {cure}")));
        }
        let value = units::setting(&name, value).map_err(wrong)?;
        settings.insert(name, value);
        Ok(())
    };
    for (variable, value) in environment {
        let variable = variable.to_string_lossy();
        let value = value.to_string_lossy();
        // An empty variable is ignored, since a template leaves one when its own variable wasn't
        // set.
        if let Some(name) = variable.strip_prefix(VARIABLE_PREFIX).filter(|_| !value.is_empty()) {
            put(&variable, name, &value)?;
        }
    }
    options.iter().try_for_each(|option| match option.split_once('=') {
        Some((name, value)) => put("--set", name, value),
        None => Err(ConfigError::Invalid(format!("--set takes KEY=VALUE, and not {option:?}."))),
    })
}

/// Checks the cluster settings with which a new cluster is to begin, and fails if the cluster would
/// refuse any of them.
pub(super) fn checked(settings: FirstSettings) -> Result<FirstSettings, ConfigError> {
    check(&settings).map(|()| settings).map_err(|why| ConfigError::Invalid(format!("{why}.")))
}
