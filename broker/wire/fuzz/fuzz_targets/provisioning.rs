//! See `tests/targets/provisioning.rs`.
#![no_main]

#[path = "../../tests/targets/provisioning.rs"]
mod target;

libfuzzer_sys::fuzz_target!(|data: &[u8]| target::run(data));
