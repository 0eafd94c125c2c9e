//! A semaphore whose permits one address cannot keep from the others.
//!
//! An eighth of the permits is reserved for addresses that hold few. Only such an address evicts a protected holder,
//! and only when the reserve is used up. A burst of real clients therefore waits, and a stalled one gives way.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::oneshot;

use crate::admission::{Admission, Admitted, Holder, WhenFull};

/// The interval at which a waiter checks whether a holder's protection has ended.
const CHECK_INTERVAL: Duration = Duration::from_millis(500);

/// Limits the connections that do something costly at the same time, such as logging in.
#[derive(Debug)]
pub struct FairSemaphore {
    permits: usize,
    /// Counts all permits under `None`, and each under its address.
    held: Arc<Admission<Option<IpAddr>>>,
    waiters: Arc<Mutex<Waiters>>,
}

/// A permit of a [`FairSemaphore`], which is released when dropped.
#[derive(Debug)]
pub struct FairPermit {
    // The order matters: the place is free before a waiter wakes up.
    place: Admitted<Option<IpAddr>>,
    _handover: Handover,
}

/// A waiter's address and arrival number.
type WaiterId = (IpAddr, u64);

#[derive(Debug)]
struct Waiters {
    /// Dropping a sender wakes its waiter.
    queue: BTreeMap<WaiterId, oneshot::Sender<()>>,
    arrivals: u64,
    /// The address that last had its turn.
    turn: IpAddr,
}

/// Removes a waiter from the queue when dropped.
struct Waiting<'a>(&'a Mutex<Waiters>, WaiterId);

/// Wakes the waiters that may use a released permit when dropped.
#[derive(Debug)]
struct Handover(Arc<Mutex<Waiters>>, IpAddr);

impl FairSemaphore {
    pub fn new(permits: usize) -> Self {
        let waiters = Waiters { queue: BTreeMap::new(), arrivals: 0, turn: Ipv4Addr::UNSPECIFIED.into() };
        Self { permits, held: Arc::default(), waiters: Arc::new(Mutex::new(waiters)) }
    }

    /// Waits for a permit, which is not evictable yet.
    pub async fn acquire(&self, holder: &Holder) -> FairPermit {
        let waiting = {
            let mut waiters = self.waiters.lock();
            waiters.arrivals += 1;
            Waiting(&self.waiters, (holder.address, waiters.arrivals))
        };
        loop {
            let woken = {
                // Locked during the attempt, so that a release cannot miss this waiter.
                let mut waiters = self.waiters.lock();
                if let Some(place) = self.try_admit(holder) {
                    return FairPermit {
                        place,
                        _handover: Handover(Arc::clone(&self.waiters), holder.address),
                    };
                }
                let (sender, woken) = oneshot::channel();
                waiters.queue.insert(waiting.1, sender);
                woken
            };
            let _ = tokio::time::timeout(CHECK_INTERVAL, woken).await;
        }
    }

    fn try_admit(&self, holder: &Holder) -> Option<Admitted<Option<IpAddr>>> {
        let (own, reserve) = (Some(holder.address), self.permits.div_ceil(8));
        let all = match self.held.count(&own) < reserve.div_ceil(8) {
            true => (None, self.permits, WhenFull::Evict),
            false => (None, self.permits - reserve, WhenFull::EvictUnprotected),
        };
        self.held.admit(holder, &[all, (own, usize::MAX, WhenFull::Reject)]).ok()
    }

    /// Returns the number of permits that are held, and the number of all.
    pub fn usage(&self) -> (usize, usize) {
        (self.held.count(&None), self.permits)
    }
}

impl FairPermit {
    /// As [`Admitted::set_evictable`].
    pub fn set_evictable(&self, protection: Duration) {
        self.place.set_evictable(protection);
    }
}

impl Drop for Waiting<'_> {
    fn drop(&mut self) {
        self.0.lock().queue.remove(&self.1);
    }
}

impl Drop for Handover {
    fn drop(&mut self) {
        let Waiters { queue, turn, .. } = &mut *self.0.lock();
        let next = queue.range((*turn, u64::MAX)..).chain(&*queue).next().map(|(id, _)| *id);
        // The address whose turn it is may hold too many for a permit of the reserve.
        let own = queue.range((self.1, 0)..(self.1, u64::MAX)).next().map(|(id, _)| *id);
        *turn = next.map_or(*turn, |(address, _)| address);
        for id in next.into_iter().chain(own) {
            queue.remove(&id);
        }
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::{Instant, timeout};

    use super::*;
    use crate::admission::tests::{evicted, holder};

    const PROTECTION: Duration = Duration::from_secs(3);

    async fn acquire(semaphore: &FairSemaphore, hosts: &[u8]) -> Vec<(Holder, FairPermit)> {
        let mut permits = Vec::new();
        for holder in hosts.iter().copied().map(holder) {
            let permit = semaphore.acquire(&holder).await;
            permit.set_evictable(PROTECTION);
            permits.push((holder, permit));
        }
        permits
    }

    #[tokio::test(start_paused = true)]
    async fn other_addresses_use_the_reserve_and_then_evict_without_waiting() {
        let (semaphore, start) = (FairSemaphore::new(4), Instant::now());
        let held = acquire(&semaphore, &[1, 1, 1, 2]).await;
        assert!(evicted(&held).await.is_empty());
        let _third = acquire(&semaphore, &[3]).await;
        assert_eq!((evicted(&held).await, semaphore.usage()), (vec![0], (4, 4)));
        assert_eq!(start.elapsed(), Duration::ZERO);
    }

    #[tokio::test(start_paused = true)]
    async fn same_address_waits_for_a_release_or_for_the_end_of_a_protection() {
        let (semaphore, start) = (FairSemaphore::new(4), Instant::now());
        let mut held = acquire(&semaphore, &[1, 1, 1]).await;
        let (_next, ()) = tokio::join!(biased; acquire(&semaphore, &[1]), async { drop(held.pop()) });
        assert_eq!(start.elapsed(), Duration::ZERO);
        assert!(timeout(CHECK_INTERVAL, acquire(&semaphore, &[1])).await.is_err());
        assert!(semaphore.waiters.lock().queue.is_empty());
        let _last = acquire(&semaphore, &[1]).await;
        assert_eq!((evicted(&held).await, start.elapsed()), (vec![0], PROTECTION));
    }
}
