//! Rejects the changes that would make tiered records unreadable. Apache Kafka accepts them.
//!
//! While a topic is tiered, `__remote_log_metadata` keeps its partitions and its records, and that topic inherits no
//! compaction. A change is compared with the state before it, so a cluster that already breaks a rule can still be
//! configured and repaired.

use ottla_metadata::configs::{self, ConfigMap, ConfigSource, Layers, TopicKey, ownership};
use ottla_metadata::{ConfigResource, ConfigsImage, broker_key, topic_key};
use ottla_model::{ConfigResourceType, ErrorCode};
use ottla_protocol::records::metadata::{MetadataRecord, PartitionChangeRecord};

use crate::admitted_configs::AdmittedConfigs;
use crate::{Rejection, State};

const METADATA_TOPIC: &str = "__remote_log_metadata";
const POLICY: TopicKey<Vec<String>> = topic_key!("cleanup.policy");
const RETENTIONS: [TopicKey<i64>; 2] = [topic_key!("retention.ms"), topic_key!("retention.bytes")];
/// The most leader epochs that one report of a conflict skips. Each takes a record.
const EPOCHS_MAX: i32 = 1_000;

/// Returns whether `topic` is `__remote_log_metadata` while another topic is tiered, and so must keep all its records.
pub fn lists_tiered_segments(configs: &ConfigsImage, topic: &str) -> bool {
    topic == METADATA_TOPIC && configs.iter().any(|(resource, own)| is_tiered(resource, own))
}

/// Checks the deletion of a topic. Errors: POLICY_VIOLATION.
pub(crate) fn check_deletion(state: State<'_>, topic: &str) -> Result<(), Rejection> {
    let consequence = "Without it, the records that are only in the object store could not be read.";
    check_unlisted(state, topic, "be deleted", consequence)
}

/// Checks the addition of partitions to a topic. Errors: POLICY_VIOLATION.
pub(crate) fn check_growth(state: State<'_>, topic: &str) -> Result<(), Rejection> {
    let consequence = "Brokers find a segment by the number of these partitions, so the records that are only in the \
                       object store could not be read.";
    check_unlisted(state, topic, "get more partitions", consequence)
}

fn check_unlisted(state: State<'_>, topic: &str, action: &str, consequence: &str) -> Result<(), Rejection> {
    if !lists_tiered_segments(&state.image.configs, topic) {
        return Ok(());
    }
    let message = format!(
        "Topic {METADATA_TOPIC} cannot {action} while a topic is tiered, because it lists the remote segments. \
         {consequence}"
    );
    Err(Rejection::new(ErrorCode::PolicyViolation, message))
}

/// Returns the records that follow a broker's report of a conflict with the tier. They begin a leader epoch above the
/// store's, in which the leader can continue after either log.
pub(crate) fn conflict_records(state: State<'_>, name: &str, value: Option<&str>) -> Vec<MetadataRecord> {
    let raise = || {
        let ((topic_id, partition_id), stored) =
            (ownership::parse_conflict_name(name)?, value?.parse().ok()?);
        let known = state.image.topics.by_id(topic_id)?.partitions.get(&partition_id)?;
        let record =
            PartitionChangeRecord { topic_id, partition_id, leader: known.leader.0, ..Default::default() };
        let count = i32::saturating_sub(stored, known.leader_epoch.0).clamp(0, EPOCHS_MAX - 1) + 1;
        Some(vec![record.into(); count as usize])
    };
    raise().unwrap_or_default()
}

/// Checks that a resource may have the configs `after`. Returns the message of the first violation.
pub(crate) fn check_configs(
    admitted: &AdmittedConfigs<'_>,
    resource: &ConfigResource,
    after: &ConfigMap,
) -> Result<(), String> {
    let (guard, before) = (TierGuard { state: admitted.state, admitted }, admitted.configs(resource));
    match resource.kind {
        ConfigResourceType::Topic => guard.check_topic(resource, &before, after),
        ConfigResourceType::Broker => guard.check_defaults(resource, &before, after),
        _ => Ok(()),
    }
}

struct TierGuard<'a> {
    state: State<'a>,
    admitted: &'a AdmittedConfigs<'a>,
}

impl TierGuard<'_> {
    fn check_topic(
        &self,
        topic: &ConfigResource,
        before: &ConfigMap,
        after: &ConfigMap,
    ) -> Result<(), String> {
        let is_listing = &*topic.name == METADATA_TOPIC && self.guards_metadata_topic();
        if !is_listing && !is_tiered(topic, after) {
            return Ok(());
        }
        self.admitted.brokers().iter().try_for_each(|broker| {
            let layers = self.admitted.layers(broker, None);
            let [before, after] = [before, after].map(|own| Effective { layers: &layers, own });
            if is_listing {
                self.check_records_stay(before, after)
            } else {
                check_tier_stays(topic, before, after)
            }
        })
    }

    fn check_defaults(
        &self,
        target: &ConfigResource,
        before: &ConfigMap,
        after: &ConfigMap,
    ) -> Result<(), String> {
        let defaults = [
            broker_key!("log.cleanup.policy").name(),
            broker_key!("log.retention.bytes").name(),
            broker_key!("log.retention.ms").name(),
        ];
        if defaults.iter().all(|name| before.get(*name) == after.get(*name)) {
            return Ok(());
        }
        let listing = self
            .guards_metadata_topic()
            .then(|| self.admitted.configs(&ConfigResource::topic(METADATA_TOPIC)));
        let brokers = if target.name.is_empty() { self.admitted.brokers() } else { [target.clone()].into() };
        for broker in &brokers {
            let layers =
                [self.admitted.layers(broker, None), self.admitted.layers(broker, Some((target, after)))];
            for (topic, own) in self.tiered_topics() {
                let [before, after] = layers.each_ref().map(|layers| Effective { layers, own });
                check_tier_stays(topic, before, after)?;
            }
            if let Some(own) = &listing {
                let [before, after] = layers.each_ref().map(|layers| Effective { layers, own });
                self.check_records_stay(before, after)?;
            }
        }
        Ok(())
    }

    /// Checks that the metadata topic loses no more records than before.
    fn check_records_stay(&self, before: Effective<'_>, after: Effective<'_>) -> Result<(), String> {
        let reject = |change: String| {
            Err(format!(
                "Topic {METADATA_TOPIC} cannot {change} while a topic is tiered, because it lists the remote segments. \
                 Without its older records, the records that are only in the object store could not be read. It needs \
                 its own cleanup.policy=delete, retention.ms=-1 and retention.bytes=-1."
            ))
        };
        if after.has_policy("compact") && !before.has_policy("compact") {
            return reject("be compacted".into());
        }
        let starts_deleting = after.has_policy("delete") && !before.has_policy("delete");
        for key in RETENTIONS {
            if let Some(limit) = after.limit(key)
                && (starts_deleting || before.limit(key).is_none_or(|earlier| limit < earlier))
            {
                return reject(format!("expire by {key}={limit}"));
            }
        }
        // The controller knows only its own file.
        let has_other_files = self.state.brokers().any(|it| it.id != self.state.config.node_id);
        let is_uncovered =
            |name: &&str| has_other_files && after.is_from_file(name) && !before.is_from_file(name);
        match [POLICY.name()].into_iter().chain(RETENTIONS.map(TopicKey::name)).find(is_uncovered) {
            Some(name) => {
                reject(format!("inherit {name} from the brokers' files, which may delete records,"))
            }
            None => Ok(()),
        }
    }

    fn guards_metadata_topic(&self) -> bool {
        self.state.topic(METADATA_TOPIC).is_some() && self.tiered_topics().next().is_some()
    }

    fn tiered_topics(&self) -> impl Iterator<Item = (&ConfigResource, &ConfigMap)> {
        self.admitted.of_kind(ConfigResourceType::Topic).filter(|(topic, own)| is_tiered(topic, own))
    }
}

/// The configs of one topic on one broker.
#[derive(Clone, Copy)]
struct Effective<'a> {
    layers: &'a Layers,
    own: &'a ConfigMap,
}

impl Effective<'_> {
    fn has_policy(self, policy: &str) -> bool {
        self.layers.of_topic(self.own).get(POLICY).iter().any(|it| it == policy)
    }

    /// Returns a retention, or `None` if it is unlimited.
    fn limit(self, key: TopicKey<i64>) -> Option<i64> {
        Some(self.layers.of_topic(self.own).get(key)).filter(|limit| *limit >= 0)
    }

    /// Returns whether neither the topic nor a dynamic broker config sets `name`.
    fn is_from_file(self, name: &str) -> bool {
        let source = configs::topic(name).map(|def| self.layers.describe_topic(self.own, def).source);
        matches!(source, Some(ConfigSource::StaticBroker | ConfigSource::Default))
    }
}

/// Checks that a topic that is tiered `after` a change is not compacted, unless it was both before.
fn check_tier_stays(
    topic: &ConfigResource,
    before: Effective<'_>,
    after: Effective<'_>,
) -> Result<(), String> {
    if !after.has_policy("compact") || before.has_policy("compact") && is_tiered(topic, before.own) {
        return Ok(());
    }
    Err(format!(
        "The tiered topic {} would inherit compaction from log.cleanup.policy. A compacted topic cannot be tiered, so \
         its records in the object store could not be read. Set cleanup.policy=delete on every tiered topic first.",
        topic.name
    ))
}

fn is_tiered(resource: &ConfigResource, own: &ConfigMap) -> bool {
    resource.kind == ConfigResourceType::Topic
        && &*resource.name != METADATA_TOPIC
        && own
            .get(topic_key!("remote.storage.enable").name())
            .is_some_and(|it| it.trim().eq_ignore_ascii_case("true"))
}
