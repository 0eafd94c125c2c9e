//! The balancer over the admin client, and the maintenance of brokers.
//!
//! `ottla_balancer` makes every decision. This module reads its input, sends its requests, and runs its loop. A round
//! sets the throttles, reads the partitions again, and reassigns those that have not changed. A function with a
//! `timeout` waits at most that long for each response, and a few times as long in all.

mod apply;
pub mod can_stop;
mod driver;
pub mod maintenance;
mod requests;
pub mod retire;
mod run;
mod settings;
mod snapshot;

use std::collections::BTreeSet;
use std::time::Duration;

use ottla_balancer::{BalancerConfig, History, Mode, Plan, Snapshot, State, Status};
use ottla_client::Admin;
use ottla_model::NodeId;

pub use self::driver::Event;
pub use self::requests::is_transient;
pub use self::run::{ConfigSource, Until, run};
pub use self::settings::{Configs, STALLED, Settings, unlist};
use crate::{Error, Result};

/// The time that the loop and the commands give a broker to respond.
pub const TIMEOUT: Duration = Duration::from_secs(10);

/// Reads the state of the cluster. The sizes and rates of a broker that does not respond are unknown.
pub async fn snapshot(admin: &Admin, timeout: Duration) -> Result<Snapshot> {
    Ok(snapshot::take(admin, timeout).await?.snapshot)
}

/// Returns the moves that reach all goals, whatever the mode is. This may compute for a second.
pub fn plan(config: &BalancerConfig, snapshot: &Snapshot) -> Plan {
    let config = BalancerConfig { mode: Mode::Continuous, ..config.clone() };
    ottla_balancer::plan(&config, snapshot, &History::default())
}

/// Returns the status of the loop, as far as a client can know it.
///
/// Only a stall needs the loop's memory, so the loop publishes it. The rest follows from the snapshot.
pub fn status(settings: &Settings, config: &BalancerConfig, snapshot: &Snapshot) -> Status {
    let mut status = ottla_balancer::status(config, snapshot);
    match (&settings.stalled, settings.without_loop()) {
        (Some(reason), _) if !status.moves.is_empty() => {
            (status.state, status.reason) = (State::Stalled, reason.clone());
        }
        (_, Some(cause)) if status.state == State::Moving && status.moves.is_empty() => {
            status.state = State::Waiting;
            status.reason = format!("{cause}; `ottla balancer run` does the work that is left");
        }
        _ => {}
    }
    status
}

/// Fails unless each of these brokers is registered or has replicas.
pub fn require_known(snapshot: &Snapshot, brokers: &BTreeSet<NodeId>) -> Result<()> {
    let has_replicas = |id| snapshot.partitions().any(|(.., partition)| partition.replicas.contains(id));
    let unknown = brokers.iter().find(|id| !snapshot.brokers.contains_key(id) && !has_replicas(id));
    unknown.map_or(Ok(()), |id| Err(Error::UnregisteredBroker(id.0)))
}
