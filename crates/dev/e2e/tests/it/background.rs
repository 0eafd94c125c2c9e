//! Decides which tests of an unfiltered run overlap, and runs them.
//!
//! The standard tier mostly waits for nodes and clients, so it runs three suites at once. The full tier has loads that
//! need the cores, so it runs only a few waiting tests beside the others.

use std::panic::catch_unwind;
use std::sync::{Arc, Mutex, mpsc};
use std::thread;

use libtest_mimic::Trial;
use ottla_e2e::{artifacts, tier};

use crate::{Test, needs, sections, timed};

const STANDARD_THREADS: usize = 3;
/// The tests of the standard tier that use the node of `ottla_e2e::world`.
const WITH_SHARED_NODE: &[&str] =
    &["harness::*", "commands::*", "clients::*", "clients_suite::*", "readme::*", "hostile::mutations"];
/// The test that compares latencies, and therefore runs after all others.
const ALONE: &str = "hostile::crowd";
/// The tests of the full tier that mostly wait, and use no shared node.
const WAITING: &[&str] = &[
    "clients_suite::kills_ottla",
    "clients_suite::cuts_ottla",
    "faults::nemesis",
    "faults::controllers_apart",
    "intruders::three_nodes",
];

/// Returns the queue of a test that runs in the background. The tests of one queue run one after the other.
pub fn queue_of(test: &str) -> Option<&str> {
    if tier::is_full() {
        WAITING.contains(&test).then_some("waiting")
    } else if WITH_SHARED_NODE.iter().any(|pattern| needs::matches(pattern, test)) {
        Some("shared node")
    } else {
        test.split("::").next().filter(|_| test != ALONE)
    }
}

/// Starts the tests on other threads, and returns trials that wait for their outcomes.
pub fn start(tests: Vec<(String, Test)>) -> Vec<Trial> {
    let (mut trials, mut queues) = (Vec::new(), Vec::<(Option<String>, Vec<_>)>::new());
    for (name, test) in tests {
        let ((finished, outcome), queue) = (mpsc::channel(), queue_of(&name).map(str::to_owned));
        trials.push(Trial::test(name.clone(), move || outcome.recv()?));
        let run = move || {
            let outcome =
                catch_unwind(|| timed(&name, test)).unwrap_or_else(|_| Err("the test panicked".into()));
            let _ = finished.send(outcome.map_err(Into::into));
        };
        match queues.iter_mut().find(|(known, _)| *known == queue) {
            Some((_, runs)) => runs.push(run),
            None => queues.push((queue, vec![run])),
        }
    }
    let queues = Arc::new(Mutex::new(queues.into_iter()));
    for _ in 0..if tier::is_full() { 1 } else { STANDARD_THREADS } {
        let queues = Arc::clone(&queues);
        thread::spawn(move || {
            if tier::is_full() && sections::is_selected("clients::librdkafka_rust") {
                // On a thread of its own, because it lowers the priority of its thread.
                let _ = thread::spawn(artifacts::prepare).join();
            }
            let next = || queues.lock().expect("no test runs under the lock").next();
            std::iter::from_fn(next).flat_map(|(_, runs)| runs).for_each(|run| run());
        });
    }
    trials
}
