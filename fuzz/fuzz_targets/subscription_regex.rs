//! Runs the checks in `crates/dev/fuzz-targets/src/subscription_regex.rs`.

#![no_main]

libfuzzer_sys::fuzz_target!(|input: &[u8]| ottla_fuzz_targets::SUBSCRIPTION_REGEX.run(input));
