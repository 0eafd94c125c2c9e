//! The broker role's startup (register, load the logs, follow the metadata, serve) and shutdown.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use ottla_commit_log::StorageError;
use ottla_controller::second_incarnation;
use ottla_metadata::{MetadataChanges, MetadataImage};
use ottla_model::{BrokerEpoch, ConfigResourceType};
use ottla_protocol::api::watch_broker::WatchBrokerRequest;
use ottla_timers::Timer;
use tokio::sync::watch;
use tokio::task::{JoinHandle, JoinSet};
use tracing::{error, info, warn};

use super::background::Background;
use super::claims;
use super::heartbeat::{BrokerLifecycle, LifecycleError, Registration};
use super::log_reports::LogReporter;
use crate::broker::log_dirs::LogReplacer;
use crate::broker::parts::Broker;
use crate::config::Endpoint;
use crate::controller::{ControllerError, ControllerHandle};
use crate::metadata::{MetadataHandle, Publisher};
use ottla_runtime::loops;

/// How long the node waits for leadership to move to other brokers when it stops.
const CONTROLLED_SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(5);

/// Why a broker failed to start.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    #[error(transparent)]
    Storage(#[from] StorageError),
    #[error(transparent)]
    Lifecycle(#[from] LifecycleError),
    #[error(transparent)]
    Handle(#[from] ControllerError),
}

impl StartError {
    /// Returns whether the only cause is that the quorum thread has exited.
    pub fn is_stopping(&self) -> bool {
        matches!(
            self,
            Self::Handle(ControllerError::Stopping)
                | Self::Lifecycle(LifecycleError::Controller(ControllerError::Stopping))
        )
    }
}

/// A broker that is registered with its cluster.
pub struct BrokerRole {
    broker: Arc<Broker>,
    registration: Registration,
    lifecycle: BrokerLifecycle,
    heartbeats: Option<JoinHandle<()>>,
    /// Keeps the watch connections. Dropping it closes them.
    watches: JoinSet<()>,
    reporter: Arc<LogReporter>,
    /// Runs the reporter. Dropping it stops the task.
    reports: JoinSet<()>,
    background: Option<Background>,
}

/// Applies each new metadata image to the broker.
struct BrokerPublisher {
    broker: Arc<Broker>,
    reporter: Arc<LogReporter>,
}

impl Publisher for BrokerPublisher {
    fn publish(&mut self, changes: &MetadataChanges, image: &Arc<MetadataImage>) {
        self.broker.reconciler.lock().apply(image, changes);
        self.reporter.update(image, changes);
        // `cordoned.log.dirs` may have changed.
        if changes.configs.iter().any(|resource| resource.kind == ConfigResourceType::Broker) {
            self.broker.log_dirs.changed.notify_one();
        }
    }
}

impl BrokerRole {
    /// Registers the broker and loads its logs according to the metadata. Waits for a controller for up to
    /// `initial.broker.registration.timeout.ms`.
    pub async fn start(
        broker: &Arc<Broker>,
        mut registration: Registration,
        metadata: &MetadataHandle,
        publishing: &ControllerHandle,
    ) -> Result<Self, StartError> {
        let lifecycle = BrokerLifecycle::new(
            &broker.context.config,
            broker.context.controller.clone(),
            metadata.clone(),
            Arc::clone(&broker.log_dirs),
            Arc::clone(&broker.session),
        );
        let previous = lifecycle.previous_incarnation().await?;
        let previous_dirs =
            metadata.peek().cluster.broker(registration.node_id).map(|it| it.directories.clone());
        broker.reconciler.lock().previous_dirs = previous_dirs.unwrap_or_default();
        registration.incarnation = claims::incarnation(&broker.log_dirs, registration.incarnation, previous);
        registration.previous_epoch =
            loops::run_long_here(|| claims::begin_run(&broker.log_dirs, registration.incarnation, previous));
        // Register before loading, so that the image is at least as recent as the start of this process.
        lifecycle.register(&registration).await?;
        claims::revoke(&broker.log_dirs);
        loops::run_long_here(|| claims::continue_listings(&broker.log_dirs));
        let loaded = loops::run_long_here(|| broker.reconciler.lock().load(&broker.image()))?;
        // Loading has removed the signs of the loss. A crash here is still safe: the broker is fenced, and no file has
        // its new epoch.
        if loaded.incomplete > 0 && registration.previous_epoch != BrokerEpoch::NONE {
            warn!(
                logs = loaded.incomplete,
                "logs have lost records: registering again to report an unclean shutdown"
            );
            registration.incarnation = second_incarnation(registration.incarnation);
            registration.previous_epoch = BrokerEpoch::NONE;
            lifecycle.register(&registration).await?;
        }
        broker.reconciler.lock().may_have_lost_records = registration.previous_epoch == BrokerEpoch::NONE;
        let previous_start =
            metadata.peek().cluster.broker(registration.node_id).and_then(|it| it.previous_start());
        broker.reconciler.lock().previous_start = previous_start;
        claims::write(&broker.log_dirs, lifecycle.epoch());
        let reporter = LogReporter::new(Arc::clone(&broker.context), Arc::clone(&broker.partitions));
        let publisher = BrokerPublisher { broker: Arc::clone(broker), reporter: Arc::clone(&reporter) };
        publishing.add_publisher(Box::new(publisher)).await?;
        for dir in broker.log_dirs.online() {
            info!("data in {}", absolute(dir.dir.path().to_owned()).display());
        }
        info!(
            "{} partitions loaded{}",
            loaded.logs,
            if loaded.clean || loaded.logs == 0 {
                String::new()
            } else {
                format!(" after a crash, {} MiB scanned", loaded.bytes_scanned >> 20)
            }
        );
        Ok(Self {
            broker: Arc::clone(broker),
            registration,
            lifecycle,
            heartbeats: None,
            watches: JoinSet::new(),
            reporter,
            reports: JoinSet::new(),
            background: None,
        })
    }

    /// Amends the registration if `listeners` are not the registered ones. Call it before [`Self::join`].
    pub async fn advertise(&mut self, listeners: Vec<Endpoint>) -> Result<(), StartError> {
        if listeners != self.registration.listeners {
            self.registration.listeners = listeners;
            self.lifecycle.register(&self.registration).await?;
        }
        Ok(())
    }

    /// Unfences the broker, which makes it visible to clients and other brokers. Clients may be served once this
    /// returns.
    pub async fn join(&mut self) -> Result<(), StartError> {
        self.lifecycle.unfence().await?;
        let replacer: Arc<dyn LogReplacer> = self.broker.reconciler.clone();
        self.broker.reconciler.lock().resume_moves(&replacer);
        let (alive, registration) = (self.lifecycle.clone(), self.registration.clone());
        self.heartbeats = Some(tokio::spawn(async move { alive.keep_alive(&registration).await }));
        self.reports.spawn(Arc::clone(&self.reporter).run(self.lifecycle.epoch()));
        self.background = Some(Background::start(&self.broker));
        Ok(())
    }

    /// Lets the controllers detect the exit of this process, which listens on `port`.
    pub fn enable_fast_failover(&mut self, port: u16) {
        let (broker_id, broker_epoch) = (self.registration.node_id.0, self.lifecycle.epoch().0);
        let controller = self.broker.context.controller.clone();
        self.watches.spawn(controller.keep_watched(WatchBrokerRequest { broker_id, broker_epoch, port }));
    }

    /// Returns a channel that reports why the broker cannot continue.
    pub fn fault(&self) -> watch::Receiver<Option<String>> {
        self.broker.log_dirs.fault()
    }

    /// Performs a controlled shutdown: moves leadership to other brokers while clients and followers are still served.
    pub async fn leave(&self) {
        if let Some(tiering) = &self.broker.tiering {
            tiering.flush_backup().await;
        }
        self.broker.remote_replication.iter().for_each(|remote| remote.begin_shutdown());
        // Group members wait for each other in requests that may take minutes.
        self.broker.groups.stop();
        self.broker.share_leader.stop();
        self.broker.transactions.coordinators.stop();
        self.broker.share_state.coordinators.stop();
        let limit = Timer::Handover.or(CONTROLLED_SHUTDOWN_TIMEOUT);
        let moved = tokio::time::timeout(limit, self.lifecycle.controlled_shutdown()).await;
        if !matches!(moved, Ok(Ok(()))) {
            warn!("controlled shutdown did not complete in time");
        }
    }

    /// Stops the background tasks.
    pub async fn stop_background(&mut self) {
        if let Some(background) = self.background.take() {
            background.stop().await;
        }
    }

    /// Closes the logs and writes the clean shutdown markers. No further image may be published. Returns the
    /// directories whose journals stay open.
    pub async fn close(mut self) -> Vec<PathBuf> {
        // The task holds a reference to the log directories, which keeps the failed ones locked.
        if let Some(heartbeats) = self.heartbeats.take() {
            heartbeats.abort();
            let _ = heartbeats.await;
        }
        self.reports.shutdown().await;
        self.broker.log_dir_moves.stop().await;
        self.broker.replication.fetchers.stop();
        self.broker.mirrors.stop();
        let epoch = self.lifecycle.epoch();
        let close = move || {
            let closed = self.broker.reconciler.lock().close(epoch);
            if let Err(error) = closed {
                claims::revoke(&self.broker.log_dirs);
                error!(%error, "a log could not be closed cleanly; the next start will recover it");
            }
            let open = self.broker.log_dirs.opened().iter().filter(|it| it.dir.has_open_journal());
            open.map(|it| it.dir.path().to_owned()).collect()
        };
        loops::run_long(close).await.unwrap_or_default()
    }
}

fn absolute(path: PathBuf) -> PathBuf {
    std::path::absolute(&path).unwrap_or(path)
}
