//! The planner: pursues the goals in order on a model of the cluster, and reports the difference as moves.
//!
//! Planning ends because every step lowers the violation of one goal and raises that of no earlier one. The goals are
//! repeated until none finds a step, so the resulting cluster plans no further move, unless the limit on the searches
//! for goals 6 and 7 was reached.
//!
//! Some bounds are tighter than the goals, which keeps noise from starting moves. Goals 5 to 7 leave a directory 5 %
//! below `balancer.disk.max.percent` (76 % by default), and keep earlier goals within half of the tolerance. Goals 4, 6
//! and 7 start only for a step that corrects at least 12 % of the bytes or traffic that it moves. Goals 3 to 7 skip an
//! under-replicated partition, because its leader's throttle would also slow the replica that is catching up.
//!
//! Goal 1 passes the limit on a directory only if a replica has no other place. It then fills it to at most 95 %, or to
//! the configured limit if that is higher.

mod counts;
mod gauge;
mod leaders;
mod model;
mod placement;
mod report;
mod shelves;
mod spread;
mod weights;

use std::collections::BTreeSet;

use ottla_model::NodeId;

use self::gauge::{Gauge, Metric};
use self::model::Model;
use self::placement::Obstacle;
pub use self::spread::Spread;
use crate::config::{BalancerConfig, Mode};
use crate::history::{History, Pursuit};
use crate::plan::{Misfit, Plan, Violations};
use crate::snapshot::Snapshot;
use crate::words;

/// The most passes over all goals. Two or three are usual.
const PASSES_MAX: usize = 64;

/// Returns the moves that the goals of `config.mode` ask for, after the moves in progress. In mode `off` it only
/// retires brokers.
pub fn plan(config: &BalancerConfig, snapshot: &Snapshot, history: &History) -> Plan {
    plan_and_pursuit(config, snapshot, history).0
}

/// Returns the plan, and the goals that the next plan must continue.
pub(crate) fn plan_and_pursuit(
    config: &BalancerConfig,
    snapshot: &Snapshot,
    history: &History,
) -> (Plan, Pursuit) {
    let mut model = Model::new(config, snapshot, history);
    let before = report::Before::of(&model);
    let suspended = suspension(config, snapshot).filter(|_| config.mode != Mode::Off);
    let is_complete = config.mode != Mode::Off && suspended.is_none();
    let mut filling = history.pursuit.filling.clone();
    let mut evens_out = is_complete && choose_targets(&mut model, &mut filling);
    if evens_out {
        gauge::note_violations(&mut model);
    }
    let mut unplaced = Vec::new();
    for _ in 0..PASSES_MAX {
        let steps = model.steps;
        unplaced = placement::evacuate(&mut model);
        if config.mode != Mode::Off {
            placement::relieve_dirs(&mut model);
        }
        if is_complete {
            placement::spread_over_racks(&mut model);
            evens_out = choose_targets(&mut model, &mut filling);
        }
        if evens_out {
            counts::even_out(&mut model);
            weights::even_out(&mut model, Metric::Disk);
            if config.mode == Mode::Continuous {
                weights::even_out(&mut model, Metric::BytesIn);
            }
        }
        if model.steps == steps {
            break;
        }
    }
    // Goal 4 vetoes nothing and no other goal depends on it, so it is enough to restore it at the end.
    if evens_out {
        leaders::even_out(&mut model);
    }
    let mut obstacles = report::misfit(&model, &unplaced).reasons;
    if config.mode != Mode::Off {
        obstacles.extend(report::full_dirs(&model));
    }
    let pursuit = match &suspended {
        Some(_) => history.pursuit.clone(),
        None if model.started.is_empty() => Pursuit::default(),
        None => Pursuit { started: model.started.clone(), violated: model.violated.clone(), filling },
    };
    (Plan { suspended, obstacles, ..report::plan(&model, before) }, pursuit)
}

/// Proves that the replicas of `config.retiring_brokers` fit on the other brokers, and returns the plan that moves only
/// them. Brokers that are fenced, cordoned or in maintenance offer no place. Goal 1 precedes goal 2, so a directory may
/// end above `balancer.disk.max.percent`; the plan's obstacles then say so. The plan leaves out the
/// [`Stranded`](crate::Stranded) partitions, which must not keep the others from regaining their replicas.
pub fn check_retirement(config: &BalancerConfig, snapshot: &Snapshot) -> Result<Plan, Misfit> {
    let history = History::default();
    let mut model = Model::new(config, snapshot, &history);
    model.release_busy_partitions();
    let before = report::Before::of(&model);
    let unplaced = placement::evacuate(&mut model);
    if unplaced.iter().any(|(_, obstacle)| *obstacle != Obstacle::Leaderless) {
        return Err(report::misfit(&model, &unplaced));
    }
    Ok(Plan { obstacles: report::overfilled(&model).into_iter().collect(), ..report::plan(&model, before) })
}

/// Returns the violations once the moves in progress have finished.
pub(crate) fn violations(config: &BalancerConfig, snapshot: &Snapshot, history: &History) -> Violations {
    report::violations(&Model::new(config, snapshot, history))
}

/// Returns the brokers that have replicas and are fenced or not registered.
pub(crate) fn fenced_with_replicas(snapshot: &Snapshot) -> BTreeSet<NodeId> {
    let replicas = snapshot.partitions().flat_map(|(_, _, partition)| &partition.replicas);
    replicas.copied().filter(|id| !snapshot.is_live(*id)).collect()
}

/// Returns why goals 3 to 7 are suspended, if they are.
fn suspension(config: &BalancerConfig, snapshot: &Snapshot) -> Option<String> {
    let is_registered = |id: &NodeId| snapshot.brokers.contains_key(id);
    let in_maintenance: BTreeSet<_> =
        config.maintenance_brokers.iter().copied().filter(is_registered).collect();
    let silent = snapshot.brokers.iter().filter(|(_, broker)| !broker.is_fenced && broker.log_dirs.is_none());
    let causes = [
        (&fenced_with_replicas(snapshot) - &in_maintenance, "is fenced", "are fenced"),
        (in_maintenance, "is in maintenance", "are in maintenance"),
        (
            silent.map(|(id, _)| *id).collect(),
            "did not describe its log directories",
            "did not describe their log directories",
        ),
    ];
    let causes = causes.iter().filter(|(ids, ..)| !ids.is_empty()).map(|(ids, one, many)| {
        format!("{} {}", words::named("broker", ids), if ids.len() == 1 { one } else { many })
    });
    Some(causes.collect::<Vec<_>>().join(", and ")).filter(|text| !text.is_empty())
}

/// In mode `membership`, makes the new brokers the only targets of goals 4 to 6. Returns whether there is a target.
fn choose_targets(model: &mut Model<'_>, filling: &mut BTreeSet<NodeId>) -> bool {
    if model.config.mode == Mode::Membership {
        let gauge = Gauge::new(model, Metric::Replicas);
        for (at, node) in model.nodes.iter_mut().enumerate() {
            if node.receives && (node.load.replicas as f64) < gauge.share(at) / 2.0 {
                filling.insert(node.id);
            }
            node.is_target = node.receives && filling.contains(&node.id);
        }
    }
    model.nodes.iter().any(|node| node.is_target)
}
