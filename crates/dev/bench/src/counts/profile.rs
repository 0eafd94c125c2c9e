//! The counts in a callgrind profile, and their arithmetic.

use std::collections::HashMap;
use std::ops::{Add, Sub};

use anyhow::{Context, Result};

/// The allocating functions of the C library, which the codecs call. Those of mimalloc have the prefix `mi_`, and may
/// have the suffix `_aligned`.
const ALLOCATING: [&str; 7] =
    ["malloc", "calloc", "zalloc", "realloc", "memalign", "posix_memalign", "aligned_alloc"];

/// The work of all threads of one or more nodes.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Counts {
    /// In user space.
    pub instructions: f64,
    /// The misses of the first-level caches, for code and for data.
    pub misses: [f64; 2],
    pub system_calls: f64,
    /// The calls of `fdatasync` and `fsync`.
    pub syncs: f64,
    /// Including reallocations. `None` if the binary has no symbols.
    pub allocations: Option<f64>,
}

impl Counts {
    pub const ZERO: Self =
        Self { instructions: 0.0, misses: [0.0; 2], system_calls: 0.0, syncs: 0.0, allocations: Some(0.0) };

    /// Parses a profile that was recorded with `--collect-systime` and `--cache-sim`.
    pub fn parse(profile: &str) -> Result<Self> {
        let events = profile
            .lines()
            .find_map(|line| line.strip_prefix("events:"))
            .context("the events are missing")?;
        let totals = profile
            .lines()
            .rev()
            .find_map(|line| line.strip_prefix("totals:"))
            .context("the totals are missing")?;
        let total = |event: &str| -> Result<f64> {
            let column = events.split_whitespace().position(|name| name == event);
            let column = column.with_context(|| format!("event {event} is missing"))?;
            // Callgrind omits trailing zeros.
            Ok(totals.split_whitespace().nth(column).unwrap_or("0").parse()?)
        };
        let calls = Calls::parse(profile)?;
        let allocations = calls.count(|caller, callee| is_allocating(callee) && !is_in_allocator(caller));
        let has_symbols = calls.count(|_, callee| callee.contains("ottla_")) > 0.0;
        // Valgrind hides the vDSO, through which a node otherwise reads the clock without a system call.
        let clock_reads = calls.count(|_, callee| callee.trim_start_matches('_') == "clock_gettime");
        Ok(Self {
            instructions: total("Ir")?,
            misses: [total("I1mr")?, total("D1mr")? + total("D1mw")?],
            system_calls: total("sysCount")? - clock_reads,
            syncs: calls.count(|_, callee| matches!(callee.trim_start_matches('_'), "fdatasync" | "fsync")),
            allocations: has_symbols.then_some(allocations),
        })
    }

    /// Divides the counts by a number of records or partitions.
    pub fn per(self, units: usize) -> Self {
        self.combine(self, |count, _| count / units as f64)
    }

    fn combine(self, other: Self, operation: impl Fn(f64, f64) -> f64) -> Self {
        Self {
            instructions: operation(self.instructions, other.instructions),
            misses: [0, 1].map(|cache| operation(self.misses[cache], other.misses[cache])),
            system_calls: operation(self.system_calls, other.system_calls),
            syncs: operation(self.syncs, other.syncs),
            allocations: self.allocations.zip(other.allocations).map(|(a, b)| operation(a, b)),
        }
    }
}

impl Add for Counts {
    type Output = Self;

    fn add(self, other: Self) -> Self {
        self.combine(other, f64::add)
    }
}

impl Sub for Counts {
    type Output = Self;

    fn sub(self, other: Self) -> Self {
        self.combine(other, f64::sub)
    }
}

/// The caller, the callee and the number of calls of each call site.
struct Calls<'a>(Vec<(&'a str, &'a str, u64)>);

impl<'a> Calls<'a> {
    fn parse(profile: &'a str) -> Result<Self> {
        let mut names = HashMap::new();
        // A function appears as `(id) name` the first time, and then as `(id)`.
        let mut resolve = |text: &'a str| {
            let (id, name) = text.split_once(' ').unwrap_or((text, ""));
            // A symbol version or a recursion depth may follow the name.
            *names.entry(id).or_insert_with(|| name.split(['@', '\'']).next().unwrap_or(name))
        };
        let (mut caller, mut callee, mut calls) = ("", "", Vec::new());
        for (key, value) in profile.lines().filter_map(|line| line.split_once('=')) {
            match key {
                "fn" => caller = resolve(value),
                "cfn" => callee = resolve(value),
                "calls" => {
                    let count = value.split(' ').next().and_then(|count| count.parse().ok());
                    calls.push((caller, callee, count.with_context(|| format!("parse calls={value}"))?));
                }
                _ => {}
            }
        }
        Ok(Self(calls))
    }

    /// Returns the number of calls whose caller and callee match.
    fn count(&self, matches: impl Fn(&str, &str) -> bool) -> f64 {
        let calls = self.0.iter().filter(|(caller, callee, _)| matches(caller, callee));
        calls.map(|(_, _, count)| count).sum::<u64>() as f64
    }
}

fn is_allocating(function: &str) -> bool {
    ALLOCATING.contains(&function.trim_start_matches("mi_").trim_end_matches("_aligned"))
}

fn is_in_allocator(function: &str) -> bool {
    is_allocating(function) || function.trim_start_matches('_').starts_with("mi_")
}

#[cfg(test)]
mod tests {
    use super::*;

    const PROFILE: &str = "\
events: Ir sysCount sysTime I1mr D1mr D1mw
fn=(1) main
cfn=(2) ottla_server::produce
calls=1 0
0 8000 50 7
fn=(2)
cfn=(3) mi_malloc_aligned
calls=100 +9
* 2000
cfn=(4) mi_free
calls=100 0
* 1000
cfn=(5) realloc'2
calls=3 0
* 300
cfn=(6) clock_gettime@@GLIBC_2.17
calls=8 0
* 80 8
cfn=(3)
calls=20 0
* 400
fn=(5)
cfn=(7) malloc
calls=3 0
* 200
fn=(8) _mi_heap_realloc_zero
cfn=(3)
calls=5 0
* 100

totals: 9000 50 7
";

    fn counts(instructions: f64, system_calls: f64, allocations: Option<f64>) -> Counts {
        Counts { instructions, misses: [0.0; 2], system_calls, syncs: 0.0, allocations }
    }

    #[test]
    fn misses_for_data_are_those_of_reads_and_writes() {
        let profile = PROFILE.replace("totals: 9000 50 7", "totals: 9000 50 7 40 20 10");
        assert_eq!(Counts::parse(&profile).unwrap().misses, [40.0, 30.0]);
    }

    #[test]
    fn syncs_are_the_calls_of_both_functions() {
        let profile = PROFILE.replace("mi_free", "fdatasync").replace("clock_gettime", "fsync");
        assert_eq!(Counts::parse(&profile).unwrap().syncs, 108.0);
    }

    #[test]
    fn counts_exclude_clock_reads_and_calls_within_the_allocator() {
        assert_eq!(Counts::parse(PROFILE).unwrap(), counts(9000.0, 42.0, Some(123.0)));
    }

    #[test]
    fn allocations_are_missing_if_only_libraries_have_symbols() {
        let stripped =
            PROFILE.replace("ottla_server::produce", "0x01f0").replace("mi_malloc_aligned", "0x02f0");
        assert_eq!(Counts::parse(&stripped).unwrap(), counts(9000.0, 42.0, None));
    }

    #[test]
    fn omitted_total_is_zero_but_an_incomplete_profile_is_rejected() {
        assert_eq!(
            Counts::parse("events: Ir sysCount I1mr D1mr D1mw\ntotals: 5").unwrap(),
            counts(5.0, 0.0, None)
        );
        assert!(Counts::parse("events: Ir\ntotals: 5").is_err());
        assert!(Counts::parse(PROFILE.split("totals").next().unwrap()).is_err());
    }

    #[test]
    fn difference_of_two_runs_removes_their_fixed_cost() {
        let fixed = counts(7000.0, 30.0, Some(90.0));
        let (short, long) =
            (fixed + counts(1000.0, 5.0, Some(20.0)), fixed + counts(5000.0, 25.0, Some(100.0)));
        assert_eq!((long - short).per(40), counts(100.0, 0.5, Some(2.0)));
        assert_eq!((long - counts(0.0, 0.0, None)).per(40).allocations, None);
    }
}
