//! Matches a topology with the cluster's topics: derives the partition counts of internal topics and the numbers of
//! tasks, and finds the topics that are missing or have the wrong count.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use ottla_metadata::MetadataImage;
use ottla_model::ErrorCode;
use ottla_protocol::Str;
use ottla_protocol::api::create_topics::{CreatableTopic, CreatableTopicConfig};
use ottla_protocol::api::streams_group_heartbeat::Status;
use ottla_protocol::records::group::{StreamsGroupTopologyValueTopicInfo as TopicInfo, Subtopology};

use super::task::TASKS_MAX;
use super::topology::{Topology, inputs, internal_topics, sort_as_java_map};
use crate::group::error::GroupError;
use crate::group::request::streams::StatusCode;

/// The number of topics that a status names.
const NAMED_TOPICS_MAX: usize = 3;

/// The result of matching a topology with the topics at one metadata hash.
#[derive(Debug, Default, PartialEq)]
pub(super) struct ConfiguredTopology {
    pub metadata_hash: i64,
    /// The reason why tasks cannot be assigned.
    pub status: Option<Status>,
    /// The number of tasks of each subtopology. Empty if there is a `status`.
    pub task_counts: BTreeMap<Str, i32>,
    /// The partition count of each internal topic. Empty if there is a `status`.
    pub partition_counts: BTreeMap<Str, i32>,
    pub missing_topics: Arc<[CreatableTopic]>,
}

/// An obstacle to running a topology.
enum Problem {
    /// The cluster's topics do not fit. The members stay in the group.
    Topics(Status),
    /// No topics can fit.
    Topology(String),
}

impl ConfiguredTopology {
    /// Errors: `STREAMS_INVALID_TOPOLOGY`.
    pub fn new(topology: &Topology, image: &MetadataImage, metadata_hash: i64) -> Result<Self, GroupError> {
        match (Planner { topology, image, derived: BTreeMap::new() }).configure() {
            Ok(configured) => Ok(Self { metadata_hash, ..configured }),
            Err(Problem::Topics(status)) => {
                Ok(Self { metadata_hash, status: Some(status), ..Self::default() })
            }
            Err(Problem::Topology(message)) => {
                Err(GroupError::new(ErrorCode::StreamsInvalidTopology, message))
            }
        }
    }

    pub fn is_ready(&self) -> bool {
        self.status.is_none()
    }
}

/// Derives partition counts by Kafka's rules, in Kafka's order.
struct Planner<'a> {
    topology: &'a Topology,
    image: &'a MetadataImage,
    /// The partition counts that internal topics need.
    derived: BTreeMap<&'a Str, i32>,
}

impl<'a> Planner<'a> {
    fn configure(mut self) -> Result<ConfiguredTopology, Problem> {
        let subtopologies = &self.topology.subtopologies;
        let sources = subtopologies.iter().flat_map(|it| &it.source_topics);
        let missing: BTreeSet<&Str> = sources.filter(|topic| self.existing(topic).is_none()).collect();
        if !missing.is_empty() {
            let detail = format!("Source topics {} are missing.", summary(missing.into_iter()));
            return Err(Problem::Topics(StatusCode::MissingSourceTopics.with(detail)));
        }
        self.derive_repartition_topics()?;
        self.enforce_copartitioning()?;
        let mut task_counts = BTreeMap::new();
        for subtopology in subtopologies {
            let id = &subtopology.subtopology_id;
            let count = inputs(subtopology).map(|topic| self.count(topic)).max();
            let count = count
                .ok_or_else(|| Problem::Topology(format!("No source topics found for subtopology {id}")))?;
            task_counts.insert(id.clone(), count);
            self.derived.extend(subtopology.state_changelog_topics.iter().map(|topic| (&topic.name, count)));
        }
        let tasks: i64 = task_counts.values().map(|count| i64::from(*count)).sum();
        if tasks > TASKS_MAX as i64 {
            return Err(wrong_partitions(format!(
                "The topics have so many partitions that the topology has {tasks} tasks. The limit is {TASKS_MAX}."
            )));
        }
        self.check_internal_topics(task_counts)
    }

    fn existing(&self, topic: &str) -> Option<i32> {
        self.image.topics.by_name(topic).map(|topic| topic.partitions.len() as i32)
    }

    /// Returns the partition count that an input topic has, or else the one that it will have.
    fn count(&self, topic: &Str) -> i32 {
        self.existing(topic).or_else(|| self.derived.get(topic).copied()).unwrap_or(0)
    }

    fn repartition_topics(&self) -> impl Iterator<Item = &'a TopicInfo> + use<'a> {
        self.topology.subtopologies.iter().flat_map(|it| &it.repartition_source_topics)
    }

    /// Gives each repartition topic without a fixed count the highest known count among the inputs of its writer.
    fn derive_repartition_topics(&mut self) -> Result<(), Problem> {
        let fixed = self.repartition_topics().filter(|topic| topic.partitions != 0);
        self.derived.extend(fixed.map(|topic| (&topic.name, topic.partitions)));
        let mut writers: Vec<&Subtopology> = self.topology.subtopologies.iter().collect();
        while !writers.is_empty() {
            let before = writers.len();
            writers.retain(|writer| {
                let sinks = &writer.repartition_sink_topics;
                let derived =
                    writer.repartition_source_topics.iter().map(|it| self.derived.get(&it.name).copied());
                let existing = writer.source_topics.iter().map(|topic| self.existing(topic));
                let Some(count) = derived.chain(existing).flatten().max() else {
                    return sinks.iter().any(|sink| !self.derived.contains_key(sink));
                };
                for sink in sinks {
                    self.derived.entry(sink).or_insert(count);
                }
                false
            });
            if writers.len() == before {
                let message = "Failed to compute number of partitions for all repartition topics. There may be loops \
                               in the topology that cannot be resolved.";
                return Err(Problem::Topology(message.into()));
            }
        }
        if self.repartition_topics().any(|topic| !self.derived.contains_key(&topic.name)) {
            let message = "Failed to compute number of partitions for all repartition topics, because a repartition \
                           source topic is never used as a sink topic.";
            return Err(Problem::Topology(message.into()));
        }
        Ok(())
    }

    /// Gives the repartition topics of each copartition group the count of its source topics. A group without source
    /// topics gets the count of the topology's fixed repartition topics, or else its own highest count.
    fn enforce_copartitioning(&mut self) -> Result<(), Problem> {
        let repartition: BTreeSet<&Str> = self.repartition_topics().map(|topic| &topic.name).collect();
        let fixed = self.repartition_topics().filter(|topic| topic.partitions != 0);
        let fixed: BTreeSet<&Str> = fixed.map(|topic| &topic.name).collect();
        let fixed_counts: BTreeSet<i32> = fixed.iter().map(|topic| self.count(topic)).collect();
        for subtopology in &self.topology.subtopologies {
            for group in &subtopology.copartition_groups {
                let sources =
                    group.source_topics.iter().filter_map(|at| subtopology.source_topics.get(*at as usize));
                let others = (group.repartition_source_topics.iter())
                    .filter_map(|at| Some(&subtopology.repartition_source_topics.get(*at as usize)?.name));
                let (internal, external): (BTreeMap<&Str, i32>, BTreeMap<&Str, i32>) = (sources
                    .chain(others))
                .map(|topic| (topic, self.count(topic)))
                .partition(|(topic, _)| repartition.contains(topic));
                let count = match (external.values().next(), internal.values().max()) {
                    (Some(count), _) if external.values().all(|it| it == count) => *count,
                    (Some(_), _) => return Err(different_counts(&external)),
                    (None, None) => continue,
                    (None, Some(_)) if fixed_counts.len() > 1 => return Err(different_counts(&internal)),
                    (None, Some(highest)) => *fixed_counts.first().unwrap_or(highest),
                };
                for (topic, own) in internal {
                    if own != count && fixed.contains(topic) {
                        return Err(wrong_partitions(format!(
                            "Number of partitions [{own}] of repartition topic [{topic}] doesn't match number of \
                             partitions [{count}] of the source topic."
                        )));
                    }
                    self.derived.insert(topic, count);
                }
            }
        }
        Ok(())
    }

    /// Compares the internal topics with those that exist.
    fn check_internal_topics(&self, task_counts: BTreeMap<Str, i32>) -> Result<ConfiguredTopology, Problem> {
        let mut seen = BTreeSet::new();
        let mut topics: Vec<&TopicInfo> = self
            .topology
            .sorted()
            .flat_map(internal_topics)
            .filter(|topic| seen.insert(&topic.name))
            .collect();
        sort_as_java_map(&mut topics, |topic| &topic.name);
        let (mut partition_counts, mut missing) = (BTreeMap::new(), Vec::new());
        for topic in topics {
            let name = &topic.name;
            let expected = if topic.partitions == 0 { self.derived[name] } else { topic.partitions };
            match self.existing(name) {
                None => missing.push(creatable(topic, expected)),
                Some(found) if found == expected => drop(partition_counts.insert(name.clone(), found)),
                Some(found) => {
                    return Err(wrong_partitions(format!(
                        "Existing topic {name} has different number of partitions: expected {expected}, found {found}"
                    )));
                }
            }
        }
        if missing.is_empty() {
            return Ok(ConfiguredTopology { task_counts, partition_counts, ..Default::default() });
        }
        let detail =
            format!("Internal topics are missing: {}", summary(missing.iter().map(|topic| &topic.name)));
        let status = Some(StatusCode::MissingInternalTopics.with(detail));
        Ok(ConfiguredTopology { status, missing_topics: missing.into(), ..Default::default() })
    }
}

fn creatable(topic: &TopicInfo, num_partitions: i32) -> CreatableTopic {
    let configs = topic.topic_configs.iter();
    CreatableTopic {
        name: topic.name.clone(),
        num_partitions,
        // -1 is the cluster's default.
        replication_factor: if topic.replication_factor == 0 { -1 } else { topic.replication_factor },
        assignments: Vec::new(),
        configs: configs
            .map(|it| CreatableTopicConfig { name: it.key.clone(), value: Some(it.value.clone()) })
            .collect(),
    }
}

fn wrong_partitions(detail: String) -> Problem {
    Problem::Topics(StatusCode::IncorrectlyPartitionedTopics.with(detail))
}

fn different_counts(counts: &BTreeMap<&Str, i32>) -> Problem {
    let counts: Vec<String> = counts.iter().map(|(topic, count)| format!("{topic}={count}")).collect();
    wrong_partitions(format!(
        "Following topics do not have the same number of partitions: [{{{}}}]",
        counts.join(", ")
    ))
}

fn summary<'a>(topics: impl ExactSizeIterator<Item = &'a Str>) -> String {
    let others = topics.len().saturating_sub(NAMED_TOPICS_MAX);
    let named = topics.take(NAMED_TOPICS_MAX).map(Str::as_str).collect::<Vec<_>>().join(", ");
    if others == 0 { named } else { format!("{named} and {others} additional topics") }
}
