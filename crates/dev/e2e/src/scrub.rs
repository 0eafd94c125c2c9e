//! `E2E_SCRUB=1`: every Ottla node scrubs without a pause, and a finding on an undamaged node fails its test.

use std::fs;
use std::path::Path;
use std::sync::{Mutex, PoisonError};
use std::thread::{self, ThreadId};

use anyhow::{Result, ensure};

/// The words that the log line of every finding has.
pub const FINDING: &str = "found damage";

/// The words of a read error. A file system whose power a test has cut returns those.
const READ_ERROR: &str = "the disk returns an I/O error";

/// The configs of a scrub that never pauses, and of fetches that verify everything.
pub(crate) const CONFIGS: [&str; 3] =
    ["log.scrub.interval.ms=0", "log.scrub.bytes.per.second=1073741824", "log.fetch.verify.age.ms=0"];

/// The first finding of each dropped node, with the thread of its test.
static FINDINGS: Mutex<Vec<(ThreadId, String)>> = Mutex::new(Vec::new());

pub(crate) fn is_enabled() -> bool {
    std::env::var_os("E2E_SCRUB").is_some_and(|value| value == "1")
}

/// Records the first finding in a node's log, and returns whether there is one.
pub fn record(log: &Path, has_lost_power: bool) -> bool {
    let bytes = fs::read(log).unwrap_or_default();
    let text = String::from_utf8_lossy(&bytes);
    let is_finding = |line: &&str| line.contains(FINDING) && !(has_lost_power && line.contains(READ_ERROR));
    let Some(line) = text.lines().find(is_finding) else { return false };
    let finding = (thread::current().id(), format!("{}: {line}", log.display()));
    FINDINGS.lock().unwrap_or_else(PoisonError::into_inner).push(finding);
    true
}

/// Fails if this thread has recorded a finding since the last check.
pub fn check_test() -> Result<()> {
    check(|thread| thread == thread::current().id())
}

/// Fails if any finding is left, such as that of a node which tests have shared.
pub fn check_run() -> Result<()> {
    check(|_| true)
}

fn check(is_included: impl Fn(ThreadId) -> bool) -> Result<()> {
    let mut findings = FINDINGS.lock().unwrap_or_else(PoisonError::into_inner);
    let lines: Vec<_> = findings.extract_if(.., |(thread, _)| is_included(*thread)).map(|it| it.1).collect();
    ensure!(
        lines.is_empty(),
        "a node reports damage; if the test causes it, set `launcher.expects_damage`:\n{}",
        lines.join("\n")
    );
    Ok(())
}
