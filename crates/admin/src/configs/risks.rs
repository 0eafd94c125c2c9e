//! The config changes that can delete records, deliver them early or make writes fail. A value that is unknown counts
//! as the worst case.

use std::collections::{BTreeMap, BTreeSet};

use ottla_client::Admin;
use ottla_client::admin::NewTopic;
use ottla_metadata::configs::delivery::{DELAY_MS, MODE, Timing};
use ottla_metadata::configs::{ConfigMap, Layers};
use ottla_metadata::topic_key;
use ottla_model::lists::abridged;

use crate::cautions::NEEDS_OFFSET;
use crate::topics::{PartitionView, TopicView};
use crate::{tiering, units};

pub(super) const MIN_ISR: &str = "min.insync.replicas";
const DELETE_ON_DISABLE: &str = "remote.log.delete.on.disable";
const RETENTION_BYTES: &str = "retention.bytes";
const NOT_DUE_DELETED: &str = "retention.bytes will also delete records that are not due yet";
pub(super) const POLICY: &str = "cleanup.policy";
/// The most topics that a risk names.
const NAMED_MAX: usize = 5;

/// The limits that are risky to lower: the config, the cleanup policy under which it applies, and the consequence.
const LIMITS: [(&str, Option<&str>, &str); 7] = [
    ("retention.ms", Some("delete"), "records older than {} will be deleted"),
    ("retention.bytes", Some("delete"), "the oldest records beyond {} per partition will be deleted"),
    ("delete.retention.ms", Some("compact"), "tombstones will be deleted after {}"),
    ("min.compaction.lag.ms", Some("compact"), "the earlier records of a key can be deleted after {}"),
    ("max.message.bytes", None, "writes of batches larger than {} will fail"),
    ("message.timestamp.before.max.ms", None, "writes with timestamps more than {} in the past will fail"),
    ("message.timestamp.after.max.ms", None, "writes with timestamps more than {} in the future will fail"),
];

/// The values that are risky to choose: the config, the value or list entry, and the consequence.
const CHOICES: [(&str, &str, &str); 4] = [
    (
        POLICY,
        "compact",
        "all but the latest record of each key will be deleted, and writes without a key will fail",
    ),
    ("unclean.leader.election.enable", "true", "an election can lose acknowledged records"),
    ("acks.durability", "kafka", "a power failure of all replicas can lose acknowledged records"),
    (DELETE_ON_DISABLE, "true", "tiered records will be deleted when tiered storage is disabled"),
];

/// The known values in effect, by name.
pub type Values = BTreeMap<String, String>;

/// The configs of a topic, or a broker's defaults for them, before and after a change.
pub struct Transition {
    /// The values before the change.
    pub old: Values,
    /// The values after it.
    pub new: Values,
    /// The configs that are set or deleted.
    pub changed: BTreeSet<String>,
}

impl Transition {
    /// Describes the risks for a topic, or else for all that inherit the values. `min.insync.replicas` is compared with
    /// the partitions of `topics`.
    pub fn risks(&self, topic: Option<&str>, topics: &[TopicView]) -> Vec<String> {
        let mut risks = Vec::new();
        let mut add = |cause: &str, consequence: &str| {
            risks.push(match topic {
                Some(topic) => format!("in {topic}, {consequence}"),
                None => format!("in every topic without its own {cause}, {consequence}"),
            });
        };
        for (name, policy, consequence) in LIMITS {
            let (old, new) = (limit(&self.old, name), limit(&self.new, name));
            // Topics that inherit a limit may have any policy.
            let applies =
                topic.is_none() || policy.is_none_or(|it| has(&self.new, POLICY, it) != Some(false));
            let is_lowered = self.changed.contains(name) && new.unwrap_or(0) < old.unwrap_or(i64::MAX);
            let starts = policy == Some("delete") && self.chooses(POLICY, "delete") && new != Some(i64::MAX);
            if starts || (applies && is_lowered) {
                let amount =
                    new.map_or_else(|| format!("the brokers' default for {name}"), |new| amount(name, new));
                add(if starts { POLICY } else { name }, &consequence.replace("{}", &amount));
            }
        }
        for (name, _, consequence) in CHOICES.into_iter().filter(|(name, value, _)| self.chooses(name, value))
        {
            add(name, consequence);
        }
        if topic.is_some()
            && self.chooses(tiering::ENABLE, "false")
            && has(&self.new, DELETE_ON_DISABLE, "true") != Some(false)
        {
            add(tiering::ENABLE, "the records that are only in the object store will be deleted");
        }
        for consequence in self.delivery_risks().into_iter().flatten().filter(|_| topic.is_some()) {
            add(MODE.name(), consequence);
        }
        if let Some(min) = limit(&self.new, MIN_ISR).filter(|new| Some(*new) > limit(&self.old, MIN_ISR)) {
            risks.extend(min_isr_risks(min as usize, topics));
        }
        risks
    }

    /// Describes what follows from a change besides its risks.
    pub fn caveats(&self) -> impl Iterator<Item = String> {
        let begins_to_wait = timing(&self.old) == Timing::Immediate && timing(&self.new) != Timing::Immediate;
        let capped =
            ["share.redelivery.backoff", "group.share.redelivery.backoff"].into_iter().find_map(|name| {
                let (first, max) = (format!("{name}.ms"), format!("{name}.max.ms"));
                let is_changed = self.changed.contains(&first) || self.changed.contains(&max);
                let longest =
                    limit(&self.new, &max).filter(|it| is_changed && limit(&self.new, &first) > Some(*it))?;
                Some(format!(
                    "{max} limits every pause to {}, also the first; raise it too",
                    units::period(longest)
                ))
            });
        begins_to_wait.then(|| NEEDS_OFFSET.to_owned()).into_iter().chain(capped)
    }

    /// Describes how a topic's change could deliver records early, or delete them before they are due.
    fn delivery_risks(&self) -> [Option<&'static str>; 2] {
        let (old, new) = (timing(&self.old), timing(&self.new));
        let is_unknown =
            self.old.is_empty() && [DELAY_MS.name(), MODE.name()].iter().any(|it| self.changed.contains(*it));
        let early = match (old, new) {
            (Timing::Immediate, _) if !is_unknown => None,
            (_, Timing::Immediate) | (Timing::Delayed(_), Timing::Scheduled) => {
                Some("the records that are not due yet will be delivered at once")
            }
            (Timing::Delayed(old), Timing::Delayed(new)) if new < old => {
                Some("the shorter delay also applies to the stored records that are not due yet")
            }
            _ => None,
        };
        let is_lowered = limit(&self.new, RETENTION_BYTES) < limit(&self.old, RETENTION_BYTES);
        let deletes = deletes_waiting(&self.new) && (is_lowered || !deletes_waiting(&self.old));
        [early, deletes.then_some(NOT_DUE_DELETED)]
    }

    /// Returns whether the change may give a config this value or list entry, which it does not have now.
    fn chooses(&self, name: &str, value: &str) -> bool {
        self.changed.contains(name)
            && has(&self.old, name, value) != Some(true)
            && has(&self.new, name, value) != Some(false)
    }
}

fn timing(values: &Values) -> Timing {
    values.iter().find_map(|(name, value)| Timing::set_by(name, value)).unwrap_or_default()
}

/// Returns whether a topic has both a limit on its size and records that wait.
fn deletes_waiting(values: &Values) -> bool {
    timing(values) != Timing::Immediate
        && limit(values, RETENTION_BYTES).is_some_and(|bytes| bytes < i64::MAX)
}

/// Returns a limit, with `i64::MAX` for the negative values that mean unlimited.
pub(super) fn limit(values: &Values, name: &str) -> Option<i64> {
    values.get(name)?.parse().ok().map(|limit| if limit < 0 { i64::MAX } else { limit })
}

pub(super) fn has(values: &Values, name: &str, entry: &str) -> Option<bool> {
    Some(values.get(name)?.split(',').any(|other| other.trim().eq_ignore_ascii_case(entry)))
}

pub(super) fn amount(name: &str, number: i64) -> String {
    if name.ends_with(".ms") { units::period(number) } else { units::bytes(number as f64) }
}

/// Formats a value with its unit, also a small one: that reveals a unit that was forgotten.
pub(super) fn readable(name: &str, value: &str) -> String {
    match (units::config(name, value), value.parse()) {
        (form, _) if !form.is_empty() => format!("{value} ({form})"),
        (_, Ok(number @ 1..)) if name.ends_with(".ms") || name.ends_with(".bytes") => {
            format!("{value} ({})", amount(name, number))
        }
        _ if value.is_empty() => "empty".to_owned(),
        // A regular expression must be fit to copy.
        _ if name.starts_with(ottla_metadata::topic_policies::PREFIX)
            && !value.contains(char::is_control) =>
        {
            value.to_owned()
        }
        _ => value.escape_debug().to_string(),
    }
}

fn min_isr_risks(min: usize, topics: &[TopicView]) -> impl Iterator<Item = String> + use<> {
    let named = |is_affected: &dyn Fn(&PartitionView) -> bool| {
        let affected = topics.iter().filter(|topic| topic.partitions.iter().any(is_affected));
        let names = abridged(affected.map(|topic| &topic.name), NAMED_MAX);
        (!names.is_empty()).then_some(names)
    };
    let failing = named(&|it| it.isr.len() < min.min(it.replicas.len())).map(|names| {
        format!("in {names}, writes with acks=all will fail, because fewer than {min} replicas are in sync")
    });
    named(&|it| it.replicas.len() < min).map(|names| exceeds_replicas(min, &names)).into_iter().chain(failing)
}

/// Brokers cap the minimum at the replication factor, so these writes do not fail at once.
fn exceeds_replicas(min: usize, topics: &str) -> String {
    format!(
        "in {topics}, {MIN_ISR}={min} exceeds the replication factor: writes with acks=all will fail as soon as one \
         replica is out of sync"
    )
}

/// Describes the configs of a new topic that are probably mistakes, and what its consumers need.
pub async fn risks_of_new_topic(admin: &Admin, topic: &NewTopic) -> Vec<String> {
    let (values, mut risks) = (Values::from_iter(topic.configs.clone()), Vec::new());
    for (name, _, consequence) in LIMITS.into_iter().filter(|(_, policy, _)| *policy == Some("delete")) {
        // Such a number has lost its unit.
        if let Some(small @ ..1000) = limit(&values, name)
            && has(&values, POLICY, "delete") != Some(false)
        {
            risks.push(format!("in {}, {}", topic.name, consequence.replace("{}", &amount(name, small))));
        }
    }
    if timing(&values) != Timing::Immediate {
        let is_limited =
            |broker: &Layers| broker.of_topic(&ConfigMap::new()).get(topic_key!("retention.bytes")) >= 0;
        let inherits =
            !values.contains_key(RETENTION_BYTES) && super::brokers::all(admin).await.iter().any(is_limited);
        if inherits || deletes_waiting(&values) {
            let source = if inherits { "the brokers' log." } else { "" };
            risks.push(format!("in {}, {source}{NOT_DUE_DELETED}", topic.name));
        }
        risks.push(format!("in {}, {NEEDS_OFFSET}", topic.name));
    }
    let replicas =
        topic.assignments.first().map(|ids| ids.len() as i64).or(topic.replication_factor.map(i64::from));
    if let Some((min, _)) = limit(&values, MIN_ISR).zip(replicas).filter(|(min, replicas)| min > replicas) {
        risks.push(exceeds_replicas(min as usize, &topic.name));
    }
    risks
}
