use ottla_server::config::Endpoint;

#[test]
fn listener_needs_a_name_and_a_valid_address() {
    let parsed = |text: &str| Endpoint::parse(text).map(|e| (e.to_string(), e.is_wildcard()));
    assert_eq!(parsed("PLAINTEXT://:9092"), Some(("PLAINTEXT://:9092".into(), true)));
    assert_eq!(parsed(" in-side://[::1]:0"), Some(("IN-SIDE://[::1]:0".into(), false)));
    assert_eq!(parsed("A://::1:1"), Some(("A://[::1]:1".into(), false)));
    for bad in ["", "PLAINTEXT", "PLAINTEXT://x", "://x:1", "x:1", "A://x:99999", "A:// x:1", "A B://x:1"] {
        assert_eq!(parsed(bad), None, "{bad}");
    }
}
