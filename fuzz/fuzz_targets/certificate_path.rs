//! Runs the checks in `crates/dev/fuzz-targets/src/certificate_path.rs`.

#![no_main]

libfuzzer_sys::fuzz_target!(|input: &[u8]| ottla_fuzz_targets::CERTIFICATE_PATH.run(input));
