//! Tests of where settings come from, and what a reset of them may do.
