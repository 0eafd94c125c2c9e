//! When a log next needs its owner's maintenance, so that the owner need not visit the other logs.

use std::sync::atomic::Ordering;

use ottla_model::{Monotonic, Now, Offset};

use super::Log;

/// A log without appends for this long keeps no bytes in memory.
const IDLE_MS: i64 = 10_000;
/// How often to check for expired producers.
const EXPIRATION_INTERVAL_MS: i64 = 600_000;

/// The times that a log's maintenance counts from. The log reads no clock, so each is the time of a visit.
#[derive(Clone, Copy, Debug)]
pub(super) struct Visits {
    pub last: Monotonic,
    /// The log end offset at that visit.
    end: Offset,
    /// The last visit that found new batches.
    active: Monotonic,
    /// The last visit before the recovery point was moved, for `flush.ms`.
    pub checkpoint: Monotonic,
    /// The last visit that removed expired producers.
    expiry: Monotonic,
}

impl Visits {
    /// The state before the first visit.
    pub const NONE: Self = Self::first(Monotonic::MAX);

    const fn first(at: Monotonic) -> Self {
        Self { last: at, end: Offset::NONE, active: at, checkpoint: at, expiry: at }
    }
}

impl Log {
    /// Forgets idle producers and the buffers of an idle log, and schedules the next call. Until the owner has run the
    /// log's jobs, it stays [due](crate::LogStatus::is_maintenance_due).
    pub fn maintain(&mut self, Now { wall, steady: now }: Now) {
        if self.visits.last == Monotonic::MAX {
            self.visits = Visits::first(now);
        }
        let end = self.log_end_offset();
        if std::mem::replace(&mut self.visits.end, end) != end {
            self.visits.active = now;
        }
        self.visits.last = now;
        let expiration_ms = self.config.producer_id_expiration_ms;
        let interval_ms = EXPIRATION_INTERVAL_MS.min(expiration_ms);
        if now - self.visits.expiry >= interval_ms {
            self.visits.expiry = now;
            let before = self.active_producers().count();
            self.producers.remove_expired(wall, expiration_ms);
            if let count @ 1.. = before - self.active_producers().count() {
                let partition = self.partition();
                tracing::info!(%partition, count, "forgot idle producers, because of producer.id.expiration.ms={expiration_ms}");
            }
        }
        self.advance_retry_window(now);
        self.shared.maintenance_at.store((self.visits.expiry + interval_ms).0, Ordering::Relaxed);
        self.maintain_by(self.retry_window.next_sample().min(self.flush_at()));
        self.deleted.iter().for_each(|(at, _)| self.maintain_by(at.unwrap_or(now)));
        match now - self.visits.active > IDLE_MS {
            true => self.shared.tail.lock().release_bytes(),
            false => self.maintain_after_write(),
        }
        if self.segments.iter().any(|segment| segment.needs_rebuild()) {
            self.maintain_by(now);
        }
    }

    /// Returns whether `flush.messages` or `flush.ms` require a [`crate::SyncKind::Checkpoint`] now.
    pub fn is_flush_due(&self, now: Monotonic) -> bool {
        now >= self.flush_at()
    }

    fn flush_at(&self) -> Monotonic {
        match self.log_end_offset() - self.recovery_point() {
            ..=0 => Monotonic::MAX,
            // The owner of a log that uses the journal makes every append durable.
            unflushed if unflushed >= self.config.flush_messages && !self.uses_journal() => {
                Monotonic(i64::MIN)
            }
            _ => self.visits.checkpoint + self.config.flush_ms,
        }
    }

    pub(super) fn maintain_after_write(&self) {
        self.maintain_by(self.flush_at().min(self.visits.active + IDLE_MS + 1));
    }

    /// Makes maintenance due at `time`, unless it is due earlier.
    pub(super) fn maintain_by(&self, time: Monotonic) {
        if !self.is_maintenance_due(time) {
            self.shared.maintenance_at.store(time.0, Ordering::Relaxed);
        }
    }
}
