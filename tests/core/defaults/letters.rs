//! Tests of the dead letters of queues without settings.
