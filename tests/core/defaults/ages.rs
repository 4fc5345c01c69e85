//! Tests of how old records count as for retention.
