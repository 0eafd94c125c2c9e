//! Whether paced syncs keep up with the appends.
//!
//! Above the disk's rate they cannot keep the backlog small, and only slow down a burst that the page cache would
//! absorb. So they pause until the burst is over.

use std::time::Duration;

/// A burst is over when the appends have fallen below this share of the disk's rate.
const CALM_SHARE: f64 = 0.5;

/// What happened during one or more syncs.
#[derive(Clone, Copy, Default, Debug)]
pub struct Syncs {
    pub synced_bytes: u64,
    pub appended_bytes: u64,
    pub time: Duration,
}

/// Compares the syncs of one log directory with its appends.
#[derive(Debug)]
pub struct Pace {
    /// The syncs are judged whenever they have written this much.
    window_bytes: u64,
    window: Syncs,
    /// The highest rate of any window, in bytes per second. A single stall of the disk does not lower it.
    disk_rate: f64,
}

impl Pace {
    pub fn new(window_bytes: u64) -> Self {
        Self { window_bytes, window: Syncs::default(), disk_rate: 0.0 }
    }

    /// Counts a sync, and returns whether the appends have outrun the latest ones.
    pub fn is_behind_after(&mut self, sync: Syncs) -> bool {
        self.window.synced_bytes += sync.synced_bytes;
        self.window.appended_bytes += sync.appended_bytes;
        self.window.time += sync.time;
        if self.window.synced_bytes < self.window_bytes {
            return false;
        }
        let window = std::mem::take(&mut self.window);
        self.disk_rate = self.disk_rate.max(window.synced_bytes as f64 / window.time.as_secs_f64());
        window.appended_bytes > window.synced_bytes
    }

    /// Returns whether a burst is over, if this much was appended in `time`.
    pub fn is_calm(&self, appended_bytes: u64, time: Duration) -> bool {
        appended_bytes as f64 <= CALM_SHARE * self.disk_rate * time.as_secs_f64()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sync(synced_bytes: u64, appended_bytes: u64, ms: u64) -> Syncs {
        Syncs { synced_bytes, appended_bytes, time: Duration::from_millis(ms) }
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
}
