//! Judges the outcomes of a run against the list of exceptions, without any I/O.
//!
//! A test that no entry covers must pass, at the latest when it is repeated. No entry covers a panic, a lost worker or
//! a method without an outcome. A whole run of Ottla also fails if an entry covers nothing, or if too few tests pass.

use std::collections::BTreeMap;
use std::fmt;

use super::exceptions::{Entry, Exceptions, Kind};
use super::outcome::{Attempt, ClusterType, Method, Outcome, Status, WHOLE_METHOD};
use super::store::Plan;

/// The judgement of a run. The counts are numbers of tests, except where they name methods.
#[derive(Debug, Default)]
pub struct Verdict {
    /// Does not include the racy tests, so that it does not vary between runs.
    passed: usize,
    different: usize,
    racy: usize,
    not_applicable: usize,
    skipped_methods: usize,
    /// The tests that failed at first and passed when they were repeated.
    repeated: Vec<String>,
    /// The tests that neither pass nor are covered by an entry.
    failures: Vec<String>,
    /// The ways in which the list does not describe the run.
    list_problems: Vec<String>,
}

/// The entries that apply to a run.
struct Rules<'a>(Vec<&'a Entry>);

/// Returns the methods that still need this attempt.
pub fn pending(plan: &Plan, outcomes: &[Outcome], exceptions: &Exceptions, attempt: Attempt) -> Vec<Method> {
    let (rules, by_method) = (Rules::of(plan, exceptions), by_method(outcomes));
    let is_pending = |method: &&Method| {
        let outcomes = by_method.get(method).map_or(&[][..], Vec::as_slice);
        let is_needed = attempt == Attempt::First
            || outcomes.iter().any(|it| it.status == Status::Failed && rules.covering(it).is_none());
        is_needed && outcomes.iter().all(|it| it.attempt != attempt)
    };
    let running = plan.methods.iter().filter(|method| !exceptions.skips(method, plan.cluster));
    running.filter(is_pending).cloned().collect()
}

impl Verdict {
    pub fn of(plan: &Plan, outcomes: &[Outcome], exceptions: &Exceptions) -> Self {
        let (rules, by_method) = (Rules::of(plan, exceptions), by_method(outcomes));
        let (mut verdict, mut decisive) = (Self::default(), Vec::new());
        for method in &plan.methods {
            if exceptions.skips(method, plan.cluster) {
                verdict.skipped_methods += 1;
            } else if let Some(outcomes) = by_method.get(method) {
                decisive.extend(verdict.merge_attempts(outcomes, &rules));
            } else {
                verdict.failures.push(format!("{} has no result", method.name()));
            }
        }
        decisive.retain(|outcome| outcome.status != Status::OtherCluster);
        decisive.iter().for_each(|outcome| verdict.count(outcome, &rules));
        if plan.is_whole && plan.binary.is_some() {
            verdict.check_entries(plan.cluster, &decisive, &rules);
            verdict.check_minimum(exceptions.passes_min(plan.cluster));
        } else if decisive.is_empty() {
            verdict.list_problems.push("no test of the selection has run".to_owned());
        }
        verdict
    }

    pub fn is_success(&self) -> bool {
        self.failures.is_empty() && self.list_problems.is_empty()
    }

    /// Returns the outcomes that decide one method's tests, and notes those that passed only when repeated.
    fn merge_attempts<'a>(&mut self, outcomes: &[&'a Outcome], rules: &Rules<'_>) -> Vec<&'a Outcome> {
        let (first, second): (Vec<&Outcome>, Vec<&Outcome>) =
            outcomes.iter().partition(|outcome| outcome.attempt == Attempt::First);
        let (fatal, second): (Vec<&Outcome>, Vec<&Outcome>) =
            second.iter().partition(|outcome| matches!(outcome.status, Status::Panicked | Status::Lost));
        let mut decisive = fatal;
        for &outcome in &first {
            if outcome.status != Status::Failed || second.is_empty() {
                decisive.push(outcome);
                continue;
            }
            match second.iter().find(|again| again.invocation == outcome.invocation) {
                Some(again) if again.status == Status::Passed => {
                    self.note_repeated(outcome);
                    decisive.push(again);
                }
                Some(again) if rules.covering(outcome).is_none() => decisive.push(again),
                None if outcome.invocation == WHOLE_METHOD => self.note_repeated(outcome),
                _ => decisive.push(outcome),
            }
        }
        // If a class failed in its setup, its tests have run only in the repetition.
        let is_new = |again: &&Outcome| first.iter().all(|outcome| outcome.invocation != again.invocation);
        decisive.extend(second.into_iter().filter(is_new));
        decisive
    }

    fn note_repeated(&mut self, failure: &Outcome) {
        self.repeated.push(format!("{}, after: {}", failure.test_name(), failure.message));
    }

    fn count(&mut self, outcome: &Outcome, rules: &Rules<'_>) {
        let name = outcome.test_name();
        match rules.covering(outcome).map(|entry| &entry.kind) {
            Some(Kind::Design { .. }) => self.different += 1,
            Some(Kind::Racy) => self.racy += 1,
            Some(Kind::NotApplicable) => self.not_applicable += 1,
            _ if outcome.status != Status::Passed => {
                self.failures.push(format!("{name} {}: {}", outcome.status.name(), outcome.message));
            }
            _ if rules.is_racy(&name) => self.racy += 1,
            _ => self.passed += 1,
        }
    }

    fn check_entries(&mut self, cluster: ClusterType, outcomes: &[&Outcome], rules: &Rules<'_>) {
        let names: Vec<String> = outcomes.iter().map(|outcome| outcome.test_name()).collect();
        for entry in rules.0.iter().filter(|entry| !matches!(entry.kind, Kind::Skipped | Kind::Racy)) {
            // Only a run with separate controllers has every method, and can tell that a test does not exist.
            let is_judged =
                cluster == ClusterType::Separate || names.iter().any(|name| entry.matches_test(name));
            if is_judged && !outcomes.iter().any(|outcome| covers(entry, outcome)) {
                self.list_problems
                    .push(format!("line {} matches no failure: {}", entry.line_number, entry.text));
            }
        }
    }

    fn check_minimum(&mut self, passes_min: usize) {
        if self.passed < passes_min {
            self.list_problems.push(format!("{} tests pass, but the minimum is {passes_min}", self.passed));
        }
    }
}

impl fmt::Display for Verdict {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let sections =
            [("REPEATED", &self.repeated), ("FAILED", &self.failures), ("LIST", &self.list_problems)];
        for (label, lines) in sections {
            lines.iter().try_for_each(|line| writeln!(f, "{label} {line}"))?;
        }
        let Self { passed, different, racy, not_applicable, skipped_methods, .. } = self;
        writeln!(f, "{passed} tests pass, {} fail, {different} differ by design", self.failures.len())?;
        writeln!(
            f,
            "{racy} are racy, {not_applicable} are not applicable, {skipped_methods} methods are skipped"
        )?;
        writeln!(f, "{} passed only when repeated", self.repeated.len())
    }
}

impl<'a> Rules<'a> {
    /// Leaves out Ottla's differences if the nodes are Apache Kafka's.
    fn of(plan: &Plan, exceptions: &'a Exceptions) -> Self {
        let applies = |entry: &&Entry| plan.binary.is_some() || !matches!(entry.kind, Kind::Design { .. });
        Self(exceptions.for_cluster(plan.cluster).filter(applies).collect())
    }

    /// Returns the first entry that covers a test which has not passed.
    fn covering(&self, outcome: &Outcome) -> Option<&'a Entry> {
        self.0.iter().copied().find(|entry| covers(entry, outcome))
    }

    fn is_racy(&self, test: &str) -> bool {
        self.0.iter().any(|entry| entry.kind == Kind::Racy && entry.matches_test(test))
    }
}

fn covers(entry: &Entry, outcome: &Outcome) -> bool {
    let fits_kind = match outcome.status {
        Status::Failed => entry.kind != Kind::Skipped,
        Status::Unsupported => entry.kind == Kind::NotApplicable,
        Status::Passed | Status::Panicked | Status::Lost | Status::OtherCluster => false,
    };
    fits_kind && entry.matches_test(&outcome.test_name()) && entry.matches_message(&outcome.message)
}

fn by_method(outcomes: &[Outcome]) -> BTreeMap<&Method, Vec<&Outcome>> {
    let mut grouped = BTreeMap::<_, Vec<_>>::new();
    for outcome in outcomes {
        grouped.entry(&outcome.method).or_default().push(outcome);
    }
    grouped
}

#[cfg(test)]
mod tests {
    use super::*;

    const DESIGN: &str = "different by design: why\nrow: Topic\ntest: A#b";
    const NOT_APPLICABLE: &str = "not applicable: why\ntest: A#b";
    const RACY: &str = "racy: why\ntest: A#b";
    const SKIPPED: &str = "skipped: why\ntest: A#b";

    /// Returns a whole run of Ottla with the methods `A#a` and `A#b`.
    fn plan() -> Plan {
        let methods = ["A#a()", "A#b()"].map(|it| Method(it.to_owned())).into();
        Plan { binary: Some("ottla".into()), cluster: ClusterType::Separate, is_whole: true, methods }
    }

    fn list(entries: &str) -> Exceptions {
        Exceptions::parse(&format!("minimum separate: 1\nminimum combined: 0\n\n{entries}")).unwrap()
    }

    /// Returns a pass of `A#a`, and outcomes of `A#b` from their attempt, invocation and status.
    fn outcomes(of_b: &[&str]) -> Vec<Outcome> {
        let of_b = of_b.iter().map(|fields| format!("A#b() {fields} 0 timeout"));
        let lines = std::iter::once("A#a() 1 1 passed 0 ".to_owned()).chain(of_b);
        lines.map(|line| Outcome::parse_stored(&line.replace(' ', "\t")).unwrap()).collect()
    }

    fn judge(entries: &str, of_b: &[&str]) -> Verdict {
        Verdict::of(&plan(), &outcomes(of_b), &list(entries))
    }

    #[test]
    fn unlisted_test_must_pass() {
        assert!(judge("", &["1 1 passed", "1 2 other-cluster"]).is_success());
        for outcome in ["1 1 failed", "1 1 unsupported", "1 1 panicked", "1 0 lost"] {
            assert_eq!(judge("", &[outcome]).failures.len(), 1, "{outcome}");
        }
    }

    #[test]
    fn method_without_a_result_fails_unless_it_is_skipped() {
        assert_eq!(judge(NOT_APPLICABLE, &[]).failures, ["A#b has no result"]);
        assert!(judge(SKIPPED, &[]).is_success());
    }

    #[test]
    fn entry_covers_a_failure_only_if_its_message_matches() {
        for entry in [DESIGN, NOT_APPLICABLE, RACY] {
            assert!(judge(&format!("{entry} => timeout"), &["1 1 failed"]).is_success(), "{entry}");
            assert_eq!(judge(&format!("{entry} => other"), &["1 1 failed"]).failures.len(), 1, "{entry}");
        }
    }

    #[test]
    fn unsupported_test_needs_an_entry_that_calls_it_not_applicable() {
        let failures =
            [NOT_APPLICABLE, DESIGN, RACY].map(|it| judge(it, &["1 1 unsupported"]).failures.len());
        assert_eq!(failures, [0, 1, 1]);
    }

    #[test]
    fn panic_or_lost_worker_fails_despite_an_entry_or_a_repetition() {
        for entry in [DESIGN, NOT_APPLICABLE, RACY] {
            for of_b in [
                &["1 1 panicked", "2 1 passed"][..],
                &["1 0 lost", "2 1 passed"],
                &["1 1 failed", "2 1 panicked"],
                &["1 1 failed", "2 1 passed", "2 0 lost"],
            ] {
                assert_eq!(judge(entry, of_b).failures.len(), 1, "{entry} {of_b:?}");
            }
        }
    }

    #[test]
    fn whole_run_fails_if_an_entry_matches_no_failure_unless_it_is_skipped_or_racy() {
        let successes =
            [DESIGN, NOT_APPLICABLE, RACY, SKIPPED].map(|it| judge(it, &["1 1 passed"]).is_success());
        assert_eq!(successes, [false, false, true, true]);
    }

    #[test]
    fn combined_run_judges_only_the_entries_whose_tests_it_has() {
        let combined = Plan { cluster: ClusterType::Combined, ..plan() };
        let is_success = |plan, of_b| Verdict::of(plan, &outcomes(&[of_b]), &list(DESIGN)).is_success();
        assert!(is_success(&combined, "1 1 other-cluster"));
        assert!(!is_success(&combined, "1 1 passed"));
        assert!(!is_success(&plan(), "1 1 other-cluster"));
    }

    #[test]
    fn whole_run_fails_below_the_minimum_which_racy_passes_do_not_reach() {
        let verdict = judge("racy: why\ntest: A#", &["1 1 passed"]);
        assert_eq!(verdict.list_problems, ["0 tests pass, but the minimum is 1"]);
    }

    #[test]
    fn selection_ignores_unused_entries_and_the_minimum_but_must_run_a_test() {
        let (selection, outcomes) = (Plan { is_whole: false, ..plan() }, outcomes(&["1 1 passed"]));
        let is_success = |entries: &str| Verdict::of(&selection, &outcomes, &list(entries)).is_success();
        assert!(is_success(&format!("{DESIGN}\n\nracy: why\ntest: A#")));
        assert!(!is_success("skipped: why\ntest: A#"));
    }

    #[test]
    fn difference_by_design_does_not_cover_a_failure_of_apache_kafka() {
        let apache = Plan { binary: None, ..plan() };
        assert!(!Verdict::of(&apache, &outcomes(&["1 1 failed"]), &list(DESIGN)).is_success());
    }

    #[test]
    fn report_names_each_test_that_passed_only_when_repeated() {
        let verdict = judge("", &["1 1 passed", "1 2 failed", "2 1 passed", "2 2 passed"]);
        assert!(verdict.is_success() && verdict.passed == 3, "{verdict}");
        assert!(verdict.to_string().starts_with("REPEATED A#b[2], after: timeout\n3 tests"), "{verdict}");
        assert!(!judge("", &["1 1 failed", "2 1 failed"]).is_success());
    }

    #[test]
    fn repetition_decides_the_tests_of_a_class_that_failed_in_its_setup() {
        let verdict = judge("", &["1 0 failed", "2 1 passed", "2 2 failed"]);
        assert_eq!((verdict.passed, verdict.repeated.len(), verdict.failures.len()), (2, 1, 1));
    }

    #[test]
    fn only_a_method_with_an_unlisted_failure_is_repeated_and_only_once() {
        let count = |entries, of_b, attempt| pending(&plan(), &outcomes(of_b), &list(entries), attempt).len();
        assert_eq!(count("", &[], Attempt::First), 1);
        assert_eq!(count(SKIPPED, &[], Attempt::First), 0);
        assert_eq!(count("", &["1 1 failed"], Attempt::Second), 1);
        assert_eq!(count(DESIGN, &["1 1 failed"], Attempt::Second), 0);
        assert_eq!(count("", &["1 1 unsupported"], Attempt::Second), 0);
        assert_eq!(count("", &["1 1 failed", "2 1 failed"], Attempt::Second), 0);
    }
}
