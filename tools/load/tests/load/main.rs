//! Tests of `hutong-load` as a program, against its sink and against a real broker.

mod common;
mod failures;
mod logins;
mod transactional;
mod workloads;
