//! The lines in which the health check, the commands and the console describe the reports of the scrub.

use std::collections::{BTreeMap, BTreeSet};

use ottla_client::Peers;
use ottla_model::NodeId;
use ottla_protocol::api::scrub::{CAUSE_OPEN_END, KEPT_JOURNAL, KEPT_MISSING, KEPT_UNKNOWN};

use super::Reports;
use super::damage::{Damage, State, describe_offsets};
use crate::error::list;
use crate::units::{self, plural};

/// The number of ranges that are named for each state.
const NAMED_MAX: usize = 5;
/// A pass is not reported as late before this delay. With a very short interval, every pass is an interval overdue.
const OVERDUE_MS_MIN: i64 = 1000;

impl Reports {
    /// Describes the first ranges in this state, and counts the others.
    pub fn describe(&self, state: State) -> Vec<String> {
        let damage = self.damage();
        let mut ranges = BTreeMap::<_, (&Damage, Vec<NodeId>)>::new();
        // The health check names the partitions with lost logs together.
        for it in damage.iter().filter(|it| it.state == state && !it.is_lost_log()) {
            // The replicas of a partition have lost the same offsets, but each waits for its own reason.
            let key = (
                &it.partition,
                it.offsets.start(),
                it.offsets.end(),
                (state != State::Lost).then_some(it.node),
            );
            ranges.entry(key).or_insert((it, Vec::new())).1.push(it.node);
        }
        let mut lines: Vec<_> =
            ranges.values().take(NAMED_MAX).map(|(it, nodes)| self.line(it, nodes)).collect();
        if ranges.len() > NAMED_MAX {
            let more = plural(ranges.len() - NAMED_MAX, "more damaged range");
            lines.push(format!("`ottla scrub status` lists {more} in the state {}", state.name()));
        }
        let partitions = BTreeSet::from_iter(ranges.keys().map(|(partition, ..)| partition));
        if state == State::Lost && partitions.len() > 1 {
            let count = partitions.len();
            lines.push(format!(
                "`ottla scrub accept-loss --all` gives up the lost offsets of all {count} partitions"
            ));
        }
        lines
    }

    fn line(&self, damage: &Damage, nodes: &[NodeId]) -> String {
        let (offsets, nodes) = (describe_offsets(std::slice::from_ref(&damage.offsets)), self.name(nodes));
        if damage.is_in_metadata_log() {
            return format!(
                "the metadata log of {nodes} is damaged at {offsets} in {}, and is not repaired automatically; \
                 see \"Repairing the metadata log\" in the manual",
                damage.file
            );
        }
        let subject = format!("{} is damaged on {nodes} at {offsets}", damage.partition);
        let cause = damage.cause.as_ref().map_or(String::new(), |cause| format!(": {cause}"));
        match (damage.state, &damage.waiting_for[..]) {
            (State::Repairing, _) => format!("{subject}, and is repairing itself; see `ottla scrub status`"),
            (State::Waiting, []) => format!("{subject}, and its repair is waiting{cause}"),
            (State::Waiting, ids) => {
                format!("{subject}, and its repair is waiting for {}{cause}", self.name(ids))
            }
            (State::Lost, _) => format!(
                "{} has lost {offsets} on {nodes}, and no other copy is left; consumers stop there until you run `{}`{}",
                damage.partition,
                damage.accept_loss_command(),
                if damage.cause.as_deref() == Some(CAUSE_OPEN_END) { &cause } else { "" }
            ),
        }
    }

    /// Describes the first of the files that are [kept aside](Self::kept_files), and counts the others.
    pub fn describe_kept(&self, kept: &[Damage]) -> Vec<String> {
        let line = |it: &Damage| {
            let (node, file, partition) = (self.name(&[it.node]), it.file.escape_debug(), &it.partition);
            let offsets = describe_offsets(std::slice::from_ref(&it.offsets));
            let what = match &*it.kind {
                KEPT_JOURNAL => {
                    format!("{node} could not replay all of a journal, and keeps what is left of it in")
                }
                KEPT_MISSING => format!("{partition} lacks the records at {offsets} on {node}, as noted by"),
                KEPT_UNKNOWN => format!(
                    "{partition} may have lost its last records, because {node} lost its log while no other replica \
                     was in sync, as noted by"
                ),
                _ => format!("{node} has removed {offsets} from {partition}, and keeps those records in"),
            };
            format!("{what} {file}; delete that file when you no longer need it")
        };
        let more = (kept.len() > NAMED_MAX).then(|| {
            format!("`ottla scrub status` lists {}", plural(kept.len() - NAMED_MAX, "more kept file"))
        });
        kept.iter().take(NAMED_MAX).map(line).chain(more).collect()
    }

    /// Describes the damage in topics that this principal may not describe, if there is any.
    pub fn describe_hidden(&self) -> Option<String> {
        let count = self.sum(|it| it.hidden_damaged_replicas);
        let replicas = plural(count, "damaged replica");
        (count > 0).then(|| format!("topics that this principal may not describe have {replicas}"))
    }

    /// Describes the replicas whose state is unknown, although their node may scrub.
    pub fn describe_unknown(&self) -> Vec<String> {
        let failed = self.failures.iter().map(|(id, error)| {
            format!("the state of the replicas on {} is unknown: {error}", self.name(&[*id]))
        });
        let offline = self.responses.iter().filter(|(_, it)| it.offline_replicas > 0).map(|(id, it)| {
            let (replicas, node) = (plural(it.offline_replicas as usize, "replica"), self.name(&[*id]));
            format!("the state of {replicas} on {node} is unknown: the logs are offline or not loaded yet")
        });
        failed.chain(offline).collect()
    }

    /// Names the nodes that do not scrub, if there are any.
    pub fn describe_unsupported(&self) -> Option<String> {
        let ids = Vec::from_iter(self.unsupported.iter().copied());
        (!ids.is_empty()).then(|| {
            format!(
                "the replicas on {} are neither scrubbed nor repaired: Apache Kafka and older versions of Ottla \
                 have no scrub",
                self.name(&ids)
            )
        })
    }

    /// Describes the log directories in which a pass is an interval overdue.
    pub fn describe_overdue(&self) -> Vec<String> {
        let late = self
            .directories()
            .filter(|(_, it)| it.interval_ms > 0 && it.overdue_ms >= it.interval_ms.max(OVERDUE_MS_MIN));
        let lines = late.map(|(id, it)| {
            format!(
                "the scrub of log directory {} of {} is {} overdue, with {} left to read; raise \
                 log.scrub.bytes.per.second or log.scrub.interval.ms",
                it.path.escape_debug(),
                self.name(&[id]),
                units::period(it.overdue_ms),
                units::bytes(it.bytes_left as f64)
            )
        });
        lines.collect()
    }

    fn name(&self, nodes: &[NodeId]) -> String {
        let kind = if self.peers == Peers::Brokers { "broker" } else { "controller" };
        format!("{kind}{} {}", if nodes.len() == 1 { "" } else { "s" }, list(nodes))
    }
}
