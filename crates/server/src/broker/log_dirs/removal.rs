//! Removes the directories of deleted partitions.

use std::path::PathBuf;
use std::time::Duration;

use ottla_commit_log::LogDir;
use ottla_runtime::loops;
use tracing::warn;

/// Removes the directories of deleted partitions.
pub fn remove(dir: &LogDir, paths: &[PathBuf]) {
    for path in paths {
        if let Err(error) = dir.remove_dir(path) {
            warn!(path = %path.display(), %error, "cannot remove a deleted partition");
        }
    }
}

/// Removes the directories of deleted partitions after a delay. Called inside the runtime; without one the node is
/// stopping, and the next start removes them.
pub fn remove_later(dir: LogDir, paths: Vec<PathBuf>, delay_ms: i64) {
    let delay = Duration::from_millis(delay_ms.max(0) as u64);
    let removal = move || remove(&dir, &paths);
    if let Ok(runtime) = tokio::runtime::Handle::try_current() {
        runtime.spawn(async move {
            tokio::time::sleep(delay).await;
            let _ = loops::run_long(removal).await;
        });
    }
}
