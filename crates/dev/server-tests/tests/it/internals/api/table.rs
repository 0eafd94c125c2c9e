use ottla_protocol::{ApiKey, Listener, PrivateKey, RequestKey};
use ottla_server::api::limits::{Limits, Placement};
use ottla_server::api::{Acl, required_acl};
use ottla_server::internals::{ANY_SIZE, Api, MIB, Route, row};

fn rows() -> impl Iterator<Item = (RequestKey, &'static Api)> {
    RequestKey::all().filter_map(|key| Some((key, row(key)?)))
}

#[test]
fn routes_agree_with_the_listeners_and_forwarding_of_the_protocol() {
    for (key, api) in rows() {
        for listener in [Listener::Broker, Listener::Controller] {
            assert!(
                api.route(listener).is_none() || key.kafka().is_none_or(|key| key.is_served_on(listener)),
                "{key:?} on {listener:?}"
            );
        }
        if api.on_broker == Some(Route::Forward) {
            assert!(
                key.kafka().is_some_and(ApiKey::is_forwarded) && api.on_controller == Some(Route::Local),
                "{key:?}"
            );
        }
    }
}

/// Formats a number with a comma between the groups of three digits.
fn grouped(number: usize) -> String {
    match number / 1000 {
        0 => number.to_string(),
        thousands => format!("{},{:03}", grouped(thousands), number % 1000),
    }
}

#[test]
fn documentation_states_the_limits_of_every_api() {
    let line = |(key, api): (RequestKey, &Api)| {
        let Limits { entries_max, bytes_max, placement } = api.limits;
        let bytes = if bytes_max == ANY_SIZE { "any".to_owned() } else { (bytes_max / MIB).to_string() };
        let thread = if placement == Placement::Inline { "inline" } else { "offloaded" };
        format!("| {} | {} | {bytes} | {thread} |\n", key.name(), grouped(entries_max))
    };
    let table = format!("|---|--:|--:|---|\n{}\n", rows().map(line).collect::<String>());
    assert!(
        include_str!("../../../../../../../docs/api-limits.md").contains(&table),
        "docs/api-limits.md must have:\n{table}"
    );
}

#[test]
fn forwarded_requests_are_offloaded_and_fit_into_an_envelope() {
    let envelope = row(ApiKey::Envelope.into()).unwrap().limits;
    for (key, api) in rows().filter(|(_, api)| api.on_broker == Some(Route::Forward)) {
        let Limits { bytes_max, placement, .. } = api.limits;
        assert!(placement == Placement::Offloaded && bytes_max < envelope.bytes_max, "{key:?}");
    }
}

#[test]
fn only_the_apis_that_apache_kafka_leaves_open_need_no_acl() {
    let open = |listener| {
        let is_open = |key: &RequestKey| required_acl(*key, listener) == Some(Acl::Open);
        RequestKey::all().filter(is_open).collect::<Vec<_>>()
    };
    let mut expected = vec![
        ApiKey::SaslHandshake,
        ApiKey::ApiVersions,
        ApiKey::SaslAuthenticate,
        ApiKey::DescribeCluster,
        ApiKey::GetTelemetrySubscriptions,
        ApiKey::PushTelemetry,
    ];
    let mut on_broker = open(Listener::Broker);
    assert_eq!(on_broker.pop(), Some(PrivateKey::CallerAddress.into()), "its proof authorizes it");
    assert_eq!(on_broker, expected);
    expected
        .retain(|key| *key != ApiKey::DescribeCluster && required_acl(*key, Listener::Controller).is_some());
    assert_eq!(open(Listener::Controller), expected);
    for (key, api) in rows().filter(|(_, api)| api.acls.0 == Acl::Owner || api.acls.1 == Acl::Owner) {
        assert!(key.name().ends_with("DelegationToken"), "{key:?} has {:?}", api.acls);
    }
}
