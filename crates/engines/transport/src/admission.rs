//! Limits on the number of connections, which one address cannot use up by holding connections that do nothing.
//!
//! A connection has a place in some scopes, such as its listener and its address. Its owner may mark the place as
//! evictable, for example until the peer has logged in. A full scope then makes room at the expense of the address with
//! the most evictable places, and takes the one whose protection ends first.

use std::cmp::Reverse;
use std::collections::{BTreeSet, HashMap};
use std::hash::Hash;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::Instant;

/// The number of evicted connections that still have their descriptors, at which an accept loop lets them close.
const CLOSING_MAX: usize = 8;

/// Counts the places of connections in scopes of type `S`.
#[derive(Debug)]
pub struct Admission<S> {
    state: Mutex<State<S>>,
    closed: Notify,
}

/// A connection as the holder of places. It must close when it is evicted from any of them.
#[derive(Clone, Debug)]
pub struct Holder {
    pub(crate) address: IpAddr,
    evicted: Arc<Notify>,
}

/// What a full scope does for a new connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WhenFull {
    Reject,
    /// Evicts a connection whose protection has ended.
    EvictUnprotected,
    /// Also evicts a protected connection, if its address keeps at least as many places as the new connection's gets.
    Evict,
}

/// A connection's place, which is released when dropped.
#[derive(Debug)]
pub struct Admitted<S: Eq + Hash> {
    admission: Arc<Admission<S>>,
    id: u64,
}

#[derive(Debug)]
struct State<S> {
    /// Has no entry for a scope without places.
    scopes: HashMap<S, Occupancy>,
    places: HashMap<u64, Place<S>>,
    last_id: u64,
    /// The evicted places that have not been dropped yet.
    closing: usize,
}

#[derive(Debug)]
struct Place<S> {
    holder: Holder,
    scopes: Vec<S>,
    /// Set while the place is evictable.
    protected_until: Option<Instant>,
}

/// The end of an evictable place's protection, and its id.
type Candidate = (Instant, u64);

/// The places of one scope.
#[derive(Debug, Default)]
struct Occupancy {
    count: usize,
    evictable_count: usize,
    evictable: HashMap<IpAddr, BTreeSet<Candidate>>,
    /// The size and the first element of each set in `evictable`.
    ranking: BTreeSet<(Reverse<usize>, Candidate)>,
}

impl<S> Default for Admission<S> {
    fn default() -> Self {
        let state = State { scopes: HashMap::new(), places: HashMap::new(), last_id: 0, closing: 0 };
        Self { state: Mutex::new(state), closed: Notify::new() }
    }
}

impl<S: Clone + Eq + Hash> Admission<S> {
    /// Gives `holder` a place in each scope of `limits`, or returns a scope that is full with its limit. The place is
    /// not evictable yet.
    pub fn admit(
        self: &Arc<Self>,
        holder: &Holder,
        limits: &[(S, usize, WhenFull)],
    ) -> Result<Admitted<S>, (S, usize)> {
        let mut state = self.state.lock();
        // Evict nothing for a connection that another limit rejects.
        for (scope, limit, when_full) in limits {
            let (count, evictable) =
                state.scopes.get(scope).map_or((0, 0), |it| (it.count, it.evictable_count));
            let remaining = if *when_full == WhenFull::Reject { count } else { count - evictable };
            if remaining >= *limit {
                return Err((scope.clone(), *limit));
            }
        }
        for (scope, limit, when_full) in limits {
            while let Some(full) = state.scopes.get(scope).filter(|it| it.count >= *limit) {
                let victim = full.victim(holder.address, *when_full).and_then(|id| state.remove(id));
                victim.ok_or_else(|| (scope.clone(), *limit))?.evicted.notify_one();
                state.closing += 1;
            }
        }
        let scopes: Vec<S> = limits.iter().map(|(scope, ..)| scope.clone()).collect();
        for scope in &scopes {
            state.scopes.entry(scope.clone()).or_default().count += 1;
        }
        state.last_id += 1;
        let id = state.last_id;
        state.places.insert(id, Place { holder: holder.clone(), scopes, protected_until: None });
        Ok(Admitted { admission: Arc::clone(self), id })
    }

    /// Returns the number of places in a scope.
    pub fn count(&self, scope: &S) -> usize {
        self.state.lock().scopes.get(scope).map_or(0, |it| it.count)
    }

    /// Waits until all but a few evicted connections have closed. An accept loop calls this before each accept, so that
    /// it does not run out of descriptors. No peer can prolong the wait.
    pub async fn evictions_completed(&self) {
        loop {
            let closed = self.closed.notified();
            if self.state.lock().closing < CLOSING_MAX {
                return;
            }
            closed.await;
        }
    }
}

impl Holder {
    pub fn new(address: IpAddr) -> Self {
        Self { address, evicted: Arc::default() }
    }

    pub fn address(&self) -> IpAddr {
        self.address
    }

    /// Runs `work`, or returns `None` as soon as the connection is evicted. An eviction is reported only once.
    pub async fn unless_evicted<T>(&self, work: impl Future<Output = T>) -> Option<T> {
        tokio::select! {
            biased;
            () = self.evicted.notified() => None,
            output = work => Some(output),
        }
    }
}

impl<S: Eq + Hash> Admitted<S> {
    /// Makes the place evictable, and protects it for `protection` from now. The connection must then run inside
    /// [`Holder::unless_evicted`].
    pub fn set_evictable(&self, protection: Duration) {
        self.admission.state.lock().protect(self.id, Some(Instant::now() + protection));
    }

    /// Ends the time in which the place is evictable. Returns `false` if it has been evicted already.
    pub fn keep(&self) -> bool {
        self.admission.state.lock().protect(self.id, None)
    }
}

impl<S: Eq + Hash> Drop for Admitted<S> {
    fn drop(&mut self) {
        let mut state = self.admission.state.lock();
        if state.remove(self.id).is_none() {
            state.closing -= 1;
            self.admission.closed.notify_waiters();
        }
    }
}

impl<S: Eq + Hash> State<S> {
    /// Sets a place's `protected_until`. Returns whether the place exists.
    fn protect(&mut self, id: u64, until: Option<Instant>) -> bool {
        let Some(place) = self.places.get_mut(&id) else { return false };
        let before = std::mem::replace(&mut place.protected_until, until);
        for scope in place.scopes.iter().filter(|_| before != until) {
            let occupancy = self.scopes.get_mut(scope).expect("invariant: a place is counted in its scopes");
            occupancy.replace(place.holder.address, before.map(|at| (at, id)), until.map(|at| (at, id)));
        }
        true
    }

    fn remove(&mut self, id: u64) -> Option<Holder> {
        self.protect(id, None);
        let place = self.places.remove(&id)?;
        for scope in &place.scopes {
            match self.scopes.get_mut(scope) {
                Some(occupancy) if occupancy.count > 1 => occupancy.count -= 1,
                _ => _ = self.scopes.remove(scope),
            }
        }
        Some(place.holder)
    }
}

impl Occupancy {
    /// Returns the place that gives way to a connection from `address`.
    fn victim(&self, address: IpAddr, when_full: WhenFull) -> Option<u64> {
        let &(Reverse(most), (protected_until, id)) = self.ranking.first()?;
        let own = self.evictable.get(&address).map_or(0, BTreeSet::len);
        (protected_until <= Instant::now() || when_full == WhenFull::Evict && most > own + 1).then_some(id)
    }

    fn replace(&mut self, address: IpAddr, old: Option<Candidate>, new: Option<Candidate>) {
        let rank = |places: &BTreeSet<Candidate>| Some((Reverse(places.len()), *places.first()?));
        let places = self.evictable.entry(address).or_default();
        if let Some(rank) = rank(places) {
            self.ranking.remove(&rank);
        }
        self.evictable_count -= usize::from(old.is_some_and(|old| places.remove(&old)));
        self.evictable_count += usize::from(new.is_some_and(|new| places.insert(new)));
        match rank(places) {
            Some(rank) => _ = self.ranking.insert(rank),
            None => _ = self.evictable.remove(&address),
        }
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use super::WhenFull::{Evict, Reject};
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    pub fn holder(host: u8) -> Holder {
        Holder::new([192, 0, 2, host].into())
    }

    /// Returns the indexes of the holders that were evicted since the last call.
    pub async fn evicted<T>(places: &[(Holder, T)]) -> Vec<usize> {
        let mut indexes = Vec::new();
        for (index, (holder, _)) in places.iter().enumerate() {
            indexes.extend(holder.unless_evicted(async {}).await.is_none().then_some(index));
        }
        indexes
    }

    /// Takes one of four places, and protects it for a second.
    fn admit(admission: &Arc<Admission<u8>>, host: u8) -> Option<(Holder, Admitted<u8>)> {
        let holder = holder(host);
        let place = admission.admit(&holder, &[(0, 4, Evict)]).ok()?;
        place.set_evictable(SECOND);
        Some((holder, place))
    }

    #[test]
    fn connection_counts_in_all_of_its_scopes_until_it_is_dropped() {
        let admission = Arc::new(Admission::default());
        let admit = |peer| admission.admit(&holder(1), &[("all", 2, Evict), (peer, 1, Reject)]);
        let first = admit("one").unwrap();
        assert_eq!(admit("one").unwrap_err(), ("one", 1));
        let _second = admit("two").unwrap();
        assert_eq!(admit("three").unwrap_err(), ("all", 2));
        drop(first);
        assert_eq!((admission.count(&"all"), admission.count(&"one")), (1, 0));
        assert!(admit("one").is_ok());
    }

    #[tokio::test(start_paused = true)]
    async fn address_with_the_most_places_gives_way_until_the_shares_are_equal() {
        let admission = Arc::default();
        let mut places = Vec::from([1, 2, 2, 2].map(|host| admit(&admission, host).unwrap()));
        assert!(admit(&admission, 2).is_none());
        places.extend(admit(&admission, 1));
        assert!(admit(&admission, 1).is_none() && admit(&admission, 2).is_none());
        assert_eq!(evicted(&places).await, [1]);

        assert!(places[0].1.keep() && !places[1].1.keep());
        tokio::time::advance(SECOND).await;
        assert!(admission.admit(&holder(3), &[(0, 4, Evict), (3, 0, Reject)]).is_err());
        assert!(evicted(&places).await.is_empty());
        places.extend(admit(&admission, 2));
        assert_eq!(evicted(&places).await, [2]);
        drop(places);
        let state = admission.state.lock();
        assert_eq!((state.scopes.len(), state.places.len(), state.closing), (0, 0, 0));
    }

    #[tokio::test(start_paused = true)]
    async fn accepting_waits_while_many_evicted_connections_are_open() {
        let (admission, mut places) = (Arc::default(), Vec::new());
        for _ in 0..4 + CLOSING_MAX {
            places.extend(admit(&admission, 1));
            tokio::time::advance(SECOND).await;
        }
        assert!(tokio::time::timeout(SECOND, admission.evictions_completed()).await.is_err());
        tokio::join!(biased; admission.evictions_completed(), async { drop(places.remove(0)) });
    }
}
