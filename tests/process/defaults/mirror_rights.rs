//! Tests of the rights that a mirror gives and takes.
