//! The resident memory and the descriptors of a node that is never killed.

use std::ops::Range;
use std::time::Duration;
use std::{fmt, fs};

use anyhow::{Context, Result, ensure};
use ottla_e2e::node::Node;

use super::MINUTE;

/// The largest allowed ratio of the late peak to the early one.
const GROWTH_MAX: f64 = 1.5;
/// The length of both windows. The early one starts after as much time for warming up.
const WINDOW: Duration = Duration::from_secs(600);

#[derive(Clone, Copy, Default)]
pub struct Usage {
    pub memory_kib: u64,
    pub descriptors: u64,
}

impl fmt::Display for Usage {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{:.1} MiB and {} descriptors", self.memory_kib as f64 / 1024.0, self.descriptors)
    }
}

pub fn sample(node: &Node) -> Result<Usage> {
    let descriptors = fs::read_dir(format!("/proc/{}/fd", node.pid()?)).context("list the descriptors")?;
    Ok(Usage { memory_kib: node.rss_kib()?, descriptors: descriptors.count() as u64 })
}

/// The peak usage in minutes 10 to 20, and in the last ten minutes.
pub struct Resources {
    windows: [(Range<Duration>, Usage); 2],
    latest: Usage,
}

impl Resources {
    pub fn new(duration: Duration) -> Resources {
        let windows = [WINDOW..2 * WINDOW, duration.saturating_sub(WINDOW)..Duration::MAX];
        Resources { windows: windows.map(|window| (window, Usage::default())), latest: Usage::default() }
    }

    pub fn add(&mut self, elapsed: Duration, usage: Usage) {
        self.latest = usage;
        for (_, peak) in self.windows.iter_mut().filter(|(window, _)| window.contains(&elapsed)) {
            peak.memory_kib = peak.memory_kib.max(usage.memory_kib);
            peak.descriptors = peak.descriptors.max(usage.descriptors);
        }
    }

    pub fn latest(&self) -> Usage {
        self.latest
    }

    /// Returns the growth of memory and of descriptors, unless the soak is so short that the windows overlap.
    fn growth(&self) -> Option<[f64; 2]> {
        let [(first, early), (last, late)] = &self.windows;
        let ratios = [(late.memory_kib, early.memory_kib), (late.descriptors, early.descriptors)];
        (first.end <= last.start).then(|| ratios.map(|(late, early)| late as f64 / early as f64))
    }

    pub fn check(&self) -> Result<()> {
        let Some([memory, descriptors]) = self.growth() else { return Ok(()) };
        ensure!(memory <= GROWTH_MAX, "the resident memory has grown by a factor of {memory:.2}");
        ensure!(descriptors <= GROWTH_MAX, "the descriptors have grown by a factor of {descriptors:.2}");
        Ok(())
    }
}

impl fmt::Display for Resources {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let [(_, early), (_, late)] = &self.windows;
        match self.growth() {
            Some([memory, descriptors]) => write!(
                formatter,
                "at most {early} in minutes 10 to 20, and {late} in the last ten: factors of {memory:.2} and \
                 {descriptors:.2}, where {GROWTH_MAX} is allowed"
            ),
            None => write!(
                formatter,
                "{} at the end; their growth is NOT checked in a soak of less than {} minutes",
                self.latest,
                3 * WINDOW.as_secs() / MINUTE.as_secs()
            ),
        }
    }
}
