//! Polling for a change in another process.

use std::time::{Duration, Instant};

use anyhow::{Result, ensure};

/// Calls `is_done` until it returns true. The pause is a fiftieth of the time so far, so that polling neither distorts
/// a short wait nor loads a node during a long one.
pub fn until(event: &str, timeout: Duration, mut is_done: impl FnMut() -> Result<bool>) -> Result<()> {
    let begun = Instant::now();
    while !is_done()? {
        ensure!(begun.elapsed() < timeout, "timed out after {timeout:?} waiting until {event}");
        // tidy: thread::sleep, because another process sends no notification.
        std::thread::sleep((begun.elapsed() / 50).max(Duration::from_micros(200)));
    }
    Ok(())
}
