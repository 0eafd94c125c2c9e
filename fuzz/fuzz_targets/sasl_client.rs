//! Runs the checks in `crates/dev/fuzz-targets/src/sasl_client.rs`.

#![no_main]

libfuzzer_sys::fuzz_target!(|input: &[u8]| ottla_fuzz_targets::SASL_CLIENT.run(input));
