//! Cluster mirroring on a broker: the leaders of mirror partitions copy their records from another cluster.
//!
//! A mirror with led partitions has one `router` task, which finds their leaders in the source. It passes a partition
//! to a `fetcher` in `MIRRORING`, and to an `aligner` in `LOG_ALIGNMENT`. After any error the partition returns to the
//! router, and is compared with the source again before anything is appended.
//!
//! A fetcher reads as a consumer, verifies each checksum and rewrites the header. `Partition::append_mirrored` then
//! writes the batches at the source's offsets, and followers replicate them as usual. The shard rejects every other
//! write until the topic is stopped.
//!
//! `LOG_ALIGNMENT` and `STOPPING` end only when the whole ISR has exactly the leader's log. A replaced tier is deleted
//! in `MIRRORING`. In `STOPPING`, the sync loop frees each partition that has finished, with a new leader epoch, after
//! it has corrected the groups' offsets there.
//!
//! The state of a topic comes with its leader epoch. The `recorder` stores the evidence that a later leader could not
//! derive from its log. The decisions are in `ottla-mirroring`, which does no I/O.

mod aligner;
mod fetcher;
pub(crate) mod led;
mod local;
mod position;
mod recorder;
mod router;
mod share_starts;
pub(crate) mod source;
pub(crate) mod throttle;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use ottla_coordinator::ImageUpdate;
use ottla_metadata::configs::mirrors::{MirrorConfigs, MirrorState};
use ottla_mirroring::evidence::Evidence;
use ottla_mirroring::failure::Failure;
use ottla_mirroring::ids::IdMask;
use ottla_model::{ConfigResourceType, LeaderEpoch, Uuid};
use ottla_protocol::api::mirrors::MirrorPartition;
use parking_lot::Mutex;
use tokio::runtime::Handle;
use tokio::sync::mpsc::{self, UnboundedSender};
use tokio::time::{Instant, sleep};

pub use self::led::LedPartition;
use self::led::Unrecorded;
use self::router::Router;
pub use self::source::MirrorAccess;
use self::source::{Settings, Source, SourceConfigs};
use self::throttle::Throttle;
use super::context::BrokerContext;
use super::leadership::{LeadershipListener, ReplicaRole};
use super::partition::PartitionHandle;

/// The longest time that a preview takes. It is shorter than a client's default timeout.
const PREVIEW_TIMEOUT: Duration = Duration::from_secs(25);
/// The pause before abort markers are written again, as on a full disk.
const ABORT_BACKOFF: Duration = Duration::from_millis(500);

/// The mirror partitions that a broker leads.
pub struct Mirrors {
    broker: Arc<BrokerContext>,
    access: MirrorAccess,
    throttle: Arc<Throttle>,
    runtime: Handle,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    /// The mirror partitions that this broker leads, by topic id and partition index. Includes those of stopped topics.
    led: BTreeMap<(Uuid, i32), Arc<LedPartition>>,
    /// The mirrors that have tasks, by name.
    routers: BTreeMap<Arc<str>, Router>,
    /// The queue of the recorder, which starts with the first mirror partition.
    recorder: Option<UnboundedSender<Unrecorded>>,
    /// Whether a partition has been removed from `led` since the last metadata image, so that its router may be unused.
    has_released: bool,
    is_stopped: bool,
}

impl Mirrors {
    /// Must be called inside a runtime.
    pub fn new(broker: Arc<BrokerContext>, access: MirrorAccess) -> Arc<Self> {
        let (throttle, runtime) = (Arc::default(), Handle::current());
        Arc::new(Self { broker, access, throttle, runtime, state: Mutex::default() })
    }

    /// Returns the led partitions of all mirror topics.
    pub fn led(&self) -> Vec<Arc<LedPartition>> {
        self.state.lock().led.values().cloned().collect()
    }

    /// Returns the led partitions of one mirror topic.
    pub fn led_of(&self, topic_id: Uuid) -> Vec<Arc<LedPartition>> {
        let state = self.state.lock();
        state.led.range((topic_id, 0)..=(topic_id, i32::MAX)).map(|(_, led)| led.clone()).collect()
    }

    /// Compares logs with the source of `mirror`, and reports for each what mirroring it would delete.
    pub async fn preview(
        &self,
        mirror: &str,
        handles: &[Arc<PartitionHandle>],
    ) -> (Vec<MirrorPartition>, SourceConfigs) {
        let source = self.source(mirror, Settings::of(&self.broker, mirror));
        aligner::preview(&source, handles, Instant::now() + PREVIEW_TIMEOUT).await
    }

    /// Returns the bootstrap servers and the login for a mirror's configs, as its fetchers use them. Blocks.
    pub fn login(&self, configs: &MirrorConfigs) -> Result<(String, ottla_rpc::Security), String> {
        let (bootstrap, security) = self.access.load(&self.broker, configs)?;
        Ok((bootstrap.iter().map(ToString::to_string).collect::<Vec<_>>().join(","), security))
    }

    /// Returns a message if the producer ids of a source with this cluster id would collide with the local ones.
    pub fn check_source_id(&self, id: &str) -> Result<(), String> {
        match IdMask::between(id, &self.broker.cluster_id) {
            Some(_) => Ok(()),
            None if id == &*self.broker.cluster_id => Err(format!(
                "it has the same cluster id as this cluster, {id}, so their producer ids would collide"
            )),
            None => Err(Failure::SimilarClusterIds.to_string()),
        }
    }

    /// Ends all tasks when the broker shuts down.
    pub fn stop(&self) {
        let mut state = self.state.lock();
        state.led.values().for_each(|led| led.retire());
        *state = State { is_stopped: true, ..State::default() };
    }

    fn source(&self, mirror: &str, settings: Settings) -> Source {
        Source::new(self.broker.clone(), self.access.clone(), self.runtime.clone(), mirror, settings)
    }

    fn start_router(&self, mirror: &str, settings: Settings) -> Router {
        self.throttle.apply_configs(&self.broker.layers());
        Router::start(self.source(mirror, settings), self.throttle.clone())
    }

    fn lead(&self, state: &mut State, handle: &Arc<PartitionHandle>, epoch: LeaderEpoch) {
        let key = (handle.topic_id, handle.name.partition);
        if state.led.get(&key).is_some_and(|it| it.epoch == epoch && Arc::ptr_eq(&it.handle, handle)) {
            return;
        }
        let earlier = state.release(key);
        let Some(mirror) = handle.mirror().filter(|_| !state.is_stopped) else { return };
        let configs = self.broker.image().configs.topic(&handle.name.topic);
        let stored = Evidence::read(|name| configs.get(name).map(|value| &**value), key.1);
        let recorder = state.recorder.get_or_insert_with(|| {
            let (sender, inbox) = mpsc::unbounded_channel();
            self.runtime.spawn(recorder::run(self.broker.clone(), inbox));
            sender
        });
        let led =
            LedPartition::new(handle.clone(), epoch, mirror, (earlier.as_deref(), stored), recorder.clone());
        state.led.insert(key, led.clone());
        if led.needs_source() {
            let name = &led.mirror.name;
            let start = || self.start_router(name, Settings::of(&self.broker, name));
            state.routers.entry(name.clone()).or_insert_with(start).add(led.clone());
        } else if led.mirror.state == MirrorState::Stopping {
            self.runtime.spawn(async move {
                while led.is_current() && !led.abort_transactions().await {
                    sleep(ABORT_BACKOFF).await;
                }
            });
        }
    }
}

impl State {
    fn release(&mut self, key: (Uuid, i32)) -> Option<Arc<LedPartition>> {
        let led = self.led.remove(&key)?;
        led.retire();
        self.has_released = true;
        Some(led)
    }
}

impl LeadershipListener for Mirrors {
    fn on_role(self: Arc<Self>, partition: &Arc<PartitionHandle>, role: ReplicaRole) {
        let (mut state, key) = (self.state.lock(), (partition.topic_id, partition.name.partition));
        match role {
            ReplicaRole::Leader(epoch) if !partition.view().is_offline() => {
                self.lead(&mut state, partition, epoch)
            }
            // After a log directory move, the replacement may have been reported already.
            _ if state.led.get(&key).is_some_and(|it| Arc::ptr_eq(&it.handle, partition)) => {
                drop(state.release(key))
            }
            _ => {}
        }
    }

    /// Stops the router task of each mirror that no longer has a partition here that needs the source cluster. If a
    /// broker config has changed, also updates the throttle and restarts the routers whose settings have changed.
    fn on_image(&self, update: &ImageUpdate<'_>) {
        let State { led, routers, has_released, .. } = &mut *self.state.lock();
        let needing =
            |name: Arc<str>| led.values().filter(move |it| it.needs_source() && it.mirror.name == name);
        if std::mem::take(has_released) {
            routers.retain(|name, _| needing(name.clone()).next().is_some());
        }
        if routers.is_empty()
            || !update.changes.configs.iter().any(|it| it.kind == ConfigResourceType::Broker)
        {
            return;
        }
        self.throttle.apply_configs(&self.broker.layers());
        for (name, router) in routers {
            let settings = Settings::of(&self.broker, name);
            if settings != *router.settings() {
                *router = self.start_router(name, settings);
                needing(name.clone()).for_each(|it| router.add(it.clone()));
            }
        }
    }
}
