//! When a log next needs its owner's maintenance, so that the owner need not visit the other logs.

use std::sync::atomic::Ordering;

use ottla_model::Millis;

use super::Log;

/// A log without appends for this long keeps no bytes in memory.
const IDLE_MS: i64 = 10_000;
/// How often to check for expired producers.
const EXPIRATION_INTERVAL_MS: i64 = 600_000;

impl Log {
    /// Forgets idle producers and the buffers of an idle log, and schedules the next call. Until the owner has run the
    /// log's jobs, it stays [due](crate::LogStatus::is_maintenance_due).
    pub fn maintain(&mut self, now: Millis) {
        let expiration_ms = self.config.producer_id_expiration_ms;
        let interval_ms = EXPIRATION_INTERVAL_MS.min(expiration_ms);
        if now - self.producers_checked_at >= interval_ms {
            self.producers_checked_at = now;
            self.producers.remove_expired(now, expiration_ms);
        }
        self.retry_window = self.retry_window_at(now);
        self.shared.maintenance_at.store((self.producers_checked_at + interval_ms).0, Ordering::Relaxed);
        self.maintain_by(self.retry_window.next_sample().min(self.flush_at()));
        self.deleted.iter().for_each(|(at, _)| self.maintain_by(*at));
        match now - self.last_append > IDLE_MS {
            true => self.shared.tail.lock().release_bytes(),
            false => self.maintain_after_write(),
        }
        if self.segments.iter().any(|segment| segment.needs_rebuild()) {
            self.maintain_by(now);
        }
    }

    /// Returns whether `flush.messages` or `flush.ms` require a [`crate::SyncKind::Checkpoint`] now.
    pub fn is_flush_due(&self, now: Millis) -> bool {
        now >= self.flush_at()
    }

    fn flush_at(&self) -> Millis {
        match self.log_end_offset() - self.recovery_point() {
            ..=0 => Millis::MAX,
            // The owner of a log that uses the journal makes every append durable.
            unflushed if unflushed >= self.config.flush_messages && !self.uses_journal() => Millis(i64::MIN),
            _ => Millis(self.last_checkpoint.0.saturating_add(self.config.flush_ms)),
        }
    }

    pub(super) fn maintain_after_write(&self) {
        self.maintain_by(self.flush_at().min(self.last_append + IDLE_MS + 1));
    }

    /// Makes maintenance due at `time`, unless it is due earlier.
    pub(super) fn maintain_by(&self, time: Millis) {
        if !self.is_maintenance_due(time) {
            self.shared.maintenance_at.store(time.0, Ordering::Relaxed);
        }
    }
}
