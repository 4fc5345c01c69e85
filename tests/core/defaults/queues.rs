//! Tests of what a queue without settings delivers and keeps.
