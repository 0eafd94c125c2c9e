//! The faults of the object store: slow calls, failures before or after their effect, outages, and objects that change
//! or vanish. Also the store that a broker has by mistake.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use ottla_store::{Fault, MemoryStore, Outcome};

use super::manifests::{keys_of, partition_of};
use super::plan::Part;
use super::state::{Combined, StoreState};
use crate::cluster::findings::Event;
use crate::cluster::history::Cause;
use crate::cluster::life::lock;
use crate::cluster::session::Shared;
use crate::cluster::world::World;
use crate::random::Random;

/// The start of the keys of remote replication.
pub const REPLICATION_PREFIX: &str = "_wal/";
const DELAY_MS_MAX: i64 = 20;
/// Longer than the timeouts of remote replication, and long enough for a new leader to copy the same records.
const LONG_DELAY_MS_MAX: i64 = 3_000;

/// Makes every call take time, so that no host changes the store in the moment of its crash, and makes some fail.
pub fn inject_faults(store: &Arc<MemoryStore>, shared: Shared<Combined>) {
    let (random, objects) = (Mutex::new(shared.lock().plan.stream(Part::StoreErrors)), Arc::downgrade(store));
    store.set_faults(move |action, key| {
        let (mut random, mut state) = (lock(&random), shared.lock());
        let is_faulty = state.store == StoreState::Faulty && state.plan.has(Part::StoreErrors);
        let mut strikes = || is_faulty && random.chance(15);
        let (is_slow, fails, fails_later, is_damaged) = (strikes(), strikes(), strikes(), strikes());
        if let Some(store) = objects.upgrade().filter(|_| is_damaged && key.starts_with(REPLICATION_PREFIX)) {
            damage(&store, key, &mut random);
        }
        let delay_ms = match state.store {
            StoreState::Slow if key.starts_with(REPLICATION_PREFIX) => 120 + random.below(80),
            _ => 2 + random.below(if is_slow { LONG_DELAY_MS_MAX } else { DELAY_MS_MAX }),
        };
        let outcome = match (fails || state.store == StoreState::Down, fails_later) {
            (true, _) => Outcome::Fail,
            (false, true) => Outcome::FailAfterEffect,
            (false, false) => Outcome::Succeed,
        };
        state.history.findings.events.count(Event::StoreFailure, usize::from(outcome != Outcome::Succeed));
        state.triggers += usize::from(is_change(action) && !key.starts_with('_'));
        Fault { delay: Duration::from_millis(delay_ms as u64), outcome }
    });
}

/// Deletes an object, or changes it. The change is often in the first offset, which no batch's CRC covers.
fn damage(store: &MemoryStore, key: &str, random: &mut Random) {
    let Some(mut object) = store.remove(key).map(Vec::from).filter(|_| random.chance(700)) else { return };
    let index = if random.chance(500) { 0 } else { random.below(object.len() as i64) as usize };
    // A second change for the next reader must not undo the first.
    object[index] = object[index].wrapping_add(1);
    store.insert(key, object);
}

/// Removes the objects of one tiered segment, or of all.
pub fn lose_objects(world: &mut World, state: &mut Combined, random: &mut Random) -> Result<(), String> {
    state.manifests.update(&world.store)?;
    let mut segments = Vec::from_iter(state.manifests.segments().cloned());
    if random.chance(800) {
        segments = Vec::from_iter(random.choose(segments));
    }
    for segment in segments {
        let Some(partition) = partition_of(&segment) else { continue };
        keys_of(&segment).iter().for_each(|key| _ = world.store.remove(key));
        state.harms.destroy(partition, segment.start.0..segment.end.0, Cause::LostObject);
        state.history.add_loss(partition, segment.start.0..segment.end.0, Cause::LostObject);
    }
    Ok(())
}

/// Returns an empty store that is not the cluster's. The run fails if `host` changes it.
pub fn other_store(host: i32, shared: Shared<Combined>) -> Arc<MemoryStore> {
    let store = MemoryStore::new();
    store.set_faults(move |action, key| {
        if is_change(action) {
            shared
                .lock()
                .history
                .fail(format!("host {host} {action}s {key} in a store that is not the cluster's"));
        }
        Fault::default()
    });
    store
}

fn is_change(action: &str) -> bool {
    matches!(action, "write" | "delete")
}
