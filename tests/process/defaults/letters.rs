//! Tests of dead letters of a worker without settings.
