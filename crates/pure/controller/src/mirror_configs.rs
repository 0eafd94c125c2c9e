//! The rules for the configs of mirrors and of their topics, and the leader epochs that a topic's change begins.
//!
//! No message contains the value of a mirror's config, which may be a credential.

use std::ops::Bound;

use ottla_metadata::ConfigResource;
use ottla_metadata::configs::ConfigMap;
use ottla_metadata::configs::mirrors::{self, MirrorConfigs, MirrorState, PartitionSet, TopicMirror};
use ottla_model::{ConfigResourceType, ErrorCode, Uuid};
use ottla_protocol::records::metadata::{ConfigRecord, MetadataRecord, PartitionChangeRecord};

use crate::{Rejection, State};

const SOURCE_CLUSTER_ID: &str = "source.cluster.id";
const BOOTSTRAP_SERVERS: &str = "bootstrap.servers";

/// The topics that brokers write themselves.
pub(crate) const BROKERS_TOPICS: [&str; 4] =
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

/// Checks a change of a topic's configs. Returns the records that remove an outdated status, and those that give a
/// partition whose [`TopicMirror`] changes a new leader epoch, which fences the writes of the previous state.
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
    if let Some(set) = after.get(mirrors::WRITABLE).filter(|set| PartitionSet::parse(set).is_none()) {
        return invalid(format!(
            "Invalid value {set} for {}: it is no set of partitions.",
            mirrors::WRITABLE
        ));
    }
    let (old, new) = (TopicMirror::of(before), TopicMirror::of(after));
    let outdated = mirrors::outdated_status(old.as_ref().map(|it| it.state), new.as_ref().map(|it| it.state));
    let deletion = |name| config_record(ConfigResourceType::Topic, topic, name, None);
    let mut records: Vec<_> = outdated.filter(|name| after.contains_key(*name)).map(deletion).collect();
    if old == new {
        return Ok(records);
    }
    if new.as_ref().is_none_or(|new| old.as_ref().is_none_or(|old| old.name != new.name)) {
        records.extend(remember_stopped(state, topic));
    }
    match (old.as_ref().filter(|old| old.state.is_read_only()), &new) {
        (Some(old), Some(new)) if old.name == new.name => {
            if old.state != new.state && !old.state.may_become(new.state) {
                return invalid(format!("Topic {topic} cannot change from {} to {}.", old.state, new.state));
            }
        }
        (Some(old), _) => {
            return invalid(format!("Topic {topic} must be stopped before it leaves mirror {}.", old.name));
        }
        (None, Some(new)) if new.state.is_read_only() || !before.contains_key(mirrors::NAME) => {
            records.extend(check_start(state, topic, new)?);
        }
        (None, _) => {}
    }
    let Some(known) = state.topic(topic) else { return Ok(records) };
    for (&partition_id, partition) in known.partitions.iter() {
        let [was, is] = [&old, &new].map(|mirror| mirror.as_ref().map(|it| it.of_partition(partition_id)));
        let states = was.as_ref().zip(is.as_ref()).map(|(was, is)| (was.state, is.state));
        if states == Some((MirrorState::Stopped, MirrorState::Stopping)) {
            return invalid(format!("Partition {partition_id} of topic {topic} accepts writes already."));
        } else if was != is {
            let (topic_id, leader) = (known.id, partition.leader.0);
            records
                .push(PartitionChangeRecord { topic_id, partition_id, leader, ..Default::default() }.into());
        }
    }
    Ok(records)
}

fn config_record(
    kind: ConfigResourceType,
    resource: &str,
    name: &str,
    value: Option<&str>,
) -> MetadataRecord {
    let (resource_name, name, value) = (resource.into(), name.into(), value.map(Into::into));
    MetadataRecord::Config(ConfigRecord { resource_type: kind as i8, resource_name, name, value })
}

fn stopped_name(mirror: &str, topic: &str) -> String {
    mirrors::config_name(mirror, &format!("{}{topic}", mirrors::STOPPED_PREFIX))
}

fn exists(state: State<'_>, mirror: &str) -> bool {
    let (configs, prefix) =
        (state.image.configs.of(&ConfigResource::default_broker()), mirrors::config_name(mirror, ""));
    configs
        .range::<_, str>((Bound::Included(&*prefix), Bound::Unbounded))
        .next()
        .is_some_and(|it| it.0.starts_with(&prefix))
}

/// Returns the record with which a mirror remembers a stopped topic that is being deleted, or is leaving it. The mirror
/// would otherwise copy it again, over the name that applications now write to.
pub(crate) fn remember_stopped(state: State<'_>, topic: &str) -> Option<MetadataRecord> {
    let mirror = TopicMirror::of(&state.image.configs.topic(topic))?;
    (matches!(mirror.state, MirrorState::Stopping | MirrorState::Stopped) && exists(state, &mirror.name))
        .then(|| {
            config_record(ConfigResourceType::Broker, "", &stopped_name(&mirror.name, topic), Some("true"))
        })
}

/// Checks that a new, ordinary or stopped topic may begin to be mirrored. Returns the record with which the mirror
/// forgets that an adopted topic was stopped.
fn check_start(
    state: State<'_>,
    topic: &str,
    new: &TopicMirror,
) -> Result<Option<MetadataRecord>, Rejection> {
    if BROKERS_TOPICS.contains(&topic) {
        return invalid(format!("The internal topic {topic} cannot be mirrored."));
    }
    if !exists(state, &new.name) {
        return invalid(format!("Mirror {} does not exist.", new.name));
    }
    let stopped = stopped_name(&new.name, topic);
    let was_stopped = state.image.configs.of(&ConfigResource::default_broker()).contains_key(&*stopped);
    match (new.state, state.topic(topic)) {
        (_, None) if was_stopped => invalid(format!(
            "Mirror {} has stopped topic {topic}, and copies it again only after a start that names it.",
            new.name
        )),
        (MirrorState::LogAlignment, _) | (MirrorState::Mirroring, None) => {
            Ok(was_stopped.then(|| config_record(ConfigResourceType::Broker, "", &stopped, None)))
        }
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
    Ok(names.map(|name| config_record(ConfigResourceType::Broker, "", &name, None)).collect())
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
