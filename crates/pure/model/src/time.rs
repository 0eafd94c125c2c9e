//! Points in time. The wall clock can be set, so it only dates what is stored or shown. Timers use the monotonic clock.

use std::fmt;
use std::ops::{Add, Sub};

macro_rules! point_in_time {
    ($(#[$doc:meta])* $name:ident) => {
        $(#[$doc])*
        #[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
        pub struct $name(pub i64);

        impl $name {
            /// No time.
            pub const NONE: Self = Self(-1);
            /// Never.
            pub const MAX: Self = Self(i64::MAX);
        }

        impl Add<i64> for $name {
            type Output = Self;
            /// Saturates: configured durations go up to `i64::MAX`.
            fn add(self, delta_ms: i64) -> Self {
                Self(self.0.saturating_add(delta_ms))
            }
        }

        impl Sub for $name {
            type Output = i64;
            fn sub(self, other: Self) -> i64 {
                self.0.saturating_sub(other.0)
            }
        }

        impl fmt::Debug for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                write!(f, "{}ms", self.0)
            }
        }
    };
}

point_in_time! {
    /// A time of the wall clock, in milliseconds since the Unix epoch; -1 means "no timestamp".
    Millis
}

point_in_time! {
    /// A time of this process's monotonic clock, in milliseconds. It is never stored or sent.
    Monotonic
}

/// One reading of both clocks, for a state machine that has timers and also stores times.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Now {
    pub wall: Millis,
    pub steady: Monotonic,
}

impl Now {
    /// Returns the reading of two clocks that both show `ms`.
    pub const fn at(ms: i64) -> Self {
        Self { wall: Millis(ms), steady: Monotonic(ms) }
    }

    /// Returns the reading after `ms`, if the wall clock is not set meanwhile.
    pub fn after(self, ms: i64) -> Self {
        Self { wall: self.wall + ms, steady: self.steady + ms }
    }

    /// Returns when the wall clock shows `time`, if it is not set meanwhile.
    pub fn steady_of(self, time: Millis) -> Monotonic {
        self.steady + (time - self.wall)
    }

    /// Returns what the wall clock shows at `time`. [`Monotonic::NONE`] becomes [`Millis::NONE`].
    pub fn wall_of(self, time: Monotonic) -> Millis {
        if time == Monotonic::NONE { Millis::NONE } else { self.wall + (time - self.steady) }
    }

    /// Returns where a timer starts that counts from a stored time. A time in the future was written by a clock that
    /// was ahead, and counts as now.
    pub fn timer_start(self, stored: Millis) -> Monotonic {
        self.steady_of(stored).min(self.steady)
    }
}

impl Add<i64> for Now {
    type Output = Monotonic;
    /// Returns the deadline of a timer.
    fn add(self, delay_ms: i64) -> Monotonic {
        self.steady + delay_ms
    }
}
