//! The task that checks a broker's store: that it is the cluster's, and that it works.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use ottla_model::Backoff;
use ottla_runtime::log_limit::LogLimit;
use ottla_tier::Owner;
use tokio::time::{Instant, sleep, timeout};
use tracing::{error, info};

use super::claim::Claim;
use super::leases::SharedLeases;
use crate::broker::tiering::backup::Backup;
use crate::broker::tiering::failures::PAUSE;
use crate::broker::tiering::ownership::Doubt;
use crate::broker::tiering::shared::Shared;

/// The shortest pause between a check and the next one, if a failed call to the store triggers that check.
const PROBE_PAUSE: Duration = Duration::from_secs(1);
/// A broker that writes no backup still reads that of its cluster, once in this many ticks.
const INSPECTION_TICKS: u32 = 12;
const LOG_INTERVAL: Duration = Duration::from_secs(300);

/// Checks the store periodically and after failed calls. Calls `on_change` for a new owner or availability.
pub async fn run(shared: Arc<Shared>, backup: Arc<Backup>, leases: Arc<SharedLeases>, on_change: impl Fn()) {
    let Shared { storage, config, broker, ownership, .. } = &*shared;
    let tick = shared.store_tick();
    let mut pauses = Backoff::new(PAUSE.min(tick), tick).pauses();
    let (mut claim, errors) = (Claim::new(), LogLimit::new(LOG_INTERVAL));
    let (mut needs_probe, mut was_usable) = (true, (Owner::Unknown, true));
    let mut inspected_at = Instant::now();
    loop {
        let inspects = config.backup_interval.is_none() && inspected_at.elapsed() >= tick * INSPECTION_TICKS;
        if inspects {
            inspected_at = Instant::now();
        }
        let is_confirmed = confirm(&shared, (&backup, &leases), &mut claim, inspects).await.is_ok();
        shared.is_store_checked.store(true, Ordering::Relaxed);
        if is_confirmed && (needs_probe || storage.store().outage().is_some()) {
            storage.probe(broker.node_id).await;
            needs_probe = false;
        }
        match ownership.problem() {
            Some(doubt) if storage.store().outage().is_none() && errors.is_due(()) => {
                error!("copying and deleting nothing in the object store: {doubt}");
            }
            None if is_confirmed && errors.forget(&()) => {
                info!("the object store is confirmed as this cluster's")
            }
            _ => {}
        }
        let is_usable = (ownership.owner(), storage.store().is_writable());
        if std::mem::replace(&mut was_usable, is_usable) != is_usable {
            on_change();
        }
        storage.trim();
        if !is_confirmed {
            // Keep retrying, because an operator's command can make the store usable at any time.
            sleep(pauses.after_failure()).await;
            continue;
        }
        pauses.reset();
        let is_suspected = async {
            tokio::select! {
                biased;
                () = ownership.changed.notified() => false,
                () = async { sleep(PROBE_PAUSE.min(tick / 2)).await; storage.store().suspected().await } => true,
            }
        };
        needs_probe |= timeout(tick, is_suspected).await.unwrap_or(false);
    }
}

async fn confirm(
    shared: &Shared,
    (backup, leases): (&Backup, &SharedLeases),
    claim: &mut Claim,
    inspects: bool,
) -> Result<(), Doubt> {
    let ownership = &shared.ownership;
    claim.ensure(shared).await.inspect_err(|doubt| ownership.set_marker(Err(doubt.clone())))?;
    ownership.check_marker().await?;
    let mut leases = leases.lock().await;
    leases.read(shared).await;
    let has_diverged = shared.broker.image().configs.store_owner().diverged.is_some();
    // Inspect the backup until its history is known. After that, the backup's writer keeps checking it; without a
    // writer, `inspects` is set periodically.
    if (inspects || !ownership.has_own_history())
        && backup.images.inspect(shared).await.is_err_and(|error| error.is_inconclusive())
        && !has_diverged
        && ownership.check_history().is_ok()
    {
        // A backup that cannot be read must not stop tiering.
        ownership.set_history(Ok(()));
    }
    // A failed renewal is ignored. The old lease stays in place, and every step that relies on it reads it again.
    let _ = leases.renew(shared).await;
    ownership.last_check()
}
