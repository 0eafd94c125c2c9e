//! Lets a test wait for a condition that has no event, such as the state of another process.
//!
//! The pauses between attempts leave the processors to the nodes and to other tests. Every function panics after
//! [`TIMEOUT`], with the place of its call and what the last attempt found.

use std::fmt::Debug;
use std::panic::Location;
use std::time::Duration;

use tokio::time::Instant;

/// A time that only a hang reaches, even on a busy machine.
pub const TIMEOUT: Duration = Duration::from_secs(120);
const PAUSE_MIN: Duration = Duration::from_millis(10);
const PAUSE_MAX: Duration = Duration::from_millis(50);

/// The result of one attempt. `true`, `Some` and `Ok` end the wait.
pub trait Attempt {
    /// What the wait returns.
    type Value;

    /// Returns the value, or what the attempt found instead.
    fn into_result(self) -> Result<Self::Value, impl Debug>;
}

impl Attempt for bool {
    type Value = ();

    fn into_result(self) -> Result<(), impl Debug> {
        self.then_some(()).ok_or(false)
    }
}

impl<T> Attempt for Option<T> {
    type Value = T;

    fn into_result(self) -> Result<T, impl Debug> {
        self.ok_or(None::<()>)
    }
}

impl<T, E: Debug> Attempt for Result<T, E> {
    type Value = T;

    fn into_result(self) -> Result<T, impl Debug> {
        self
    }
}

/// Repeats `attempt` until it succeeds, and returns its value.
#[track_caller]
pub fn until<A: Attempt>(mut attempt: impl FnMut() -> A) -> A::Value {
    let mut wait = Wait::begin();
    loop {
        match attempt().into_result() {
            Ok(value) => return value,
            // tidy: thread::sleep, because there is no event.
            Err(found) => std::thread::sleep(wait.next_pause(&found)),
        }
    }
}

/// Repeats `read` until its value is expected, and returns that value.
#[track_caller]
pub fn until_value<T: Debug>(mut read: impl FnMut() -> T, is_expected: impl Fn(&T) -> bool) -> T {
    until(|| {
        let found = read();
        if is_expected(&found) { Ok(found) } else { Err(found) }
    })
}

/// Repeats `read` until it returns `expected`.
#[track_caller]
pub fn until_eq<T: Debug + PartialEq>(expected: T, read: impl FnMut() -> T) {
    until_value(read, |found| *found == expected);
}

/// Like [`until`], on a tokio runtime. The timeout also ends an attempt that hangs.
#[track_caller]
pub fn until_async<A: Attempt>(mut attempt: impl AsyncFnMut() -> A) -> impl Future<Output = A::Value> {
    let mut wait = Wait::begin();
    async move {
        loop {
            let Ok(outcome) = tokio::time::timeout(TIMEOUT, attempt()).await else {
                panic!("an attempt of the wait at {} hangs", wait.caller)
            };
            let pause = match outcome.into_result() {
                Ok(value) => return value,
                Err(found) => wait.next_pause(&found),
            };
            tokio::time::sleep(pause).await;
        }
    }
}

/// Pauses between the attempts of a loop that has its own timeout.
pub async fn pause() {
    tokio::time::sleep(PAUSE_MIN).await;
}

struct Wait {
    caller: &'static Location<'static>,
    deadline: Instant,
    pause: Duration,
}

impl Wait {
    #[track_caller]
    fn begin() -> Self {
        Self { caller: Location::caller(), deadline: Instant::now() + TIMEOUT, pause: Duration::ZERO }
    }

    fn next_pause(&mut self, found: &dyn Debug) -> Duration {
        assert!(Instant::now() < self.deadline, "the wait at {} timed out with {found:?}", self.caller);
        self.pause = (self.pause + PAUSE_MIN).min(PAUSE_MAX);
        self.pause
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn wait_pauses_between_attempts_and_returns_the_expected_value() {
        let (began, mut values) = (Instant::now(), 0..);
        assert_eq!(until_value(|| values.next(), |value| *value > Some(1)), Some(2));
        assert!(began.elapsed() >= 3 * PAUSE_MIN);
    }

    #[tokio::test(start_paused = true)]
    #[should_panic(expected = "timed out with \"fenced\"")]
    async fn timeout_shows_what_the_last_attempt_found() {
        until_async(async || Err::<(), _>("fenced")).await;
    }
}
