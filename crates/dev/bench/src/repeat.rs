//! Repeats the runs of a cell within time bounds that are the same for every subject.

use std::time::Instant;

use anyhow::Result;

use crate::bench::Bench;
use crate::warm_up::Jvms;

/// A run counts as an improvement if it costs less than this share of the best one so far.
const IMPROVED: f64 = 0.97;
const RUNS_MAX: usize = 8;
/// Short runs are noisy, so they repeat for this long even without improvement.
const SECONDS_MIN: f64 = 2.0;
/// After this time, only the runs that `--runs` demands start.
const SECONDS_MAX: f64 = 10.0;

/// Warms up the subject's JVMs with `run`, and then repeats it until its cost stops falling or the time is up. `run`
/// receives a number that no other call has had.
pub fn settle<T>(
    bench: &Bench<'_>,
    run: impl FnMut(usize) -> Result<T>,
    cost: impl Fn(&T) -> f64,
) -> Result<Vec<T>> {
    settle_with(bench, Jvms::ALL, run, cost)
}

/// Like [`settle`], for these JVMs.
pub fn settle_with<T>(
    bench: &Bench<'_>,
    jvms: Jvms,
    mut run: impl FnMut(usize) -> Result<T>,
    cost: impl Fn(&T) -> f64,
) -> Result<Vec<T>> {
    let (options, mut calls) = (bench.options, 0);
    let mut run = || {
        calls += 1;
        run(calls - 1)
    };
    jvms.warm_up(options, &mut run)?;
    let (begun, mut results) = (Instant::now(), Vec::new());
    loop {
        let (result, compiler_share) = jvms.observe(&mut run)?;
        let best = least(&results, &cost);
        if cost(&result) <= best {
            bench.compiler_share.set(compiler_share);
        }
        let seconds = if cost(&result) < best * IMPROVED { SECONDS_MAX } else { SECONDS_MIN };
        results.push(result);
        let may_repeat =
            !options.quick && results.len() < RUNS_MAX && begun.elapsed() < options.seconds(seconds);
        if results.len() >= options.runs && !may_repeat {
            return Ok(results);
        }
    }
}

/// Measures a run that is long enough to need no repetition. The caller has warmed up the subject's JVMs.
pub fn once<T>(bench: &Bench<'_>, run: impl FnOnce() -> Result<T>) -> Result<T> {
    let (result, compiler_share) = Jvms::ALL.observe(run)?;
    bench.compiler_share.set(compiler_share);
    Ok(result)
}

/// Returns the lowest figure of the runs.
pub fn least<T>(runs: &[T], figure: impl Fn(&T) -> f64) -> f64 {
    runs.iter().map(figure).fold(f64::INFINITY, f64::min)
}

/// Returns the highest figure of the runs.
pub fn most<T>(runs: &[T], figure: impl Fn(&T) -> f64) -> f64 {
    runs.iter().map(figure).fold(0.0, f64::max)
}
