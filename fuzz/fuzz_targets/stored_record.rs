//! Runs the checks in `crates/dev/fuzz-targets/src/stored_record.rs`.

#![no_main]

libfuzzer_sys::fuzz_target!(|input: &[u8]| ottla_fuzz_targets::STORED_RECORD.run(input));
