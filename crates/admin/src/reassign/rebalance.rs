//! Plans an assignment that spreads replicas and leaders evenly over brokers while moving as little as possible.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use ottla_client::Admin;
use ottla_client::metadata::Metadata;

use super::Assignment;
use super::log_dirs::{are_cordoned, is_nearly_full};
use crate::survey::Storage;
use crate::{Error, Result};

/// How long the brokers have to describe their log directories.
const DESCRIBE_TIMEOUT: Duration = Duration::from_secs(15);

/// The brokers over which partitions are spread.
#[derive(Clone, Debug)]
pub struct Rebalance {
    /// The rack of each broker, by broker id.
    pub racks: BTreeMap<i32, Option<String>>,
    /// The new replication factor; `None` keeps that of each partition.
    pub replication: Option<usize>,
    /// The brokers without free space. They gain a replica only if the replication factor requires it.
    full: BTreeSet<i32>,
}

impl Rebalance {
    /// Spreads over those of `brokers` that are live and not cordoned, and keeps the replication factors. Calls `warn`
    /// for each broker that is cordoned or full, or does not describe its log directories.
    ///
    /// A cordoned broker cannot keep its replicas either, because the controller rejects any target that names it.
    pub async fn over(
        admin: &Admin,
        metadata: &Metadata,
        brokers: &[i32],
        mut warn: impl FnMut(String),
    ) -> Self {
        let mut live = metadata.clone();
        live.brokers.retain(|id, _| brokers.contains(&id.0));
        let storage = Storage::fetch(admin, &live, Some(&[]), DESCRIBE_TIMEOUT).await;
        let (mut racks, mut full) = (BTreeMap::new(), BTreeSet::new());
        for (id, broker) in &live.brokers {
            match storage.brokers.get(id) {
                Some(directories) if are_cordoned(directories) => {
                    warn(format!(
                        "broker {id} is cordoned, so the plan leaves no replica of these partitions on it"
                    ));
                    continue;
                }
                Some(directories) => {
                    if directories.iter().all(|it| it.error_code != 0 || it.is_cordoned || is_nearly_full(it))
                    {
                        warn(format!("broker {id} is nearly full, so the plan avoids adding replicas to it"));
                        full.insert(id.0);
                    }
                }
                None => warn(format!(
                    "broker {id} did not describe its log directories; the plan assumes that it is not cordoned"
                )),
            }
            racks.insert(id.0, broker.rack.as_deref().map(str::to_owned));
        }
        Self { racks, replication: None, full }
    }

    /// Returns an assignment in which the brokers have equal shares of replicas and preferred leaders, and a
    /// partition's replicas are in different racks if there are enough. A replica moves only for one of these reasons.
    pub fn plan(&self, current: &Assignment) -> Result<Assignment> {
        let brokers = self.racks.len();
        let wanted = |now: &Vec<i32>| self.replication.unwrap_or(now.len());
        let largest = current.iter().rev().map(|(of, now)| (of, wanted(now))).max_by_key(|(_, count)| *count);
        if let Some((partition, replicas)) = largest.filter(|(_, replicas)| *replicas > brokers) {
            return Err(Error::TooFewBrokers { partition: partition.clone(), replicas, brokers });
        }
        let mut replicas: BTreeMap<i32, usize> = self.racks.keys().map(|id| (*id, 0)).collect();
        let fair = current.values().map(wanted).sum::<usize>().div_ceil(brokers.max(1));
        let mut plan = Assignment::new();
        // Keep the existing replicas, up to each broker's fair share.
        for (partition, now) in current {
            let mut kept: Vec<i32> = Vec::new();
            for id in now {
                let Some(load) = replicas.get_mut(id) else { continue };
                if *load < fair && kept.len() < wanted(now) && self.fits(*id, &kept) {
                    *load += 1;
                    kept.push(*id);
                }
            }
            plan.insert(partition.clone(), kept);
        }
        // Place the missing replicas on the least loaded brokers.
        for (partition, chosen) in &mut plan {
            while chosen.len() < wanted(&current[partition]) {
                let now = &current[partition];
                let free = self.racks.keys().filter(|id| !chosen.contains(id));
                let best = free
                    .min_by_key(|id| {
                        let is_new = !now.contains(id);
                        (
                            is_new && self.full.contains(id),
                            !self.fits(**id, chosen),
                            replicas[*id],
                            is_new,
                            **id,
                        )
                    })
                    .copied();
                let Some(best) = best else { break };
                *replicas.entry(best).or_default() += 1;
                chosen.push(best);
            }
        }
        let mut leaders: BTreeMap<i32, usize> = BTreeMap::new();
        let fair = plan.len().div_ceil(brokers.max(1));
        for (partition, chosen) in &mut plan {
            let now = current[partition].first();
            let load = |id: &i32| leaders.get(id).copied().unwrap_or(0);
            let stays = |id: &i32| Some(id) == now && load(id) < fair;
            let first = (0..chosen.len()).min_by_key(|at| (!stays(&chosen[*at]), load(&chosen[*at]), *at));
            if let Some(first) = first {
                let leader = chosen.remove(first);
                chosen.insert(0, leader);
                *leaders.entry(leader).or_default() += 1;
            }
        }
        Ok(plan)
    }

    /// Returns whether the broker's rack has no replica yet, or every rack already has one.
    fn fits(&self, id: i32, chosen: &[i32]) -> bool {
        let rack = |id: &i32| self.racks.get(id).cloned().flatten();
        let racks: BTreeSet<_> = self.racks.keys().map(rack).collect();
        let used: BTreeSet<_> = chosen.iter().map(rack).collect();
        used.len() == racks.len() || !used.contains(&rack(&id))
    }
}

#[cfg(test)]
mod tests {
    use ottla_model::TopicPartition;

    use super::*;

    fn plan(replicas: &[&[i32]]) -> Assignment {
        (0..).zip(replicas).map(|(index, ids)| (TopicPartition::new("a", index), ids.to_vec())).collect()
    }

    fn rebalance(brokers: &[i32], racks: &[&str]) -> Rebalance {
        let racks = brokers.iter().zip(racks).map(|(id, rack)| (*id, Some(rack.to_string())));
        Rebalance { racks: racks.collect(), replication: None, full: BTreeSet::new() }
    }

    #[test]
    fn balanced_assignment_is_unchanged() {
        let even = plan(&[&[1, 2], &[2, 3], &[3, 1]]);
        assert_eq!(rebalance(&[1, 2, 3], &["a", "b", "c"]).plan(&even).unwrap(), even);
    }

    #[test]
    fn new_broker_gets_its_share_and_retired_broker_gets_nothing() {
        let moved = rebalance(&[1, 2], &["a", "b"]).plan(&plan(&[&[1], &[1], &[1], &[1]])).unwrap();
        assert_eq!(moved, plan(&[&[1], &[1], &[2], &[2]]));
        let moved = rebalance(&[2, 3], &["a", "b"]).plan(&plan(&[&[1, 2], &[2, 1]])).unwrap();
        assert!(moved.len() == 2 && moved.values().all(|ids| *ids == [2, 3] || *ids == [3, 2]), "{moved:?}");
    }

    #[test]
    fn full_broker_gains_only_the_replicas_that_have_no_other_place() {
        let avoiding = Rebalance { full: [2].into(), ..rebalance(&[1, 2], &["a", "b"]) };
        let uneven = plan(&[&[1], &[1], &[1], &[2]]);
        assert_eq!(avoiding.plan(&uneven).unwrap(), uneven);
        let wider = Rebalance { replication: Some(2), ..avoiding };
        assert_eq!(wider.plan(&plan(&[&[1]])).unwrap(), plan(&[&[1, 2]]));
    }

    #[test]
    fn replicas_are_on_different_racks() {
        let moved = rebalance(&[1, 2, 3, 4], &["a", "a", "b", "b"]).plan(&plan(&[&[1, 2], &[3, 4]])).unwrap();
        for (partition, replicas) in &moved {
            assert!(
                replicas[0] <= 2 && replicas[1] > 2 || replicas[0] > 2 && replicas[1] <= 2,
                "{partition:?} {replicas:?}"
            );
        }
    }

    #[test]
    fn replication_factor_grows_up_to_the_number_of_brokers() {
        let more = Rebalance { replication: Some(2), ..rebalance(&[1, 2, 3], &["a", "b", "c"]) };
        let grown = more.plan(&plan(&[&[1], &[2], &[3]])).unwrap();
        for (partition, replicas) in &grown {
            assert_eq!((replicas.len(), replicas[0]), (2, partition.partition + 1));
        }
        assert!(Rebalance { replication: Some(4), ..more }.plan(&grown).is_err());
    }
}
