//! How far a log directory has come in loading its logs, for other threads to read.

use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::Relaxed};

/// The progress of [`LogDir::load_all`](crate::LogDir::load_all).
#[derive(Debug, Default)]
pub struct LoadProgress {
    has_begun: AtomicBool,
    logs: AtomicUsize,
    segments: AtomicUsize,
}

/// A part of a count, which is subtracted step by step, and at the latest when this is dropped.
pub(crate) struct Remaining<'a> {
    total: &'a AtomicUsize,
    own: AtomicUsize,
}

impl LoadProgress {
    /// Returns whether loading has begun. It may have ended since.
    pub fn has_begun(&self) -> bool {
        self.has_begun.load(Relaxed)
    }

    /// Returns the number of logs that have been found, and are not loaded yet.
    pub fn remaining_logs(&self) -> usize {
        self.logs.load(Relaxed)
    }

    /// Returns the number of segments that are left in the logs that are being recovered.
    pub fn remaining_segments(&self) -> usize {
        self.segments.load(Relaxed)
    }

    pub(crate) fn begin(&self) {
        self.has_begun.store(true, Relaxed);
    }

    pub(crate) fn add_logs(&self, count: usize) -> Remaining<'_> {
        Remaining::add(&self.logs, count)
    }

    pub(crate) fn add_segments(&self, count: usize) -> Remaining<'_> {
        Remaining::add(&self.segments, count)
    }
}

impl<'a> Remaining<'a> {
    fn add(total: &'a AtomicUsize, count: usize) -> Self {
        total.fetch_add(count, Relaxed);
        Self { total, own: count.into() }
    }

    pub fn finish_one(&self) {
        self.own.fetch_sub(1, Relaxed);
        self.total.fetch_sub(1, Relaxed);
    }
}

impl Drop for Remaining<'_> {
    fn drop(&mut self) {
        self.total.fetch_sub(*self.own.get_mut(), Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn recovery_that_ends_early_removes_only_its_own_segments() {
        let progress = LoadProgress::default();
        let (truncated, other) = (progress.add_segments(5), progress.add_segments(3));
        truncated.finish_one();
        assert_eq!(progress.remaining_segments(), 7);
        drop(truncated);
        other.finish_one();
        assert_eq!(progress.remaining_segments(), 2);
    }
}
