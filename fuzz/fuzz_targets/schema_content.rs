//! See `hutong_fuzz::schema_content`.
#![no_main]

libfuzzer_sys::fuzz_target!(|data: &[u8]| hutong_fuzz::schema_content(data));
