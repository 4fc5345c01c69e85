//! A deleted topic stays in the trash, and comes back whole.
