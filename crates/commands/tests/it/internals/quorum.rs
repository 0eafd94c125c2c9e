use ottla_client::admin::VoterEndpoint;
use ottla_commands::internals::endpoint;

#[test]
fn endpoint_needs_a_listener_a_host_and_a_port() {
    let at = |listener: &str, host: &str, port| VoterEndpoint {
        listener: listener.into(),
        host: host.into(),
        port,
    };
    assert_eq!(endpoint("CONTROLLER://a:9093"), Ok(at("CONTROLLER", "a", 9093)));
    assert_eq!(endpoint("C://[::1]:1"), Ok(at("C", "::1", 1)));
    for wrong in ["a:9093", "://a:1", "C://a", "C://:1", "C://a:0", "C://a:x"] {
        assert!(endpoint(wrong).is_err(), "{wrong}");
    }
}
