//! The broker role's life: register, load, follow the metadata, serve; and the way back.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwap;
use ottla_commit_log::StorageError;
use ottla_metadata::configs::ConfigValue;
use ottla_metadata::{MetadataChanges, MetadataImage};
use ottla_model::{BrokerEpoch, ConfigResourceType};
use ottla_transport::AcceptLimits;
use parking_lot::Mutex;
use tokio::sync::{mpsc, watch};
use tracing::{error, info, warn};

use crate::broker::Broker;
use crate::broker::internal_topics;
use crate::broker::lifecycle::heartbeat::{BrokerLifecycle, LifecycleError, Registration};
use crate::broker::log_dirs::cleaner::Cleaner;
use crate::broker::log_dirs::maintenance::{self as background, Background};
use crate::broker::reconcile::Reconciler;
use crate::controller::{ControllerError, ControllerHandle};
use crate::metadata::{MetadataHandle, Publisher};
use ottla_runtime::loops::{self, Loop};

/// How long leaders may take to move away when the node stops.
const CONTROLLED_SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(5);

/// Why a broker does not start.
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
    /// Whether it is only that the quorum's thread has ended.
    pub fn is_stopping(&self) -> bool {
        matches!(
            self,
            Self::Handle(ControllerError::Stopping)
                | Self::Lifecycle(LifecycleError::Controller(ControllerError::Stopping))
        )
    }
}

/// A broker that is part of its cluster.
pub struct BrokerRole {
    broker: Arc<Broker>,
    registration: Registration,
    lifecycle: BrokerLifecycle,
    reconciler: Arc<Mutex<Reconciler>>,
    background: Option<(mpsc::UnboundedSender<()>, Loop)>,
}

/// The settings that limit connections.
const LIMITS: [&str; 3] = ["max.connections", "max.connections.per.ip", "max.connections.per.ip.overrides"];

/// Tells the broker of new images.
struct BrokerPublisher {
    reconciler: Arc<Mutex<Reconciler>>,
    broker: Arc<Broker>,
    accept_limits: Arc<ArcSwap<AcceptLimits>>,
    /// The settings that they were made of.
    limits_asked: [Option<ConfigValue>; 3],
}

impl Publisher for BrokerPublisher {
    fn publish(&mut self, changes: &MetadataChanges, image: &Arc<MetadataImage>) {
        self.reconciler.lock().apply(image, changes);
        if changes.configs.iter().any(|resource| resource.kind == ConfigResourceType::Broker) {
            let layers = image.configs.layers(self.broker.node_id, self.broker.config.static_broker.clone());
            // Making them may ask the network for addresses.
            let asked = LIMITS.map(|name| layers.broker(name));
            if self.limits_asked != asked {
                self.limits_asked = asked;
                self.accept_limits.store(Arc::new(crate::net::listeners::accept_limits(&layers)));
            }
            self.broker.log_dirs.changed.notify_one();
        }
    }
}

impl BrokerRole {
    /// Registers, and loads the logs by what the metadata says of them. Waits for a controller as long as the settings
    /// allow.
    pub async fn start(
        broker: &Arc<Broker>,
        mut registration: Registration,
        metadata: &MetadataHandle,
        publishing: &ControllerHandle,
        accept_limits: Arc<ArcSwap<AcceptLimits>>,
    ) -> Result<Self, StartError> {
        registration.previous_epoch = previous_epoch(broker);
        let lifecycle = BrokerLifecycle::new(
            &broker.config,
            broker.controller.clone(),
            metadata.clone(),
            Arc::clone(&broker.log_dirs),
            Arc::clone(&broker.session),
        );
        // Before anything is loaded: from here on the image is not older than this process.
        lifecycle.register(&registration).await?;
        for (topic, what) in [
            (internal_topics::TRANSACTION_STATE, "transactions"),
            (internal_topics::SHARE_GROUP_STATE, "share groups"),
        ] {
            if broker.image().topics.by_name(topic).is_some() {
                warn!(
                    "this cluster has had {what}: they fail where this version leads, as it does not know them yet"
                );
            }
        }
        let (reconciler, loaded) = loops::run_long_here(|| Reconciler::load(broker, &broker.image()))?;
        let reconciler = Arc::new(Mutex::new(reconciler));
        broker.log_dir_moves.serve(&reconciler);
        let publisher = BrokerPublisher {
            reconciler: Arc::clone(&reconciler),
            broker: Arc::clone(broker),
            accept_limits,
            limits_asked: LIMITS.map(|name| broker.config.layers().broker(name)),
        };
        publishing.add_publisher(Box::new(publisher)).await?;
        for dir in broker.online_dirs() {
            info!("data in {}", absolute(dir.dir.path().to_owned()).display());
        }
        info!(
            "{} partitions loaded{}",
            loaded.logs,
            if loaded.clean || loaded.logs == 0 {
                String::new()
            } else {
                format!(" after a crash, {} MiB looked through", loaded.bytes_scanned >> 20)
            }
        );
        Ok(Self { broker: Arc::clone(broker), registration, lifecycle, reconciler, background: None })
    }

    /// Is unfenced: others are told of this broker, and come to it. Clients may be served when it returns.
    pub async fn join(&mut self) -> Result<(), StartError> {
        self.lifecycle.unfence().await?;
        self.reconciler.lock().resume_moves();
        let (alive, registration) = (self.lifecycle.clone(), self.registration.clone());
        tokio::spawn(async move { alive.keep_alive(&registration).await });
        self.background = Some(start_background(&self.broker));
        Ok(())
    }

    /// Says why the broker cannot go on.
    pub fn fault(&self) -> watch::Receiver<Option<String>> {
        self.broker.log_dirs.fault()
    }

    /// Lets leaders move elsewhere, while clients and followers are still served.
    pub async fn leave(&self) {
        // Members wait for each other in requests that may take minutes.
        self.broker.groups.stop();
        let moved =
            tokio::time::timeout(CONTROLLED_SHUTDOWN_TIMEOUT, self.lifecycle.controlled_shutdown()).await;
        if !matches!(moved, Ok(Ok(()))) {
            warn!("the controller did not let the broker go in time");
        }
    }

    /// Ends what runs beside the requests.
    pub async fn stop_background(&mut self) {
        if let Some((stop, running)) = self.background.take() {
            drop(stop);
            running.ended().await;
        }
    }

    /// Closes the logs, and says on disk that they are whole. No image may come any more.
    pub async fn close(self) {
        self.broker.log_dir_moves.stop().await;
        let epoch = self.lifecycle.epoch();
        let closed = loops::run_long(move || self.reconciler.lock().close(epoch)).await;
        if let Ok(Err(error)) = closed {
            error!(%error, "a log could not be closed cleanly; the next start will recover it");
        }
    }
}

/// The epoch at which the broker stopped cleanly, if all directories of `log.dirs` are there and say the same.
fn previous_epoch(broker: &Broker) -> BrokerEpoch {
    // One that cannot be read says nothing; that it is offline is found when its logs are loaded.
    let mut epochs = broker.dirs.iter().map(|dir| dir.dir.clean_marker().ok().flatten());
    let first = epochs.next().flatten().filter(|_| !broker.log_dirs.any_offline());
    if epochs.all(|epoch| epoch == first) { first.unwrap_or(BrokerEpoch::NONE) } else { BrokerEpoch::NONE }
}

fn start_background(broker: &Arc<Broker>) -> (mpsc::UnboundedSender<()>, Loop) {
    let (stop, stopped) = mpsc::unbounded_channel();
    let (stop_cleaner, cleaner_stopped) = mpsc::unbounded_channel();
    let (stop_watch, watch_stopped) = mpsc::unbounded_channel();
    let background = Background::new(broker);
    let running = loops::spawn("ottla-background", async move {
        background.run(stopped).await;
        drop((stop_cleaner, stop_watch));
    });
    let cleaner = Cleaner::new(broker);
    // Nobody waits for these: a cleaning that has not ended when its log is closed leaves nothing behind.
    loops::spawn("ottla-cleaner", cleaner.run(cleaner_stopped)).expect("start the cleaner's thread");
    let watch = background::watch(Arc::clone(broker), watch_stopped);
    loops::spawn("ottla-watch", watch).expect("start a thread that watches");
    (stop, running.expect("start the background thread"))
}

fn absolute(path: PathBuf) -> PathBuf {
    std::path::absolute(&path).unwrap_or(path)
}
