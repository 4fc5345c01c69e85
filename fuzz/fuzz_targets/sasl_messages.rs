//! See `hutong_fuzz::sasl_messages`.
#![no_main]

libfuzzer_sys::fuzz_target!(|data: &[u8]| hutong_fuzz::sasl_messages(data));
