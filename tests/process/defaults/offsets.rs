//! Tests of where consumer groups go on.
