//! Reads the [`Lease`] of each broker, and writes this broker's.
//!
//! A process takes its broker's lease once the previous lease is released or has expired. It then records a receipt in
//! the metadata, and reads all leases again. If two copies of a cluster start at the same time, at least one of them
//! therefore sees the other. Such another copy is a *rival*.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use ottla_backup::{Authorship, Heartbeat, Lease, Object};
use ottla_metadata::MetadataImage;
use ottla_metadata::configs::ownership::{DIVERGED, Receipts};
use ottla_model::{Millis, NodeId, Offset};
use ottla_runtime::clock;
use ottla_store::{Store, StoreErrorKind};
use ottla_tier::{ObjectKeys, Owner, RemoteSegment, Rival, SegmentObject, Tenure};
use ottla_timers::Timer;
use tokio::time::{Instant, sleep};

use crate::broker::tiering::deletion::is_topic_deleted;
use crate::broker::tiering::failures::PAUSE;
use crate::broker::tiering::ownership::{Doubt, LeaseFindings};
use crate::broker::tiering::shared::{Shared, TierError};

/// The number of renewals with a higher metadata offset that prove a rival. One is not enough, because a replaced
/// process of this broker may have had a renewal in flight.
const ADVANCES_MIN: u32 = 2;

pub type SharedLeases = tokio::sync::Mutex<Leases>;

#[derive(Default)]
pub struct Leases {
    sequence: i64,
    watched: BTreeMap<NodeId, Watched>,
    /// The other brokers whose leases need no further read while the metadata has these offsets.
    settled: BTreeMap<NodeId, Expected>,
    /// The brokers whose leases a rival had written, as of the last read.
    rivals: Vec<NodeId>,
    /// The brokers whose leases may still turn out to be a rival's. This process waits until each such lease expires or
    /// is renewed.
    awaited: Vec<NodeId>,
}

/// The offsets of a broker's last receipt for a lease, and of `remote.storage.owner.diverged`.
type Expected = (Option<Offset>, Option<Offset>);

/// The lease of another process.
#[derive(Clone, Copy)]
struct Watched {
    lease: Lease,
    read_at: Instant,
    /// For how long reads have found it unchanged. An outage of the store does not count.
    silence: Duration,
    was_renewed: bool,
    /// How often it has been renewed with later metadata.
    advances: u32,
}

impl Watched {
    fn has_expired(&self) -> bool {
        self.silence >= Timer::HeartbeatSilence.or(Duration::MAX).min(self.lease.beat.silence_max())
    }

    /// Returns the state of the rival that has written this lease.
    fn as_rival(&self) -> Rival {
        match (self.was_renewed, self.has_expired()) {
            (true, _) => Rival::Running,
            (false, true) => Rival::Stopped,
            (false, false) => Rival::Silent,
        }
    }
}

impl Leases {
    /// Reads the leases, and records the findings in the ownership.
    pub async fn read(&mut self, shared: &Shared) {
        let findings = self.read_all(shared).await;
        shared.ownership.set_leases(findings);
    }

    /// Reads this broker's lease and those of the others, and finds out whether this process holds its lease and
    /// whether a rival uses the store.
    async fn read_all(&mut self, shared: &Shared) -> Result<LeaseFindings, Doubt> {
        let own = shared.broker.node_id;
        let process = shared.ownership.process();
        let mut findings = LeaseFindings { tenure: Tenure::Free, rival: Rival::None, elsewhere: None };
        let mut others: BTreeSet<_> = shared.broker.image().cluster.brokers().map(|it| it.id).collect();
        if !shared.ownership.is_confirmed() {
            // Another copy of the cluster may have brokers that this one has never had.
            others.extend(list(shared).await?);
        }
        others.remove(&own);
        self.rivals.clear();
        self.awaited.clear();
        let mut is_outdated = false;
        for broker in [own].into_iter().chain(others) {
            let expected = expected(&shared.broker.image(), broker);
            if findings.tenure == Tenure::Held && self.settled.get(&broker) == Some(&expected) {
                continue;
            }
            self.settled.remove(&broker);
            let lease = shared.ownership.read_lease(broker).await?;
            if let Some(lease) = lease.filter(|it| it.process == process) {
                if is_recorded(shared, &lease) {
                    findings.tenure = Tenure::Held;
                }
                continue;
            }
            let watched = lease.map(|lease| self.watch(broker, lease));
            // Before another broker's lease is judged, the image must reach that lease's offset. This broker's own
            // lease needs no wait: the image includes this process's registration, and so all that its earlier
            // processes had read.
            let is_current = broker == own || findings.rival != Rival::None;
            if let Some(it) =
                watched.filter(|it| !is_current && it.lease.offset > shared.broker.image().provenance.offset)
            {
                shared.await_image(it.lease.offset).await.map_err(Doubt::unknown)?;
            }
            match watched {
                Some(it) if is_rivals(shared, broker, &it).await => {
                    findings.rival = findings.rival.max(it.as_rival());
                    self.rivals.push(broker);
                }
                Some(it) if findings.tenure != Tenure::Held && may_be_rivals(shared, broker, &it) => {
                    if it.was_renewed {
                        return Err(Doubt::unknown(format!(
                            "broker {broker} renews its lease with older metadata. If it cannot reach the controllers, \
                             restore its connection or stop it"
                        )));
                    }
                    findings.tenure = Tenure::Expiring;
                    self.awaited.push(broker);
                }
                _ if shared.broker.image().cluster.broker(broker).is_none() => {}
                _ if broker == own => is_outdated = lease.map(|it| it.offset) < expected.0,
                // A broker writes its lease before it records the receipt. So if the lease is older than the receipt,
                // that broker uses another copy of the store.
                _ if lease.map(|it| it.offset) < expected.0 => findings.elsewhere = Some(broker),
                _ => _ = self.settled.insert(broker, expected),
            }
        }
        // If the store was copied while this broker ran, the copy has a lease that was never released, and may lack
        // later segments.
        let is_unreleased = self.watched.get(&own).is_some_and(|it| it.lease.beat != Heartbeat::STOPPED);
        if (findings.rival, findings.tenure) == (Rival::None, Tenure::Free) && (is_outdated || is_unreleased)
        {
            check_last_copy(shared, is_outdated).await?;
        }
        Ok(findings)
    }

    fn watch(&mut self, broker: NodeId, lease: Lease) -> Watched {
        let read_at = Instant::now();
        let it = self.watched.entry(broker).or_insert(Watched {
            lease,
            read_at,
            silence: Duration::ZERO,
            was_renewed: false,
            advances: 0,
        });
        let is_renewal = it.lease != lease && it.lease.process == lease.process;
        it.silence = match it.lease == lease {
            true => it.silence + (read_at - it.read_at).min(lease.beat.silence_max() / 2),
            false => Duration::ZERO,
        };
        it.was_renewed |= is_renewal;
        it.advances += u32::from(is_renewal && lease.offset > it.lease.offset);
        (it.lease, it.read_at) = (lease, read_at);
        *it
    }

    /// Takes or renews this broker's lease in the object store. Does nothing unless the latest ownership checks allow
    /// this broker to write the lease.
    ///
    /// A renewal is one write. To take a vacant lease, this process also records a receipt in the cluster metadata,
    /// which names this process as the lease's writer.
    pub async fn renew(&mut self, shared: &Shared) -> Result<(), Doubt> {
        let owner = shared.ownership.owner();
        if !owner.writes_lease() {
            return Ok(());
        }
        self.sequence += 1;
        let beat = Heartbeat { sequence: self.sequence, next_in: shared.store_tick() };
        if owner != Owner::Vacant {
            return write(shared, beat).await;
        }
        take(shared, beat).await.inspect_err(|doubt| shared.ownership.set_leases(Err(doubt.clone())))?;
        // Read all leases afresh, to detect another copy of the cluster that has started at the same time.
        (self.settled, self.watched) = Default::default();
        self.read(shared).await;
        Ok(())
    }

    /// Waits until the leases show whether another copy of the cluster is running.
    ///
    /// Errors: [`TierError::InUse`] if it is.
    pub async fn check_unused(&mut self, shared: &Shared) -> Result<(), TierError> {
        loop {
            if let Err(doubt @ Doubt::Unknown(_)) = self.read_all(shared).await {
                return Err(doubt.into());
            }
            let rivals = self.watched.iter().filter(|(broker, it)| {
                self.rivals.contains(broker) && !it.has_expired() || self.awaited.contains(broker)
            });
            match rivals.map(|(_, it)| it.was_renewed).max() {
                Some(true) => return Err(TierError::InUse("another copy of this cluster".to_owned())),
                Some(false) => sleep(PAUSE).await,
                None => return Ok(()),
            }
        }
    }

    /// Releases the leases that keep the store from being confirmed, for an operator who adopts it. A running broker
    /// with another copy of the store keeps its own.
    pub async fn take_over(&mut self, shared: &Shared) -> Result<(), TierError> {
        let release =
            async |broker| put(shared, broker, Lease::released(&shared.broker.image(), broker)).await;
        let mut brokers = BTreeSet::from_iter(list(shared).await?);
        for &broker in &brokers {
            if let Err(Doubt::Wrong(_)) = shared.ownership.read_lease(broker).await {
                release(broker).await?;
            }
        }
        self.check_unused(shared).await?;
        let image = shared.broker.image().clone();
        if !self.rivals.is_empty() && image.configs.store_owner().diverged.is_none() {
            // Releasing the leases removes the evidence of the rival. Record the divergence, so that the leaders of
            // other partitions still know that unlisted segments may be the rival's.
            shared.set_hidden_config(DIVERGED, Some(image.provenance.offset.to_string())).await?;
        }
        brokers.extend(image.cluster.brokers().map(|it| it.id));
        for broker in brokers {
            let is_fenced = image.cluster.broker(broker).is_some_and(|it| it.fenced);
            let lease = shared.ownership.read_lease(broker).await?;
            let is_outdated = lease.map(|it| it.offset) < expected(&image, broker).0;
            let is_earlier = lease.is_none_or(|it| it.process != shared.ownership.process());
            // If there is a rival, also release the leases of fenced brokers. After its start, such a broker could find
            // that its lease is the rival's.
            if self.rivals.contains(&broker)
                || is_fenced && !self.rivals.is_empty()
                || is_outdated && is_fenced
                || broker == shared.broker.node_id && is_earlier
            {
                release(broker).await?;
            }
        }
        self.watched.clear();
        self.read(shared).await;
        Ok(())
    }
}

/// Takes this broker's vacant lease.
///
/// The lease is written before the receipt, because other brokers take a lease that is older than its receipt for a
/// sign of another store. It is then written again, because it counts as held only once it includes the receipt.
async fn take(shared: &Shared, beat: Heartbeat) -> Result<(), Doubt> {
    let offset = shared.broker.image().provenance.offset;
    write(shared, beat).await?;
    let receipt = Receipts::lease_id(shared.ownership.process());
    shared.record_receipt(receipt, offset).await.map_err(Doubt::unknown)?;
    write(shared, beat).await
}

/// Returns whether both the metadata and this process's own `lease` have the receipt of this process.
fn is_recorded(shared: &Shared, lease: &Lease) -> bool {
    let id = Receipts::lease_id(shared.ownership.process());
    let recorded = shared.broker.image().configs.receipts(shared.broker.node_id).last_lease();
    recorded.is_some_and(|it| it.1 == id) && lease.receipt.is_some_and(|it| it.1 == id)
}

/// Returns the brokers that have a lease in the store. The result is empty if the store denies the listing.
async fn list(shared: &Shared) -> Result<Vec<NodeId>, Doubt> {
    let key = shared.ownership.lease_key(NodeId(0))?;
    let prefix = &key[..key.len() - 1];
    match shared.storage.store().list(prefix).await {
        Ok(keys) => Ok(keys
            .iter()
            .filter_map(|(key, _)| key.strip_prefix(prefix)?.parse().ok().map(NodeId))
            .collect()),
        Err(error) if error.kind == StoreErrorKind::Denied => Ok(Vec::new()),
        Err(error) => Err(Doubt::unknown(error)),
    }
}

/// Checks that the store has each partition's last segment that this broker has copied since it wrote its lease there.
async fn check_last_copy(shared: &Shared, is_outdated: bool) -> Result<(), Doubt> {
    let (own, mut since) = (shared.broker.node_id, Millis::NONE);
    if !is_outdated {
        let lease = shared.storage.store().get(&shared.ownership.lease_key(own)?, None).await;
        since = Object::decode::<Lease>(lease.map_err(Doubt::unknown)?).map_err(Doubt::unknown)?.1;
    }
    // If the lease is only unreleased, as after a kill, a failed read is ignored. One offline partition of the catalog
    // must not stop the tiering of all partitions.
    shared
        .metadata
        .read_all()
        .await
        .or_else(|error| if is_outdated { Err(Doubt::unknown(error)) } else { Ok(()) })?;
    let is_needed = |it: &RemoteSegment| {
        let handle = shared.partitions.by_id(it.partition.topic_id, it.partition.index);
        !is_topic_deleted(shared, it.partition)
            && !handle.is_ok_and(|handle| handle.log_start_offset() >= it.end)
    };
    let copies = shared.metadata.readable();
    let recent = copies.iter().filter(|it| it.broker == own && it.copied_at > since && is_needed(it));
    for last in recent.map(|it| (it.partition, it)).collect::<BTreeMap<_, _>>().into_values() {
        if !shared.storage.has(last).await.map_err(Doubt::unknown)? {
            return Err(Doubt::Wrong(format!(
                "it lacks this broker's last segment {}, so the broker has used another copy of the store. \
                 Correct the URL, or merge the two copies. To go without those records, run `ottla tier adopt`",
                ObjectKeys::new(shared.storage.prefix(), last).of(SegmentObject::Manifest)
            )));
        }
    }
    Ok(())
}

fn expected(image: &MetadataImage, broker: NodeId) -> Expected {
    (
        image.configs.receipts(broker).last_lease().map(|(offset, _)| offset),
        image.configs.store_owner().diverged,
    )
}

/// Returns whether the writer of a lease may be running without knowing of this process, as in another copy of the
/// cluster.
fn may_be_rivals(shared: &Shared, broker: NodeId, watched: &Watched) -> bool {
    !watched.has_expired()
        && (broker == shared.broker.node_id || watched.lease.offset.0 < shared.broker.epoch().0)
}

/// Returns whether another copy of the cluster has written a lease.
async fn is_rivals(shared: &Shared, broker: NodeId, Watched { lease, advances, .. }: &Watched) -> bool {
    let image = shared.broker.image().clone();
    // An earlier process of this broker cannot read further metadata, or know later producer ids than this process did
    // at its start. A writer that does has a quorum of its own.
    let has_own_quorum = broker == shared.broker.node_id
        && !lease.process.is_zero()
        && (*advances >= ADVANCES_MIN || lease.next_producer_id > shared.ownership.start().1);
    let authorship = match lease.authorship(broker, &image) {
        Authorship::Own if has_own_quorum => Authorship::Diverged,
        authorship => authorship,
    };
    if authorship == Authorship::Diverged {
        // Store the divergence in the metadata, because it becomes harder to detect as offsets grow and brokers
        // restart. If this fails, the next read tries again.
        let first =
            image.cluster.broker(broker).map_or(lease.offset, |it| lease.offset.min(Offset(it.epoch.0)));
        let _ = shared.set_hidden_config(DIVERGED, Some(first.to_string())).await;
    }
    authorship != Authorship::Own
}

/// Writes this broker's lease. With [`Heartbeat::STOPPED`], its next process need not wait.
pub async fn write(shared: &Shared, beat: Heartbeat) -> Result<(), Doubt> {
    let broker = shared.broker.node_id;
    let lease = Lease::new(&shared.broker.image(), broker, shared.ownership.process(), beat);
    put(shared, broker, lease.ok_or_else(|| Doubt::unknown("another process has replaced this broker"))?)
        .await
}

async fn put(shared: &Shared, broker: NodeId, lease: Lease) -> Result<(), Doubt> {
    let key = shared.ownership.lease_key(broker)?;
    shared.storage.store().put(&key, Object::of(&lease).encode(clock::now())).await.map_err(Doubt::unknown)
}
