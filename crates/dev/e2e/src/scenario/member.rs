//! The steps `join` and `leave`, which keep one member in a consumer, share or streams group while tools run.
//!
//! The member sends no heartbeats in between, so the node needs the session timeouts of [`CONFIGS`].

use std::net::SocketAddr;
use std::time::{Duration, Instant};

use anyhow::{Result, bail, ensure};

use crate::cluster::pause;
use crate::wire::{Body, Connection, Cursor, Header, request};

/// The configs of a node on which members get their assignments quickly, and keep them for ten minutes.
pub const CONFIGS: &str = "group.consumer.session.timeout.ms=600000
group.consumer.max.session.timeout.ms=600000
group.consumer.assignment.interval.ms=0
group.share.session.timeout.ms=600000
group.share.max.session.timeout.ms=600000
group.share.heartbeat.interval.ms=100
group.share.min.heartbeat.interval.ms=100
group.share.assignment.interval.ms=0
group.streams.session.timeout.ms=600000
group.streams.max.session.timeout.ms=600000
group.streams.initial.rebalance.delay.ms=0
group.streams.assignment.interval.ms=0
share.coordinator.state.topic.num.partitions=1";

const MEMBER_ID: &str = "member-1";
const REBALANCE_TIMEOUT_MS: i32 = 600_000;
/// A null string or array, or no tagged fields.
const NONE: u32 = 0;
/// The length of an empty array.
const EMPTY: u32 = 1;

/// Joins a group, and waits for partitions or tasks.
///
/// A streams group reads `topic` into `GROUP-by-key-repartition`, and that into `GROUP-store-changelog`.
pub fn join(address: SocketAddr, kind: &str, group: &str, topic: &str) -> Result<()> {
    let mut connection = Connection::open(address, Duration::from_secs(20))?;
    let deadline = Instant::now() + Duration::from_secs(60);
    let mut epoch = 0;
    loop {
        let is_assigned;
        (epoch, is_assigned) = heartbeat(&mut connection, kind, group, epoch, (epoch == 0).then_some(topic))?;
        if is_assigned {
            return Ok(());
        }
        ensure!(Instant::now() < deadline, "the member of {kind} group {group} gets no assignment");
        pause();
    }
}

/// Removes the member that [`join`] has added.
pub fn leave(address: SocketAddr, kind: &str, group: &str) -> Result<()> {
    heartbeat(&mut Connection::open(address, Duration::from_secs(20))?, kind, group, -1, None).map(drop)
}

/// Sends a heartbeat, with the fields of a joining member if there is a `topic`. Returns the member epoch, and whether
/// the response assigns anything.
fn heartbeat(
    connection: &mut Connection,
    kind: &str,
    group: &str,
    epoch: i32,
    topic: Option<&str>,
) -> Result<(i32, bool)> {
    let body = Body::new().compact(group).compact(MEMBER_ID).i32(epoch);
    let subscribe = |body: Body| match topic {
        Some(topic) => names(body, &[topic]),
        None => body.varint(NONE),
    };
    let (timeout, owned) = if topic.is_some() { (REBALANCE_TIMEOUT_MS, EMPTY) } else { (-1, NONE) };
    let (key, version, body) = match kind {
        // No instance id, rack or assignor.
        "consumer" => {
            (68, 0, subscribe(body.varint(NONE).varint(NONE).i32(timeout)).varint(NONE).varint(owned))
        }
        "share" => (76, 1, subscribe(body.varint(NONE))),
        "streams" => {
            let body = body.i32(0).varint(NONE).varint(NONE).i32(timeout);
            let body = match topic {
                Some(topic) => topology(body.i8(1), group, topic),
                None => body.i8(-1),
            };
            // The tasks by role, and the process. No endpoint, tags, task offsets or request to shut down.
            let body = body.varint(owned).varint(owned).varint(owned).compact("process-1");
            (88, 0, body.i8(-1).varint(NONE).varint(NONE).varint(NONE).i8(0))
        }
        _ => bail!("{kind} is not consumer, share or streams"),
    };
    let response = connection.query(&request(key, version, 1, Header::Flexible, body.varint(NONE)))?;
    let mut cursor = Cursor(&response);
    // The header's tagged fields, and the throttle time.
    cursor.take(5)?;
    let (error, message) = (cursor.i16()?, text(&mut cursor)?);
    ensure!(error == 0, "the heartbeat to {kind} group {group} fails with error {error}: {message}");
    text(&mut cursor)?;
    let (epoch, _interval_ms) = (cursor.i32()?, cursor.i32()?);
    if kind != "streams" {
        return Ok((epoch, cursor.i8()? == 1 && cursor.varint()? > 1));
    }
    // The acceptable recovery lag and the task offset interval, and then the statuses.
    cursor.take(8)?;
    for _ in 1..cursor.varint()? {
        let (_code, _detail, _tags) = (cursor.i8()?, text(&mut cursor)?, cursor.varint()?);
    }
    Ok((epoch, cursor.varint()? > 1))
}

fn topology(body: Body, group: &str, topic: &str) -> Body {
    let (repartition, changelog) =
        (format!("{group}-by-key-repartition"), format!("{group}-store-changelog"));
    // One internal topic with the default partition count, replication factor and configs.
    let internal =
        |body: Body, name: &str| body.varint(2).compact(name).i32(0).i16(0).varint(EMPTY).varint(NONE);
    // A subtopology has an id, sources, patterns, changelogs, repartition sinks and sources, and copartition groups.
    let body = names(body.i32(0).varint(3).compact("0"), &[topic]).varint(EMPTY).varint(EMPTY);
    let body = names(body, &[&repartition]).varint(EMPTY).varint(EMPTY).varint(NONE);
    let body = internal(body.compact("1").varint(EMPTY).varint(EMPTY), &changelog).varint(EMPTY);
    internal(body, &repartition).varint(EMPTY).varint(NONE).varint(NONE)
}

fn names(body: Body, names: &[&str]) -> Body {
    names.iter().fold(body.varint(names.len() as u32 + 1), |body, name| body.compact(name))
}

/// Reads a compact string, which may be null.
fn text(cursor: &mut Cursor<'_>) -> Result<String> {
    let length = cursor.varint()?.saturating_sub(1);
    Ok(String::from_utf8_lossy(cursor.take(length)?).into_owned())
}
