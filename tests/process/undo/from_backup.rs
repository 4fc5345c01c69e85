//! Chosen topics come back from a backup into a running cluster.
