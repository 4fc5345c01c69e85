//! See `hutong_fuzz::protobuf_schema`.
#![no_main]

libfuzzer_sys::fuzz_target!(|data: &[u8]| hutong_fuzz::protobuf_schema(data));
