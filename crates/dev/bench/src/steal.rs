//! Steal time: the time in which the hypervisor ran something else although this machine had work.
//!
//! A few percent of it decide a p99, so the benchmark names the cells that it has affected.

use std::fs;

use anyhow::{Context, Result};

/// The share of all processors' time from which a cell is reported.
const NOTABLE_PERCENT: u64 = 2;

/// The clock ticks of all processors since the machine started.
#[derive(Clone, Copy)]
pub struct Ticks {
    total: u64,
    stolen: u64,
}

impl Ticks {
    pub fn now() -> Result<Self> {
        Self::parse(&fs::read_to_string("/proc/stat").context("read /proc/stat")?).context("parse /proc/stat")
    }

    /// Returns the percentage of the time since `earlier` that was stolen, if it is enough to distort latencies.
    pub fn notable_steal_since(self, earlier: Self) -> Option<u64> {
        let stolen = self.stolen.saturating_sub(earlier.stolen);
        let percent = (stolen * 100).checked_div(self.total.saturating_sub(earlier.total))?;
        (percent >= NOTABLE_PERCENT).then_some(percent)
    }

    fn parse(stat: &str) -> Option<Self> {
        // The guest times after the eighth field are already part of the user times.
        let fields = stat.strip_prefix("cpu ")?.split_whitespace().take(8);
        let ticks: Vec<u64> = fields.map(|field| field.parse().ok()).collect::<Option<_>>()?;
        Some(Self { total: ticks.iter().sum(), stolen: *ticks.get(7)? })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn steal_is_reported_from_two_percent_of_the_interval() {
        let earlier = Ticks::parse("cpu  100 0 100 100 0 0 0 700 0 0\ncpu0 1").unwrap();
        let steal = |stat| Ticks::parse(stat).unwrap().notable_steal_since(earlier);
        assert_eq!(steal("cpu  150 0 110 115 0 0 0 725 50 0"), Some(25));
        assert_eq!(steal("cpu  199 0 100 100 0 0 0 701 0 0"), None);
        assert_eq!(earlier.notable_steal_since(earlier), None);
    }
}
