//! Whether paced syncs keep up with the appends.
//!
//! Above the disk's rate they cannot keep the backlog small, and only slow down a burst that the page cache would
//! absorb. So they pause until the burst is over.

use std::collections::VecDeque;
use std::time::Duration;

/// A burst is over when the appends have fallen below this share of the disk's rate.
const CALM_SHARE: f64 = 0.5;
/// The windows from which the disk's rate is estimated.
const RATES_MAX: usize = 9;

/// What happened during one or more syncs.
#[derive(Clone, Copy, Default, Debug)]
pub struct SyncSample {
    pub synced_bytes: u64,
    pub appended_bytes: u64,
    pub time: Duration,
}

/// Compares the syncs of one log directory with its appends.
#[derive(Debug)]
pub struct Pace {
    /// The syncs are judged whenever they have written this much.
    window_bytes: u64,
    window: SyncSample,
    /// The rates of the latest windows, in bytes per second.
    rates: VecDeque<f64>,
}

impl Pace {
    pub fn new(window_bytes: u64) -> Self {
        Self { window_bytes, window: SyncSample::default(), rates: VecDeque::new() }
    }

    /// Counts a sync, and returns whether the appends have outrun the latest ones.
    pub fn is_behind_after(&mut self, sync: SyncSample) -> bool {
        self.window.synced_bytes += sync.synced_bytes;
        self.window.appended_bytes += sync.appended_bytes;
        self.window.time += sync.time;
        if self.window.synced_bytes < self.window_bytes {
            return false;
        }
        let window = std::mem::take(&mut self.window);
        self.rates.push_front(window.synced_bytes as f64 / window.time.as_secs_f64());
        self.rates.truncate(RATES_MAX);
        window.appended_bytes > window.synced_bytes
    }

    /// Returns whether a burst is over, if this much was appended in `time`.
    pub fn is_calm(&self, appended_bytes: u64, time: Duration) -> bool {
        appended_bytes as f64 <= CALM_SHARE * self.disk_rate() * time.as_secs_f64()
    }

    /// Returns the median rate. A stall of the disk makes a window slow, and the kernel's write-back makes one fast.
    fn disk_rate(&self) -> f64 {
        let mut rates = Vec::from_iter(self.rates.iter().copied());
        rates.sort_by(f64::total_cmp);
        rates.get(rates.len() / 2).copied().unwrap_or_default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sync(synced_bytes: u64, appended_bytes: u64, ms: u64) -> SyncSample {
        SyncSample { synced_bytes, appended_bytes, time: Duration::from_millis(ms) }
    }

    #[test]
    fn syncs_are_behind_if_more_was_appended_during_a_whole_window() {
        let mut pace = Pace::new(100);
        assert!(!pace.is_behind_after(sync(10, 50, 1)));
        assert!(!pace.is_behind_after(sync(90, 10, 1)));
        assert!(!pace.is_behind_after(sync(50, 60, 1)));
        assert!(pace.is_behind_after(sync(50, 60, 1)));
    }

    #[test]
    fn stall_of_the_disk_does_not_make_a_moderate_load_a_burst() {
        let (mut pace, second) = (Pace::new(100), Duration::from_secs(1));
        assert!(!pace.is_behind_after(sync(100, 12, 100)));
        assert!(pace.is_behind_after(sync(100, 250, 2000)));
        assert!(pace.is_calm(125, second));
        assert!(!pace.is_calm(600, second));
    }

    #[test]
    fn sync_of_data_that_was_already_written_back_does_not_hide_a_burst() {
        let mut pace = Pace::new(100);
        assert!(pace.is_behind_after(sync(100, 200, 100)));
        assert!(!pace.is_behind_after(sync(10_000, 20, 10)));
        assert!(pace.is_behind_after(sync(100, 200, 100)));
        assert!(!pace.is_calm(2000, Duration::from_secs(1)));
    }
}
