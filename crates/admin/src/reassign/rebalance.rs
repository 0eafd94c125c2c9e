//! Chooses the brokers of `reassign generate`, and has the balancer's planner spread partitions over them.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use ottla_balancer::Spread;
use ottla_client::Admin;
use ottla_client::metadata::Metadata;
use ottla_model::NodeId;

use super::Assignment;
use super::log_dirs::{are_cordoned, is_nearly_full};
use crate::selection::ids;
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
        let spread = Spread {
            racks: self.racks.iter().map(|(id, rack)| (NodeId(*id), rack.clone())).collect(),
            full: self.full.iter().copied().map(NodeId).collect(),
            replication: self.replication,
        };
        let current = current.iter().map(|(of, now)| (of.clone(), now.iter().copied().map(NodeId).collect()));
        match spread.plan(&current.collect()) {
            Ok(plan) => Ok(plan.into_iter().map(|(of, replicas)| (of, ids(&replicas))).collect()),
            Err((partition, replicas)) => {
                Err(Error::TooFewBrokers { partition, replicas, brokers: self.racks.len() })
            }
        }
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
