//! Wildcards in host names.

use ottla_tls::internals::matches;

#[test]
fn wildcard_stands_for_part_of_the_first_label_only() {
    for (pattern, host, expected) in [
        ("Broker.Example.com", "broker.example.COM", true),
        ("broker", "broker", true),
        ("broker", "broker.example.com", false),
        ("broker.example.com", "broker", false),
        ("broker.example.com\0.other", "broker.example.com", false),
        ("*.example.com", "broker.example.com", true),
        ("*.example.com", "a.broker.example.com", false),
        ("*.example.com", "example.com", false),
        ("*.kafka", "broker-0.kafka", true),
        ("broker-*.example.com", "broker-12.example.com", true),
        ("broker-*.example.com", "other-12.example.com", false),
        ("b*-*-eu.example.com", "broker-1-eu.example.com", true),
        ("b*-*-eu.example.com", "broker-eu.example.com", false),
        ("broker.*.com", "broker.example.com", false),
        ("*", "broker", false),
        ("broker*", "broker1", false),
    ] {
        assert_eq!(matches(pattern.as_bytes(), host), expected, "{pattern} for {host}");
    }
}
