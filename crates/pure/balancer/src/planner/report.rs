//! Turns the difference between the model and its origin into moves with reasons, and counts violations.

use std::collections::{BTreeMap, BTreeSet};

use ottla_model::TopicPartition;

use super::gauge::{Gauge, Metric, TopicGauges};
use super::model::{Dir, Model, Node, Slot};
use super::placement::{Obstacle, lacks_racks};
use crate::history::Cause;
use crate::plan::{BrokerLoad, DirMove, Goal, Load, Misfit, Move, Plan, Violations};
use crate::words;

/// The figures before the first step.
pub struct Before<'a> {
    loads: Vec<Load>,
    leader_bytes_in: Vec<u64>,
    dirs: Vec<Dir<'a>>,
    topic_counts: Vec<u32>,
    violations: Violations,
}

impl<'a> Before<'a> {
    pub fn of(model: &Model<'a>) -> Self {
        Self {
            loads: model.nodes.iter().map(|node| node.load).collect(),
            leader_bytes_in: model.nodes.iter().map(|node| node.leader_bytes_in).collect(),
            dirs: model.dirs.clone(),
            topic_counts: model.topic_counts.clone(),
            violations: violations(model),
        }
    }
}

pub fn violations(model: &Model<'_>) -> Violations {
    let violators = |metrics: &[Metric]| {
        let mut nodes = BTreeSet::new();
        metrics.iter().for_each(|metric| nodes.extend(Gauge::new(model, *metric).violators(model, *metric)));
        nodes
    };
    let (topics, mut uneven, racks) =
        (TopicGauges::new(model), violators(&[Metric::Replicas]), model.rack_count());
    (0..model.topics.len())
        .for_each(|topic| uneven.extend(topics.of(topic).violators(model, Metric::Topic(topic))));
    Violations::from([
        (Goal::Evacuation, model.nodes.iter().filter(|it| it.is_leaving).map(|it| it.load.replicas).sum()),
        (
            Goal::DiskLimit,
            model.dirs.iter().filter(|dir| dir.excess_bytes(model.config.disk_max_percent) > 0).count(),
        ),
        (Goal::Racks, (0..model.parts.len()).filter(|part| lacks_racks(model, *part, racks)).count()),
        (Goal::Leaders, violators(&[Metric::Leaders, Metric::LeaderBytesIn]).len()),
        (Goal::Replicas, uneven.len()),
        (Goal::DiskUse, violators(&[Metric::Disk]).len()),
        (Goal::BytesIn, violators(&[Metric::BytesIn]).len()),
    ])
}

pub fn plan(model: &Model<'_>, before: Before<'_>) -> Plan {
    let changed = (0..model.parts.len()).filter(|part| model.slots(*part) != model.origin(*part));
    let mut moves: Vec<Move> = changed.flat_map(|part| moves_of(model, &before, part)).collect();
    moves.sort_by_cached_key(|it| (it.goal, it.bytes, it.topic_id, it.partition.partition));
    let brokers = model.nodes.iter().zip(&before.loads).map(|(node, before)| BrokerLoad {
        id: node.id,
        rack: model.snapshot.brokers.get(&node.id).and_then(|broker| broker.rack.clone()),
        capacity_bytes: node.capacity_bytes,
        before: *before,
        after: node.load,
    });
    Plan {
        brokers: brokers.collect(),
        violations_after: if moves.is_empty() { before.violations.clone() } else { violations(model) },
        violations: before.violations,
        warnings: lost_racks(model).into_iter().collect(),
        moves,
        ..Plan::default()
    }
}

fn moves_of(model: &Model<'_>, before: &Before<'_>, at: usize) -> Vec<Move> {
    let (part, origin, slots) = (&model.parts[at], model.origin(at), model.slots(at));
    let ids = |slots: &[Slot]| slots.iter().map(|slot| model.nodes[slot.node].id).collect::<Vec<_>>();
    let unchanged = |goal: Goal, reason: String| Move {
        topic_id: part.id.0,
        partition: TopicPartition::new(model.topics[part.topic].1.name.clone(), part.id.1),
        replicas: ids(origin),
        target: ids(origin),
        dir: None,
        target_dirs: Vec::new(),
        bytes: 0,
        goal,
        reason,
    };
    let mut moves = Vec::new();
    for slot in slots {
        let dirs = model.origin_on(at, slot.node).and_then(|old| old.dir.zip(slot.dir));
        if let Some((from, to)) = dirs.filter(|(from, to)| from != to) {
            let (broker, path) = (model.nodes[slot.node].id, |dir: usize| model.dirs[dir].path.to_owned());
            let reason =
                format!("{}, and its directory {} has room", fullness(model, &before.dirs[from]), path(to));
            let dir = Some(DirMove { broker, from: path(from), to: path(to) });
            moves.push(Move { dir, bytes: slot.bytes, ..unchanged(Goal::DiskLimit, reason) });
        }
    }
    if ids(slots) != ids(origin) {
        let added: Vec<Slot> =
            slots.iter().copied().filter(|it| model.origin_on(at, it.node).is_none()).collect();
        let removed: Vec<Slot> =
            origin.iter().copied().filter(|it| model.slot_on(at, it.node).is_none()).collect();
        let cause = part.cause.or(part.order_cause).unwrap_or(Cause::LeaderCount);
        let (from, to) =
            if added.is_empty() { (&origin[..1], &slots[..1]) } else { (&removed[..], &added[..]) };
        let with_choice = added.iter().filter(|slot| model.nodes[slot.node].dirs.len() > 1);
        moves.push(Move {
            target: ids(slots),
            target_dirs: with_choice
                .filter_map(|slot| Some((model.nodes[slot.node].id, model.dirs[slot.dir?].path.to_owned())))
                .collect(),
            bytes: part.bytes.saturating_mul(added.len() as u64),
            ..unchanged(cause.goal(), reason(model, before, at, cause, from, to))
        });
    }
    moves
}

fn reason(
    model: &Model<'_>,
    before: &Before<'_>,
    part: usize,
    cause: Cause,
    from: &[Slot],
    to: &[Slot],
) -> String {
    let compare = |what: &str, figure: &dyn Fn(usize) -> String| {
        let has = |slot: &Slot| format!("broker {} has {}", model.nodes[slot.node].id, figure(slot.node));
        format!("evens out {what}: {}", from.iter().chain(to).map(has).collect::<Vec<_>>().join(", "))
    };
    let rate = |bytes: u64| format!("{}/s", words::bytes(bytes));
    match cause {
        Cause::Evacuation => {
            let state = |slot: &Slot| match &model.nodes[slot.node] {
                node if model.config.retiring_brokers.contains(&node.id) => Some((node.id, "is retiring")),
                node if node.is_leaving => Some((node.id, "is dead")),
                node if !model.snapshot.brokers.contains_key(&node.id) => {
                    Some((node.id, "is not registered"))
                }
                node => node.is_barred.then_some((node.id, "is cordoned")),
            };
            let states = from.iter().filter_map(state).map(|(id, state)| format!("broker {id} {state}"));
            states.collect::<Vec<_>>().join(", and ")
        }
        Cause::DiskLimit => {
            let dirs = from.iter().filter_map(|slot| Some(&before.dirs[slot.dir?]));
            match dirs.max_by(|a, b| a.use_with(0).total_cmp(&b.use_with(0))) {
                Some(dir) if dir.excess_bytes(model.config.disk_max_percent) > 0 => fullness(model, dir),
                _ => "makes room for other replicas within balancer.disk.max.percent".to_owned(),
            }
        }
        Cause::Racks => {
            let racks: BTreeSet<_> =
                model.origin(part).iter().map(|slot| model.nodes[slot.node].rack).collect();
            format!(
                "the replicas are in {}, and can be in {}",
                words::counted(racks.len(), "rack"),
                model.racks_of(part)
            )
        }
        Cause::LeaderCount => compare("preferred leaders", &|node| before.loads[node].leaders.to_string()),
        Cause::LeaderBytes => compare("the bytes in of leaders", &|node| rate(before.leader_bytes_in[node])),
        Cause::TopicCount => {
            let first = model.parts[part].topic * model.nodes.len();
            compare("the topic's replicas", &|node| before.topic_counts[first + node].to_string())
        }
        Cause::ReplicaCount => compare("replicas", &|node| before.loads[node].replicas.to_string()),
        Cause::DiskUse => compare("disk use", &|node| match model.nodes[node].capacity_bytes {
            Some(capacity) => {
                format!("{} of {}", words::bytes(before.loads[node].bytes), words::bytes(capacity))
            }
            None => words::bytes(before.loads[node].bytes),
        }),
        Cause::BytesIn => compare("bytes in", &|node| rate(before.loads[node].bytes_in_per_second)),
    }
}

fn fullness(model: &Model<'_>, dir: &Dir<'_>) -> String {
    let (broker, percent) = (model.nodes[dir.node].id, (dir.use_with(0) * 100.0).ceil());
    let limit = model.config.disk_max_percent;
    format!("log directory {} of broker {broker} is {percent} % full (limit {limit} %)", dir.path)
}

/// Describes the directories that stay above the limit.
pub fn full_dirs(model: &Model<'_>) -> Option<String> {
    let mut full = model.dirs.iter().filter(|dir| dir.excess_bytes(model.config.disk_max_percent) > 0);
    let first = fullness(model, full.next()?);
    Some(match full.count() {
        0 => format!("{first}, and no move can relieve it"),
        more => format!("{first}, and no move can relieve it or {more} more above the limit"),
    })
}

/// Describes a directory that is above the limit once the retiring brokers are empty.
pub fn overfilled(model: &Model<'_>) -> Option<String> {
    let is_full = |dir: &&Dir<'_>| dir.excess_bytes(model.config.disk_max_percent) > 0;
    let dir = model.dirs.iter().filter(|dir| model.nodes[dir.node].receives).find(is_full)?;
    Some(format!("after the retirement, {}", fullness(model, dir)))
}

/// Describes the partitions that end in fewer racks, because a replica that must leave has no place in its own.
fn lost_racks(model: &Model<'_>) -> Option<String> {
    let rack = |slot: &Slot| model.snapshot.brokers.get(&model.nodes[slot.node].id)?.rack.as_deref();
    let racks_of = |slots: &[Slot]| slots.iter().filter_map(rack).collect::<BTreeSet<_>>();
    let (mut count, mut topics, mut racks) = (0, BTreeSet::new(), BTreeSet::new());
    for (at, part) in model.parts.iter().enumerate().filter(|(_, it)| it.cause == Some(Cause::Evacuation)) {
        let (before, after) = (racks_of(model.origin(at)), racks_of(model.slots(at)));
        if after.len() < before.len() && model.racks_of(at) < model.slots(at).len() {
            count += 1;
            topics.insert(&model.topics[part.topic].1.name);
            racks.extend(before.difference(&after).copied());
        }
    }
    (count > 0).then(|| {
        format!(
            "after the retirement, {} of {} will have several replicas in one rack, because no other broker in {} can \
             take them; a failure of one rack then costs more than one replica",
            words::counted(count, "partition"),
            words::named("topic", topics),
            words::named("rack", racks)
        )
    })
}

/// Describes the partitions that keep a replica on a retiring or dead broker.
pub fn misfit(model: &Model<'_>, unplaced: &[(usize, Obstacle)]) -> Misfit {
    let mut topics = BTreeMap::<Obstacle, BTreeSet<_>>::new();
    for (part, obstacle) in unplaced {
        topics.entry(*obstacle).or_default().insert(model.topics[model.parts[*part].topic].1.name.clone());
    }
    let reasons = topics.iter().map(|(obstacle, topics)| {
        let topics = words::named("topic", topics);
        match obstacle {
            Obstacle::TooFewBrokers => format!(
                "only {} can take replicas, too few for the replication factor of {topics}",
                words::counted(model.receivers().count(), "broker")
            ),
            Obstacle::NoRoom => format!(
                "no other broker has room for the replicas of {topics} without filling a disk beyond {} %",
                model.config.disk_max_percent.max(crate::plan::EVACUATION_DISK_PERCENT_MAX)
            ),
            Obstacle::Leaderless => format!("partitions of {topics} have no leader to copy from"),
            Obstacle::Busy => format!("partitions of {topics} must first finish another change"),
            Obstacle::Excluded => {
                format!("balancer.exclude.topics keeps replicas of {topics} on a dead broker")
            }
        }
    });
    let is_unavailable =
        |it: &&Node| !it.receives && !it.is_leaving && model.snapshot.brokers.contains_key(&it.id);
    let unavailable = model.nodes.iter().filter(is_unavailable).map(|node| node.id).collect();
    Misfit { reasons: reasons.collect(), topics: topics.into_values().flatten().collect(), unavailable }
}
