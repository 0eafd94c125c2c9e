//! A share-partition that this broker leads: its state machine behind a lock, the fetches that wait for its records,
//! and the task that performs its writes, and ends its locks and waits.
//!
//! Requests change the state directly. They wake the task only for a write, so a fetch alone involves no other task.
//! The lock is never held during I/O.

use std::collections::VecDeque;
use std::future::pending;
use std::mem;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use ottla_delivery::{
    AcknowledgeError, Acknowledgements, DeadLetters, DeliveryConfig, SPANS_MAX, SharePartition, StateWrite,
    Waiting,
};
use ottla_metadata::configs::delivery::Timing;
use ottla_model::{ErrorCode, LeaderEpoch, Monotonic, Now, Offset};
use ottla_runtime::clock;
use parking_lot::Mutex;
use tokio::sync::{Notify, oneshot};
use tokio::time::{Instant, sleep};
use tracing::debug;

use super::batch_cache::{BatchCache, CachedBatches};
use super::dead_letters::DeadLetterWriter;
use super::group::{Group, GroupConfig, PartitionKey};
use super::kept_pauses::{KeptPauses, ShareKey};
use super::load;
use super::persister::Persister;
use super::span_budget::{SpanBudget, SpanCharge};
use crate::broker::mirror::Mirrors;
use crate::broker::partition::{PartitionHandle, Partitions};
use crate::broker::partition::{Subscription, Waiter};

/// The longest sleep of the task. It bounds how long the state of a deleted or offline partition stays in memory.
const CHECK_INTERVAL_MS: i64 = 10_000;
/// The time between attempts to load the state.
const LOAD_BACKOFF: Duration = Duration::from_millis(100);

/// What all share-partitions use.
pub struct Services {
    pub partitions: Arc<Partitions>,
    pub persister: Persister,
    pub mirrors: Arc<Mirrors>,
    pub dead_letters: DeadLetterWriter,
    pub spans: Arc<SpanBudget>,
    pub batches: Arc<BatchCache>,
    /// Locked after a share-partition.
    pub kept_pauses: Mutex<KeptPauses>,
}

/// One share-partition on its leader.
pub struct LedPartition {
    pub(super) group: Arc<Group>,
    pub(super) key: PartitionKey,
    pub(super) batches: CachedBatches,
    services: Arc<Services>,
    inner: Mutex<Inner>,
    /// Wakes the task.
    changed: Notify,
}

pub(super) struct Inner {
    phase: Phase,
    /// The waiting fetches in arrival order, which is the order in which they get records.
    pub fetches: VecDeque<WaitingFetch>,
    /// The requests whose acknowledgements are in the next write.
    acknowledgers: Vec<oneshot::Sender<ErrorCode>>,
    /// Whether a call to the share coordinator is in flight.
    is_calling: bool,
    /// When the task runs next without being woken.
    wakes_at: Monotonic,
    /// [`PartitionHandle::leader_since`], as of the last change.
    leader_since: Monotonic,
    spans: SpanCharge,
}

enum Phase {
    Loading,
    Active(Box<SharePartition>),
    /// The state is gone, and requests fail with this error.
    Closed(ErrorCode),
}

/// What one change of the state is based on.
pub(super) struct Moment {
    pub now: Monotonic,
    pub config: Arc<GroupConfig>,
    pub delivery: DeliveryConfig,
    pub handle: Arc<PartitionHandle>,
}

/// A ShareFetch in the queue of one partition.
pub(super) struct WaitingFetch {
    pub waiter: Arc<Waiter>,
    /// Set once it is the fetch's turn, so that new records wake no other fetch.
    pub subscription: Option<Subscription>,
    /// Whether it waits for more than one byte. It may then leave records where they are, and later fetches pass it.
    pub has_min_bytes: bool,
}

/// Acknowledgements that have been accepted, and may wait for their write.
pub struct PendingAcknowledgement(Option<oneshot::Receiver<ErrorCode>>);

type Job<'a, T> = Option<Pin<Box<dyn Future<Output = T> + Send + 'a>>>;
type Written = (Result<(), ErrorCode>, Vec<oneshot::Sender<ErrorCode>>);

impl PendingAcknowledgement {
    /// Waits until the share coordinator has replicated the acknowledgements.
    ///
    /// Errors: NOT_LEADER_OR_FOLLOWER, and those of [`Persister::write`].
    pub async fn stored(self) -> Result<(), AcknowledgeError> {
        let Some(written) = self.0 else { return Ok(()) };
        match written.await.unwrap_or(ErrorCode::NotLeaderOrFollower) {
            ErrorCode::None => Ok(()),
            error => Err(error.into()),
        }
    }
}

impl Inner {
    pub fn state(&mut self) -> Option<&mut SharePartition> {
        match &mut self.phase {
            Phase::Active(state) => Some(state),
            Phase::Loading | Phase::Closed(_) => None,
        }
    }

    /// Returns the fetches that may acquire records now, subscribed to the log: those up to the first that takes any
    /// record.
    pub fn next_fetches(&mut self, handle: &Arc<PartitionHandle>) -> impl Iterator<Item = &Arc<Waiter>> {
        let first_taker = self.fetches.iter().position(|fetch| !fetch.has_min_bytes);
        self.fetches.iter_mut().take(first_taker.map_or(usize::MAX, |at| at + 1)).map(move |fetch| {
            if !fetch.subscription.as_ref().is_some_and(|it| Arc::ptr_eq(it.handle(), handle)) {
                fetch.subscription = Some(Subscription::new(handle.clone(), &fetch.waiter, 0));
            }
            &fetch.waiter
        })
    }

    /// Wakes the next fetches if there are records for them, and otherwise when the log grows. A fetch that finds
    /// its records behind a fixed delay sets its own timer.
    pub fn wake_fetches(&mut self, Moment { config, delivery, handle, .. }: &Moment) {
        let (Phase::Active(state), false) = (&self.phase, self.fetches.is_empty()) else { return };
        let wanted = state.next_fetch(1, delivery);
        for waiter in self.next_fetches(handle) {
            if wanted.as_ref().is_some_and(|wanted| wanted.start < handle.view().limit(config.isolation)) {
                waiter.wake();
            }
        }
    }
}

impl LedPartition {
    /// Returns a share-partition that is loading. The caller must spawn [`Self::run`].
    pub(super) fn new(group: Arc<Group>, key: PartitionKey, services: Arc<Services>) -> Arc<Self> {
        let inner = Inner {
            phase: Phase::Loading,
            fetches: VecDeque::new(),
            acknowledgers: Vec::new(),
            is_calling: true,
            wakes_at: Monotonic::NONE,
            leader_since: Monotonic::NONE,
            spans: services.spans.charge(0),
        };
        let batches = services.batches.holder();
        group.partition_count.fetch_add(1, Relaxed);
        Arc::new(Self { group, key, batches, services, inner: Mutex::new(inner), changed: Notify::new() })
    }

    /// Applies a member's acknowledgements. They are written even if the result is dropped.
    ///
    /// Errors: those of [`SharePartition::acknowledge`], NOT_LEADER_OR_FOLLOWER, and UNKNOWN_TOPIC_OR_PARTITION while
    /// the state is loading.
    pub fn acknowledge(
        &self,
        member_id: &str,
        acknowledgements: &Acknowledgements,
    ) -> Result<PendingAcknowledgement, AcknowledgeError> {
        self.update(|inner, Moment { now, delivery, .. }| {
            let state = inner.state().ok_or(ErrorCode::UnknownTopicOrPartition)?;
            if !state.acknowledge(*now, member_id, acknowledgements, delivery)? {
                return Ok(PendingAcknowledgement(None));
            }
            let (sender, written) = oneshot::channel();
            inner.acknowledgers.push(sender);
            Ok(PendingAcknowledgement(Some(written)))
        })?
    }

    pub(super) fn release_member(&self, member_id: &str) {
        // A closed share-partition has no locks.
        let _ = self.update(|inner, moment| {
            if let Some(state) = inner.state() {
                state.release_member(moment.now, member_id, &moment.delivery);
            }
            inner.wake_fetches(moment);
        });
    }

    pub(super) fn share_key(&self) -> ShareKey {
        (self.group.id.clone(), self.key)
    }

    /// Reads the current state, if it is loaded.
    pub(super) fn inspect<T>(&self, read: impl FnOnce(&SharePartition, &DeliveryConfig) -> T) -> Option<T> {
        self.update(|inner, moment| Some(read(inner.state()?, &moment.delivery))).ok()?
    }

    /// Describes the waiting records, if the state is loaded. A full index of keys blocks only a fetch that waits.
    pub(super) fn waiting(&self) -> Option<Waiting> {
        let describe = |inner: &mut Inner, Moment { delivery, .. }: &Moment| {
            let (has_fetches, state) = (!inner.fetches.is_empty() && !delivery.is_paused, inner.state()?);
            let mut waiting = state.waiting(delivery);
            waiting.is_blocked |=
                waiting.is_index_full && has_fetches && state.next_fetch(1, delivery).is_none();
            Some(waiting)
        };
        self.update(describe).ok()?
    }

    /// Returns whether the state is gone and no write of it can follow, so that it may be loaded again.
    pub(super) fn is_finished(&self) -> bool {
        self.update(|_, _| ()).is_err() && !self.inner.lock().is_calling
    }

    /// Wakes the task, which drops the state if this broker is no longer the leader.
    pub(super) fn check_leadership(&self) {
        self.changed.notify_one();
    }

    pub(super) fn stop(&self) {
        self.close(&mut self.inner.lock(), ErrorCode::NotLeaderOrFollower);
    }

    /// Calls `change` under the lock, if this broker is still the leader for which the state was loaded.
    ///
    /// Errors: the cause for which the share-partition is closed.
    pub(super) fn update<T>(&self, change: impl FnOnce(&mut Inner, &Moment) -> T) -> Result<T, ErrorCode> {
        let mut inner = self.inner.lock();
        let moment = self.refresh(&mut inner).inspect_err(|error| self.close(&mut inner, *error))?;
        let result = change(&mut inner, &moment);
        let Inner { phase: Phase::Active(state), spans, .. } = &mut *inner else { return Ok(result) };
        if let count @ 1.. = state.take_deleted_failures() {
            self.services.dead_letters.report_deleted(&self.group, &moment.handle, count);
        }
        spans.set(if state.is_wide(&moment.delivery) { state.span_count() + state.key_count() } else { 0 });
        if !self.group.has_sessions() && state.is_idle() {
            self.close(&mut inner, ErrorCode::NotLeaderOrFollower);
        } else if let Some(deadline) = state.next_deadline().filter(|deadline| *deadline < inner.wakes_at) {
            inner.wakes_at = deadline;
            self.changed.notify_one();
        }
        Ok(result)
    }

    fn refresh(&self, inner: &mut Inner) -> Result<Moment, ErrorCode> {
        if let Phase::Closed(error) = inner.phase {
            return Err(error);
        }
        let handle = self.services.partitions.by_id(self.key.topic_id, self.key.index)?;
        let epoch = handle.check_leader_epoch(LeaderEpoch::NONE)?;
        let (now, config) = (clock::steady(), self.group.config());
        let is_scheduled = handle.timing() == Timing::Scheduled;
        let is_paused =
            config.pauses.end_of(&handle.name.topic, self.key.index).is_some_and(|end| end > clock::now());
        let session_count = self.group.session_count();
        let delivery = DeliveryConfig { is_scheduled, is_paused, session_count, ..config.delivery };
        let mut moment = Moment { now, config, delivery, handle };
        let Phase::Active(state) = &mut inner.phase else { return Ok(moment) };
        state.continues_in(epoch).then_some(()).ok_or(ErrorCode::NotLeaderOrFollower)?;
        state.expire_locks(now, &delivery);
        inner.leader_since = moment.handle.leader_since();
        if state.is_wide(&delivery) {
            if delivery.is_ordered || state.key_count() > 0 {
                self.batches.forget_until(if delivery.is_ordered {
                    state.start_offset()
                } else {
                    Offset::MAX
                });
            }
            moment.delivery.spans_max = match delivery.is_ordered {
                true => inner.spans.equal_share(self.group.partition_count.load(Relaxed)),
                false => inner.spans.spans_max(),
            };
            if moment.delivery.spans_max < SPANS_MAX {
                self.services.kept_pauses.lock().expire(now);
            }
            // Any request may end a wait, also one that takes no records.
            if state.maintain(now, &moment.delivery)
                | state.end_waits(Now { wall: clock::now(), steady: now }, &delivery)
            {
                inner.wake_fetches(&moment);
            }
        }
        Ok(moment)
    }

    /// Installs a state that has just been loaded.
    fn activate(&self, inner: &mut Inner, mut state: SharePartition) -> Result<(), ErrorCode> {
        let Moment { handle, delivery, .. } = self.refresh(inner)?;
        let (mut kept, key) = (self.services.kept_pauses.lock(), self.share_key());
        inner.leader_since = handle.leader_since();
        kept.resume(&key, &mut state, inner.leader_since, &delivery);
        kept.remove(&key);
        inner.phase = Phase::Active(Box::new(state));
        Ok(())
    }

    fn close(&self, inner: &mut Inner, error: ErrorCode) {
        if !matches!(inner.phase, Phase::Closed(_)) {
            if let Some(pauses) = inner
                .state()
                .filter(|it| it.is_wide(&self.group.config().delivery))
                .and_then(|it| it.pauses())
            {
                let charge = self.services.spans.charge(pauses.span_count());
                let mut kept = self.services.kept_pauses.lock();
                kept.expire(clock::steady());
                kept.keep(self.share_key(), pauses, inner.leader_since, charge);
            }
            inner.spans.set(0);
            inner.phase = Phase::Closed(error);
            inner.acknowledgers.clear();
            inner.fetches.drain(..).for_each(|fetch| fetch.waiter.wake());
            self.changed.notify_one();
        }
    }
}

impl Drop for LedPartition {
    fn drop(&mut self) {
        self.group.partition_count.fetch_sub(1, Relaxed);
    }
}

/// The task.
impl LedPartition {
    /// Loads the state and then serves it, until it is closed and its last write is complete.
    pub(super) async fn run(&self) {
        let loaded = self.load().await;
        {
            let mut inner = self.inner.lock();
            inner.is_calling = false;
            if let Err(error) = loaded.and_then(|state| self.activate(&mut inner, state)) {
                self.close(&mut inner, error);
            }
        }
        let (mut writing, mut dead_lettering): (Job<'_, Written>, Job<'_, Vec<DeadLetters>>) = (None, None);
        let (mut timer, mut timer_at) = (pin!(sleep(Duration::ZERO)), Monotonic::MAX);
        loop {
            let stepped = self.update(|inner, moment| {
                inner.wake_fetches(moment);
                let state = inner.state().expect("invariant: a share-partition that has loaded is active");
                let (write, letters) = (state.take_write(moment.now), state.take_dead_letters());
                let deadline =
                    state.next_deadline().unwrap_or(Monotonic::MAX).min(moment.now + CHECK_INTERVAL_MS);
                if deadline < timer_at {
                    let delay = Duration::from_millis((deadline - moment.now).max(0) as u64);
                    timer.as_mut().reset(Instant::now() + delay);
                    timer_at = deadline;
                }
                inner.wakes_at = timer_at;
                if let Some(write) = write {
                    inner.is_calling = true;
                    writing = Some(Box::pin(self.write(write, mem::take(&mut inner.acknowledgers))));
                }
                if !letters.is_empty() {
                    dead_lettering = Some(Box::pin(self.write_dead_letters(moment.handle.clone(), letters)));
                }
            });
            if stepped.is_err() {
                break;
            }
            tokio::select! {
                biased;
                written = finish(&mut writing) => self.complete_write(written),
                letters = finish(&mut dead_lettering) => {
                    let _ = self.update(|inner, moment| {
                        inner.state().map(|state| state.dead_letters_written(moment.now, &letters))
                    });
                }
                () = self.changed.notified() => {}
                () = timer.as_mut() => timer_at = Monotonic::MAX,
            }
        }
        // The next state of this share-partition must be read after this write, which may also be confirmed then.
        if let Some(writing) = writing {
            self.complete_write(writing.await);
        }
    }

    /// Retries while the share coordinator is unavailable. Fetches return no records meanwhile, and no error, which
    /// clients would pass to the application.
    async fn load(&self) -> Result<SharePartition, ErrorCode> {
        while self.group.has_sessions() {
            let handle = self.update(|_, moment| moment.handle.clone())?;
            match load::load(&self.services.persister, &self.services.mirrors, &self.group, self.key, handle)
                .await
            {
                Err(ErrorCode::CoordinatorNotAvailable | ErrorCode::OffsetNotAvailable) => {
                    sleep(LOAD_BACKOFF).await
                }
                loaded => return loaded,
            }
        }
        Err(ErrorCode::NotLeaderOrFollower)
    }

    async fn write(&self, write: StateWrite, acknowledgers: Vec<oneshot::Sender<ErrorCode>>) -> Written {
        (self.services.persister.write(&self.group.id, self.key, write).await, acknowledgers)
    }

    fn complete_write(&self, (result, acknowledgers): Written) {
        let now = clock::steady();
        let mut inner = self.inner.lock();
        inner.is_calling = false;
        match (inner.state(), result) {
            (None, _) => {}
            (Some(state), Ok(())) => state.write_succeeded(),
            (Some(state), Err(ErrorCode::CoordinatorNotAvailable)) => {
                state.write_failed(now, &self.group.config().delivery);
            }
            (Some(_), Err(error)) => {
                let (group, key) = (self.group.id.as_str(), self.key);
                debug!(
                    group, topic_id = %key.topic_id, partition = key.index, %error,
                    "dropping a share-partition after a failed write"
                );
                self.close(&mut inner, ErrorCode::NotLeaderOrFollower);
            }
        }
        // A send fails if the member has disconnected.
        acknowledgers.into_iter().for_each(|sender| _ = sender.send(result.err().unwrap_or_default()));
    }

    async fn write_dead_letters(
        &self,
        source: Arc<PartitionHandle>,
        letters: Vec<DeadLetters>,
    ) -> Vec<DeadLetters> {
        // A failed update closes the share-partition for good, so unwritten letters are not reported as written.
        let current = || self.update(|_, moment| moment.handle.clone()).ok();
        self.services.dead_letters.write(&self.group, source, &letters, current).await;
        letters
    }
}

/// Waits for the job, if there is one, and removes it when it is complete.
async fn finish<T>(job: &mut Job<'_, T>) -> T {
    let Some(running) = job else { return pending().await };
    let result = running.await;
    *job = None;
    result
}
