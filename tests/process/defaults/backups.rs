//! Tests of backups that lack records or wait.
