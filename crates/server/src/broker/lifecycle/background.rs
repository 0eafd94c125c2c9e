//! Starts and stops the background threads of a broker.

use std::sync::Arc;
use std::sync::mpsc::RecvTimeoutError;

use ottla_runtime::loops::{self, Loop};
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio::time::Instant;

use crate::broker::log_dirs::{self, Cleaner, Maintenance, PacedSyncs, TICK, Withdrawals};
use crate::broker::parts::Broker;
use crate::broker::remote_replication::RemoteReplicationTasks;
use crate::broker::tiering::{Tiering, TieringTasks};

/// The running threads. Dropping it stops them.
pub struct Background {
    stops: Vec<mpsc::UnboundedSender<()>>,
    /// The threads that must have ended before the logs are closed.
    joined: Vec<Loop>,
    repairs: JoinSet<()>,
    tiering: Option<TieringTasks>,
    remote_replication: Option<RemoteReplicationTasks>,
}

impl Background {
    pub fn start(broker: &Arc<Broker>) -> Self {
        let Broker { context, partitions, log_dirs, log_dir_moves, .. } = &**broker;
        let (config, mut stops) = (&context.config, Vec::new());
        let mut signal = || {
            let (stop, stopped) = mpsc::unbounded_channel();
            stops.push(stop);
            stopped
        };
        let mut joined = vec![spawn("ottla-background", tick(broker.clone(), signal()))];
        for dir in log_dirs.opened() {
            let maintenance = Maintenance::new(config, partitions.clone(), log_dirs.clone(), dir.id);
            joined.push(spawn("ottla-log-dir", maintenance.run(signal())));
            if let Some(limit_bytes) = config.log_manager.backlog_bytes {
                let syncs = PacedSyncs::new(log_dirs.clone(), dir, limit_bytes);
                joined.push(spawn("ottla-paced", syncs.run(signal())));
            }
        }
        // A cleaning that is still running when its log is closed leaves nothing behind.
        let cleaner =
            Cleaner::new(context.clone(), partitions.clone(), log_dirs.clone(), log_dir_moves.clone());
        spawn("ottla-cleaner", cleaner.run(signal()));
        let lag_ms_max = config.replication.lag_time_ms_max;
        let withdrawals = Withdrawals::new(context.clone(), partitions.clone(), log_dirs.clone());
        spawn(
            "ottla-watch",
            log_dirs::watch(lag_ms_max, partitions.clone(), log_dirs.clone(), withdrawals, signal()),
        );
        let remote_replication =
            broker.remote_replication.as_ref().map(|remote| remote.start(broker.tiering.clone()));
        let repairs = JoinSet::from_iter([broker.repairs.clone().run()]);
        Self {
            stops,
            joined,
            repairs,
            tiering: broker.tiering.as_ref().map(Tiering::start),
            remote_replication,
        }
    }

    pub async fn stop(mut self) {
        drop(self.stops);
        self.repairs.shutdown().await;
        if let Some(tiering) = self.tiering {
            tiering.stop().await;
        }
        if let Some(remote_replication) = self.remote_replication {
            remote_replication.stop().await;
        }
        for running in self.joined {
            running.ended().await;
        }
    }
}

fn spawn(name: &str, work: impl Future<Output = ()> + Send + 'static) -> Loop {
    loops::spawn(name, work).unwrap_or_else(|error| panic!("cannot start the thread {name}: {error}"))
}

/// Runs the periodic tasks that belong to no log directory.
async fn tick(broker: Arc<Broker>, mut stop: mpsc::UnboundedReceiver<()>) {
    let mut last = Instant::now();
    while loops::receive(&mut stop, TICK).await == Err(RecvTimeoutError::Timeout) {
        let now = Instant::now();
        broker.replication.fetchers.adapt(now - std::mem::replace(&mut last, now));
        broker.consumer_sessions.expire(now);
        broker.follower_sessions.expire(now);
        if let Some(mut reconciler) = broker.reconciler.try_lock() {
            reconciler.create_postponed();
        }
    }
}
