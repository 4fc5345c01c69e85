//! The settings that decide whether a topic can be deleted, and how long that can be undone. The
//! cluster's defaults for them have the same names.

use crate::metadata::settings::setting::{Setting, boolean, long};

pub(in crate::metadata) const TRASH_MS: &str = "hutong.trash.ms";
pub(in crate::metadata) const DELETE_ENABLE: &str = "delete.topic.enable";

/// The default of [`TRASH_MS`], which is a day.
pub(in crate::metadata) const TRASH_MS_DEFAULT: i64 = 86_400_000;

pub(in crate::metadata) const TRASH_SETTINGS: &[Setting] = &[
    long(TRASH_MS, TRASH_MS_DEFAULT, 0).about(
        "How long a deleted topic stays in the trash, from which 'hutong topic undelete' brings it \
         back, in milliseconds. With 0, a deletion is final.",
    ),
    boolean(DELETE_ENABLE, true).about("Whether clients may delete a topic, or purge it."),
];
