//! Tests of retention with a wrong clock, old timestamps and restores.
