//! Gives up the offsets of a partition of which no copy is left.
//!
//! Each request lists the offsets of the plan, so a broker gives up nothing that the operator has not seen.

use std::ops::RangeInclusive;

use ottla_client::{Client, Error, Target};
use ottla_model::{NodeId, TopicPartition};
use ottla_protocol::api::scrub::{ACTION_ACCEPT_LOSS, ScrubOffsets, ScrubRequest, ScrubTopic};

use super::damage::{Damage, State};
use super::{Reports, is_denied};

/// The ranges that a plan gives up.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Scope {
    /// Those that no source has.
    Lost,
    /// Also those that a source which has not responded may still have.
    LostAndWaiting,
}

/// The offsets to give up in one partition.
#[derive(Clone, Debug)]
pub struct LossPlan {
    /// The partition.
    pub partition: TopicPartition,
    scope: Scope,
    /// The ranges of each replica.
    pub ranges: Vec<Damage>,
    /// The offsets of all ranges, in order and without overlaps.
    pub offsets: Vec<RangeInclusive<i64>>,
    /// The brokers with damage at these offsets, the worst state first.
    pub brokers: Vec<NodeId>,
}

/// Offsets that an empty batch now covers in one replica.
#[derive(Clone, Debug)]
pub struct Loss {
    /// The broker that stores the replica.
    pub broker: NodeId,
    /// The offsets.
    pub offsets: RangeInclusive<i64>,
    /// The absolute path of the file that keeps the damaged bytes.
    pub kept_file: String,
}

/// The result of [`LossPlan::apply`].
#[derive(Clone, Debug, Default)]
pub struct LossOutcome {
    /// The offsets that were given up. A broker that has found a copy after all has none.
    pub losses: Vec<Loss>,
    /// Whether a compacted range has changed, so that deleted keys can return.
    pub keys_can_return: bool,
    /// The ranges at the plan's offsets that are still damaged on a broker whose request has succeeded.
    pub remaining: Vec<Damage>,
    /// The brokers whose request has failed. One that has not responded may still give up the offsets.
    pub failures: Vec<(NodeId, Error)>,
}

impl LossPlan {
    /// Returns the plans for the partitions that have a range within `scope`.
    pub fn all(reports: &Reports, scope: Scope) -> Vec<Self> {
        let mut damage = reports.damage();
        damage.retain(|it| !it.is_in_metadata_log() && !it.awaits_election());
        let partitions = damage.chunk_by(|a, b| a.partition == b.partition);
        partitions.filter_map(|damage| Self::new(damage.to_vec(), scope)).collect()
    }

    /// Returns the plan for the damage of one partition, or `None` if it has no range within `scope`.
    fn new(mut damage: Vec<Damage>, scope: Scope) -> Option<Self> {
        let partition = damage.first()?.partition.clone();
        let state_min = if scope == Scope::Lost { State::Lost } else { State::Waiting };
        let ranges: Vec<_> = damage.iter().filter(|it| it.state >= state_min).cloned().collect();
        let offsets = merged(ranges.iter().map(|it| it.offsets.clone()).collect());
        let mut plan = Self { partition, scope, ranges, offsets, brokers: Vec::new() };
        damage.sort_by_key(|it| std::cmp::Reverse(it.state));
        for range in &damage {
            if plan.overlaps(range) && !plan.brokers.contains(&range.node) {
                plan.brokers.push(range.node);
            }
        }
        (!plan.ranges.is_empty()).then_some(plan)
    }

    fn overlaps(&self, Damage { offsets, .. }: &Damage) -> bool {
        self.offsets.iter().any(|it| it.start() <= offsets.end() && offsets.start() <= it.end())
    }

    /// Sends the plan to one broker after another, so that a later one can copy the result from an earlier one. Each
    /// may have to rewrite segments within the client's `request.timeout.ms`.
    pub async fn apply(&self, client: &Client) -> LossOutcome {
        let TopicPartition { topic, partition } = &self.partition;
        let confirmed =
            self.offsets.iter().map(|it| ScrubOffsets { first_offset: *it.start(), last_offset: *it.end() });
        let request = ScrubRequest {
            action: ACTION_ACCEPT_LOSS,
            topics: Some(vec![ScrubTopic { name: (&**topic).into(), partitions: Some(vec![*partition]) }]),
            force: self.scope == Scope::LostAndWaiting,
            confirmed: confirmed.collect(),
        };
        let mut outcome = LossOutcome::default();
        for &broker in &self.brokers {
            let result =
                client.call_private(Target::Node(broker), request.clone()).await.and_then(|response| {
                    outcome.keys_can_return |= response.keys_can_return;
                    outcome.losses.extend(response.losses.iter().map(|it| Loss {
                        broker,
                        offsets: it.first_offset..=it.last_offset,
                        kept_file: it.kept_file.as_str().to_owned(),
                    }));
                    Error::check(response.error_code, response.error_message.as_deref())?;
                    let damage = response.damage.iter().map(|it| Damage::new(broker, it));
                    outcome.remaining.extend(damage.filter(|it| self.overlaps(it)));
                    Ok(())
                });
            let is_final = result.as_ref().is_err_and(is_denied);
            outcome.failures.extend(result.err().map(|error| (broker, error)));
            if is_final {
                break;
            }
        }
        outcome
    }
}

/// Sorts ranges, and joins those that overlap or touch.
fn merged(mut ranges: Vec<RangeInclusive<i64>>) -> Vec<RangeInclusive<i64>> {
    ranges.sort_by_key(|range| *range.start());
    let mut joined = Vec::<RangeInclusive<i64>>::new();
    for range in ranges {
        match joined.last_mut() {
            Some(last) if *range.start() <= last.end().saturating_add(1) => {
                *last = *last.start()..=*last.end().max(range.end());
            }
            _ => joined.push(range),
        }
    }
    joined
}
