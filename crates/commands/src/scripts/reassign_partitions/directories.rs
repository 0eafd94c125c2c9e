//! Moves between log directories, as `kafka-reassign-partitions` starts and reports them.

use std::time::{Duration, Instant};

use ottla_admin::reassign::Replica;
use ottla_admin::reassign::log_dirs::{self, LogDirs, Placement};
use ottla_client::Admin;
use ottla_client::blocking::block_on;

use super::{Done, plural};

/// How often a move is retried while its replica has not reached the broker.
const RETRY_INTERVAL: Duration = Duration::from_millis(100);

/// Describes the state of a replica relative to its target directory.
pub fn state(dirs: &LogDirs, replica: &Replica, target: &str) -> String {
    let (id, partition) = replica;
    match (dirs.current.get(replica), dirs.future.get(replica)) {
        (None, _) => format!(
            "Partition {partition} is not found in any live log dir on broker {id}. There is likely an offline log \
             directory on the broker."
        ),
        (Some(current), None) if current == target => {
            format!("Reassignment of replica {partition}-{id} completed successfully.")
        }
        (Some(current), None) => {
            format!(
                "Partition {partition} on broker {id} is not being moved from log dir {current} to {target}."
            )
        }
        (_, Some(future)) if future == target => {
            format!("Reassignment of replica {partition}-{id} is still in progress.")
        }
        (_, Some(future)) => {
            format!(
                "Partition {partition} on broker {id} is being moved to log dir {future} instead of {target}."
            )
        }
    }
}

/// Starts the moves. Retries for up to `timeout_ms` those whose replica has not reached its broker yet.
pub fn start(admin: &Admin, mut pending: Placement, timeout_ms: u64) -> Done {
    let began = Instant::now();
    loop {
        block_on(log_dirs::try_start(admin, &mut pending, |(id, partition), directory| {
            println!(
                "Successfully started moving log directory to {directory} for replica {partition} with broker {id} "
            );
        }))?;
        if pending.is_empty() {
            return Ok(());
        }
        if began.elapsed() >= Duration::from_millis(timeout_ms) {
            let left: Vec<_> = pending.keys().map(|(id, partition)| format!("{partition}-{id}")).collect();
            let (s, left) = (plural(left.len()), left.join(","));
            return Err(format!("Timed out before log directory move{s} could be started for: {left}").into());
        }
        // tidy: thread::sleep, because no event signals that a reassigned replica has been created.
        std::thread::sleep(RETRY_INTERVAL);
    }
}
