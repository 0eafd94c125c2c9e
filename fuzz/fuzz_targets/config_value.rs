//! Runs the checks in `crates/dev/fuzz-targets/src/config_value.rs`.

#![no_main]

libfuzzer_sys::fuzz_target!(|input: &[u8]| ottla_fuzz_targets::CONFIG_VALUE.run(input));
