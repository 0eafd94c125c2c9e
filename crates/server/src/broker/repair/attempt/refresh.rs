//! One attempt to replace a follower's [outdated](ottla_commit_log::Outdated) log by the copy of an in-sync replica.

use ottla_commit_log::{Repair, StorageError};
use ottla_model::Offset;
use ottla_replication::repair::Source;
use ottla_runtime::clock;
use ottla_runtime::loops::run_long_here;
use tokio::time::Instant;
use tracing::{info, warn};

use super::{Attempt, GRACE, Target};
use crate::broker::repair::rewrite::{close_segments_below, rewrite, swap};
use crate::broker::repair::sources::DENIED;

const CHANGED: &str = "the log has changed during the copy";

/// Why the log has not been replaced.
struct Failure {
    cause: String,
    /// Whether further attempts would fail too, because of the sources.
    lacks_source: bool,
}

impl Failure {
    fn passing(cause: impl Into<String>) -> Self {
        Self { cause: cause.into(), lacks_source: false }
    }
}

impl Attempt<'_> {
    /// Refreshes the log, or records why that has failed.
    pub async fn refresh(mut self) {
        let handle = self.handle;
        self.sources.grace_end = Instant::now() + GRACE;
        let result = self.replace_log().await;
        let Failure { cause, lacks_source } = match result {
            Ok(Ok(source)) => {
                return info!(partition = %handle.name, %source, "replaced the outdated log by a new copy");
            }
            Ok(Err(failure)) => failure,
            Err(error) => {
                if error.is_failed_disk() {
                    self.repairs.log_dirs.fail(handle.dir_id, &error);
                }
                Failure::passing(error.to_string())
            }
        };
        if handle.view().outdated().is_some_and(|it| it.cause.as_ref() != Some(&cause)) {
            warn!(partition = %handle.name, "cannot replace the outdated log yet: {cause}");
        }
        handle.view().set_refresh_failure(cause, lacks_source, clock::steady());
    }

    /// Returns the source of the new copy.
    async fn replace_log(&mut self) -> Result<Result<Source, Failure>, StorageError> {
        // A refresh needs twice the log's size: the batches are collected in a file, from which the new segments are
        // written. Check that before the refresh begins, because a refresh stops the cleaner.
        let needed_bytes = 2 * self.handle.view().size_bytes();
        if self.dir.is_full() || self.dir.space()?.1 < needed_bytes {
            let (dir, mib) = (self.dir.path().display(), needed_bytes.div_ceil(1 << 20));
            // A lack of space does not count as a failed refresh, so it never lets the replica join the ISR with its
            // old log. Only an operator can make room.
            self.handle.view().reset_refresh_failures();
            return Ok(Err(Failure::passing(format!(
                "{dir} needs {mib} MiB of free space; free it, or stop the broker and delete the partition's directory"
            ))));
        }
        let Some(mut repair) = self.handle.refresh() else { return Ok(Err(Failure::passing(CHANGED))) };
        match self.copy_log(&mut repair).await? {
            Ok(source) => Ok(self.install_copy(repair)?.map(|()| source)),
            failed => Ok(failed),
        }
    }

    /// Collects the batches of all present offsets from one source, and returns that source.
    async fn copy_log(&mut self, repair: &mut Repair) -> Result<Result<Source, Failure>, StorageError> {
        let (epoch, mut sources) = match self.list_sources(repair).await {
            Ok(listed) => listed,
            Err(status) => return Ok(Err(Failure::passing(status.cause.unwrap_or_default()))),
        };
        // A replica that is out of sync may be about to return with a current copy.
        let may_gain_source = sources.iter().any(|source| matches!(source, Source::OutOfSync(_)));
        sources.retain(|source| matches!(source, Source::InSync(_)));

        let (mut causes, mut lacks_source) = (Vec::new(), !sources.is_empty() && !may_gain_source);
        for source in sources {
            match self.copy_from(repair, source).await? {
                // In another epoch, the source may no longer be in sync, or this log may have diverged.
                Ok(()) if self.handle.leadership().epoch != epoch => {
                    return Ok(Err(Failure::passing("the leader has changed during the copy")));
                }
                Ok(()) => return Ok(Ok(source)),
                Err(failure) => {
                    causes.push(format!("{source} {}", failure.cause));
                    lacks_source &= failure.lacks_source;
                }
            }
        }
        let cause =
            if causes.is_empty() { "no other replica is in sync".to_owned() } else { causes.join("; ") };
        Ok(Err(Failure { cause, lacks_source }))
    }

    async fn copy_from(
        &mut self,
        repair: &mut Repair,
        source: Source,
    ) -> Result<Result<(), Failure>, StorageError> {
        // Skip the copy if the source still lacks the offset at which the last copy from it failed. A failure that was
        // caused only by the log start offset advancing during that copy does not rule the source out.
        let is_blocked =
            self.blocked_copy(source, Offset::ZERO).await.is_some_and(|it| !it.incomplete.is_empty());
        if !is_blocked {
            let end = run_long_here(|| close_segments_below(self.handle, Offset::MAX))?;
            let offsets = self.handle.view().segment_sizes()[0].0..end;
            if self.copy(offsets, source, Target::Refresh(repair)).await?.is_intact(source) {
                repair.replace_prefix(end);
                return Ok(Ok(()));
            }
        }
        let lack =
            if is_blocked { "has no intact copy" } else { "lacks some offsets, or has just deleted them" };
        let cause = self.sources.causes.get(&source).map_or(lack, String::as_str);
        Ok(Err(Failure { cause: cause.to_owned(), lacks_source: is_blocked || cause == DENIED }))
    }

    fn install_copy(&self, repair: Repair) -> Result<Result<(), Failure>, StorageError> {
        let changed = || Failure::passing(CHANGED);
        run_long_here(|| {
            let first = self.handle.view().segment_sizes()[0].0;
            let Some(rewritten) = rewrite(self.handle, self.dir, first, repair)? else {
                return Ok(Err(changed()));
            };
            Ok(swap(self.handle, rewritten)?.map(drop).ok_or_else(changed))
        })
    }
}
