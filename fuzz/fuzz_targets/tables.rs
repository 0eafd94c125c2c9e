//! Runs the checks in `crates/dev/fuzz-targets/src/tables.rs`.

#![no_main]

libfuzzer_sys::fuzz_target!(|input: &[u8]| ottla_fuzz_targets::TABLES.run(input));
