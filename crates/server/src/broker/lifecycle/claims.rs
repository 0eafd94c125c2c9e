//! A starting broker's claim that it has lost no records, which keeps its replicas eligible to lead.
//!
//! The evidence in each log directory is the clean shutdown marker, or the [`claim`] of a dead process. Both name a
//! broker epoch, so the next registration makes them invalid.

use ottla_commit_log::{LogDir, Run, claim};
use ottla_model::{BrokerEpoch, Uuid};
use tracing::{info, warn};

use crate::broker::log_dirs::{BrokerDir, LogDirs};

/// Returns the incarnation to register. With an offline directory it has the id of the previous run, which keeps that
/// directory's listing exact.
pub fn incarnation(log_dirs: &LogDirs, mut own: Uuid, previous: Option<Uuid>) -> Uuid {
    if let Some(previous) = previous.filter(|_| log_dirs.any_offline()) {
        own.0[..8].copy_from_slice(&previous.0[..8]);
    }
    own
}

/// Tells the directories which process ran last, and returns its broker epoch if all of `log.dirs` are online and have
/// all that it wrote. Otherwise returns -1.
pub fn begin_run(log_dirs: &LogDirs, incarnation: Uuid, previous: Option<Uuid>) -> BrokerEpoch {
    // A process that registers twice changes only the second half of its id.
    let id_of = |incarnation: Uuid| (u128::from_be_bytes(incarnation.0) >> 64) as u64;
    let begin = |BrokerDir { dir, .. }: &BrokerDir| {
        // An unreadable marker counts as missing. The directory is detected as offline when its logs are loaded.
        let clean = dir.clean_marker();
        let claimed = if matches!(clean, Ok(None)) { claimed_epoch(dir) } else { None };
        dir.begin_run(Run {
            id: id_of(incarnation),
            previous_id: previous.map(id_of),
            has_claim: claimed.is_some(),
        });
        clean.ok()?.or(claimed)
    };
    let epochs: Vec<_> = log_dirs.opened().iter().map(begin).collect();
    let first = epochs.first().copied().flatten();
    first
        .filter(|_| !log_dirs.any_offline() && epochs.iter().all(|epoch| *epoch == first))
        .unwrap_or(BrokerEpoch::NONE)
}

fn claimed_epoch(dir: &LogDir) -> Option<BrokerEpoch> {
    let verified = claim::verify(&*dir.shared_disk(), dir.path());
    let epoch =
        verified.inspect_err(|error| warn!(%error, "writes of the previous process may be lost")).ok()??;
    info!(dir = %dir.path().display(), "the previous process has died, but the file system has kept its writes");
    Some(epoch)
}

/// Keeps the listings exact after the registration. A failure shows again when the directory is loaded.
pub fn continue_listings(log_dirs: &LogDirs) {
    for BrokerDir { dir, .. } in log_dirs.online() {
        if let Err(error) = dir.continue_listing() {
            warn!(%error, "cannot update the listing of a log directory");
        }
    }
}

/// Leaves the evidence for the next process. The controller must already know of any records that are lost.
pub fn write(log_dirs: &LogDirs, epoch: BrokerEpoch) {
    for BrokerDir { dir, .. } in log_dirs.online() {
        if let Err(error) = claim::write(&*dir.shared_disk(), dir.path(), epoch) {
            warn!(%error, "if this process dies, the next one will report an unclean shutdown");
        }
    }
}

/// Removes the evidence that [`write()`] has left in this or an earlier process.
pub fn revoke(log_dirs: &LogDirs) {
    for BrokerDir { dir, .. } in log_dirs.online() {
        claim::revoke(&*dir.shared_disk(), dir.path());
    }
}
