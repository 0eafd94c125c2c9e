//! Runs the checks in `crates/dev/fuzz-targets/src/key_store.rs`.

#![no_main]

libfuzzer_sys::fuzz_target!(|input: &[u8]| ottla_fuzz_targets::KEY_STORE.run(input));
