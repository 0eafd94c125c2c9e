use ottla_model::ErrorCode;
use ottla_server::internals::{labelled, put};

fn field(number: u32, parts: &[&[u8]]) -> Vec<u8> {
    let mut message = Vec::new();
    put(&mut message, number, &parts.concat());
    message
}

fn attribute(key: &str, text: &str) -> Vec<u8> {
    field(1, &[&field(1, &[key.as_bytes()]), &field(2, &[&field(1, &[text.as_bytes()])])])
}

fn label(metrics: &[u8]) -> Result<Vec<u8>, ErrorCode> {
    labelled(metrics, &[("client_id", "app".into())], 200)
}

#[test]
fn label_replaces_the_attribute_of_the_client_however_it_is_encoded() {
    let (own, scope) = (attribute("group_id", "g"), field(2, &[b"metrics"]));
    let two_keys = field(1, &[&field(1, &[b"harmless"]), &field(1, &[b"client_id"])]);
    let first = field(1, &[&attribute("client_id", "forged"), &own, &two_keys]);
    let second = field(1, &[&attribute("Client.Id", "forged"), b"\x10\x05"]);
    let expected = field(1, &[&field(1, &[&attribute("client_id", "app"), &own]), &scope]);
    assert_eq!(label(&field(1, &[&first, &scope, &second])), Ok(expected));
}

#[test]
fn entries_with_equal_resources_are_merged_and_the_others_are_limited() {
    let scope = field(2, &[b"m"]);
    let expected = field(1, &[&field(1, &[&attribute("client_id", "app")]), &scope.repeat(20)]);
    assert_eq!(label(&field(1, &[&scope]).repeat(20)), Ok(expected));
    let pair = [field(1, &[&scope]), field(1, &[&scope, &field(3, &[b"u"])])].concat();
    assert_eq!(label(&pair.repeat(10)), Err(ErrorCode::TelemetryTooLarge));
}

#[test]
fn malformed_metrics_are_rejected() {
    for metrics in [&b"\x0a\x05ab"[..], b"\x0a", b"\x0b", b"\x00", b"\x0a\x03\x0a\x01\x0a", b"\x09abc"] {
        assert_eq!(label(metrics), Err(ErrorCode::InvalidRecord), "{metrics:?}");
    }
}
