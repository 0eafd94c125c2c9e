//! `cargo xtask ci`: runs the checks of the standard or the full tier, and reports the time that each took.
//!
//! The prerequisites of all selected parts are checked first. The standard tier stops at the first failure. The full
//! tier takes much longer, so it continues and lists all failures at the end.

mod cargo_users;
mod panics;
mod parts;

use std::collections::BTreeMap;
use std::sync::mpsc;
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Result, anyhow, bail, ensure};

use parts::{PARTS, Part, Section, Tiers};

#[derive(clap::Args, Default)]
pub struct Args {
    /// Run the full tier, which adds live Apache Kafka, clusters with injected faults, planted bugs and more
    #[arg(long)]
    full: bool,
    /// Run only this section of the full tier
    #[arg(value_enum, requires = "full")]
    section: Option<Section>,
    /// Run only these parts, separated by commas
    #[arg(long, value_delimiter = ',', value_name = "PART")]
    only: Vec<String>,
    /// Leave out these parts, separated by commas
    #[arg(long, value_delimiter = ',', value_name = "PART")]
    skip: Vec<String>,
    /// Print the names of the selected parts and run nothing
    #[arg(long)]
    list: bool,
}

/// The result of one part.
struct Outcome {
    name: &'static str,
    time: Duration,
    result: Result<()>,
}

pub fn run(args: &Args) -> Result<()> {
    let parts = select(args)?;
    if args.list {
        parts.iter().for_each(|part| println!("{}", part.name));
        return Ok(());
    }
    check_prerequisites(&parts)?;
    let outcomes = run_parts(&parts, args);
    println!("==> summary");
    for part in tier(args) {
        match outcomes.iter().find(|outcome| outcome.name == part.name) {
            Some(Outcome { name, time, result }) => {
                let verdict = if result.is_ok() { "ok" } else { "FAILED" };
                println!("{name:<20}{verdict:<8}{:>7.1} s", time.as_secs_f64());
            }
            None => println!("{:<20}not run", part.name),
        }
    }
    let failure = |outcome: &Outcome| Some(format!("{}: {:#}", outcome.name, outcome.result.as_ref().err()?));
    let failures: Vec<String> = outcomes.iter().filter_map(failure).collect();
    ensure!(
        failures.is_empty(),
        "these parts failed, and `--only PART` reruns one:\n{}",
        failures.join("\n")
    );
    Ok(())
}

fn tier(args: &Args) -> impl Iterator<Item = &'static Part> + use<> {
    let (full, selected) = (args.full, args.section);
    PARTS.iter().filter(move |part| match part.tiers {
        Tiers::Both(section) | Tiers::Full(section) if full => selected.is_none_or(|it| it == section),
        Tiers::Both(_) | Tiers::Standard => !full,
        Tiers::Full(_) => false,
    })
}

fn select(args: &Args) -> Result<Vec<&'static Part>> {
    let names: Vec<&str> = tier(args).map(|part| part.name).collect();
    if let Some(unknown) = args.only.iter().chain(&args.skip).find(|name| !names.contains(&name.as_str())) {
        bail!("this tier has no part {unknown:?}; its parts are {}", names.join(", "));
    }
    let is_in = |names: &[String], part: &Part| names.iter().any(|name| name == part.name);
    let selected =
        |part: &&Part| (args.only.is_empty() || is_in(&args.only, part)) && !is_in(&args.skip, part);
    Ok(tier(args).filter(selected).collect())
}

/// Fails with everything that is missing, and the parts that need it.
fn check_prerequisites(parts: &[&Part]) -> Result<()> {
    let mut users: BTreeMap<_, Vec<&str>> = BTreeMap::new();
    for part in parts {
        for need in part.needs.concat() {
            users.entry(need).or_default().push(part.name);
        }
    }
    let missing = users.into_iter().filter(|(need, _)| !need.is_met());
    let missing: String =
        missing.map(|(need, parts)| format!("    {}, for {}\n", need.name(), parts.join(", "))).collect();
    ensure!(
        missing.is_empty(),
        "this machine lacks:\n{missing}On Debian, .ci/run with the same options installs the programs. Use --skip to \
         leave out a part."
    );
    Ok(())
}

fn run_parts(parts: &[&Part], args: &Args) -> Vec<Outcome> {
    let (mut outcomes, (finished, received)) = (Vec::<Outcome>::new(), mpsc::channel());
    thread::scope(|scope| {
        for part in parts {
            outcomes.extend(received.try_iter());
            if !args.full && outcomes.iter().any(|outcome| outcome.result.is_err()) {
                break;
            }
            if part.is_background {
                scope.spawn(|| finished.send(run_part(part)));
            } else {
                outcomes.push(run_part(part));
            }
        }
    });
    outcomes.extend(received.try_iter());
    outcomes
}

fn run_part(part: &Part) -> Outcome {
    println!("==> {}", part.name);
    let started = Instant::now();
    let result = std::panic::catch_unwind(part.run).unwrap_or_else(|_| Err(anyhow!("the part panicked")));
    if let Err(error) = &result {
        eprintln!("==> {} failed: {error:#}", part.name);
    }
    Outcome { name: part.name, time: started.elapsed(), result }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::prerequisite::Prerequisite::{Probe, Program};

    const PASSING: Part =
        Part { name: "passing", tiers: Tiers::Standard, needs: &[], is_background: false, run: || Ok(()) };
    const FAILING: Part = Part { name: "failing", run: || bail!("as intended"), ..PASSING };

    fn selected(args: &Args) -> Vec<&'static str> {
        select(args).unwrap().iter().map(|part| part.name).collect()
    }

    #[test]
    fn full_tier_has_every_part_of_the_standard_tier() {
        let (standard, full) =
            (selected(&Args::default()), selected(&Args { full: true, ..Args::default() }));
        assert!(
            standard.iter().all(|name| full.iter().any(|it| it.starts_with(name)))
                && full.len() > standard.len(),
            "{full:?}"
        );
    }

    #[test]
    fn each_part_of_the_full_tier_is_in_one_section() {
        let of = |section| selected(&Args { full: true, section, ..Args::default() });
        let mut sections = [Section::Kafka, Section::Faults, Section::Packages].map(Some).map(of).concat();
        let mut all = of(None);
        sections.sort_unstable();
        all.sort_unstable();
        assert_eq!(sections, all);
    }

    #[test]
    fn only_and_skip_select_parts_and_reject_names_of_another_tier() {
        let only = vec!["tidy".to_owned(), "fuzz".to_owned()];
        let args = Args { full: true, only, skip: vec!["tidy".to_owned()], ..Args::default() };
        assert_eq!(selected(&args), ["fuzz"]);
        assert!(select(&Args { full: false, ..args }).is_err());
    }

    #[test]
    fn only_the_full_tier_continues_after_a_failure() {
        for (full, expected) in [(false, &[false][..]), (true, &[false, true])] {
            let outcomes = run_parts(&[&FAILING, &PASSING], &Args { full, ..Args::default() });
            assert_eq!(outcomes.iter().map(|outcome| outcome.result.is_ok()).collect::<Vec<_>>(), expected);
        }
    }

    #[test]
    fn background_part_overlaps_all_later_parts_and_its_failure_is_reported() {
        static MEETING: std::sync::Barrier = std::sync::Barrier::new(2);
        let run = || {
            MEETING.wait();
            bail!("as intended")
        };
        let (first, last) = (Part { is_background: true, run, ..FAILING }, Part { run, ..FAILING });
        let outcomes = run_parts(&[&first, &PASSING, &last], &Args::default());
        assert_eq!(Vec::from_iter(outcomes.iter().map(|it| it.result.is_ok())), [true, false, false]);
    }

    #[test]
    fn all_missing_prerequisites_are_named() {
        let needs: &[&[_]] =
            &[&[Program("no-such-program"), Probe("present", "true"), Probe("absent", "false")]];
        let error = check_prerequisites(&[&Part { needs, ..PASSING }]).unwrap_err().to_string();
        assert!(
            error.contains("no-such-program, for passing") && error.contains("absent, for passing"),
            "{error}"
        );
        assert!(!error.contains("present"), "{error}");
    }
}
