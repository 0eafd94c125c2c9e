//! Samples for client telemetry. Neither broker has a receiver for the metrics, so their content is not compared.

use anyhow::Result;
use ottla_model::Uuid;
use ottla_protocol::ApiKey::{GetTelemetrySubscriptions, PushTelemetry};
use ottla_record::crc::crc32c;
use serde_json::{Value, json};

use super::Sample;
use crate::differential::codec;
use crate::differential::outcome::ALL_FIELDS;
use crate::differential::session::Session;

/// Sets `{instance}` to a new id. Its halves are equal, so that it does not change the subscription id.
fn instance(session: &mut Session) -> Result<()> {
    let half = u128::from(fastrand::u64(1..));
    session.variables.insert("{instance}", json!(Uuid::from_u128(half << 64 | half).to_string()));
    Ok(())
}

/// Fetches the subscription of `{instance}`.
fn subscribed(session: &mut Session) -> Result<()> {
    session.call(GetTelemetrySubscriptions, subscription()).map(drop)
}

fn subscription() -> Value {
    json!({"ClientInstanceId": "{instance}"})
}

fn push() -> Value {
    // The shared subscription has no metrics, and this interval.
    let id = crc32c(b"[]50000") as i32;
    let metrics = codec::hex(b"\x0a\0");
    json!({"ClientInstanceId": "{instance}", "SubscriptionId": id, "CompressionType": 0, "Metrics": metrics})
}

/// Returns the samples without effects, which another principal would read in the authorization matrix.
pub fn plain() -> [Sample; 2] {
    [
        Sample::new(GetTelemetrySubscriptions, &[instance], subscription()),
        Sample::new(PushTelemetry, &[instance], push()),
    ]
}

pub fn samples() -> Vec<Sample> {
    let with_next = |sample: Sample| {
        sample.effect(GetTelemetrySubscriptions, subscription(), ALL_FIELDS).effect(
            PushTelemetry,
            push(),
            &[],
        )
    };
    // Not mutations: their unknown instance id would be used twice, and its state would depend on the earlier cases.
    let changes = [
        ("Terminating", json!(false)),
        ("Terminating", json!(true)),
        ("SubscriptionId", json!(1)),
        ("CompressionType", json!(5)),
    ];
    let cases = changes.map(|(field, value)| {
        let (name, mut request) = (format!("{field}={value}"), push());
        request[field] = value;
        (name, request)
    });
    let after_subscription =
        Sample::listed(PushTelemetry, &[instance, subscribed], cases).label("subscribed");
    plain().into_iter().chain([after_subscription]).map(with_next).collect()
}
