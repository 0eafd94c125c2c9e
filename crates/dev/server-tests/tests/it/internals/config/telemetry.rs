use ottla_server::internals::metrics_url;

#[test]
fn url_without_a_path_gets_the_path_for_metrics() {
    for (text, expected) in [
        ("http://c:4318", "http://c:4318/v1/metrics"),
        ("https://[::1]/?a=b", "https://[::1]/v1/metrics?a=b"),
        ("http://c/api/v1/otlp/v1/metrics", "http://c/api/v1/otlp/v1/metrics"),
    ] {
        assert_eq!(metrics_url(text).unwrap(), expected);
    }
    for text in ["c:4318", "grpc://c:4317", "http://", "http://:1", "http://c:99999", "http://u:p@c", "/v1"] {
        assert!(metrics_url(text).is_err(), "{text}");
    }
}
