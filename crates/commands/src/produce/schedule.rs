//! `ottla produce --deliver-at`: the delivery time, and the check that the topic honours it.

use std::time::Duration;

use anyhow::{Result, anyhow, bail};
use ottla_admin::delivery::{self, Timing};
use ottla_admin::utc::Timestamp;
use ottla_admin::{quantity, units};
use ottla_client::Client;
use ottla_client::metadata::Metadata;
use ottla_model::Millis;

use crate::exit::with_hint;

/// How long the check waits for each replica's broker, which may be down.
const REPLICA_TIMEOUT: Duration = Duration::from_secs(2);
/// A time that is further in the past is probably a mistake.
const PAST_MS_MAX: i64 = 60_000;

/// Parses a time from now, such as `+10m`, or any [`Timestamp`].
pub fn parse(text: &str) -> Result<Millis, String> {
    let time = match text.strip_prefix('+') {
        Some(period) => Millis(Timestamp::now().0) + quantity::period(period)?.as_millis() as i64,
        None => {
            Millis(text.parse::<Timestamp>().map_err(|error| format!("{error}; a time from now is +10m"))?.0)
        }
    };
    Ok(time.max(Millis(0)))
}

/// Fails unless the topic is scheduled, on brokers that support that. One that does not exist would be created without
/// a schedule.
pub async fn check(client: &Client, metadata: &Metadata, topic: &str, time: Millis) -> Result<()> {
    let timing = match metadata.partition(topic, 0) {
        Some(_) => delivery::timing(client, topic, client.api_timeout()).await?,
        None => Timing::Immediate,
    };
    let (name, replicas) = (topic.escape_debug(), Vec::from_iter(delivery::replicas(metadata, topic)));
    if timing != Timing::Scheduled {
        let error = anyhow!("topic {name} is not scheduled, and would ignore --deliver-at; nothing was sent");
        return Err(with_hint(
            error,
            "the topic needs the config delivery.mode=scheduled, and brokers that all support it",
        ));
    } else if let Some(id) = delivery::unsupporting(client, &replicas, REPLICA_TIMEOUT).await.first() {
        bail!(
            "broker {id} has a replica of {name}, but does not support delays and would deliver at once; nothing was sent"
        );
    }
    if let past_ms @ PAST_MS_MAX.. = Millis(Timestamp::now().0) - time {
        let past = units::period(past_ms);
        warning!(
            "--deliver-at is {past} in the past: the records are due at once, and retention counts from that time"
        );
    }
    Ok(())
}
