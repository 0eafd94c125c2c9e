//! The identity, configuration and cluster view that every part of the broker needs.

pub(crate) mod auto_topics;
pub(crate) mod departures;
pub(crate) mod internal_topics;
pub mod lost_leaders;
pub mod notices;
pub mod schemas;
pub(crate) mod session;
pub mod ticks;

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use arc_swap::{ArcSwap, Guard};
use ottla_metadata::MetadataImage;
use ottla_metadata::configs::Layers;
use ottla_model::{BrokerEpoch, NodeId};
use ottla_protocol::Str;
use ottla_runtime::log_limit::LogLimit;
use ottla_runtime::threads::Threads;

use self::departures::Departures;
use self::lost_leaders::LostLeaders;
use self::notices::Notices;
use self::ticks::Ticks;
use crate::authorizer::Authorizer;
use crate::authorizer::commit_budget::CommitBudget;
use crate::config::ServerConfig;
use crate::controller::ControllerClient;
use crate::counters::{Counters, Load};
use crate::quotas::ClientQuotas;
use crate::threads::NetworkThreads;

/// A client's mistake with one object is logged once in this time.
const MISTAKE_INTERVAL: Duration = Duration::from_secs(60);
/// The most mistakes that are logged in one interval.
const MISTAKES_MAX: usize = 20;

/// The cell that holds the newest metadata image.
pub type SharedImage = Arc<ArcSwap<MetadataImage>>;

/// The broker's place in its cluster. It owns no partitions and no threads, so any part or task may keep it.
pub struct BrokerContext {
    pub node_id: NodeId,
    pub cluster_id: Arc<str>,
    pub config: Arc<ServerConfig>,
    pub controller: ControllerClient,
    /// `None` allows every request.
    pub authorizer: Option<Arc<Authorizer>>,
    /// `None` on a node without an HTTP listener.
    pub counters: Option<Arc<Counters>>,
    pub load: Arc<Load>,
    pub notices: Notices,
    /// Limits the offset commits in the audit log, which needs no authorizer.
    pub(crate) audited_commits: CommitBudget,
    pub(crate) quotas: ClientQuotas,
    pub(crate) ticks: Ticks,
    pub(crate) lost_leaders: LostLeaders,
    pub(crate) departures: Departures,
    pub(crate) network_threads: Arc<NetworkThreads>,
    /// The clients' mistakes that were logged recently: the error code, the object, and the client's address and id.
    pub logged_mistakes: LogLimit<(i16, String, IpAddr, Option<Str>)>,
    image: SharedImage,
}

impl BrokerContext {
    pub fn new(
        config: Arc<ServerConfig>,
        cluster_id: &str,
        controller: ControllerClient,
        image: SharedImage,
        threads: Arc<Threads>,
    ) -> Arc<Self> {
        let authorizer = config.authorizer.as_ref().map(|config| Authorizer::new(&config.policy));
        let load = Load::start();
        Arc::new(Self {
            node_id: config.node_id,
            cluster_id: cluster_id.into(),
            network_threads: NetworkThreads::new(threads, &config.resources.budgets()),
            audited_commits: CommitBudget::default(),
            notices: Notices::default(),
            quotas: ClientQuotas::new(&config.layers()),
            ticks: Ticks::new(&config.layers()),
            lost_leaders: LostLeaders::default(),
            departures: Departures::new(Duration::from_millis(
                config.lifecycle.session_timeout_ms.max(0) as u64
            )),
            counters: config.http.is_some().then(|| Arc::new(Counters::new(&load))),
            load,
            config,
            controller,
            authorizer,
            logged_mistakes: LogLimit::with_keys_max(MISTAKE_INTERVAL, MISTAKES_MAX),
            image,
        })
    }

    /// Returns the newest cluster metadata that this node has.
    pub fn image(&self) -> Guard<Arc<MetadataImage>> {
        self.image.load()
    }

    /// Returns the cell behind [`Self::image`], for parts that need nothing else.
    pub fn shared_image(&self) -> SharedImage {
        Arc::clone(&self.image)
    }

    /// Returns the broker's current static and dynamic configs.
    pub fn layers(&self) -> Layers {
        self.layers_of(&self.image())
    }

    /// Returns the broker's static configs and its dynamic configs in `image`.
    pub fn layers_of(&self, image: &MetadataImage) -> Layers {
        image.configs.layers(self.node_id, self.config.static_broker.clone())
    }

    /// Returns whether this is the unfenced broker with the lowest id, which does the work that a cluster needs once.
    /// Two brokers may briefly both believe it, so each step of that work must be safe to repeat.
    pub fn is_designated(&self) -> bool {
        self.image().cluster.alive_brokers().next().is_some_and(|lowest| lowest.id == self.node_id)
    }

    /// Returns the epoch of this broker's registration, or -1 before it has registered.
    pub fn epoch(&self) -> BrokerEpoch {
        self.image().cluster.broker(self.node_id).map_or(BrokerEpoch::NONE, |known| known.epoch)
    }
}
