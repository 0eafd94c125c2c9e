//! The topic configs that follow the source.
//!
//! A config that decides about deletions is never left to the destination's default. If the source's value is unknown,
//! the topic gets one that keeps its records, until an operator sets another.

use std::collections::BTreeMap;

use ottla_metadata::configs;
use ottla_metadata::configs::mirrors::{KEEPING, UNKNOWN_CONFIGS};

use crate::patterns::Selection;
use crate::snapshot::TopicConfigs;

/// The configs that decide which records are deleted.
pub const DELETING: [&str; 6] = [
    "cleanup.policy",
    "delete.retention.ms",
    "max.compaction.lag.ms",
    "min.compaction.lag.ms",
    "retention.bytes",
    "retention.ms",
];

/// The entry of [`UNKNOWN_CONFIGS`] while a topic policy keeps one of [`DELETING`] from following the source. The
/// edits of [`follow`] remove it.
const REJECTED: &str = "rejected";

/// The configs whose effective values are copied, because the two clusters' defaults can differ.
const EFFECTIVE: [&str; 13] = [
    "cleanup.policy",
    "delete.retention.ms",
    "max.compaction.lag.ms",
    "max.message.bytes",
    "message.timestamp.after.max.ms",
    "message.timestamp.before.max.ms",
    "message.timestamp.type",
    "min.cleanable.dirty.ratio",
    "min.compaction.lag.ms",
    "retention.bytes",
    "retention.ms",
    "segment.bytes",
    "segment.ms",
];

/// The configs that are copied only while the source's topic sets them itself.
const OVERRIDES: [&str; 15] = [
    "compression.gzip.level",
    "compression.lz4.level",
    "compression.type",
    "compression.zstd.level",
    "delivery.delay.ms",
    "delivery.mode",
    "errors.deadletterqueue.group.enable",
    "file.delete.delay.ms",
    "flush.messages",
    "flush.ms",
    "index.interval.bytes",
    "max.decompressed.message.bytes",
    "preallocate",
    "segment.index.bytes",
    "segment.jitter.ms",
];

/// The least `segment.bytes` since Apache Kafka 4.0.
const SEGMENT_BYTES_MIN: i64 = 1 << 20;

/// Returns whether a value of `cleanup.policy` has compaction.
pub fn is_compacted(policy: Option<&str>) -> bool {
    policy.is_some_and(|policy| policy.split(',').any(|item| item.trim() == "compact"))
}

/// Returns the value that has the same effect here as the source's config has there.
fn effective(source: &TopicConfigs, name: &str) -> Option<String> {
    let get = |name: &str| Some(source.get(name)?.0.trim());
    let number = get(name).and_then(|value| value.parse::<i64>().ok());
    match name {
        "segment.bytes" if number.is_some_and(|it| it < SEGMENT_BYTES_MIN) => {
            Some(SEGMENT_BYTES_MIN.to_string())
        }
        "retention.ms" if number.is_some_and(|it| it < 0) => Some("-1".to_owned()),
        // Before Apache Kafka 4.0, one config sets both limits.
        "message.timestamp.after.max.ms" | "message.timestamp.before.max.ms"
            if number.is_none_or(|it| it == i64::MAX) =>
        {
            get("message.timestamp.difference.max.ms").or(get(name)).map(str::to_owned)
        }
        _ => get(name).map(str::to_owned),
    }
}

/// The result of [`follow`].
#[derive(Debug, Default)]
pub struct Followed {
    /// The configs to set, or with `None` to remove.
    pub edits: BTreeMap<String, Option<String>>,
    /// The source's configs that are invalid here or missing, each as a text for operators.
    pub unusable: Vec<String>,
    /// Whether the source may compact the topic.
    pub may_be_compacted: bool,
}

/// Returns the edits that make the configs `local` follow those of the source's topic, which may be unknown.
pub fn follow(
    selection: &Selection,
    source: Option<&TopicConfigs>,
    local: &BTreeMap<String, String>,
) -> Followed {
    let (mut followed, mut wanted) = (Followed::default(), BTreeMap::new());
    if let Some(source) = source {
        wanted.extend(EFFECTIVE.into_iter().filter_map(|name| Some((name, Some(effective(source, name)?)))));
        wanted.extend(OVERRIDES.into_iter().filter_map(|name| {
            let (value, is_own) = source.get(name)?;
            Some((name, is_own.then(|| value.trim().to_owned())))
        }));
        let missing =
            KEEPING.iter().filter(|it| !wanted.contains_key(it.0) && !selection.excludes_config(it.0));
        followed.unusable.extend(missing.map(|(name, _)| format!("the missing {name}")));
    }
    let is_invalid =
        |name: &str, value: &str| configs::topic(name).is_none_or(|def| def.parse(value).is_err());
    let invalid =
        wanted.extract_if(.., |name, value| value.as_deref().is_some_and(|it| is_invalid(name, it)));
    let invalid: BTreeMap<_, _> = invalid.collect();
    let policy = wanted.get("cleanup.policy").map(Option::as_deref);
    followed.may_be_compacted = policy.is_none_or(is_compacted);
    let is_guessed = |name: &&str| DELETING.contains(name) && !name.starts_with("retention.");
    // A compacted topic has a retention too, which would take effect under another policy.
    if policy.is_none() || followed.may_be_compacted && invalid.keys().any(is_guessed) {
        wanted.retain(|name, _| KEEPING.iter().all(|it| it.0 != *name));
    }
    let unknown =
        KEEPING.into_iter().filter(|it| !wanted.contains_key(it.0) && !selection.excludes_config(it.0));
    let unknown: Vec<_> = unknown.collect();
    // A value is the operator's only if it has been set since the source's became unknown.
    let was_unknown = |name: &str| unknown_entries(local).any(|it| it == name);
    let replaced = unknown.iter().filter(|(name, _)| !local.contains_key(*name) || !was_unknown(name));
    wanted.extend(replaced.map(|(name, value)| (*name, Some((*value).to_owned()))));
    let names = (!unknown.is_empty()).then(|| Vec::from_iter(unknown.iter().map(|it| it.0)).join(","));
    let invalid = invalid.into_iter().filter(|(name, _)| !selection.excludes_config(name));
    followed.unusable.extend(invalid.map(|(name, value)| format!("{name}={}", value.unwrap_or_default())));
    wanted.retain(|name, value| !selection.excludes_config(name) && local.get(*name) != value.as_ref());
    wanted.extend((local.get(UNKNOWN_CONFIGS) != names.as_ref()).then_some((UNKNOWN_CONFIGS, names)));
    followed.edits = wanted.into_iter().map(|(name, value)| (name.to_owned(), value)).collect();
    followed
}

fn unknown_entries(local: &BTreeMap<String, String>) -> impl Iterator<Item = &str> {
    local.get(UNKNOWN_CONFIGS).into_iter().flat_map(|all| all.split(','))
}

/// Returns the edits to make instead of those of [`follow`], if a topic policy rejects them.
pub fn if_rejected(
    edits: &BTreeMap<String, Option<String>>,
    local: &BTreeMap<String, String>,
) -> BTreeMap<String, Option<String>> {
    let mark = DELETING.iter().any(|name| edits.contains_key(*name)).then_some(REJECTED);
    let entries = Vec::from_iter(unknown_entries(local).filter(|it| *it != REJECTED).chain(mark));
    let value = (!entries.is_empty()).then(|| entries.join(","));
    let marked = (local.get(UNKNOWN_CONFIGS) != value.as_ref()).then(|| (UNKNOWN_CONFIGS.to_owned(), value));
    marked.into_iter().chain(timing_edits(edits)).collect()
}

/// Returns those of `edits` that decide when records are delivered. A rule that would delete records before they are
/// due gets the value that keeps them.
fn timing_edits(edits: &BTreeMap<String, Option<String>>) -> BTreeMap<String, Option<String>> {
    let of = |name: &str| Some((name.to_owned(), edits.get(name)?.clone()));
    let mut timing = BTreeMap::from_iter(["delivery.delay.ms", "delivery.mode"].into_iter().filter_map(of));
    if timing.values().any(Option::is_some) {
        timing.extend(of("message.timestamp.type"));
        let keeping = KEEPING.into_iter().filter(|(name, _)| edits.contains_key(*name));
        timing.extend(keeping.map(|(name, value)| (name.to_owned(), Some(value.to_owned()))));
    }
    timing
}

/// Returns the edits with which a topic leaves none of its records to the destination's defaults, or to values that
/// a topic policy has kept from following the source.
pub fn without_defaults(
    selection: &Selection,
    local: &BTreeMap<String, String>,
) -> BTreeMap<String, Option<String>> {
    let is_outdated = unknown_entries(local).any(|it| it == REJECTED);
    let unset = KEEPING.iter().filter(|(name, value)| {
        local.get(*name).is_none_or(|own| is_outdated && own != value) && !selection.excludes_config(name)
    });
    unset.map(|(name, value)| (name.to_string(), Some(value.to_string()))).collect()
}
