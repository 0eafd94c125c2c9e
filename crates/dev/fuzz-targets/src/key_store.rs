//! Parses arbitrary bytes as a JKS, PKCS12 or PEM store, and as a peer's certificate.
//!
//! The store is read with and without its password, because the integrity check would stop nearly every mutation. A
//! password may reveal more keys but never fewer, and an error is one line.

use ottla_tls::{inspect_store, subject_name};

/// The password of the seeds and of their keys.
const PASSWORD: &str = "store-secret";
/// Enough for the seeds, which were made with few iterations.
const ITERATIONS_MAX: u32 = 64;

pub fn check(input: &[u8]) {
    let [unchecked, checked] =
        [None, Some(PASSWORD)].map(|password| inspect_store(input, password, PASSWORD, ITERATIONS_MAX));
    for error in [&unchecked, &checked].into_iter().filter_map(|result| result.as_ref().err()) {
        assert!(!error.contains(char::is_control), "{error:?}");
    }
    if let (Ok(unchecked), Ok(checked)) = (&unchecked, &checked) {
        assert!(unchecked.keys <= checked.keys);
    }
    if let (Some(subject), Ok(store)) = (subject_name(input), &checked)
        && let ([certificate], [_, 0x80..=0x84, ..]) = (&store.trusted[..], input)
    {
        assert_eq!(certificate.subject, subject);
    }
}
