//! Tests of options that change between two starts, and files of settings.
