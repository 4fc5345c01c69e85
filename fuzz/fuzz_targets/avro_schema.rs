//! See `hutong_fuzz::avro_schema`.
#![no_main]

libfuzzer_sys::fuzz_target!(|data: &[u8]| hutong_fuzz::avro_schema(data));
