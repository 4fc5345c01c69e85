//! Tests of where consumer groups go on, and for how long.
