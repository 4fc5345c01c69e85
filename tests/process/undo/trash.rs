//! The commands for the trash.
