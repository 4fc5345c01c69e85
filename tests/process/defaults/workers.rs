//! Tests of what workers and pipes count as done, and what they show.
