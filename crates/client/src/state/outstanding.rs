//! Counts incomplete batches by the flush that would wait for them.

use std::collections::BTreeMap;

/// Counts batches between flushes.
#[derive(Debug, Default)]
pub struct Outstanding {
    epoch: u64,
    counts: BTreeMap<u64, usize>,
    stopped: bool,
}

impl Outstanding {
    /// A batch begins: the number to give back in [`Self::end`].
    pub fn begin(&mut self) -> u64 {
        *self.counts.entry(self.epoch).or_default() += 1;
        self.epoch
    }

    /// A part of a batch of this number begins.
    pub fn begin_part(&mut self, epoch: u64) {
        *self.counts.entry(epoch).or_default() += 1;
    }

    /// A batch of this number was decided; whether a flush may have waited for it.
    pub fn end(&mut self, epoch: u64) -> bool {
        match self.counts.get_mut(&epoch) {
            Some(count) if *count > 1 => *count -= 1,
            _ => {
                self.counts.remove(&epoch);
            }
        }
        epoch < self.epoch
    }

    /// Starts a flush of all batches begun so far. Returns the epoch to pass to [`Self::is_drained`].
    pub fn flush(&mut self) -> u64 {
        self.epoch += 1;
        self.epoch - 1
    }

    /// Batches below this number are wanted by a flush.
    pub fn epoch(&self) -> u64 {
        self.epoch
    }

    pub fn is_drained(&self, flushed: u64) -> bool {
        self.stopped || self.counts.first_key_value().is_none_or(|(epoch, _)| *epoch > flushed)
    }

    /// Returns whether every batch has completed. Unlike [`Self::is_drained`], stopping does not make it so.
    pub fn is_empty(&self) -> bool {
        self.counts.is_empty()
    }

    /// Whether some of what a flush waited for will never be decided, as all was stopped.
    pub fn is_lost(&self, flushed: u64) -> bool {
        self.counts.first_key_value().is_some_and(|(epoch, _)| *epoch <= flushed)
    }

    /// Marks the producer as stopped. No more batches will complete, so flushes stop waiting.
    pub fn stop(&mut self) {
        self.stopped = true;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_flush_waits_for_what_began_before_it() {
        let mut outstanding = Outstanding::default();
        let (first, second) = (outstanding.begin(), outstanding.begin());
        let flushed = outstanding.flush();
        let later = outstanding.begin();
        assert!(outstanding.end(first) && !outstanding.is_drained(flushed));
        assert!(!outstanding.end(later));
        assert!(outstanding.is_lost(flushed));
        assert!(outstanding.end(second) && outstanding.is_drained(flushed) && !outstanding.is_lost(flushed));
    }
}
