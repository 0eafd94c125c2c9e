//! The report of a burn-in.

use std::collections::{BTreeMap, BTreeSet};

use super::probes::explanation;
use super::results::{Results, Run};

/// The number of seeds that are listed for one kind of failure.
const SEEDS_SHOWN: usize = 5;

pub fn describe(results: &Results, probes: &BTreeMap<String, String>) -> String {
    let mut runs = Vec::from_iter(&results.runs);
    runs.sort_by_key(|run| (run.world(), run.number("seed")));
    let mut lines =
        [coverage(&runs, probes), allowances(&runs), known_faults(&runs), failures(&runs), worlds(&runs)]
            .concat();
    if results.outdated > 0 {
        lines.push(format!("{} results of other builds are not counted", results.outdated));
    }
    lines.into_iter().map(|line| line + "\n").collect()
}

fn worlds(runs: &[&Run]) -> Vec<String> {
    let mut lines = vec![format!(
        "\n{:<12}{:>8}{:>8}{:>8}{:>8}{:>18}{:>12}",
        "world", "seeds", "passed", "known", "failed", "simulated hours", "core hours"
    )];
    for of_world in runs.chunk_by(|a, b| a.world() == b.world()) {
        let passed = of_world.iter().filter(|run| run.failure().is_none()).count();
        let known = of_world.iter().filter(|run| run.known_fault().is_some()).count();
        let [simulated, spent] = ["simulated_ms", "wall_ms"]
            .map(|field| of_world.iter().map(|run| run.number(field)).sum::<u64>() as f64 / 3.6e6);
        let (world, seeds) = (of_world[0].world(), of_world.len());
        lines.push(format!(
            "{world:<12}{seeds:>8}{passed:>8}{known:>8}{:>8}{simulated:>18.1}{spent:>12.2}",
            seeds - passed - known
        ));
    }
    lines
}

/// Groups runs by a key, the most frequent first.
fn grouped<'a, K: Ord>(runs: &[&'a Run], key: impl Fn(&'a Run) -> Option<K>) -> Vec<(K, Vec<&'a Run>)> {
    let mut groups = BTreeMap::<K, Vec<&Run>>::new();
    for run in runs {
        key(run).into_iter().for_each(|key| groups.entry(key).or_default().push(run));
    }
    let mut groups = Vec::from_iter(groups);
    groups.sort_by_key(|(_, runs)| std::cmp::Reverse(runs.len()));
    groups
}

fn seeds(runs: &[&Run]) -> String {
    Vec::from_iter(runs.iter().take(SEEDS_SHOWN).map(|run| run.number("seed").to_string())).join(", ")
}

fn failures(runs: &[&Run]) -> Vec<String> {
    let key = |run: &Run| {
        run.0["kind"]
            .as_str()
            .filter(|_| run.known_fault().is_none())
            .map(|kind| (run.world().to_owned(), kind.to_owned()))
    };
    let describe = |((world, _), runs): ((String, String), Vec<&Run>)| {
        let (seed, failure) = (runs[0].number("seed"), runs[0].failure().unwrap_or_default());
        format!(
            "{:>7}  {failure}\n         seeds {}; `cargo xtask sim --world {world} --from {seed} --seeds 1 --shrink`",
            runs.len(),
            seeds(&runs)
        )
    };
    titled("failures", grouped(runs, key).into_iter().map(describe))
}

fn known_faults(runs: &[&Run]) -> Vec<String> {
    let describe =
        |(fault, runs): (&str, Vec<&Run>)| format!("{:>7}  {fault}: seeds {}", runs.len(), seeds(&runs));
    titled("known faults", grouped(runs, Run::known_fault).into_iter().map(describe))
}

fn allowances(runs: &[&Run]) -> Vec<String> {
    let mut uses = BTreeMap::<&str, (u64, usize)>::new();
    for (name, count) in runs.iter().filter_map(|run| run.0["allowances"].as_object()).flatten() {
        let ((sum, runs), count) = (uses.entry(name).or_default(), count.as_u64().unwrap_or(0));
        (*sum, *runs) = (*sum + count, *runs + usize::from(count > 0));
    }
    titled(
        "allowances",
        uses.into_iter().map(|(name, (sum, runs))| format!("{sum:>9}  {name}, in {runs} runs")),
    )
}

fn coverage(runs: &[&Run], probes: &BTreeMap<String, String>) -> Vec<String> {
    let reached: BTreeSet<&str> = runs.iter().flat_map(|run| run.list("probes")).collect();
    let missed = Vec::from_iter(probes.iter().filter(|(place, _)| !reached.contains(place.as_str())));
    let unlisted = missed.iter().filter(|(place, message)| explanation(place, message).is_none());
    let mut lines = titled(
        "probes that no seed has reached, and that `probes.txt` does not list",
        unlisted.map(|(place, message)| format!("    {place}: {message}")),
    );
    let [tested, excused] = ["test:", "reason:"].map(|kind| {
        let explanations = missed.iter().filter_map(|(place, message)| explanation(place, message));
        explanations.filter(|it| it.starts_with(kind)).count()
    });
    lines.push(format!(
        "the seeds have reached {} of {} probes; {tested} others have a crate test, and {excused} a reason",
        probes.len() - missed.len(),
        probes.len()
    ));
    let mut pairs = BTreeMap::<[&str; 2], usize>::new();
    for features in runs.iter().map(|run| Vec::from_iter(run.list("features"))) {
        for (at, first) in features.iter().enumerate() {
            features[at + 1..].iter().for_each(|second| *pairs.entry([first, second]).or_default() += 1);
        }
    }
    if let Some(([first, second], count)) = pairs.iter().min_by_key(|(_, count)| **count) {
        lines.push(format!(
            "{} pairs of main features have run; the rarest, {first} with {second}, in {count} seeds",
            pairs.len()
        ));
    }
    lines
}

/// Returns the lines under a title, or nothing if there are none.
fn titled(title: &str, lines: impl Iterator<Item = String>) -> Vec<String> {
    let lines = Vec::from_iter(lines);
    if lines.is_empty() { lines } else { [vec![format!("\n{title}:")], lines].concat() }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn report_groups_failures_by_message_and_counts_hours_and_probes() {
        let run = |seed, failure: Option<&str>| {
            let kind = failure.map(|_| "offset # is lost");
            Run(
                json!({ "world": "combined", "seed": seed, "failure": failure, "kind": kind, "simulated_ms": 1_800_000, "probes": ["a.rs:1"] }),
            )
        };
        let runs = [run(1, Some("offset 3 is lost")), run(2, None), run(3, Some("offset 9 is lost"))];
        let runs = Vec::from_iter(&runs);
        assert!(failures(&runs)[1].starts_with("      2  offset 3 is lost\n         seeds 1, 3;"));
        assert_eq!(
            Vec::from_iter(worlds(&runs)[1].split_whitespace()),
            ["combined", "3", "1", "0", "2", "1.5", "0.00"]
        );
        let probes = ["a.rs:1", "a.rs:2"].map(|place| (place.to_owned(), "text".to_owned())).into();
        assert_eq!(
            coverage(&runs, &probes)[1..],
            [
                "    a.rs:2: text",
                "the seeds have reached 1 of 2 probes; 0 others have a crate test, and 0 a reason"
            ]
        );
    }
}
