//! Whether the store that this broker has opened is its cluster's.
//!
//! Any bucket or directory may be writable: one with a mistyped prefix, or the mount point of a missing mount. Only the
//! cluster's [`Marker`] proves the right one. Without that proof a broker copies nothing, deletes no object, applies no
//! local retention and writes no backup. Each of those steps reads the marker itself, because a mount can vanish.

use std::sync::Arc;
use std::time::Duration;

use ottla_backup::{Marker, Object};
use ottla_model::Uuid;
use ottla_remote_log::RemoteStorage;
use ottla_store::{Store, StoreErrorKind};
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
    state: Mutex<State>,
    /// Notified when [`Self::is_confirmed`] has changed.
    pub changed: Notify,
}

struct State {
    marker: Result<(), Doubt>,
    /// Whether the backup shows that no other copy of this cluster has used the store.
    history: Result<(), Doubt>,
    /// When the store was last confirmed, or else when the broker started.
    confirmed_at: Instant,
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
        let unchecked = Err(Doubt::unknown("the first check has not ended"));
        let state = State { marker: unchecked.clone(), history: unchecked, confirmed_at: Instant::now() };
        storage.set_doubted(true);
        Self { broker, storage, state: Mutex::new(state), changed: Notify::new() }
    }

    /// Returns the outcome of the last check.
    pub fn last_check(&self) -> Result<(), Doubt> {
        self.state.lock().check()
    }

    pub fn is_confirmed(&self) -> bool {
        self.last_check().is_ok()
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

    async fn read_marker(&self) -> Result<(), Doubt> {
        let id = self.broker.image().configs.store_owner().marker;
        let key = self.marker_key(id.ok_or_else(|| Doubt::unknown("the cluster has not recorded a store"))?);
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

    pub fn set_marker(&self, outcome: Result<(), Doubt>) {
        self.update(|state| state.marker = outcome);
    }

    pub fn set_history(&self, outcome: Result<(), Doubt>) {
        self.update(|state| state.history = outcome);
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
        let was_confirmed = state.check().is_ok();
        change(state);
        if was_confirmed {
            state.confirmed_at = Instant::now();
        }
        self.storage.set_doubted(state.marker.is_err());
        if was_confirmed != state.check().is_ok() {
            self.changed.notify_one();
        }
    }
}

impl State {
    fn check(&self) -> Result<(), Doubt> {
        self.marker.clone().and_then(|()| self.history.clone())
    }
}
