//! Tests of the programs `hutong-bench` and `hutong-compare`.

mod bench;
mod render;
