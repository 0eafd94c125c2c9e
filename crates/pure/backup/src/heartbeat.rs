//! The object that each running broker keeps changing, so that a restore can detect the cluster.

use std::time::Duration;

use bytes::BufMut;
use ottla_protocol::Decoder;

use crate::object::{Content, ObjectError};

/// The longest time between two beats. A shorter backup interval replaces it.
pub const BEAT_MAX: Duration = Duration::from_secs(10);

/// One beat of a broker.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Heartbeat {
    /// Counts the beats of one process, so that the object changes even if the clock does not.
    pub sequence: i64,
    /// The time until the next beat, at most [`BEAT_MAX`]. It is zero once the broker has stopped cleanly.
    pub next_in: Duration,
}

impl Heartbeat {
    /// The last beat of a broker that will not touch the store again.
    pub const STOPPED: Self = Self { sequence: -1, next_in: Duration::ZERO };

    /// Returns the time without a further beat after which the broker counts as stopped.
    pub fn silence_max(&self) -> Duration {
        if self.next_in.is_zero() { Duration::ZERO } else { 2 * self.next_in + Duration::from_secs(1) }
    }
}

impl Content for Heartbeat {
    const KIND: i16 = 0;

    fn write(&self, out: &mut Vec<u8>) {
        out.put_i64(self.sequence);
        out.put_u32(self.next_in.min(BEAT_MAX).as_millis() as u32);
    }

    fn read(d: &mut Decoder) -> Result<Self, ObjectError> {
        Ok(Self { sequence: d.i64()?, next_in: Duration::from_millis(d.u32()?.into()).min(BEAT_MAX) })
    }
}
