//! Continuous checks of the replicas and the store.
//!
//! No log start offset may pass what its topic's retention or operator has given up. Every later offset that a replica
//! no longer has locally must be in a complete segment in the store. The metadata topic must list that segment, unless
//! it has lost records.

use std::ops::Range;
use std::sync::Arc;

use ottla_metadata::MetadataImage;
use ottla_server::node::Node;
use ottla_tier::METADATA_TOPIC;

use super::counts::Event;
use super::state::{Replica, Switch, Tiering};
use super::{RETENTION_BYTES, RETENTION_MS, TOPICS};
use crate::cluster::host::BEGIN_MS;
use crate::cluster::layout::BROKERS;
use crate::cluster::topics::{
    SIZED_TOPIC, SWITCHED_TOPIC, TIER_METADATA_PARTITIONS, TIMED_TOPIC, TRIMMED_TOPIC,
};
use crate::cluster::world::World;

/// Less than a host stays down.
pub const OBSERVE_EVERY_MS: u64 = 10;
const CHECK_STORE_EVERY_MS: u64 = 200;

pub fn observe(world: &World, state: &mut Tiering) {
    if world.now_ms.is_multiple_of(OBSERVE_EVERY_MS)
        && let Err(violation) = check(world, state)
    {
        state.history.journal.fail(violation);
    }
}

fn check(world: &World, state: &mut Tiering) -> Result<(), String> {
    state.now_ms = world.now_ms;
    for host in &world.hosts {
        state.skew_ms_max = state.skew_ms_max.max(host.skew_ms);
    }
    let nodes: Vec<_> = world.hosts.iter().map(|host| host.node()).collect();
    for (host, node) in (1..=BROKERS).zip(&nodes) {
        TOPICS.into_iter().for_each(|topic| observe_replica(state, host, node.as_deref(), topic));
    }
    let has_all_segments = follow_metadata(&nodes, state)?;
    state.has_all_segments = has_all_segments;
    observe_switch(world, &nodes, state, has_all_segments);
    let checks_store = world.now_ms.is_multiple_of(CHECK_STORE_EVERY_MS);
    if checks_store {
        state.manifests.update(&world.store)?;
    }
    for topic in TOPICS {
        // The limit of the switched topic depends on its segments.
        if has_all_segments || topic != SWITCHED_TOPIC {
            check_start(state, topic)?;
            if checks_store {
                check_store(world, state, topic)?;
            }
        }
    }
    Ok(())
}

fn observe_replica(state: &mut Tiering, host: i32, node: Option<&Node>, topic: &'static str) {
    let handle = node.and_then(|node| node.broker().partitions.by_name(topic, 0).ok());
    let Some(view) = handle.as_ref().map(|handle| handle.view()).filter(|view| !view.is_offline()) else {
        state.replicas.remove(&(host, topic));
        return;
    };
    let (log_start, local_start, log_end) =
        (view.log_start_offset().0, view.local_start_offset().0, view.log_end_offset().0);
    let before = state.replicas.insert((host, topic), Replica { log_start, local_start, log_end });
    if before.is_none_or(|before| (before.log_start, before.local_start) != (log_start, local_start)) {
        let line =
            format!("host {host}: {topic} starts at {log_start}, and has {local_start}..{log_end} locally");
        state.history.journal.note(line);
    }
    if let Some(before) = before.filter(|before| local_start > before.log_end.max(log_start)) {
        state.history.count(match host <= state.skipping_brokers && before.log_end == before.log_start {
            true => Event::RestartAtLastTiered,
            false => Event::RestartAtLocalStart,
        });
    }
    if state.host_with_other_store == Some(host)
        && before.is_some_and(|before| local_start > before.local_start.max(log_start))
    {
        let violation = format!("host {host} has another store, but deletes {topic} up to {local_start}");
        state.history.journal.fail(violation);
    }
    state
        .history
        .report_start(topic, log_start, || format!("the log start offset on host {host} is {log_start}"));
    if topic == SIZED_TOPIC {
        state.sized_end = state.sized_end.max(log_end);
    }
}

/// Returns the newest metadata image, if the controller runs.
fn newest_image(nodes: &[Option<Arc<Node>>]) -> Option<Arc<MetadataImage>> {
    nodes[BROKERS as usize].as_ref()?;
    nodes.iter().flatten().map(|node| Arc::clone(&node.image())).max_by_key(|image| image.provenance.offset)
}

/// Reads the metadata topic on its leaders. Returns whether all its committed records are now known.
fn follow_metadata(nodes: &[Option<Arc<Node>>], state: &mut Tiering) -> Result<bool, String> {
    let Some(image) = newest_image(nodes) else { return Ok(false) };
    let leader = |index| {
        let known = image.topics.by_name(METADATA_TOPIC)?.partitions.get(&index)?;
        let node = nodes.get(usize::try_from(known.leader.0 - 1).ok()?)?.as_ref()?;
        let handle = node.broker().partitions.by_name(METADATA_TOPIC, index).ok()?;
        (handle.leader_epoch() == known.leader_epoch && handle.is_high_watermark_current()).then_some(handle)
    };
    let mut has_all = true;
    for leader in (0..TIER_METADATA_PARTITIONS).map(leader) {
        let followed = leader.map_or(Ok(false), |leader| state.segments.follow(&leader, &mut state.history));
        has_all &= followed.map_err(|error| format!("{METADATA_TOPIC} is invalid: {error}"))?;
    }
    Ok(has_all)
}

pub fn is_tiered(image: &MetadataImage, topic: &str) -> bool {
    image.configs.topic(topic).get("remote.storage.enable").is_some_and(|value| &**value == "true")
}

/// Gives up the segments of the switched topic for as long as any broker may believe that tiering is off.
fn observe_switch(world: &World, nodes: &[Option<Arc<Node>>], state: &mut Tiering, has_all_segments: bool) {
    // A request that the operator has given up on may still arrive.
    let is_off = |node: &Arc<Node>| {
        let image = node.image();
        image.topics.by_name(SWITCHED_TOPIC).is_some() && !is_tiered(&image, SWITCHED_TOPIC)
    };
    let have_reached = |offset| {
        let mut running = world.hosts.iter().zip(nodes).filter(|(host, _)| host.is_up());
        running.all(|(_, node)| node.as_ref().is_some_and(|node| node.image().provenance.offset >= offset))
    };
    let was_switching = state.switch != Switch::On;
    state.switch = match state.switch {
        Switch::Requested => Switch::Requested,
        _ if nodes.iter().flatten().any(is_off) => Switch::Off,
        Switch::Off => newest_image(nodes).map_or(Switch::Off, |it| Switch::OnFrom(it.provenance.offset)),
        Switch::OnFrom(offset) if has_all_segments && have_reached(offset) => Switch::On,
        unchanged => unchanged,
    };
    if was_switching || state.switch != Switch::On {
        state.forfeited_offset =
            state.segments.of(SWITCHED_TOPIC).map(|it| it.remote.end.0).max().unwrap_or(0);
    }
}

/// Returns the offset below which the records of a topic may have been deleted by now.
pub fn deletable_offset(state: &Tiering, topic: &str) -> i64 {
    match topic {
        _ if !state.exists(topic) => i64::MAX,
        SIZED_TOPIC => {
            // A leader also counts the one batch that may be in flight.
            let end = state.sized_end.max(state.history.committed_end(topic) + 1);
            let retained = (RETENTION_BYTES as u64).div_ceil(state.sized_batch_bytes.max(1) as u64);
            (end - retained as i64).max(0)
        }
        TIMED_TOPIC => {
            let latest_clock = BEGIN_MS + state.now_ms as i64 + state.skew_ms_max;
            state.history.first_since(topic, latest_clock - RETENTION_MS).unwrap_or(i64::MAX)
        }
        TRIMMED_TOPIC => state.trimmed_offset,
        SWITCHED_TOPIC => state.forfeited_offset,
        _ => 0,
    }
}

fn check_start(state: &mut Tiering, topic: &str) -> Result<(), String> {
    let Some((start, evidence)) = state.history.take_start(topic) else { return Ok(()) };
    let deletable = deletable_offset(state, topic);
    if start > deletable {
        return Err(format!("{topic} must keep its records from offset {deletable} on, but {evidence}"));
    }
    match topic {
        SIZED_TOPIC => state.history.count(Event::SizeRetention),
        TIMED_TOPIC => state.history.count(Event::TimeRetention),
        _ => {}
    }
    Ok(())
}

fn check_store(world: &World, state: &Tiering, topic: &'static str) -> Result<(), String> {
    let local_starts = (1..=BROKERS).filter_map(|host| state.replicas.get(&(host, topic)));
    let local_start = local_starts.map(|it| it.local_start).fold(state.history.kept_end(topic), i64::max);
    let needed = deletable_offset(state, topic)..local_start;
    let place = if let Some(offset) = first_missing(&needed, state.manifests.complete(topic, &world.store)) {
        Some((offset, "in no complete segment in the store"))
    } else if state.has_all_segments && !state.segments.has_lost_records() {
        let missing = first_missing(&needed, state.segments.stored(topic, &world.store));
        missing.map(|offset| (offset, "in no finished segment"))
    } else {
        None
    };
    place.map_or(Ok(()), |(offset, place)| {
        Err(format!("offset {offset} of {topic} is {place}, but a local log starts at {local_start}"))
    })
}

/// Returns the first of `offsets` that none of `segments` has.
fn first_missing(offsets: &Range<i64>, mut segments: Vec<Range<i64>>) -> Option<i64> {
    segments.sort_unstable_by_key(|segment| segment.start);
    let extend = |covered: i64, it: Range<i64>| if it.contains(&covered) { it.end } else { covered };
    Some(segments.into_iter().fold(offsets.start, extend)).filter(|covered| *covered < offsets.end)
}
