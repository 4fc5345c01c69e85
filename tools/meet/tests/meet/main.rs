//! Tests of `hutong-meet`, as a library and as a program.

mod process;
mod talk;
