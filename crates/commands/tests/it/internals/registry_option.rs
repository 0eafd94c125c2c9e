use ottla_commands::internals::is_loopback;

#[test]
fn only_localhost_and_loopback_addresses_are_local() {
    for local in ["localhost:9092", "127.0.0.2:1", "[::1]:9092", "SSL://LOCALHOST:1", "[::ffff:127.0.0.1]:1"]
    {
        assert!(is_loopback(local), "{local}");
    }
    for remote in ["localhost.example.com:9092", "10.0.0.1:9092", "127.0.0.1.example.com:1", "[::2]:1", ""] {
        assert!(!is_loopback(remote), "{remote}");
    }
}
