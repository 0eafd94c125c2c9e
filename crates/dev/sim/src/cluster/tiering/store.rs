//! The faults of the object store: slow calls, calls that fail before or after their effect, and outages. Also
//! the store that a broker has by mistake.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use ottla_store::{Fault, MemoryStore, Outcome};

use super::counts::Event;
use super::state::{Session, Tiering};
use crate::cluster::life::lock;
use crate::cluster::session::{Phase, Shared};
use crate::random::Random;

const DELAY_MS_MAX: i64 = 20;
/// Long enough for a new leader to copy the same records and to delete the slow copy.
const LONG_DELAY_MS_MAX: i64 = 3_000;
const OUTAGE_MS_MAX: i64 = 3_000;
const BETWEEN_OUTAGES_MS_MAX: i64 = 15_000;

/// Delays every call to the store, and fails some until the faults end.
pub fn inject_faults(store: &MemoryStore, shared: Shared<Tiering>, seed: u64) {
    let random = Mutex::new(Random::new(seed));
    store.set_faults(move |action, key| {
        let (mut random, mut state) = (lock(&random), shared.lock());
        let has_faults = state.phase == Phase::Faults;
        let delay_ms_max = if has_faults && !state.has_clone && random.chance(15) {
            LONG_DELAY_MS_MAX
        } else {
            DELAY_MS_MAX
        };
        let delay = Duration::from_millis(random.below(delay_ms_max) as u64);
        let outcome = if state.is_store_down || has_faults && random.chance(15) {
            state.history.count(Event::StoreFailure);
            Outcome::Fail
        } else if has_faults && random.chance(15) {
            state.history.count(Event::StoreFailureAfterEffect);
            Outcome::FailAfterEffect
        } else {
            Outcome::Succeed
        };
        state.store_changes += usize::from(is_change(action) && !key.starts_with('_'));
        Fault { delay, outcome }
    });
}

/// Returns an empty store that is not the cluster's. The run fails if `host` changes it.
pub fn other_store(host: i32, shared: Shared<Tiering>) -> Arc<MemoryStore> {
    let store = MemoryStore::new();
    store.set_faults(move |action, key| {
        let history = &mut shared.lock().history;
        history.count(Event::OtherStoreCall);
        if is_change(action) {
            history.journal.fail(format!("host {host} {action}s {key} in a store that is not the cluster's"));
        }
        Fault::default()
    });
    store
}

fn is_change(action: &str) -> bool {
    matches!(action, "write" | "delete")
}

pub async fn cause_outages(mut session: Session) {
    while session.pause_during_faults(BETWEEN_OUTAGES_MS_MAX).await {
        session.state().is_store_down = true;
        session.state().history.count(Event::StoreOutage);
        session.note("the store is down".to_owned());
        session.pause_during_faults(OUTAGE_MS_MAX).await;
        session.state().is_store_down = false;
        session.note("the store is up".to_owned());
    }
}
