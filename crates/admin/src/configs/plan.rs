//! The values in effect before and after a config change, including those that a topic or a broker inherits.

use std::fmt;

use ottla_client::Admin;
use ottla_client::admin::{ConfigResourceType as Kind, Resource};
use ottla_metadata::configs::{self as table, ConfigMap, Layers};

use super::brokers;
use super::cancelled::cancelled;
use super::risks::{MIN_ISR, Transition, Values, readable};
use crate::selection;
use crate::topics::{self, Detail, TopicView};

/// What a config change will do, which the caller can show before [`alter`](super::alter) makes it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConfigPlan {
    /// The configs that are set or deleted, without secrets.
    pub changes: Vec<ValueChange>,
    /// A sentence for each way in which the change can delete records or make writes fail.
    pub risks: Vec<String>,
    /// A sentence for each other consequence that is easy to miss. They need no confirmation.
    pub caveats: Vec<String>,
}

/// The value of a config before and after a change. `None` is unset, unreadable, or not the same on all brokers.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ValueChange {
    /// The config's name.
    pub name: String,
    /// The value in effect now.
    pub old: Option<String>,
    /// The value in effect afterwards.
    pub new: Option<String>,
}

/// A requested change.
struct Change<'a> {
    admin: &'a Admin,
    resource: &'a Resource,
    set: &'a [(String, String)],
    delete: &'a [String],
}

impl ConfigPlan {
    /// Looks up the current and the inherited values, and changes nothing. A failed lookup is not an error, because the
    /// change may still be allowed: the risks then assume the worst about the values that are unknown.
    pub async fn new(
        admin: &Admin,
        resource: &Resource,
        set: &[(String, String)],
        delete: &[String],
    ) -> Self {
        let change = Change { admin, resource, set, delete };
        let transitions = if resource.kind == Kind::Broker {
            change.of_brokers().await
        } else {
            change.of_resource().await
        };
        let is_public = |name: &&str| match resource.kind {
            Kind::Broker => table::broker_or_listener(name).is_some_and(|config| !config.is_sensitive()),
            _ => true,
        };
        let changes = change.names().filter(is_public).map(|name| {
            let common = |values: fn(&Transition) -> &Values| {
                let mut all = transitions.iter().map(|transition| values(transition).get(change.key(name)));
                all.next()?.filter(|first| all.all(|other| other == Some(*first))).cloned()
            };
            let new = set.iter().find(|(other, _)| other == name).map(|(_, value)| value.clone());
            ValueChange {
                name: name.to_owned(),
                old: common(|it| &it.old),
                new: new.or(common(|it| &it.new)),
            }
        });
        let mut caveats: Vec<_> = transitions.first().into_iter().flat_map(Transition::caveats).collect();
        if let Some(transition) = transitions.first().filter(|_| resource.kind == Kind::Topic) {
            // A deleted limit is not reported, because the user expects no effect from it. A deleted `segment.` config
            // still counts, because its default can keep a limit from taking effect.
            let is_changed = |name: &str| {
                transition.changed.contains(name)
                    && (name.starts_with("segment.") || !delete.iter().any(|it| it == name))
            };
            caveats.extend(cancelled(&resource.name, &transition.new, is_changed));
        }
        Self { changes: changes.collect(), risks: change.risks(&transitions).await, caveats }
    }
}

impl Change<'_> {
    fn names(&self) -> impl Iterator<Item = &str> {
        self.set.iter().map(|(name, _)| name).chain(self.delete).map(String::as_str)
    }

    /// Returns the name of a config in [`Values`]. A broker's default for a topic config has the latter's name.
    fn key<'a>(&self, name: &'a str) -> &'a str {
        let mut all = table::all_topic().filter(|_| self.resource.kind == Kind::Broker);
        all.find(|config| config.synonyms.first().is_some_and(|it| it.name == name))
            .map_or(name, |it| it.name)
    }

    /// Returns the transition from `old`, in which the deleted configs get the values of `inherited`.
    fn transition(&self, old: Values, inherited: impl Fn(&str) -> Option<String>) -> Transition {
        let mut new = old.clone();
        for name in self.delete {
            new.remove(self.key(name));
            new.extend(inherited(name).map(|value| (self.key(name).to_owned(), value)));
        }
        new.extend(self.set.iter().map(|(name, value)| (self.key(name).to_owned(), value.trim().to_owned())));
        Transition { old, new, changed: self.names().map(|name| self.key(name).to_owned()).collect() }
    }

    /// Returns the transitions of any resource but a broker: one for each broker from which a topic will inherit.
    async fn of_resource(&self) -> Vec<Transition> {
        let configs = brokers::describe(self.admin, self.resource.clone()).await.unwrap_or_default();
        let old: Values =
            configs.iter().filter_map(|it| Some((it.name.clone(), it.value.clone()?))).collect();
        let transition = |broker: Option<&Layers>| {
            self.transition(old.clone(), |name| {
                let config = configs.iter().find(|config| config.name == name)?;
                match broker {
                    _ if !config.is_own(self.resource.kind) => config.value.clone(),
                    Some(broker) => Some(broker.topic(&ConfigMap::new(), name)?.to_string()),
                    None => config.synonyms.get(1)?.2.clone(),
                }
            })
        };
        // A topic's synonyms lack the defaults that are in another unit, such as `log.retention.hours`.
        let inherits = self.resource.kind == Kind::Topic && !self.delete.is_empty();
        let brokers = if inherits { self.brokers().await } else { Vec::new() };
        match brokers.is_empty() {
            true => vec![transition(None)],
            false => brokers.iter().map(Some).map(transition).collect(),
        }
    }

    /// Returns a transition for each broker that the change applies to.
    async fn of_brokers(&self) -> Vec<Transition> {
        let values = |layers: &Layers| -> Values {
            let limits = ["group.share.redelivery.backoff.ms", "group.share.redelivery.backoff.max.ms"];
            let own = self.names().chain(limits).filter_map(|name| Some((name, layers.broker(name)?)));
            let defaults = table::all_topic()
                .filter_map(|it| Some((it.name, layers.topic(&ConfigMap::new(), it.name)?)));
            own.chain(defaults).map(|(name, value)| (name.to_owned(), value.to_string())).collect()
        };
        let unknown = self.transition(Values::new(), |_| None);
        let transition = |mut layers: Layers| {
            let old = values(&layers);
            let is_default = self.resource.name.is_empty();
            let layer = if is_default { &mut layers.dynamic_default } else { &mut layers.dynamic_broker };
            self.delete.iter().for_each(|name| drop(layer.remove(name.as_str())));
            layer.extend(self.set.iter().map(|(name, value)| (name.as_str(), value.as_str())));
            Transition { old, new: values(&layers), changed: unknown.changed.clone() }
        };
        let known: Vec<_> = self.brokers().await.into_iter().map(transition).collect();
        if known.is_empty() { vec![unknown] } else { known }
    }

    /// Returns the configs of the brokers that the change involves, as far as they can be read.
    async fn brokers(&self) -> Vec<Layers> {
        match self.resource.kind == Kind::Broker && !self.resource.name.is_empty() {
            true => brokers::named(self.admin, vec![self.resource.name.clone()]).await,
            false => brokers::all(self.admin).await,
        }
    }

    async fn risks(&self, transitions: &[Transition]) -> Vec<String> {
        let topic = match self.resource.kind {
            Kind::Topic => Some(self.resource.name.as_str()),
            Kind::Broker => None,
            _ => return Vec::new(),
        };
        let changes_min_isr = self.names().any(|name| name == MIN_ISR);
        let topics = if changes_min_isr { self.min_isr_topics(topic).await } else { Vec::new() };
        let mut risks: Vec<_> = transitions.iter().flat_map(|it| it.risks(topic, &topics)).collect();
        risks.sort();
        risks.dedup();
        risks
    }

    /// Returns the named topic, or else those that inherit `min.insync.replicas`.
    async fn min_isr_topics(&self, name: Option<&str>) -> Vec<TopicView> {
        let metadata = self.admin.client().metadata();
        let mut all = selection::topics(&metadata, &[]).unwrap_or_default();
        all.retain(|topic| name.is_none_or(|name| name == &*topic.name));
        if name.is_none()
            && let Ok(mut described) = topics::describe(self.admin, &all, Detail::Basic).await
        {
            described.retain(|topic| !topic.configs.iter().any(|it| it.name == MIN_ISR && it.is_override));
            return described;
        }
        all.into_iter().map(TopicView::from).collect()
    }
}

impl fmt::Display for ValueChange {
    /// Writes a sentence such as `retention.ms changes from 604800000 (7 d) to 7 (7 ms)`.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let name = &self.name;
        match [&self.old, &self.new].map(|value| value.as_deref().map(|value| readable(name, value))) {
            [Some(old), Some(new)] if old == new => write!(f, "{name} stays {old}"),
            [Some(old), Some(new)] => write!(f, "{name} changes from {old} to {new}"),
            [Some(old), None] => write!(f, "{name} changes from {old} to its default"),
            [None, Some(new)] => write!(f, "{name} becomes {new}"),
            [None, None] => write!(f, "{name} returns to its default"),
        }
    }
}
