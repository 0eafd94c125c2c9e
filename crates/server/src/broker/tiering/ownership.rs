//! Whether the store that this broker has opened is its cluster's. [`Claims::owner`] decides that.
//!
//! That a bucket or directory is writable proves nothing: it may have a mistyped prefix, or be the mount point of a
//! missing mount. Only the cluster's [`Marker`] proves that the store is the right one. Only the
//! [leases](super::leases) prove that no copy of the cluster or of the store is in use too.
//!
//! Without both proofs, a broker copies nothing, deletes no object, applies no local retention and writes no backup.
//! Each of those steps reads the marker and the lease itself, because a mount can vanish.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use ottla_backup::{Lease, Marker, Object};
use ottla_model::{NodeId, Uuid};
use ottla_remote_log::RemoteStorage;
use ottla_store::{Store, StoreErrorKind};
use ottla_tier::{Check, Claims, Owner, Rival, Tenure};
use ottla_timers::Timer;
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::Instant;

use crate::broker::context::BrokerContext;

/// How long a broker cannot check its store before that is reported. A start or an election takes less.
const REPORT_AFTER: Duration = Duration::from_secs(10);

pub struct Ownership {
    broker: Arc<BrokerContext>,
    storage: Arc<RemoteStorage>,
    /// The incarnation id with which this process has registered, and the cluster's next producer id at that time.
    start: OnceLock<(Uuid, i64)>,
    state: Mutex<State>,
    /// Wakes the task that checks the store.
    pub changed: Notify,
}

struct State {
    marker: Result<(), Doubt>,
    /// Whether the backup shows that no other copy of this cluster has used the store.
    history: Result<(), Doubt>,
    leases: Result<LeaseFindings, Doubt>,
    /// Counts the times that this process has taken its lease.
    terms: u64,
    /// When the store was last confirmed or a lease was being watched, or else when the broker started.
    confirmed_at: Instant,
}

/// What the leases of all brokers show.
#[derive(Clone, Copy, Debug)]
pub struct LeaseFindings {
    pub tenure: Tenure,
    pub rival: Rival,
    /// A broker whose last lease is not in this store.
    pub elsewhere: Option<NodeId>,
}

/// Why a store is not confirmed.
#[derive(Clone, Debug, thiserror::Error)]
pub enum Doubt {
    /// The check has failed, or has not ended.
    #[error("cannot confirm that it is this cluster's store: {0}")]
    Unknown(String),
    /// The check has shown that the store is another's.
    #[error("{0}")]
    Wrong(String),
}

impl Doubt {
    pub fn unknown(cause: impl ToString) -> Self {
        Self::Unknown(cause.to_string())
    }

    pub fn taken_over(successor: &str) -> Self {
        Self::Wrong(format!("the cluster {} has taken it over. Stop this cluster", successor.escape_debug()))
    }
}

impl Ownership {
    pub fn new(broker: Arc<BrokerContext>, storage: Arc<RemoteStorage>) -> Self {
        let unchecked = Doubt::unknown("the first check has not ended");
        let state = State {
            marker: Err(unchecked.clone()),
            history: Err(unchecked.clone()),
            leases: Err(unchecked),
            terms: 0,
            confirmed_at: Instant::now(),
        };
        storage.set_doubted(true);
        Self { broker, storage, start: OnceLock::new(), state: Mutex::new(state), changed: Notify::new() }
    }

    /// Returns the id of this process, and the next producer id at the first call, which must follow its registration.
    pub fn start(&self) -> (Uuid, i64) {
        *self.start.get_or_init(|| {
            let image = self.broker.image();
            let process = image.cluster.broker(self.broker.node_id).map(|it| it.incarnation);
            (process.unwrap_or_default(), image.producer_ids.next_producer_id)
        })
    }

    pub fn process(&self) -> Uuid {
        self.start().0
    }

    pub fn owner(&self) -> Owner {
        self.state.lock().owner()
    }

    /// Returns the current *term*, or `None` unless the store is confirmed. The term changes whenever this process
    /// takes its lease again, because another copy of the cluster may have used the store in between.
    pub fn term(&self) -> Option<u64> {
        let state = self.state.lock();
        (state.owner() == Owner::Confirmed).then_some(state.terms)
    }

    /// Returns the outcome of the last check.
    pub fn last_check(&self) -> Result<(), Doubt> {
        self.state.lock().check()
    }

    pub fn is_confirmed(&self) -> bool {
        self.owner() == Owner::Confirmed
    }

    /// Returns the doubt that an operator should see.
    pub fn problem(&self) -> Option<Doubt> {
        let state = self.state.lock();
        let is_lasting = state.confirmed_at.elapsed() >= Timer::TierFailure.or(REPORT_AFTER);
        state.check().err().filter(|doubt| is_lasting || matches!(doubt, Doubt::Wrong(_)))
    }

    /// Confirms the store now, for a step that relies on it. It sends no request if the last check has failed.
    pub async fn confirm(&self) -> Result<(), Doubt> {
        self.last_check()?;
        self.check_marker().await?;
        match self.read_lease(self.broker.node_id).await {
            Ok(Some(lease)) if lease.process == self.process() => {}
            Ok(_) => self.set_leases(Err(Doubt::unknown("this broker's lease has been replaced"))),
            Err(doubt) => self.set_leases(Err(doubt)),
        }
        self.last_check()
    }

    /// Reads the marker, and records the outcome.
    pub async fn check_marker(&self) -> Result<(), Doubt> {
        let outcome = self.read_marker().await;
        self.set_marker(outcome.clone());
        outcome
    }

    pub fn marker_key(&self, id: Uuid) -> String {
        Marker::key(self.storage.prefix(), &self.broker.cluster_id, id)
    }

    fn marker_id(&self) -> Result<Uuid, Doubt> {
        let id = self.broker.image().configs.store_owner().marker;
        id.ok_or_else(|| Doubt::unknown("the cluster has not recorded a store"))
    }

    async fn read_marker(&self) -> Result<(), Doubt> {
        let key = self.marker_key(self.marker_id()?);
        let problem = match self.storage.store().get(&key, None).await.map(Object::decode::<Marker>) {
            Ok(Ok((Marker { successor: None }, _))) => return Ok(()),
            Ok(Ok((Marker { successor: Some(successor) }, _))) => return Err(Doubt::taken_over(&successor)),
            Ok(Err(error)) => {
                format!("its marker {key} is damaged: {error}. Run `ottla tier adopt` to replace it")
            }
            Err(error) if error.kind == StoreErrorKind::Missing => format!(
                "it is not this cluster's store, because it lacks the marker {key}. Check the URL, its prefix and the \
                 mount. To use this store from now on, run `ottla tier adopt`"
            ),
            Err(error) => return Err(Doubt::unknown(error)),
        };
        Err(Doubt::Wrong(problem))
    }

    pub fn lease_key(&self, broker: NodeId) -> Result<String, Doubt> {
        Ok(Lease::key(self.storage.prefix(), &self.broker.cluster_id, self.marker_id()?, broker))
    }

    /// Returns the lease of a broker, if there is one. A damaged one is [`Doubt::Wrong`].
    pub async fn read_lease(&self, broker: NodeId) -> Result<Option<Lease>, Doubt> {
        let key = self.lease_key(broker)?;
        let is_recorded = self.broker.image().configs.receipts(broker).last_lease().is_some();
        match self.storage.store().get(&key, None).await.map(Object::decode::<Lease>) {
            Ok(Ok((lease, _))) => Ok(Some(lease)),
            Ok(Err(error)) => Err(Doubt::Wrong(format!(
                "its lease {key} is damaged: {error}. Run `ottla tier adopt` to replace it"
            ))),
            Err(error) if error.kind == StoreErrorKind::Missing => Ok(None),
            // S3 denies a missing key to a caller that may not list.
            Err(error) if error.kind == StoreErrorKind::Denied && !is_recorded => Ok(None),
            Err(error) => Err(Doubt::unknown(error)),
        }
    }

    pub fn set_marker(&self, outcome: Result<(), Doubt>) {
        self.update(|state| state.marker = outcome);
    }

    pub fn set_history(&self, outcome: Result<(), Doubt>) {
        self.update(|state| state.history = outcome);
    }

    pub fn set_leases(&self, outcome: Result<LeaseFindings, Doubt>) {
        self.update(|state| {
            state.terms += u64::from(
                outcome.as_ref().is_ok_and(|it| it.tenure != Tenure::Held || it.rival != Rival::None),
            );
            state.leases = outcome;
        });
    }

    /// Returns whether the backup has shown no other history of this cluster.
    pub fn has_own_history(&self) -> bool {
        self.state.lock().history.is_ok()
    }

    /// Fails if the backup has shown another history of this cluster.
    pub fn check_history(&self) -> Result<(), Doubt> {
        match &self.state.lock().history {
            Err(doubt @ Doubt::Wrong(_)) => Err(doubt.clone()),
            _ => Ok(()),
        }
    }

    fn update(&self, change: impl FnOnce(&mut State)) {
        let state = &mut *self.state.lock();
        let before = state.owner();
        change(state);
        if matches!(before, Owner::Confirmed | Owner::Pending) {
            state.confirmed_at = Instant::now();
        }
        let after = state.owner();
        // While the store is in doubt, a missing object proves no loss, because another copy of the store may have it.
        self.storage.set_doubted(state.marker.is_err() || after == Owner::Split);
        if (before == Owner::Confirmed) != (after == Owner::Confirmed) {
            self.changed.notify_one();
        }
    }
}

impl State {
    fn owner(&self) -> Owner {
        let check = |outcome: &Result<(), Doubt>| match outcome {
            Ok(()) => Check::Passed,
            Err(Doubt::Unknown(_)) => Check::Unknown,
            Err(Doubt::Wrong(_)) => Check::Failed,
        };
        let (rival, tenure, sharing) = match self.leases {
            Ok(it) => (it.rival, it.tenure, it.elsewhere.map_or(Check::Passed, |_| Check::Failed)),
            Err(_) => (Rival::Unknown, Tenure::Unknown, Check::Unknown),
        };
        Claims { marker: check(&self.marker), backup: check(&self.history), rival, tenure, sharing }.owner()
    }

    /// Fails with the reason why the store is not confirmed, if it is not.
    fn check(&self) -> Result<(), Doubt> {
        self.marker.clone()?;
        if let Err(Doubt::Wrong(_)) = self.history {
            return self.history.clone();
        }
        let elsewhere = self.leases.clone()?.elsewhere.unwrap_or(NodeId(-1));
        Err(match self.owner() {
            Owner::Confirmed => return Ok(()),
            Owner::Clone => Doubt::Wrong(
                "another copy of this cluster has been running with it, so this one is a clone. Give it a copy of the \
                 store, and run `ottla tier adopt`"
                    .to_owned(),
            ),
            Owner::OlderCopy => Doubt::Wrong(
                "another copy of this cluster has used it since these nodes were copied. If this cluster is to own \
                 the store from now on, decide its conflicts, or run `ottla tier adopt` if there are none"
                    .to_owned(),
            ),
            Owner::Split => Doubt::Wrong(format!(
                "it lacks the last lease of broker {elsewhere}. If the two brokers use different copies of the store, \
                 give both the URL of the right one. If that broker is down for good, run `ottla tier adopt`"
            )),
            Owner::Pending => Doubt::unknown("the lease of another process has not expired"),
            Owner::Vacant | Owner::Unknown | Owner::Foreign => {
                self.history.clone().err().unwrap_or_else(|| Doubt::unknown("this broker has no lease yet"))
            }
        })
    }
}
