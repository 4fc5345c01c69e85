//! See `hutong_fuzz::json_schema`.
#![no_main]

libfuzzer_sys::fuzz_target!(|data: &[u8]| hutong_fuzz::json_schema(data));
