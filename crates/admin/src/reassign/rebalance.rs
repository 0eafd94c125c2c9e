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
    pub full: BTreeSet<i32>,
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
