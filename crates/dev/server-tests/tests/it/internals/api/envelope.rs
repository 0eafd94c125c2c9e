use std::sync::Arc;

use bytes::Bytes;
use ottla_auth::sasl::oauthbearer::GROUPS_MAX;
use ottla_protocol::ApiKey;
use ottla_server::api::{Principal, RequestContext};
use ottla_server::internals::{address_of, principal_of, seal};

/// The expected bytes were sent by an Apache Kafka 4.4.0 broker for an unauthenticated client.
#[test]
fn principal_encoding_matches_kafka() {
    let context = RequestContext {
        api_key: ApiKey::DeleteTopics.into(),
        api_version: 6,
        correlation_id: 5,
        client_id: Some("c".into()),
        peer: "127.0.0.1:1234".parse().unwrap(),
        principal: ottla_server::api::anonymous(),
        listener: "PLAINTEXT".into(),
        security_protocol: ottla_auth::SecurityProtocol::Plaintext,
        is_forwarded: false,
        connection_id: 0,
        long_poll: None,
        meter: None,
    };
    let sealed = seal(&context, &Bytes::from_static(b"body")).unwrap();
    assert_eq!(&sealed.request_data[..], b"\0\x14\0\x06\0\0\0\x05\0\x01c\0body");
    let principal = sealed.request_principal.unwrap();
    assert_eq!(&principal[..], b"\0\0\x05User\x0aANONYMOUS\0\0");
    assert_eq!(principal_of(principal.clone()).as_ref(), Some(&*context.principal));
    assert_eq!(principal_of(principal.slice(1..)), None, "an unknown version is rejected");
    assert_eq!(principal_of(principal.slice(..9)), None);

    let alice = Principal {
        groups: Vec::new(),
        r#type: "User".into(),
        name: "alice".into(),
        token_authenticated: true,
    };
    let context = RequestContext { principal: Arc::new(alice), ..context };
    let principal = seal(&context, &Bytes::new()).unwrap().request_principal.unwrap();
    assert_eq!(&principal[..], b"\0\0\x05User\x06alice\x01\0");
    assert_eq!(principal_of(principal).as_ref(), Some(&*context.principal));
    assert_eq!(address_of(&sealed.client_host_address), Some(context.peer.ip()));

    let largest =
        Principal { groups: vec!["g".repeat(512); GROUPS_MAX], ..Principal::clone(&context.principal) };
    let context = RequestContext { principal: Arc::new(largest), ..context };
    let principal = seal(&context, &Bytes::new()).unwrap().request_principal.unwrap();
    assert_eq!(principal_of(principal).as_ref(), Some(&*context.principal));
}

#[test]
fn groups_are_read_from_tag_10000_and_the_token_in_tag_575_is_skipped() {
    let bytes = b"\0\0\x05User\x04ann\0\x02\xbf\x04\x06secret\x90\x4e\x05\x02\x04ops";
    let principal = principal_of(Bytes::from_static(bytes)).unwrap();
    assert_eq!((&*principal.name, &principal.groups[..]), ("ann", &["ops".to_owned()][..]));
    assert!(!format!("{principal:?}").contains("secret"));
}
