//! Runs the checks in `crates/dev/fuzz-targets/src/schemas.rs`.

#![no_main]

libfuzzer_sys::fuzz_target!(|input: &[u8]| ottla_fuzz_targets::SCHEMAS.run(input));
