//! Turns batches of metadata records into events. It does no I/O.
//!
//! A message names no topic or group other than the event's own, so that an event can be hidden with its subject.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use ottla_metadata::configs::{self, mirrors};
use ottla_model::{ConfigResourceType, LeaderEpoch, Millis, NodeId, Uuid};
use ottla_protocol::Str;
use ottla_protocol::records::metadata::{ConfigRecord, MetadataRecord, PartitionChangeRecord};

use super::mirrors::MirrorEvents;

const EVENTS_MAX: usize = 10_000;
/// The length at which a message is cut off. Users choose the names of configs and groups.
const MESSAGE_CHARS_MAX: usize = 500;
/// The value of `PartitionChangeRecord::leader` if the leader stays.
pub const SAME_LEADER: i32 = -2;

/// A change of the cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Event {
    pub time_ms: i64,
    pub kind: &'static str,
    pub broker: Option<i32>,
    pub topic: Option<Str>,
    pub group: Option<Str>,
    pub message: String,
}

/// The events so far, and the part of the metadata that is needed to recognize the next ones.
#[derive(Default)]
pub struct Replay {
    events: VecDeque<Event>,
    /// The time of the current batch.
    time_ms: i64,
    topics: BTreeMap<Uuid, Topic>,
    unfenced: BTreeSet<i32>,
    mirrors: MirrorEvents,
    /// The number of events in the open metadata transaction, which may still be aborted.
    in_transaction: Option<usize>,
}

#[derive(Default)]
struct Topic {
    name: Option<Str>,
    /// A partition is missing if its creation is no longer retained and it has not changed since.
    partitions: BTreeMap<i32, Partition>,
}

struct Partition {
    leader: i32,
    is_adding: bool,
    is_removing: bool,
}

/// The records of a batch that become one event together.
#[derive(Default)]
struct Summary<'a> {
    created: BTreeSet<&'a str>,
    configs: BTreeMap<(i8, &'a str), Vec<&'a ConfigRecord>>,
    elections: Vec<&'a PartitionChangeRecord>,
}

impl Replay {
    pub fn events(&self) -> impl Iterator<Item = &Event> {
        self.events.iter()
    }

    /// Keeps only the events, before a gap in the log.
    pub fn forget_state(&mut self) {
        *self = Self { events: std::mem::take(&mut self.events), ..Self::default() };
    }

    pub fn name_topic(&mut self, id: Uuid, name: &str) {
        self.topics.entry(id).or_default().name = Some(name.into());
    }

    /// Takes the topics' names from a snapshot that is newer than the next batch.
    pub fn name_topics(&mut self, snapshot: &[MetadataRecord]) {
        for record in snapshot {
            if let MetadataRecord::Topic(topic) = record {
                self.name_topic(topic.topic_id, &topic.name);
            }
        }
    }

    /// Takes the state from the snapshot that the next batch follows.
    pub fn restore(&mut self, snapshot: &[MetadataRecord]) {
        let events = std::mem::take(&mut self.events);
        self.batch(Millis(0), snapshot.iter());
        self.events = events;
    }

    pub fn controller_changed(&mut self, time: Millis, leader: NodeId, epoch: LeaderEpoch) {
        self.time_ms = time.0;
        let message = format!("node {leader} became the active controller in epoch {}", epoch.0);
        self.push("controller_changed", Event { broker: Some(leader.0), message, ..Event::default() });
    }

    pub fn batch<'a>(&mut self, time: Millis, records: impl Iterator<Item = &'a MetadataRecord>) {
        self.time_ms = time.0;
        let mut summary = Summary::default();
        records.for_each(|record| self.record(record, &mut summary));
        for ((kind, name), records) in summary.configs {
            let is_created = kind == ConfigResourceType::Topic as i8 && summary.created.contains(name);
            if !is_created {
                self.configs_changed(kind, name, &records);
            }
            for (kind, topic, message) in self.mirrors.changed(kind, name, &records) {
                self.push(kind, Event { topic, message, ..Event::default() });
            }
        }
        self.leaders_changed(&summary.elections);
    }

    fn record<'a>(&mut self, record: &'a MetadataRecord, summary: &mut Summary<'a>) {
        match record {
            MetadataRecord::FenceBroker(it) => self.fence(it.id, "was fenced"),
            MetadataRecord::UnfenceBroker(it) => self.unfence(it.id),
            MetadataRecord::BrokerRegistrationChange(it) => match it.fenced {
                1 => self.fence(it.broker_id, "was fenced"),
                -1 => self.unfence(it.broker_id),
                _ => {}
            },
            MetadataRecord::RegisterBroker(it) if !it.fenced => _ = self.unfenced.insert(it.broker_id),
            MetadataRecord::RegisterBroker(it) if self.unfenced.contains(&it.broker_id) => {
                self.fence(it.broker_id, "was fenced, because it registered again");
            }
            MetadataRecord::UnregisterBroker(it) if self.unfenced.contains(&it.broker_id) => {
                self.fence(it.broker_id, "was fenced, because it was unregistered");
            }
            MetadataRecord::Topic(it) => {
                self.name_topic(it.topic_id, &it.name);
                summary.created.insert(it.name.as_str());
                self.push_of_topic("topic_created", it.topic_id, |name| format!("topic {name} was created"));
            }
            MetadataRecord::RemoveTopic(it) => {
                self.push_of_topic("topic_deleted", it.topic_id, |name| format!("topic {name} was deleted"));
                if let Some(name) = self.topics.remove(&it.topic_id).and_then(|topic| topic.name) {
                    self.mirrors.forget(&name);
                }
            }
            MetadataRecord::Partition(it) => {
                let (is_adding, is_removing) =
                    (!it.adding_replicas.is_empty(), !it.removing_replicas.is_empty());
                let partition = Partition { leader: it.leader, is_adding, is_removing };
                self.topics.entry(it.topic_id).or_default().partitions.insert(it.partition_id, partition);
            }
            MetadataRecord::PartitionChange(it) => self.partition_changed(it, summary),
            MetadataRecord::Config(it) if configs::is_hidden(&it.name) || mirrors::is_routine(&it.name) => {}
            MetadataRecord::Config(it) => {
                summary.configs.entry((it.resource_type, it.resource_name.as_str())).or_default().push(it);
            }
            MetadataRecord::BeginTransaction(_) => self.in_transaction = Some(0),
            MetadataRecord::EndTransaction(_) => self.in_transaction = None,
            MetadataRecord::AbortTransaction(_) => {
                let aborted = self.in_transaction.take().unwrap_or(0);
                self.events.truncate(self.events.len().saturating_sub(aborted));
            }
            _ => {}
        }
    }

    fn fence(&mut self, broker: i32, what: &str) {
        self.unfenced.remove(&broker);
        let message = format!("broker {broker} {what}");
        self.push("broker_fenced", Event { broker: Some(broker), message, ..Event::default() });
    }

    fn unfence(&mut self, broker: i32) {
        self.unfenced.insert(broker);
        let message = format!("broker {broker} was unfenced");
        self.push("broker_unfenced", Event { broker: Some(broker), message, ..Event::default() });
    }

    fn partition_changed<'a>(&mut self, record: &'a PartitionChangeRecord, summary: &mut Summary<'a>) {
        let has_any = |replicas: &Option<Vec<i32>>| replicas.as_ref().map(|replicas| !replicas.is_empty());
        let (adds, removes) = (has_any(&record.adding_replicas), has_any(&record.removing_replicas));
        // A record has only the fields that change, so a list that it empties was not empty.
        let unknown = Partition {
            leader: SAME_LEADER,
            is_adding: adds == Some(false),
            is_removing: removes == Some(false),
        };
        let (topic_id, index) = (record.topic_id, record.partition_id);
        let partition = self.topics.entry(topic_id).or_default().partitions.entry(index).or_insert(unknown);
        // The controller names the same leader again to raise the leader epoch.
        if record.leader != SAME_LEADER
            && std::mem::replace(&mut partition.leader, record.leader) != record.leader
        {
            summary.elections.push(record);
        }
        let was_moving = partition.is_adding || partition.is_removing;
        partition.is_adding = adds.unwrap_or(partition.is_adding);
        partition.is_removing = removes.unwrap_or(partition.is_removing);
        let is_moving = partition.is_adding || partition.is_removing;
        // A reassignment that has nothing to copy starts and ends in one record.
        let starts = !was_moving && (is_moving || record.replicas.is_some());
        if starts {
            let details =
                listed("adding", &record.adding_replicas) + &listed("removing", &record.removing_replicas);
            let message = |name: &str| format!("the reassignment of {name}-{index} started{details}");
            self.push_of_topic("reassignment_started", topic_id, message);
        }
        if (starts || was_moving) && !is_moving {
            let details = listed("the replicas are", &record.replicas);
            let message = |name: &str| format!("the reassignment of {name}-{index} ended{details}");
            self.push_of_topic("reassignment_ended", topic_id, message);
        }
    }

    fn leaders_changed(&mut self, elections: &[&PartitionChangeRecord]) {
        let Some(first) = elections.first() else { return };
        let is_one_topic = elections.iter().all(|it| it.topic_id == first.topic_id);
        let (topic, name) = self.name_of(first.topic_id);
        let subject = match elections.len() {
            1 => format!("{name}-{}", first.partition_id),
            count if is_one_topic => format!("{count} partitions of {name}"),
            count => format!("{count} partitions"),
        };
        let leaders: BTreeSet<_> = elections.iter().map(|it| it.leader).filter(|id| *id >= 0).collect();
        let broker = leaders.first().copied().filter(|_| leaders.len() == 1);
        let leaderless = elections.iter().filter(|it| it.leader < 0).count();
        let mut message = match broker {
            _ if leaders.is_empty() => format!("{subject} lost the leader"),
            Some(broker) if leaderless == 0 => format!("broker {broker} became the leader of {subject}"),
            _ => {
                format!("the leaders of {subject} changed")
                    + &listed("now on", &Some(Vec::from_iter(leaders)))
            }
        };
        if (1..elections.len()).contains(&leaderless) {
            message += &format!("; {leaderless} without a leader");
        }
        let topic = topic.filter(|_| is_one_topic);
        self.push("leader_changed", Event { broker, topic, message, ..Event::default() });
    }

    fn configs_changed(&mut self, kind: i8, name: &str, records: &[&ConfigRecord]) {
        let mut event = Event::default();
        let subject = match ConfigResourceType::from_number(kind) {
            Some(ConfigResourceType::Topic) => {
                event.topic = Some(name.into());
                format!("topic {name}")
            }
            Some(ConfigResourceType::Group) => {
                event.group = Some(name.into());
                format!("group {name}")
            }
            Some(ConfigResourceType::ClientMetrics) => format!("client metrics {name}"),
            _ if name.is_empty() => "all brokers".to_owned(),
            _ => {
                event.broker = name.parse().ok();
                format!("broker {name}")
            }
        };
        let change = |it: &&ConfigRecord| {
            format!("{} {}", if it.value.is_some() { "set" } else { "deleted" }, it.name)
        };
        let changes: Vec<_> = records.iter().map(change).collect();
        let message = format!("the configs of {subject} changed: {}", changes.join(", "));
        self.push("config_changed", Event { message, ..event });
    }

    /// Returns a topic's name if it is known, and the text for a message.
    fn name_of(&self, id: Uuid) -> (Option<Str>, String) {
        let name = self.topics.get(&id).and_then(|topic| topic.name.clone());
        let text = name.as_ref().map_or_else(|| id.to_string(), Str::to_string);
        (name, text)
    }

    fn push_of_topic(&mut self, kind: &'static str, id: Uuid, message: impl FnOnce(&str) -> String) {
        let (topic, name) = self.name_of(id);
        self.push(kind, Event { topic, message: message(&name), ..Event::default() });
    }

    fn push(&mut self, kind: &'static str, mut event: Event) {
        if let Some((end, _)) = event.message.char_indices().nth(MESSAGE_CHARS_MAX) {
            event.message = format!("{}…", &event.message[..end]);
        }
        if self.events.len() == EVENTS_MAX {
            self.events.pop_front();
        }
        self.events.push_back(Event { time_ms: self.time_ms, kind, ..event });
        self.in_transaction = self.in_transaction.map(|count| count + 1);
    }
}

/// Returns a clause such as `; adding 1,2`, or nothing without brokers.
fn listed(label: &str, brokers: &Option<Vec<i32>>) -> String {
    let ids: Vec<_> = brokers.iter().flatten().map(i32::to_string).collect();
    if ids.is_empty() { String::new() } else { format!("; {label} {}", ids.join(",")) }
}
