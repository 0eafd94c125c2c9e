//! A starting broker's claim that it has lost no records, which keeps its replicas eligible to lead.
//!
//! The evidence in each log directory is the clean shutdown marker, or the [`claim`] of a dead process. Both name a
//! broker epoch, so the next registration makes them invalid.

use ottla_commit_log::claim;
use ottla_model::BrokerEpoch;
use tracing::{info, warn};

use crate::broker::log_dirs::{BrokerDir, LogDirs};

/// Returns the broker epoch of the previous process, if all directories of `log.dirs` are online and have all that it
/// wrote. Otherwise returns -1.
pub fn previous_epoch(log_dirs: &LogDirs) -> BrokerEpoch {
    if log_dirs.any_offline() {
        return BrokerEpoch::NONE;
    }
    let mut epochs = log_dirs.opened().iter().map(epoch_in);
    let first = epochs.next().flatten();
    first.filter(|_| epochs.all(|epoch| epoch == first)).unwrap_or(BrokerEpoch::NONE)
}

fn epoch_in(BrokerDir { dir, .. }: &BrokerDir) -> Option<BrokerEpoch> {
    // An unreadable marker counts as missing. The directory is detected as offline when its logs are loaded.
    if let Some(epoch) = dir.clean_marker().ok()? {
        return Some(epoch);
    }
    let verified = claim::verify(&*dir.shared_disk(), dir.path());
    let epoch =
        verified.inspect_err(|error| warn!(%error, "writes of the previous process may be lost")).ok()??;
    info!(dir = %dir.path().display(), "the previous process has died, but the file system has kept its writes");
    Some(epoch)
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
