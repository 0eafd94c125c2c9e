//! Parses arbitrary bytes as a certificate path in DER followed by CRLs, and evaluates the name constraints, policies,
//! distribution points and lists. Signatures are not verified, because they would stop every mutation.
//!
//! A reason for rejection is one line, and a URL can go into a request line. No URL is requested.

use ottla_tls::inspect_path;

pub fn check(input: &[u8]) {
    let report = inspect_path(input);
    for reason in report.reasons {
        assert!(!reason.contains(char::is_control), "{reason:?}");
    }
    for url in report.urls {
        assert!(url.starts_with("http://") || url.starts_with("https://"), "{url:?}");
        assert!(url.bytes().all(|byte| byte.is_ascii_graphic()), "{url:?}");
    }
}
