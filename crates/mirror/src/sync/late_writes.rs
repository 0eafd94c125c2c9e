//! Detects records that are written to a source topic after its mirroring was stopped. It watches until the mirror is
//! deleted.
//!
//! The check compares the sum of the source's end offsets with the sum that `ottla mirrors stop` has stored. A source
//! that cannot be read is not reported, because a source is usually switched off after a migration.

use std::collections::BTreeMap;

use ottla_admin::offsets::{self, Leaderless};
use ottla_admin::selection::partitions_of;
use ottla_admin::units::plural;
use ottla_client::admin::OffsetSpec;
use ottla_metadata::configs::mirrors::{MirrorConfigs, MirrorState, STATE};
use ottla_mirroring::snapshot::Reading;
use ottla_mirroring::status::{END_PREFIX, Items, LATE_WRITES};
use parking_lot::Mutex;
use tokio::time::timeout;
use tracing::warn;

use super::node::{Node, Orders, all_mirrors};
use super::read::{self, SourceReader};
use super::round::connect;
use super::steps::Findings;
use crate::changes::set_configs;

type Edits = Vec<(String, Option<String>)>;

/// Checks a mirror's stopped topics at each interval and after each change, until it is cancelled.
pub async fn watch(mut node: impl Node, mirror: String) {
    loop {
        let orders = Orders::read(&node, &mirror);
        let has_stopped = orders.exists() && orders.has(MirrorState::Stopped);
        let edits = check(&node, &mirror, &orders).await;
        // An edit must neither outlast the mirror nor apply to a topic that has been started again.
        if !edits.is_empty()
            && orders.exists()
            && Orders::read(&node, &mirror) == orders
            && let Ok(local) = connect(node.client())
            && let Err(error) = set_configs(&local, &mirror, edits).await
        {
            warn!(mirror, "cannot publish the writes to the mirror's source: {error}");
        }
        let changed = async {
            while Orders::read(&node, &mirror) == orders {
                node.changed().await;
            }
        };
        if has_stopped { drop(timeout(orders.interval, changed).await) } else { changed.await }
    }
}

/// Compares the stopped topics with the source, and returns the resulting edits of the mirror's `status.` keys.
async fn check(node: &impl Node, mirror: &str, orders: &Orders) -> Edits {
    let stored = all_mirrors(&node.configs()).remove(mirror).unwrap_or_default();
    // A stored end is removed only if its topic has left the mirror or is aligning its log again. It must be kept in
    // the state MIRRORING, because `stop` stores the end just before the topic leaves that state.
    let is_outdated =
        |topic: &str| orders.states.get(topic).is_none_or(|it| *it == MirrorState::LogAlignment);
    let outdated = stored.0.keys().filter(|key| key.strip_prefix(END_PREFIX).is_some_and(is_outdated));
    let mut edits = Edits::from_iter(outdated.map(|key| (key.clone(), None)));
    let stopped = orders.states.iter().filter(|(_, state)| **state == MirrorState::Stopped);
    let stopped = Vec::from_iter(stopped.map(|(topic, _)| topic.as_str()));
    let ends = if stopped.is_empty() { None } else { source_ends(node, orders, &stored, &stopped).await };
    let earlier = Items::parse(stored.get(LATE_WRITES).unwrap_or_default()).listed;
    let mut items = Vec::new();
    for topic in stopped {
        match (ends.as_ref().and_then(|it| it.get(topic)), stored_end(&stored, topic)) {
            (None, _) => {
                items.extend(earlier.iter().filter(|it| it.ends_with(&format!(" in {topic}"))).cloned())
            }
            (Some(&End { sum, is_copy: false }), Some(end)) => {
                items.extend(
                    (sum > end).then(|| format!("{} in {topic}", plural((sum - end) as usize, "offset"))),
                );
            }
            (Some(End { sum, .. }), _) => edits.push((format!("{END_PREFIX}{topic}"), Some(sum.to_string()))),
        }
    }
    let found = (!items.is_empty()).then(|| Items::encode(&items));
    if found.as_deref() != stored.get(LATE_WRITES) {
        edits.push((LATE_WRITES.to_owned(), found));
    }
    edits
}

fn stored_end(stored: &MirrorConfigs, topic: &str) -> Option<i64> {
    stored.get(&format!("{END_PREFIX}{topic}"))?.parse().ok()
}

/// The end of a topic in the source.
struct End {
    sum: i64,
    /// Whether a mirror of the source has written the new records, as one in the other direction does.
    is_copy: bool,
}

/// Returns the ends of those topics that the source has completely described.
async fn source_ends(
    node: &impl Node,
    orders: &Orders,
    stored: &MirrorConfigs,
    topics: &[&str],
) -> Option<BTreeMap<String, End>> {
    let host = node.clone();
    let configs = orders.configs.clone();
    let source =
        tokio::task::spawn_blocking(move || connect(host.source_client(&configs)?)).await.ok()?.ok()?;
    let metadata = read::contact(&source, orders).await.ok()?;
    let partitions = topics.iter().filter_map(|name| metadata.topic(name)).flat_map(|it| partitions_of(it));
    let found = offsets::lookup(&source, &Vec::from_iter(partitions), OffsetSpec::Latest, Leaderless::Skip)
        .await
        .ok()?;
    // A topic has no sum if one of its partitions has no leader.
    let mut sums = BTreeMap::<_, Option<i64>>::new();
    for (of, end) in found {
        let sum = sums.entry(of.topic.to_string()).or_insert(Some(0));
        *sum = sum.zip(end).map(|(sum, end)| sum.saturating_add(end.offset.0));
    }
    let snapshot = Mutex::new(read::topics_of(&metadata));
    let has_grown = |topic: &&str| sums.get(*topic).copied().flatten() > stored_end(stored, topic);
    let grown = Vec::from_iter(topics.iter().copied().filter(has_grown));
    // The configs of a topic that has grown show whether a mirror has written the new records.
    if !grown.is_empty() {
        let local_id = connect(node.client()).ok()?.metadata().await.ok()?.cluster_id.clone()?;
        SourceReader { admin: &source, snapshot: &snapshot, findings: &Findings::default() }
            .configs(&grown, &local_id)
            .await;
    }
    read::check_id(&source.client().metadata(), orders).ok()?;
    let described = snapshot.into_inner();
    let end = |(topic, sum): (String, Option<i64>)| {
        let is_copy = match &described.topics.get(&topic)?.configs {
            // Without its configs, it is unknown who has written to the topic, so nothing is reported.
            Reading::Unknown if grown.contains(&&*topic) => return None,
            Reading::Known(configs) => configs
                .get(STATE)
                .and_then(|it| MirrorState::parse(&it.0))
                .is_some_and(MirrorState::is_read_only),
            _ => described.looped.contains(&topic),
        };
        Some((topic, End { sum: sum?, is_copy }))
    };
    Some(sums.into_iter().filter_map(end).collect())
}
