//! The route by which each recent offset of a led partition reaches the followers: through an object, or directly.
//!
//! The uploader *claims* a run of offsets, and later *resolves* it to a route. A run is *released* once it and all
//! earlier runs are resolved. An in-sync follower that accepts references reads only released offsets.
//!
//! A follower is caught up as of the time at which it was given a target, a value of `released` that stays until it is
//! reached. A follower outside the ISR gets the same credit if it reaches its target within one download, which makes
//! the high watermark wait for it. Letting it read to the log end is not enough: under load it always finds a new
//! extent first.
//!
//! Invariants: runs are contiguous and released in offset order, whatever the order in which they are resolved. Nothing
//! here is needed for correctness: an offset without a route is sent directly.

use std::collections::VecDeque;
use std::ops::Range;

use ottla_model::{LeaderEpoch, Monotonic, NodeId, Offset};

use crate::Extent;

/// Why a leader sends records of a topic with remote replication over its own connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DirectCause {
    /// The follower is in the leader's rack.
    SameRack,
    /// The object would have been smaller than `remote.replication.object.min.bytes`.
    SmallObject,
    /// The run has only control batches.
    ControlBatches,
    /// The records are older than the leader's extents, or the follower is outside the ISR.
    CatchUp,
    /// The leader is in a controlled shutdown.
    Shutdown,
    /// An upload has failed or timed out, and no probe has succeeded since.
    StoreUnavailable,
    /// The follower sent no hash: a download has failed, it has no store, or it is Apache Kafka.
    FollowerDeclined,
    /// The follower's store has another URL.
    OtherStore,
    /// The leader has no store.
    NoStore,
}

impl DirectCause {
    /// All causes, in the order of their discriminants.
    pub const ALL: [Self; 9] = [
        Self::SameRack,
        Self::SmallObject,
        Self::ControlBatches,
        Self::CatchUp,
        Self::Shutdown,
        Self::StoreUnavailable,
        Self::FollowerDeclined,
        Self::OtherStore,
        Self::NoStore,
    ];

    /// Returns the label in metrics.
    pub fn name(self) -> &'static str {
        match self {
            Self::SameRack => "same_rack",
            Self::SmallObject => "small_object",
            Self::ControlBatches => "control_batches",
            Self::CatchUp => "catch_up",
            Self::Shutdown => "shutdown",
            Self::StoreUnavailable => "store_unavailable",
            Self::FollowerDeclined => "follower_declined",
            Self::OtherStore => "other_store",
            Self::NoStore => "no_store",
        }
    }
}

/// How a run reaches the followers.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Route {
    Object(Extent),
    Direct(DirectCause),
}

/// What a leader has for a follower at its fetch offset.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Offer {
    /// Nothing, because the offset is not released yet.
    Held,
    /// The records below `end`.
    Records { end: Offset, cause: DirectCause },
    /// Consecutive extents, of which the first contains the offset.
    Extents(Vec<Extent>),
}

/// The routes of one partition, in one leader epoch.
#[derive(Clone, Debug)]
pub struct Releases {
    epoch: LeaderEpoch,
    /// Followers need not wait for the offsets below it. It never decreases.
    released: Offset,
    /// The released runs that are still remembered. The last one ends at `released`.
    runs: VecDeque<Run<Route>>,
    /// The claimed runs from `released` on. The first one is unresolved.
    claimed: VecDeque<Run<Option<Route>>>,
    followers: Vec<Follower>,
}

#[derive(Clone, Debug)]
struct Run<R> {
    offsets: Range<Offset>,
    /// The wall-clock time of the claim, which is no later than that of the run's object.
    time: Monotonic,
    route: R,
}

/// A follower that accepts references.
#[derive(Clone, Debug)]
struct Follower {
    replica: NodeId,
    /// A value of `released`, and the monotonic time at which it was current. It stays until the follower reaches it.
    target: (Offset, Monotonic),
    /// The latest result of [`Releases::fetched`].
    reported: Option<Monotonic>,
    /// The end of the extents that it has been sent.
    referenced: Offset,
}

/// The precision with which [`Releases::fetched`] reports a follower's progress.
const REPORT_MS_MIN: i64 = 20;

impl Releases {
    /// Starts with everything below `log_end` released.
    pub fn new(epoch: LeaderEpoch, log_end: Offset) -> Self {
        Self {
            epoch,
            released: log_end,
            runs: VecDeque::new(),
            claimed: VecDeque::new(),
            followers: Vec::new(),
        }
    }

    pub fn epoch(&self) -> LeaderEpoch {
        self.epoch
    }

    pub fn released(&self) -> Offset {
        self.released
    }

    /// Returns the first offset that has not been claimed.
    pub fn unclaimed(&self) -> Offset {
        self.claimed.back().map_or(self.released, |last| last.offsets.end)
    }

    /// Claims the unclaimed offsets below `end`, of which there must be some, and returns them.
    pub fn claim(&mut self, end: Offset, now: Monotonic) -> Range<Offset> {
        let offsets = self.unclaimed()..end;
        assert!(offsets.start < end, "claim up to {end} is not past the claimed offset {}", offsets.start);
        self.claimed.push_back(Run { offsets: offsets.clone(), time: now, route: None });
        offsets
    }

    /// Sets the route of the claimed run that starts at `base`. Returns whether that has released any offsets.
    pub fn resolve(&mut self, base: Offset, route: Route) -> bool {
        if let Ok(index) = self.claimed.binary_search_by_key(&base, |run| run.offsets.start) {
            self.claimed[index].route.get_or_insert(route);
        }
        let before = self.released;
        while let Some(Run { offsets, time, route: Some(route) }) =
            self.claimed.pop_front_if(|run| run.route.is_some())
        {
            debug_assert_eq!(offsets.start, self.released, "a run is released out of order");
            self.released = offsets.end;
            match self.runs.back_mut() {
                Some(last) if last.route == route => (last.offsets.end, last.time) = (offsets.end, time),
                _ => self.runs.push_back(Run { offsets, time, route }),
            }
        }
        self.released > before
    }

    /// Forgets the runs that end at or below `offset`, as long as more than `kept` are left.
    pub fn forget_below(&mut self, offset: Offset, kept: usize) {
        while self.runs.len() > kept && self.runs.pop_front_if(|run| run.offsets.end <= offset).is_some() {}
    }

    /// Forgets the runs that were claimed before the wall-clock `time`, because their objects are about to be deleted.
    pub fn forget_before(&mut self, time: Monotonic) {
        while self.runs.pop_front_if(|run| run.time < time).is_some() {}
    }

    /// Returns the route at `offset`, with at most `extents_max` extents.
    pub fn offer(&self, offset: Offset, extents_max: usize) -> Offer {
        if offset >= self.released {
            return Offer::Held;
        }
        let first = self.runs.partition_point(|run| run.offsets.end <= offset);
        match self.runs.get(first) {
            None => Offer::Records { end: self.released, cause: DirectCause::CatchUp },
            Some(run) if offset < run.offsets.start => {
                Offer::Records { end: run.offsets.start, cause: DirectCause::CatchUp }
            }
            Some(Run { offsets, route: Route::Direct(cause), .. }) => {
                Offer::Records { end: offsets.end, cause: *cause }
            }
            Some(_) => {
                let extents = self.runs.range(first..).map_while(|run| match &run.route {
                    Route::Object(extent) => Some(extent.clone()),
                    Route::Direct(_) => None,
                });
                Offer::Extents(extents.take(extents_max).collect())
            }
        }
    }

    /// Records the fetch of a follower that accepts references. Returns a later monotonic time than before at which
    /// the follower had all that was released, if the fetch proves one.
    ///
    /// Such a follower is always one upload behind the log end, and one download behind `released`. Neither the log end
    /// nor the value at its previous fetch can therefore tell whether it keeps up.
    pub fn fetched(&mut self, replica: NodeId, offset: Offset, now: Monotonic) -> Option<Monotonic> {
        let target = (self.released, now);
        let known = self.followers.iter().position(|follower| follower.replica == replica);
        let index = known.unwrap_or_else(|| {
            self.followers.push(Follower { replica, target, reported: None, referenced: Offset::NONE });
            self.followers.len() - 1
        });
        let follower = &mut self.followers[index];
        let (_, caught_up) = [target, follower.target].into_iter().find(|(end, _)| offset >= *end)?;
        follower.target = target;
        let is_news = follower.reported.is_none_or(|reported| caught_up - reported >= REPORT_MS_MIN);
        is_news.then(|| *follower.reported.insert(caught_up))
    }

    /// Records that a follower fetches records directly.
    pub fn declined(&mut self, replica: NodeId) {
        self.followers.retain(|follower| follower.replica != replica);
    }

    /// Returns whether one of `replicas` accepts references.
    pub fn is_accepted_by(&self, replicas: &[NodeId]) -> bool {
        self.followers.iter().any(|follower| replicas.contains(&follower.replica))
    }

    /// Records that a follower is sent `extents`. Returns the bytes of those that it has not been sent before.
    pub fn referenced(&mut self, replica: NodeId, extents: &[Extent]) -> u64 {
        let Some(follower) = self.followers.iter_mut().find(|it| it.replica == replica) else { return 0 };
        let new = extents.iter().filter(|extent| extent.offsets.end > follower.referenced);
        let bytes = new.map(|extent| u64::from(extent.length)).sum();
        follower.referenced = extents.iter().map(|it| it.offsets.end).fold(follower.referenced, Offset::max);
        bytes
    }
}

#[cfg(test)]
mod tests {
    use super::DirectCause::{CatchUp, SmallObject, StoreUnavailable};
    use super::*;
    use crate::{FollowerFetch, Leader, LeaderConfig, LogOffsets, ObjectName, Registration};
    use ottla_model::{BrokerEpoch, Millis, PartitionEpoch};

    const FOLLOWER: NodeId = NodeId(2);

    fn extent(offsets: Range<Offset>) -> Extent {
        Extent { offsets, object: ObjectName { time: Millis(0), id: 1 }, position: 0, length: 100, crc: 0 }
    }

    /// Claims and uploads the offsets below `end`.
    fn upload(releases: &mut Releases, end: i64, now: i64) -> Extent {
        let extent = extent(releases.claim(Offset(end), Monotonic(now)));
        releases.resolve(extent.offsets.start, Route::Object(extent.clone()));
        extent
    }

    fn records(end: i64, cause: DirectCause) -> Offer {
        Offer::Records { end: Offset(end), cause }
    }

    #[test]
    fn causes_are_listed_by_discriminant() {
        assert!(DirectCause::ALL.iter().enumerate().all(|(index, cause)| *cause as usize == index));
    }

    #[test]
    fn runs_are_released_in_order_when_uploads_finish_out_of_order() {
        let mut releases = Releases::new(LeaderEpoch(1), Offset(10));
        let [first, second, third] =
            [20, 30, 40].map(|end| extent(releases.claim(Offset(end), Monotonic(0))));
        assert!(!releases.resolve(Offset(30), Route::Object(third.clone())));
        assert!(!releases.resolve(Offset(20), Route::Object(second.clone())));
        assert_eq!([10, 25].map(|offset| releases.offer(Offset(offset), 9)), [Offer::Held, Offer::Held]);
        assert!(releases.resolve(Offset(10), Route::Object(first.clone())));
        assert_eq!(releases.offer(Offset(10), 2), Offer::Extents(vec![first, second.clone()]));
        assert_eq!(releases.offer(Offset(25), 9), Offer::Extents(vec![second, third]));
        assert_eq!(releases.offer(Offset(40), 9), Offer::Held);
    }

    #[test]
    fn records_are_offered_up_to_the_next_extent_with_their_cause() {
        let mut releases = Releases::new(LeaderEpoch(1), Offset(10));
        let first = upload(&mut releases, 20, 0);
        for (end, cause) in [(25, SmallObject), (30, SmallObject), (40, StoreUnavailable)] {
            let base = releases.claim(Offset(end), Monotonic(0)).start;
            assert!(releases.resolve(base, Route::Direct(cause)));
        }
        upload(&mut releases, 50, 0);
        assert_eq!(
            [3, 10, 20, 35].map(|offset| releases.offer(Offset(offset), 9)),
            [
                records(10, CatchUp),
                Offer::Extents(vec![first]),
                records(30, SmallObject),
                records(40, StoreUnavailable)
            ]
        );
    }

    #[test]
    fn forgotten_runs_are_sent_directly() {
        let mut releases = Releases::new(LeaderEpoch(1), Offset(0));
        for end in [10, 20, 30, 40] {
            upload(&mut releases, end, end);
        }
        releases.forget_below(Offset(35), 3);
        assert_eq!(releases.offer(Offset(0), 9), records(10, CatchUp));
        releases.forget_below(Offset(25), 0);
        assert_eq!(releases.offer(Offset(0), 9), records(20, CatchUp));
        releases.forget_before(Monotonic(41));
        assert_eq!(releases.offer(Offset(35), 9), records(40, CatchUp));
    }

    #[test]
    fn repeated_extents_are_counted_once_per_follower() {
        let mut releases = Releases::new(LeaderEpoch(1), Offset(0));
        let extents = [10, 20].map(|end| upload(&mut releases, end, 0));
        releases.fetched(FOLLOWER, Offset(0), Monotonic(0));
        assert!(releases.is_accepted_by(&[FOLLOWER]) && !releases.is_accepted_by(&[NodeId(3)]));
        assert_eq!([1, 2, 2].map(|count| releases.referenced(FOLLOWER, &extents[..count])), [100, 100, 0]);
        releases.declined(FOLLOWER);
        assert!(!releases.is_accepted_by(&[FOLLOWER]));
    }

    /// Appends and releases one offset every 100 ms. The follower fetches as often from `position`, which is a
    /// function of the log end. Returns whether the leader proposes to shrink the ISR within a minute.
    fn shrinks(uses_releases: bool, position: impl Fn(i64) -> i64) -> bool {
        let (replicas, epoch) = (vec![NodeId(1), FOLLOWER], LeaderEpoch(1));
        let registration = Registration {
            isr: replicas.clone(),
            replicas,
            leader: NodeId(1),
            leader_epoch: epoch,
            partition_epoch: PartitionEpoch(1),
        };
        let log =
            LogOffsets { start: Offset(0), high_watermark: Offset(0), end: Offset(3), synced: Offset(0) };
        let config = LeaderConfig { min_insync_replicas: 1, lag_ms_max: 2000, durable: false };
        let (mut leader, _) = Leader::new(NodeId(1), &registration, log, config, Monotonic(0));
        let mut releases = Releases::new(epoch, Offset(0));
        (4..600).any(|end| {
            let (now, offset) = (Monotonic(100 * (end - 3)), Offset(position(end).max(0)));
            leader.appended(Offset(end), now);
            upload(&mut releases, end - 3, 0);
            let fetch = FollowerFetch {
                replica: FOLLOWER,
                broker_epoch: BrokerEpoch(1),
                offset,
                log_start: Offset(0),
            };
            let _ = leader.fetched(fetch, true, now).unwrap();
            if let Some(time) = releases.fetched(FOLLOWER, offset, now).filter(|_| uses_releases) {
                leader.caught_up(FOLLOWER, time);
            }
            leader.shrink(now).is_some()
        })
    }

    #[test]
    fn follower_that_is_one_upload_and_one_download_behind_stays_in_the_isr() {
        assert!(shrinks(false, |end| end - 6), "Kafka's rule alone removes it");
        assert!(!shrinks(true, |end| end - 6));
    }

    #[test]
    fn follower_that_falls_behind_the_releases_leaves_the_isr() {
        assert!(shrinks(true, |end| end.min(50) - 6));
        assert!(shrinks(true, |end| end / 2 - 6));
    }
}
