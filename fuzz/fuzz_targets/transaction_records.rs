//! See `hutong_fuzz::transaction_records`.
#![no_main]

libfuzzer_sys::fuzz_target!(|data: &[u8]| hutong_fuzz::transaction_records(data));
