//! Tests that nothing is lost or leaked under the default settings.

mod ages;
mod letters;
mod offsets;
mod queues;
mod settings;
