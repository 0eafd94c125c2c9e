//! The rules for the configs of mirrors and of their topics, and the leader epochs that a topic's change begins.
//!
//! No message contains the value of a mirror's config, which may be a credential.

use ottla_metadata::ConfigResource;
use ottla_metadata::configs::ConfigMap;
use ottla_metadata::mirrors::{self, MirrorConfigs, MirrorState, TopicMirror};
use ottla_model::{ConfigResourceType, ErrorCode, Uuid};
use ottla_protocol::records::metadata::{ConfigRecord, MetadataRecord, PartitionChangeRecord};

use crate::{Rejection, State};

const SOURCE_CLUSTER_ID: &str = "source.cluster.id";
const BOOTSTRAP_SERVERS: &str = "bootstrap.servers";

/// The topics that brokers write themselves.
const BROKERS_TOPICS: [&str; 4] =
    ["__consumer_offsets", "__remote_log_metadata", "__share_group_state", "__transaction_state"];

fn invalid<T>(message: String) -> Result<T, Rejection> {
    Err(Rejection::new(ErrorCode::InvalidConfig, message))
}

/// Returns the value to store for `mirror.state`. A conditional change fails unless the topic is in the state that it
/// expects, or has made the change already.
pub(crate) fn next_state<'a>(current: Option<&str>, value: &'a str) -> Result<&'a str, Rejection> {
    let Some((from, to)) = MirrorState::parse_conditional_change(value) else { return Ok(value) };
    match current.and_then(MirrorState::parse) {
        Some(state) if state == from || state == to => Ok(to.name()),
        Some(state) => invalid(format!("The topic is {state}, not {from}.")),
        None => invalid(format!("The topic is no mirror topic, so it is not {from}.")),
    }
}

/// Checks a change of a topic's configs. If it changes the topic's [`TopicMirror`], returns the records that give each
/// partition a new leader epoch, which fences the writes of the previous state.
pub(crate) fn change_topic(
    state: State<'_>,
    topic: &str,
    before: &ConfigMap,
    after: &ConfigMap,
) -> Result<Vec<MetadataRecord>, Rejection> {
    if after.contains_key(mirrors::NAME) != after.contains_key(mirrors::STATE) {
        return invalid(format!("{} and {} must be set together.", mirrors::NAME, mirrors::STATE));
    }
    if let Some(id) = after.get(mirrors::SOURCE_TOPIC_ID).filter(|id| id.trim().parse::<Uuid>().is_err()) {
        return invalid(format!(
            "Invalid value {id} for {}: it is not a topic id.",
            mirrors::SOURCE_TOPIC_ID
        ));
    }
    let (old, new) = (TopicMirror::of(before), TopicMirror::of(after));
    if old == new {
        return Ok(Vec::new());
    }
    match (old.filter(|old| old.state.is_read_only()), new) {
        (Some(old), Some(new)) if old.name == new.name => {
            if old.state != new.state && !old.state.may_become(new.state) {
                return invalid(format!("Topic {topic} cannot change from {} to {}.", old.state, new.state));
            }
        }
        (Some(old), _) => {
            return invalid(format!("Topic {topic} must be stopped before it leaves mirror {}.", old.name));
        }
        (None, Some(new)) if new.state.is_read_only() || !before.contains_key(mirrors::NAME) => {
            check_start(state, topic, &new)?;
        }
        (None, _) => {}
    }
    let partitions = state.topic(topic).into_iter().flat_map(|known| {
        known.partitions.iter().map(|(&partition_id, partition)| PartitionChangeRecord {
            topic_id: known.id,
            partition_id,
            leader: partition.leader.0,
            ..Default::default()
        })
    });
    Ok(partitions.map(MetadataRecord::PartitionChange).collect())
}

/// Checks that a new, ordinary or stopped topic may begin to be mirrored.
fn check_start(state: State<'_>, topic: &str, new: &TopicMirror) -> Result<(), Rejection> {
    if BROKERS_TOPICS.contains(&topic) {
        return invalid(format!("The internal topic {topic} cannot be mirrored."));
    }
    if !MirrorConfigs::all_in(&state.image.configs.of(&ConfigResource::default_broker()))
        .contains_key(&*new.name)
    {
        return invalid(format!("Mirror {} does not exist.", new.name));
    }
    match (new.state, state.topic(topic)) {
        (MirrorState::LogAlignment, _) | (MirrorState::Mirroring, None) => Ok(()),
        (other, None) => {
            invalid(format!("A topic is created in LOG_ALIGNMENT or MIRRORING, not in {other}."))
        }
        (other, Some(_)) => invalid(format!(
            "Topic {topic} may have records of its own, so its mirroring starts in LOG_ALIGNMENT, not in {other}."
        )),
    }
}

/// Checks a change of the configs of `broker`, which is empty for all brokers. Returns the records that delete the
/// status of mirrors that have no other config, because the sync loop may publish it during a deletion.
pub(crate) fn change_mirrors(
    state: State<'_>,
    broker: &str,
    before: &ConfigMap,
    after: &ConfigMap,
) -> Result<Vec<MetadataRecord>, Rejection> {
    let set = after
        .iter()
        .filter(|(name, value)| name.starts_with(mirrors::PREFIX) && before.get(*name) != Some(*value));
    for (name, value) in set {
        check_value(state, broker, name, value)?;
    }
    if !broker.is_empty() {
        return Ok(Vec::new());
    }
    let new = MirrorConfigs::all_in(after);
    let is_status = |key: &String| key.starts_with(mirrors::STATUS_PREFIX);
    for (name, old) in MirrorConfigs::all_in(before) {
        let new = new.get(&name).filter(|new| !new.0.keys().all(is_status));
        let change = match new {
            None => "be deleted",
            Some(new) if old.get(BOOTSTRAP_SERVERS).is_some() && new.get(BOOTSTRAP_SERVERS).is_none() => {
                "lose its bootstrap.servers"
            }
            // The id decides the producer ids in the local logs.
            Some(new)
                if old.get(SOURCE_CLUSTER_ID).is_some_and(|id| Some(id) != new.get(SOURCE_CLUSTER_ID)) =>
            {
                "change its source.cluster.id"
            }
            Some(_) => continue,
        };
        if let Some(topic) = active_topic(state, &name) {
            return invalid(format!("Mirror {name} cannot {change} before its topic {topic} is stopped."));
        }
    }
    let deleted = new.iter().filter(|(_, configs)| configs.0.keys().all(is_status));
    let names =
        deleted.flat_map(|(name, configs)| configs.0.keys().map(|key| mirrors::config_name(name, key)));
    let deletion = |name: String| ConfigRecord {
        resource_type: ConfigResourceType::Broker as i8,
        name: name.into(),
        value: None,
        ..Default::default()
    };
    Ok(names.map(deletion).map(MetadataRecord::Config).collect())
}

fn check_value(state: State<'_>, broker: &str, name: &str, value: &str) -> Result<(), Rejection> {
    let split = mirrors::split_config_name(name);
    let Some((mirror, key)) = split.filter(|(mirror, key)| mirrors::is_valid_name(mirror) && !key.is_empty())
    else {
        return invalid(format!(
            "{name} is not of the form mirrors.NAME.KEY, with a name of 1 to {} letters, digits, '-' and '_'.",
            mirrors::NAME_BYTES_MAX
        ));
    };
    match key {
        _ if !broker.is_empty() => invalid(format!(
            "{name} applies to the whole cluster: set it as the default of all brokers, not for broker {broker}."
        )),
        SOURCE_CLUSTER_ID if value.trim() == &*state.config.cluster_id => invalid(format!(
            "The source of mirror {mirror} has the id of this cluster. The producer ids of both would collide."
        )),
        "fetch.max.bytes" if !value.trim().parse::<i32>().is_ok_and(|bytes| bytes > 0) => {
            invalid(format!("{name} must be a number from 1 to {}.", i32::MAX))
        }
        _ => Ok(()),
    }
}

/// Returns a topic of `mirror` that is not stopped.
fn active_topic<'a>(state: State<'a>, mirror: &str) -> Option<&'a str> {
    let mut topics =
        state.image.configs.iter().filter(|(resource, _)| resource.kind == ConfigResourceType::Topic);
    let found = topics
        .find(|(_, configs)| TopicMirror::unless_stopped(configs).is_some_and(|it| *it.name == *mirror));
    found.map(|(resource, _)| &*resource.name)
}
