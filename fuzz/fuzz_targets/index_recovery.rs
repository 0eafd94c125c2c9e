//! Runs the checks in `crates/dev/fuzz-targets/src/index_recovery.rs`.

#![no_main]

libfuzzer_sys::fuzz_target!(|input: &[u8]| ottla_fuzz_targets::INDEX_RECOVERY.run(input));
