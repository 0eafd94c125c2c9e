//! Samples of the APIs for ACLs, SCRAM credentials and delegation tokens.

use ottla_model::ErrorCode;
use ottla_protocol::ApiKey::*;
use ottla_protocol::Listener;
use serde_json::{Value, json};

use super::Sample;
use crate::differential::fixtures::*;
use crate::differential::session::Step;

/// The cluster that receives the samples.
#[derive(Clone, Copy, PartialEq)]
pub enum Cluster {
    /// It has neither an authorizer nor logins, so only the requests for SCRAM credentials succeed.
    Plaintext,
    Secured,
}

pub fn samples(cluster: Cluster) -> Vec<Sample> {
    let rejected = |samples: Vec<Sample>, error| {
        let reject = |sample| {
            Sample { fixtures: vec![unknown_token], effects: Vec::new(), ..sample }.fails_with(error)
        };
        samples.into_iter().map(reject).collect()
    };
    let mut samples = match cluster {
        Cluster::Secured => [acls(), unusual_acls(), tokens(), credentials()].concat(),
        Cluster::Plaintext => [
            rejected(acls(), ErrorCode::SecurityDisabled),
            rejected(tokens(), ErrorCode::DelegationTokenRequestNotAllowed),
            credentials(),
        ]
        .concat(),
    };
    // Apache Kafka's controllers advertise these APIs, but fail every request.
    for (key, list) in [(DescribeUserScramCredentials, "Users"), (DescribeDelegationToken, "Owners")] {
        samples.iter_mut().filter(|it| it.key == key).for_each(|it| it.listener = Some(Listener::Broker));
        samples.push(
            Sample::listed(key, &[], [("empty", json!({ list: [] }))])
                .label("unserved")
                .only_on(Listener::Controller),
        );
    }
    samples
}

fn with_acls(sample: Sample) -> Sample {
    let fields = &["ResourceType", "ResourceName", "PatternType", "Host", "Operation", "PermissionType"];
    sample.effect(DescribeAcls, acl_filter(), fields)
}

/// Returns a filter for the first of the [`acl_creations`].
fn exact_filter() -> Value {
    json!({
        "ResourceTypeFilter": 2, "ResourceNameFilter": "orders", "PatternTypeFilter": 3,
        "PrincipalFilter": "User:alice", "HostFilter": "*", "Operation": 3, "PermissionType": 3,
    })
}

fn acls() -> Vec<Sample> {
    let mut second = acl_filter();
    second["ResourceNameFilter"] = json!("reports-");
    vec![
        with_acls(Sample::new(CreateAcls, &[no_acls], acl_creations())),
        Sample::new(DescribeAcls, &[alice_acls], exact_filter()),
        with_acls(Sample::new(DeleteAcls, &[alice_acls], json!({"Filters": [exact_filter(), second]}))),
    ]
}

/// Returns the values with a meaning that no mutation has.
fn unusual_acls() -> Vec<Sample> {
    let changed = |mut valid: Value, changes: &[(&str, Value)]| {
        let names: Vec<String> = changes.iter().map(|(field, value)| format!("{field}={value}")).collect();
        changes.iter().for_each(|(field, value)| valid[*field] = value.clone());
        (names.join("+").replace('"', ""), valid)
    };
    let hosts = "10.0.0.0/8 10.1.2.3/8 0.0.0.0/0 10.0.0.0/32 10.0.0.0/33 10.0.0.0/ 10.0/8 10.0.0.0/-1 010.0.0.0/08 \
                 256.0.0.0/8 2001:db8::/32 ::/0 ::1/129 ::ffff:10.0.0.0/104 [::1]/128 */8 / ::1 example.invalid";
    let mut creations: Vec<Vec<_>> = hosts.split(' ').map(|host| vec![("Host", json!(host))]).collect();
    let numbers = [("ResourceType", 1..=7), ("ResourcePatternType", 1..=2), ("PermissionType", 1..=1)];
    let numbers = numbers.into_iter().chain([("Operation", 1..=2), ("Operation", 13..=16)]);
    creations
        .extend(numbers.flat_map(|(field, values)| values.map(move |value| vec![(field, json!(value))])));
    creations.push(vec![("ResourceType", json!(4)), ("ResourceName", json!("kafka-cluster"))]);
    let creations = creations.iter().map(|changes| changed(acl_creations()["Creations"][0].take(), changes));
    let creations = creations.map(|(name, creation)| (name, json!({"Creations": [creation]})));

    let mut filters = vec![changed(acl_filter(), &[("HostFilter", json!("10.1.2.3"))])];
    for pattern in 1..=4 {
        for name in [Value::Null, json!("orders"), json!("reports-"), json!("reports-daily"), json!("*")] {
            let changes = [("PatternTypeFilter", json!(pattern)), ("ResourceNameFilter", name)];
            filters.push(changed(acl_filter(), &changes));
        }
    }
    let deletions = filters.iter().map(|(name, filter)| (name, json!({"Filters": [filter]})));
    let samples = [
        with_acls(Sample::listed(CreateAcls, &[no_acls], creations)),
        with_acls(Sample::listed(CreateAcls, &[alice_acls], [("existing", acl_creations())])).label("again"),
        Sample::listed(DeleteAcls, &[alice_acls], deletions),
        Sample::listed(DescribeAcls, &[alice_acls], filters.clone()),
    ];
    samples.map(|sample| sample.label("values")).into()
}

fn credentials() -> Vec<Sample> {
    let alter = |sample: Sample| {
        sample.effect(DescribeUserScramCredentials, json!({}), &["User", "Mechanism", "Iterations"])
    };
    let deletion = |name: &str, mechanism: i8| json!({"Name": name, "Mechanism": mechanism});
    let valid = json!({
        "Deletions": [deletion("alice", 1), deletion("bob", 2)],
        "Upsertions": [upsertion("carol", 1, 4096), upsertion("dave", 2, 8192)],
    });
    let iterations =
        [4095, 16_384, 16_385].map(|it| (it.to_string(), json!({"Upsertions": [upsertion("bob", 2, it)]})));
    let replacement =
        json!({"Deletions": [deletion("alice", 1)], "Upsertions": [upsertion("alice", 2, 4096)]});
    let cases = iterations.into_iter().chain([("replaced".to_owned(), replacement)]);
    vec![
        Sample::new(
            DescribeUserScramCredentials,
            &[scram_users],
            json!({"Users": [{"Name": "alice"}, {"Name": "bob"}]}),
        ),
        alter(Sample::new(AlterUserScramCredentials, &[scram_users], valid)),
        alter(Sample::listed(AlterUserScramCredentials, &[scram_users], cases)).label("values"),
    ]
}

fn tokens() -> Vec<Sample> {
    let change = |key, fixture: Step, request| {
        let fields =
            &["PrincipalName", "TokenRequesterPrincipalName", "ExpiryTimestamp", "MaxTimestamp", "Hmac"];
        Sample::new(key, &[fixture], request).effect(DescribeDelegationToken, json!({"Owners": null}), fields)
    };
    let owners = ["owner", "stranger"].map(|name| json!({"PrincipalType": "User", "PrincipalName": name}));
    vec![
        change(CreateDelegationToken, unknown_token, token_creation()),
        change(RenewDelegationToken, token, json!({"Hmac": "{hmac}", "RenewPeriodMs": 2 * HOUR_MS})),
        change(ExpireDelegationToken, token, json!({"Hmac": "{hmac}", "ExpiryTimePeriodMs": 2 * HOUR_MS})),
        Sample::new(DescribeDelegationToken, &[token], json!({ "Owners": owners })),
    ]
}
