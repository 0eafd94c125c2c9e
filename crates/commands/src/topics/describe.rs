//! `ottla topics describe`: prints topics with their config overrides and the state of their partitions.
//!
//! A tiered topic has a second table, whose fields JSON adds to each partition.

use std::io::{self, Write};
use std::sync::Arc;
use std::time::Duration;

use anyhow::Result;
use ottla_admin::internal_topics::InternalTopics;
use ottla_admin::pattern::Glob;
use ottla_admin::selection;
use ottla_admin::survey::{self, Storage};
use ottla_admin::tiering::{PartitionTier, Tiers};
use ottla_admin::topics::{self, Detail, Health, PartitionView, TopicView};
use ottla_client::Admin;
use ottla_client::admin::OffsetSpec;
use ottla_model::TopicPartition;
use serde_json::{Map, Value, json};

use crate::escape;
use crate::table::{Format, Severity, Table, print_json};

const PARTITION: &[&str] =
    &["partition", "leader", "leader_epoch", "replicas", "isr", "offline", "beginning", "end", "size_bytes"];
const TIER: &[&str] = &[
    "partition",
    "local_start",
    "last_tiered",
    "local_bytes",
    "remote_bytes",
    "copy_lag_segments",
    "copy_lag_bytes",
    "tier_problem",
];
/// Offsets and sizes that take longer are shown as unknown.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(5);

#[derive(clap::Args)]
pub struct Filter {
    /// Only partitions with a replica that is not in the ISR
    #[arg(long)]
    under_replicated: bool,
    /// Only partitions without a leader
    #[arg(long)]
    unavailable: bool,
    /// Only partitions whose ISR is smaller than min.insync.replicas, or that have no leader
    #[arg(long)]
    under_min_isr: bool,
    /// Only partitions whose ISR has exactly min.insync.replicas members
    #[arg(long)]
    at_min_isr: bool,
    /// Only partitions whose leader is not the preferred replica
    #[arg(long)]
    not_preferred: bool,
}

impl Filter {
    fn conditions(&self) -> Vec<Health> {
        let all = [
            (self.under_replicated, Health::UnderReplicated),
            (self.unavailable, Health::Unavailable),
            (self.under_min_isr, Health::UnderMinIsr),
            (self.at_min_isr, Health::AtMinIsr),
            (self.not_preferred, Health::NotPreferred),
        ];
        all.into_iter().filter_map(|(is_set, condition)| is_set.then_some(condition)).collect()
    }
}

pub async fn run(admin: &Admin, patterns: &[Glob], filter: &Filter, format: Format) -> Result<()> {
    let metadata = selection::metadata_for(admin, patterns).await?;
    let conditions = filter.conditions();
    let is_shown = |topic: &TopicView, partition: &PartitionView| {
        conditions.iter().all(|condition| topic.is(partition, *condition))
    };
    let mut topics = topics::describe(admin, &selection::topics(&metadata, patterns)?, Detail::Basic).await?;
    topics.retain(|topic| conditions.is_empty() || topic.partitions.iter().any(|it| is_shown(topic, it)));
    if topics.is_empty() {
        match (conditions.is_empty(), patterns.is_empty()) {
            (false, _) => note!("no partition matches"),
            (true, false) => note!("no topic matches"),
            (true, true) => note!("there are no topics"),
        }
        return if format == Format::Json { print_json(&json!([])) } else { Ok(()) };
    }
    let names: Vec<Arc<str>> = topics.iter().map(|topic| topic.name.as_str().into()).collect();
    let tiered = topics.iter().filter(|topic| topic.is_tiered());
    let tiered: Vec<Arc<str>> = tiered.map(|topic| topic.name.as_str().into()).collect();
    let (starts, ends, storage, tiers, internal) = tokio::join!(
        survey::offsets(admin, &metadata, &names, OffsetSpec::Earliest, LOOKUP_TIMEOUT),
        survey::offsets(admin, &metadata, &names, OffsetSpec::Latest, LOOKUP_TIMEOUT),
        Storage::fetch(admin, &metadata, Some(&names), LOOKUP_TIMEOUT),
        Tiers::of_tiered(admin, &metadata, &tiered, LOOKUP_TIMEOUT),
        InternalTopics::fetch_or_default(admin, &metadata),
    );
    for topic in &mut topics {
        topic.is_internal = metadata.topic(&topic.name).is_some_and(|it| internal.contains(it));
    }
    let sizes = storage.partition_bytes();
    let mut described = Vec::new();
    for (topic, name) in topics.iter().zip(names) {
        let (mut table, mut tier) = (Table::new(PARTITION), Table::new(TIER));
        for partition in topic.partitions.iter().filter(|partition| is_shown(topic, partition)) {
            let of = TopicPartition::new(Arc::clone(&name), partition.index);
            table.row([
                partition.index.into(),
                partition.leader.into(),
                partition.leader_epoch.into(),
                partition.replicas.clone().into(),
                partition.isr.clone().into(),
                partition.offline.clone().into(),
                starts.get(&of).copied().into(),
                ends.get(&of).copied().into(),
                sizes.get(&of).copied().into(),
            ]);
            table.mark_if(topic.is(partition, Health::UnderReplicated), Severity::Warning);
            table.mark_if(partition.leader.is_none() || !partition.offline.is_empty(), Severity::Error);
            if tiers.is_tiered(&name) {
                add_tier(&mut tier, partition.index, tiers.partition(&of), sizes.get(&of).copied());
            }
        }
        described.push((topic, [table, tier]));
    }
    match format {
        Format::Json => print_json(&described.iter().map(|(topic, tables)| to_json(topic, tables)).collect()),
        Format::Table => described.iter().try_for_each(|(topic, tables)| write(topic, tables)),
    }
}

/// Adds a row of [`TIER`]. `size` is that of the largest replica, which stands in for the leader's on Apache Kafka.
fn add_tier(table: &mut Table, index: i32, tier: PartitionTier, size: Option<i64>) {
    let has_problem = tier.problem.is_some();
    table.row([
        index.into(),
        tier.local_start.into(),
        tier.last_tiered.into(),
        tier.local_bytes.or(size).into(),
        tier.remote_bytes.into(),
        tier.lag_segments.into(),
        tier.lag_bytes.into(),
        tier.problem.into(),
    ]);
    table.mark_if(has_problem, Severity::Warning);
}

/// Returns the configs that are set on the topic, sorted by name.
fn overrides(topic: &TopicView) -> Vec<(&str, Option<&str>)> {
    let own = topic.configs.iter().filter(|config| config.is_override);
    let mut own: Vec<_> = own.map(|config| (config.name.as_str(), config.value.as_deref())).collect();
    own.sort_unstable();
    own
}

fn to_json(topic: &TopicView, [partitions, tier]: &[Table; 2]) -> Value {
    let (mut partitions, tier) = (partitions.to_json(), tier.to_json());
    for (at, row) in tier.as_array().into_iter().flatten().enumerate() {
        for field in TIER {
            partitions[at][*field] = row[*field].clone();
        }
    }
    let configs = overrides(topic).into_iter().map(|(name, value)| (name.to_owned(), value.into()));
    json!({
        "topic": topic.name,
        "topic_id": topic.id.to_string(),
        "internal": topic.is_internal,
        "replication_factor": topic.replication_factor(),
        "configs": configs.collect::<Map<_, _>>(),
        "partitions": partitions,
    })
}

fn write(topic: &TopicView, [partitions, tier]: &[Table; 2]) -> Result<()> {
    let mut out = io::stdout().lock();
    let (count, replicas) = (topic.partitions.len(), topic.replication_factor());
    write!(out, "{}  id={}  partitions={count}  replication={replicas}", topic.name, topic.id)?;
    for (name, value) in overrides(topic) {
        write!(
            out,
            "  {name}={}",
            escape::line(&Format::Table.config_value(name, value.unwrap_or_default()))
        )?;
    }
    writeln!(out)?;
    partitions.write(&mut out, "  ")?;
    if !tier.is_empty() {
        writeln!(out)?;
        tier.write(&mut out, "  ")?;
    }
    Ok(())
}
