//! Tests that nothing is lost or leaked under the default settings.

mod ages;
mod backups;
mod exposure;
mod letters;
mod mirror_rights;
mod offsets;
mod queues;
mod settings;
mod workers;
