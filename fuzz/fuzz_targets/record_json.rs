//! Runs the checks in `crates/dev/fuzz-targets/src/record_json.rs`.

#![no_main]

libfuzzer_sys::fuzz_target!(|input: &[u8]| ottla_fuzz_targets::RECORD_JSON.run(input));
