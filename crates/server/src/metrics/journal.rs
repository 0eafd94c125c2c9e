//! The journals of the log directories.

use std::sync::atomic::{AtomicU64, Ordering};

use ottla_commit_log::JournalStats;
use ottla_http::metrics::{Labels, Page};

use super::limits::{Limits, WhenFull};
use crate::broker::Broker;

pub fn write(page: &mut Page, limits: &mut Limits, broker: &Broker) {
    let mut journals = Vec::new();
    for dir in broker.log_dirs.online() {
        let Some(journal) = dir.journal() else { continue };
        let (path, stats, config) = (dir.dir.path().to_string_lossy(), journal.stats(), journal.config());
        for (limit, used, capacity) in [
            ("journal_files", &stats.files, config.files_max),
            ("journal_queue_bytes", &stats.queued_bytes, config.queued_bytes_max),
        ] {
            limits.add_in(&path, limit, WhenFull::Evict, (used.load(Ordering::Relaxed), capacity));
        }
        journals.push((Labels::of("directory", &*path), stats));
    }
    let mut counter = |name, help, value: fn(&JournalStats) -> &AtomicU64| {
        page.counter(name, help)
            .samples(journals.iter().map(|(labels, stats)| (labels, value(stats).load(Ordering::Relaxed))));
    };
    counter("ottla_journal_commits_total", "Commits of the journal, each with one sync.", |it| &it.commits);
    counter("ottla_journal_writes_total", "Writes to logs that the journal has made durable.", |it| {
        &it.writes
    });
    counter("ottla_journal_bytes_total", "Bytes of the journal's commits, with padding.", |it| &it.bytes);
    counter(
        "ottla_journal_missed_writes_total",
        "Small writes that were synced in their segments, because the journal was closed or had no room.",
        |it| &it.missed_writes,
    );
}
