//! Applies the [topic policies](ottla_metadata::topic_policies) to requests, and checks changes of the policies.
//!
//! Only what a request changes is checked, so that a topic that is older than its policy can still be repaired,
//! throttled and moved.

use std::cell::{LazyCell, RefCell};
use std::collections::BTreeSet;

use ottla_metadata::configs::delivery::Timing;
use ottla_metadata::configs::mirrors::{KEEPING, MirrorState, TopicMirror, UNKNOWN_CONFIGS};
use ottla_metadata::configs::{ConfigDef, ConfigMap};
use ottla_metadata::topic_policies::{self, Budget, POLICIES_MAX, Subject, TopicPolicies, resolve};
use ottla_metadata::{ConfigResource, MetadataImage, broker_key};
use ottla_model::ErrorCode;

use crate::mirror_configs::BROKERS_TOPICS;
use crate::{Rejection, State};

/// The work of checking one request, about half a second.
const REQUEST_STEPS_MAX: u64 = 25_000_000;
/// The memory for matching one name.
const MATCH_BYTES_MAX: usize = 64 << 20;
/// The most bytes of a message, which can quote a config's value.
const MESSAGE_BYTES_MAX: usize = 1024;
/// The most violations that are kept until the caller takes them.
const VIOLATIONS_MAX: usize = 100;

/// The compiled policies of the controller's image.
#[derive(Debug, Default)]
pub(crate) struct Policies {
    compiled: TopicPolicies,
    /// The messages for the log. They affect no decision.
    violations: RefCell<Vec<String>>,
}

/// The checks of one request. They fail with POLICY_VIOLATION.
pub(crate) struct PolicyControl<'a> {
    state: State<'a>,
    policies: &'a Policies,
    budget: Budget,
}

impl Policies {
    pub fn new(image: &MetadataImage) -> Self {
        let mut policies = Self::default();
        policies.update(image);
        for defect in policies.compiled.defects() {
            tracing::error!(defect, "a topic policy is invalid, and rejects all changes of its topics");
        }
        policies
    }

    pub fn update(&mut self, image: &MetadataImage) {
        let configs = image.configs.of(&ConfigResource::default_broker());
        self.compiled.update(configs.iter().map(|(name, value)| (&**name, &**value)));
    }

    pub fn control<'a>(&'a self, state: State<'a>) -> PolicyControl<'a> {
        PolicyControl { state, policies: self, budget: Budget::new(REQUEST_STEPS_MAX, MATCH_BYTES_MAX) }
    }

    pub fn take_violations(&mut self) -> Vec<String> {
        self.violations.take()
    }
}

impl PolicyControl<'_> {
    /// Checks a new topic, with the defaults of the configs that it omits.
    pub fn check_new(
        &self,
        topic: &str,
        partitions: usize,
        replicas: usize,
        own: &ConfigMap,
    ) -> Result<(), Rejection> {
        let layers = LazyCell::new(|| self.state.layers());
        let value_of = |def: &ConfigDef| resolve(def.name, |name| layers.topic(own, name));
        let subject = Subject {
            checks_name: true,
            partitions: Some(partitions),
            replication_factors: &[replicas],
            configs: Some(&value_of),
            is_deleted: false,
        };
        self.check(topic, subject)
    }

    /// Checks the configs that differ between a topic's own configs `before` and `after` a request. `sets_state` says
    /// whether the request names `mirror.state`, which needs ALTER on the cluster.
    pub fn check_configs(
        &self,
        topic: &str,
        before: &ConfigMap,
        after: &ConfigMap,
        sets_state: bool,
    ) -> Result<(), Rejection> {
        // A stopping mirror sets the configs that keep the topic's records. A policy must not block a failover.
        let is_stopping =
            sets_state && TopicMirror::of(before).is_some_and(|it| it.state == MirrorState::Stopping);
        // So does one whose retention a policy has rejected, in order to follow the source's delay.
        let follows_timing = after.contains_key(UNKNOWN_CONFIGS)
            && TopicMirror::of(before).is_some_and(|it| it.state.is_read_only())
            && Timing::of(after) != Timing::Immediate;
        let keeps_records = |name: &str| {
            (is_stopping || follows_timing)
                && after.get(name).is_some_and(|value| KEEPING.contains(&(name, &**value)))
        };
        let is_governed = |name: &str| !topic_policies::is_exempt_config(name) && !keeps_records(name);
        if !before
            .keys()
            .chain(after.keys())
            .any(|name| before.get(name) != after.get(name) && is_governed(name))
        {
            return Ok(());
        }
        let layers = LazyCell::new(|| self.state.layers());
        let value_of = |def: &ConfigDef| {
            let [old, new] = [before, after].map(|own| resolve(def.name, |name| layers.topic(own, name)));
            let is_changed = old != new || before.contains_key(def.name) != after.contains_key(def.name);
            new.filter(|_| is_changed && !keeps_records(def.name))
        };
        self.check(topic, Subject { configs: Some(&value_of), ..Subject::default() })
    }

    pub fn check(&self, topic: &str, subject: Subject<'_>) -> Result<(), Rejection> {
        if self.policies.compiled.is_empty() || self.is_exempt(topic) {
            return Ok(());
        }
        let message = match self.policies.compiled.violations(topic, subject, &self.budget).as_deref() {
            Ok([]) => return Ok(()),
            Ok([first, ..]) => shortened(first.to_string()),
            Err(cause) => format!(
                "Topic {topic} cannot be checked against the topic policies: {cause}. Name fewer topics in a \
                 request, or simplify the policies' expressions."
            ),
        };
        let mut violations = self.policies.violations.borrow_mut();
        if violations.len() < VIOLATIONS_MAX && violations.last() != Some(&message) {
            violations.push(message.clone());
        }
        Err(Rejection::new(ErrorCode::PolicyViolation, message))
    }

    fn is_exempt(&self, topic: &str) -> bool {
        let key = broker_key!("schema.registry.topic");
        let registry = self.state.config.static_broker.get(key.name()).and_then(|name| key.parse(name));
        BROKERS_TOPICS.contains(&topic) || topic == registry.unwrap_or_else(|| key.default_value())
    }
}

/// Checks a change of the configs of `broker`, which is empty for all brokers. An invalid config that Apache Kafka has
/// stored does not block other changes.
pub(crate) fn check_change(broker: &str, before: &ConfigMap, after: &ConfigMap) -> Result<(), Rejection> {
    let invalid = |message| Rejection::new(ErrorCode::InvalidConfig, shortened(message));
    let count = |configs: &ConfigMap| {
        BTreeSet::from_iter(
            configs.keys().filter_map(|name| Some(topic_policies::split_config_name(name)?.0)),
        )
        .len()
    };
    if count(after) > count(before).max(POLICIES_MAX) {
        return Err(invalid(format!("A cluster can have at most {POLICIES_MAX} topic policies.")));
    }
    let set = after.iter().filter(|(name, value)| before.get(*name) != Some(*value));
    for (name, value) in set.filter(|(name, _)| topic_policies::is_meant(name)) {
        topic_policies::check_config(broker, name, value).map_err(invalid)?;
    }
    Ok(())
}

fn shortened(message: String) -> String {
    match message.len() > MESSAGE_BYTES_MAX {
        true => format!("{}...", &message[..message.floor_char_boundary(MESSAGE_BYTES_MAX)]),
        false => message,
    }
}
