//! See `hutong_fuzz::registry_records`.
#![no_main]

libfuzzer_sys::fuzz_target!(|data: &[u8]| hutong_fuzz::registry_records(data));
