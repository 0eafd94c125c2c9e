//! Repeats the runs of a cell within time bounds that are the same for every subject.

use std::time::Instant;

use anyhow::Result;

use crate::Options;

/// A run counts as an improvement if it costs less than this share of the best one so far.
const IMPROVED: f64 = 0.97;
const RUNS_MAX: usize = 8;
/// Short runs are noisy, so they repeat for this long even without improvement.
const SECONDS_MIN: f64 = 2.0;
/// After this time, only the runs that `--runs` demands start.
const SECONDS_MAX: f64 = 10.0;

/// Repeats `run` until its cost stops falling or the time is up. `run` receives the number of the run.
pub fn settle<T>(
    options: &Options,
    mut run: impl FnMut(usize) -> Result<T>,
    cost: impl Fn(&T) -> f64,
) -> Result<Vec<T>> {
    let (begun, mut results) = (Instant::now(), Vec::new());
    loop {
        let result = run(results.len())?;
        let has_improved = cost(&result) < least(&results, &cost) * IMPROVED;
        results.push(result);
        let seconds = if has_improved { SECONDS_MAX } else { SECONDS_MIN };
        let may_repeat =
            !options.quick && results.len() < RUNS_MAX && begun.elapsed() < options.seconds(seconds);
        if results.len() >= options.runs && !may_repeat {
            return Ok(results);
        }
    }
}

/// Returns the lowest figure of the runs.
pub fn least<T>(runs: &[T], figure: impl Fn(&T) -> f64) -> f64 {
    runs.iter().map(figure).fold(f64::INFINITY, f64::min)
}

/// Returns the highest figure of the runs.
pub fn most<T>(runs: &[T], figure: impl Fn(&T) -> f64) -> f64 {
    runs.iter().map(figure).fold(0.0, f64::max)
}
