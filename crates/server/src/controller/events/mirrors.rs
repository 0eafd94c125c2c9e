//! Recognizes the creation, start and stop of mirrors in changes of configs.

use std::collections::{BTreeMap, BTreeSet};

use ottla_metadata::configs::mirrors::{self, MirrorState};
use ottla_model::ConfigResourceType;
use ottla_protocol::Str;
use ottla_protocol::records::metadata::ConfigRecord;

/// An event's kind, topic and message.
type Found = (&'static str, Option<Str>, String);

/// The mirrors and their topics, as far as the records so far show them.
#[derive(Default)]
pub struct MirrorEvents {
    mirrors: BTreeSet<String>,
    /// The mirror of each topic, and whether the topic is read-only.
    topics: BTreeMap<String, (Option<Str>, bool)>,
}

impl MirrorEvents {
    /// Returns the events of one batch's records for one resource.
    pub fn changed(&mut self, kind: i8, resource: &str, records: &[&ConfigRecord]) -> Vec<Found> {
        match ConfigResourceType::from_number(kind) {
            Some(ConfigResourceType::Broker) => {
                records.iter().filter_map(|it| self.mirror_changed(it)).collect()
            }
            Some(ConfigResourceType::Topic) => Vec::from_iter(self.topic_changed(resource, records)),
            _ => Vec::new(),
        }
    }

    /// Forgets a deleted topic.
    pub fn forget(&mut self, topic: &str) {
        self.topics.remove(topic);
    }

    fn mirror_changed(&mut self, record: &ConfigRecord) -> Option<Found> {
        let (name, _) = mirrors::split_config_name(&record.name).filter(|it| it.1 == "bootstrap.servers")?;
        match record.value {
            Some(_) => (self.mirrors.insert(name.to_owned()))
                .then(|| ("mirror_created", None, format!("mirror {name} was created"))),
            None => self
                .mirrors
                .remove(name)
                .then(|| ("mirror_deleted", None, format!("mirror {name} was deleted"))),
        }
    }

    fn topic_changed(&mut self, topic: &str, records: &[&ConfigRecord]) -> Option<Found> {
        let value = |name| records.iter().find(|it| it.name == name).map(|it| it.value.clone());
        let Some(state) = value(mirrors::STATE)?.and_then(|it| MirrorState::parse(&it)) else {
            self.forget(topic);
            return None;
        };
        let (name, was_read_only) = self.topics.entry(topic.to_owned()).or_default();
        *name = value(mirrors::NAME).flatten().or(name.take());
        let mirror = name.as_ref().map_or("its mirror".to_owned(), |name| format!("mirror {name}"));
        let (kind, verb) = match (std::mem::replace(was_read_only, state.is_read_only()), state) {
            (_, MirrorState::Stopped) => ("mirror_stopped", "stopped"),
            (false, MirrorState::LogAlignment | MirrorState::Mirroring) => ("mirror_started", "started"),
            _ => return None,
        };
        Some((kind, Some(topic.into()), format!("{mirror} was {verb} for topic {topic}")))
    }
}
