//! A store in memory whose calls can be delayed and failed, for tests and the simulator.
//!
//! It uses no thread, no wall clock and no randomness, so a simulation with it is deterministic.

use std::collections::BTreeMap;
use std::fmt;
use std::ops::{Bound, Range};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;

use crate::call::{Call, part_ranges};
use crate::store::{BoxFuture, Parts, Store, StoreError, StoreErrorKind};

/// Objects in a map. The methods outside [`Store`] take effect at once, meet no fault and do not count as calls.
#[derive(Default)]
pub struct MemoryStore {
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    objects: BTreeMap<String, Bytes>,
    calls: u64,
    faults: Option<Arc<Faults>>,
}

type Faults = dyn Fn(&str, &str) -> Fault + Send + Sync;

/// What happens to one call. The default succeeds at once.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Fault {
    /// How long the call waits, by tokio's clock, before it takes effect or fails.
    pub delay: Duration,
    pub outcome: Outcome,
}

/// How a call ends. An injected failure is [`StoreErrorKind::Unavailable`], unless it is a denial.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Outcome {
    #[default]
    Succeed,
    /// The call fails and changes nothing.
    Fail,
    /// The call takes effect and then fails, as when the response is lost.
    FailAfterEffect,
    /// The call fails as [`StoreErrorKind::Denied`] and changes nothing.
    Deny,
}

impl MemoryStore {
    /// Creates an empty store without faults.
    pub fn new() -> Arc<Self> {
        Arc::default()
    }

    /// Sets the function that picks the fault of each later call, from its action (`read`, `write`, `delete` or
    /// `list`) and its key or prefix. The function may use the store's accessors.
    pub fn set_faults(&self, faults: impl Fn(&str, &str) -> Fault + Send + Sync + 'static) {
        self.state.lock().faults = Some(Arc::new(faults));
    }

    /// Returns the number of [`Store`] calls that have started, including the failed ones.
    pub fn calls(&self) -> u64 {
        self.state.lock().calls
    }

    /// Returns all keys, in order.
    pub fn keys(&self) -> Vec<String> {
        self.state.lock().objects.keys().cloned().collect()
    }

    /// Returns an object.
    pub fn object(&self, key: &str) -> Option<Bytes> {
        self.state.lock().objects.get(key).cloned()
    }

    /// Creates or replaces an object, and returns the previous one.
    pub fn insert(&self, key: &str, bytes: impl Into<Bytes>) -> Option<Bytes> {
        self.state.lock().objects.insert(key.to_owned(), bytes.into())
    }

    /// Removes an object and returns it.
    pub fn remove(&self, key: &str) -> Option<Bytes> {
        self.state.lock().objects.remove(key)
    }

    async fn with_fault<T>(
        &self,
        call: Call<'_>,
        effect: impl Future<Output = Result<T, StoreError>>,
    ) -> Result<T, StoreError> {
        let faults = {
            let mut state = self.state.lock();
            state.calls += 1;
            state.faults.clone()
        };
        let fault = faults.map_or_else(Fault::default, |faults| faults(call.action, call.key));
        if !fault.delay.is_zero() {
            tokio::time::sleep(fault.delay).await;
        }
        match fault.outcome {
            Outcome::Succeed => effect.await,
            Outcome::Fail => Err(call.unavailable("injected fault")),
            Outcome::Deny => Err(call.error(StoreErrorKind::Denied, "injected denial")),
            Outcome::FailAfterEffect => {
                let _ = effect.await;
                Err(call.unavailable("injected fault after the effect"))
            }
        }
    }
}

impl Store for MemoryStore {
    fn get<'a>(
        &'a self,
        key: &'a str,
        range: Option<Range<u64>>,
    ) -> BoxFuture<'a, Result<Bytes, StoreError>> {
        let call = Call::read(key);
        Box::pin(self.with_fault(call, async move {
            let object = self.object(key).ok_or_else(|| call.no_object())?;
            let Some(range) = range else { return Ok(object) };
            call.check_range(&range, object.len() as u64)?;
            Ok(object.slice(range.start as usize..range.end as usize))
        }))
    }

    fn put<'a>(&'a self, key: &'a str, bytes: Bytes) -> BoxFuture<'a, Result<(), StoreError>> {
        Box::pin(self.with_fault(Call::write(key), async move {
            self.insert(key, bytes);
            Ok(())
        }))
    }

    fn put_new<'a>(&'a self, key: &'a str, bytes: Bytes) -> BoxFuture<'a, Result<(), StoreError>> {
        let call = Call::write(key);
        Box::pin(self.with_fault(call, async move {
            let objects = &mut self.state.lock().objects;
            if objects.contains_key(key) {
                return Err(call.exists());
            }
            objects.insert(key.to_owned(), bytes);
            Ok(())
        }))
    }

    fn put_parts<'a>(
        &'a self,
        key: &'a str,
        size: u64,
        parts: &'a Parts<'a>,
    ) -> BoxFuture<'a, Result<(), StoreError>> {
        let call = Call::write(key);
        Box::pin(self.with_fault(call, async move {
            let mut object = Vec::new();
            for range in part_ranges(size) {
                object.extend_from_slice(&call.read_part(parts, range).await?);
            }
            self.insert(key, object);
            Ok(())
        }))
    }

    fn delete<'a>(&'a self, key: &'a str) -> BoxFuture<'a, Result<(), StoreError>> {
        Box::pin(self.with_fault(Call::delete(key), async move {
            self.remove(key);
            Ok(())
        }))
    }

    fn list<'a>(&'a self, prefix: &'a str) -> BoxFuture<'a, Result<Vec<(String, u64)>, StoreError>> {
        Box::pin(self.with_fault(Call::list(prefix), async move {
            let state = self.state.lock();
            let from_prefix = state.objects.range::<str, _>((Bound::Included(prefix), Bound::Unbounded));
            let matching = from_prefix.take_while(|(key, _)| key.starts_with(prefix));
            Ok(matching.map(|(key, object)| (key.clone(), object.len() as u64)).collect())
        }))
    }
}

impl fmt::Debug for MemoryStore {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("MemoryStore").finish_non_exhaustive()
    }
}
