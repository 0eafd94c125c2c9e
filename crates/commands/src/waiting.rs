//! Tells the user what a command is waiting for and why, and when it continues.
//!
//! A thread polls the command's client, so no command has to report its own waits, and one that blocks is covered too.

use std::sync::mpsc::{self, RecvTimeoutError};
use std::sync::{Mutex, MutexGuard, Once, PoisonError};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use ottla_client::blocking::block_on;
use ottla_client::{Client, ClientConfig, Wait};
use ottla_timers::Timer;

use crate::print::{self, Remarks, labelled};
use crate::{diagnosis, interrupt};

const TICK: Duration = Duration::from_millis(100);
/// After this time the cluster's health is checked, so that the cause is known within three seconds.
const DIAGNOSE_AFTER: Duration = Duration::from_millis(700);
const REPORT_AFTER: Duration = Duration::from_secs(2);
/// The shortest time between two reports of one stall, and between two health checks.
const REPEAT_AFTER: Duration = Duration::from_secs(10);

static WATCHED: Mutex<Option<Watched>> = Mutex::new(None);

struct Watched {
    client: Client,
    config: ClientConfig,
    stall: Option<Stall>,
    diagnosed_at: Option<Instant>,
}

/// A period in which the client always has an operation that is older than [`DIAGNOSE_AFTER`].
struct Stall {
    since: Instant,
    /// The last report without its duration, and when it was printed.
    reported: Option<(String, Instant)>,
    diagnosis: Option<JoinHandle<Vec<String>>>,
    problems: Vec<String>,
    has_noted_signal: bool,
}

fn watched() -> MutexGuard<'static, Option<Watched>> {
    WATCHED.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Watches this client instead of the previous one. `config` is the one from which it was created.
pub fn watch(client: &Client, config: &ClientConfig) {
    static THREAD: Once = Once::new();
    if !print::shows(Remarks::All) {
        return;
    }
    *watched() =
        Some(Watched { client: client.clone(), config: config.clone(), stall: None, diagnosed_at: None });
    THREAD.call_once(|| {
        thread::spawn(|| {
            loop {
                // tidy: thread::sleep, because a wait becomes long without any event.
                thread::sleep(TICK);
                if let Some(watched) = &mut *watched() {
                    watched.tick();
                }
            }
        });
    });
}

/// Stops watching. After a success, also ends a reported wait.
pub fn stop<T, E>(outcome: &Result<T, E>) {
    if let Some(stall) = watched().take().and_then(|watched| watched.stall)
        && outcome.is_ok()
    {
        stall.end();
    }
}

/// Runs blocking work that uses no Kafka client, and reports it as `what` if it takes long.
pub fn during<T>(what: &str, work: impl FnOnce() -> T) -> T {
    thread::scope(|scope| {
        let _running = report_if_slow(scope, what);
        work()
    })
}

/// Reports `what` unless the returned sender is dropped within [`REPORT_AFTER`].
fn report_if_slow<'a>(scope: &'a thread::Scope<'a, '_>, what: &'a str) -> mpsc::Sender<()> {
    let (running, ended) = mpsc::channel();
    scope.spawn(move || {
        if ended.recv_timeout(REPORT_AFTER) == Err(RecvTimeoutError::Timeout) {
            labelled("waiting", format_args!("{what} has taken {} s", seconds(REPORT_AFTER)));
        }
    });
    running
}

impl Watched {
    fn tick(&mut self) {
        let waits = self.client.waits();
        let Some(oldest) = waits.first().filter(|oldest| oldest.elapsed >= DIAGNOSE_AFTER) else {
            if let Some(stall) = self.stall.take() {
                stall.end();
            }
            return;
        };
        let stall = self.stall.get_or_insert_with(|| Stall {
            since: Instant::now().checked_sub(oldest.elapsed).unwrap_or_else(Instant::now),
            reported: None,
            diagnosis: None,
            problems: Vec::new(),
            has_noted_signal: false,
        });
        // Without metadata there is nothing to check.
        if stall.diagnosis.is_none()
            && self.diagnosed_at.is_none_or(|at| at.elapsed() >= REPEAT_AFTER)
            && !self.client.metadata().brokers.is_empty()
        {
            let config = self.config.clone();
            stall.diagnosis = Some(thread::spawn(move || block_on(diagnosis::problems(&config))));
            self.diagnosed_at = Some(Instant::now());
        }
        if oldest.elapsed >= Timer::WaitReport.or(REPORT_AFTER) {
            stall.report(oldest, &waits);
        }
        if let Some(diagnosis) = stall.diagnosis.take_if(|thread| thread.is_finished()) {
            let problems = diagnosis.join().unwrap_or_default();
            problems.iter().filter(|line| !stall.problems.contains(line)).for_each(|line| note!("{line}"));
            stall.problems = problems;
        }
    }
}

impl Stall {
    fn report(&mut self, oldest: &Wait, all: &[Wait]) {
        // An operation without a failure of its own is often blocked by one that has one.
        let failure = all.iter().find_map(|wait| wait.last.as_ref());
        let cause = failure.map_or(String::new(), |failure| format!("; last failure: {failure}"));
        let report = format!("{}{cause}", oldest.what);
        if self.reported.as_ref().is_none_or(|(last, at)| *last != report && at.elapsed() >= REPEAT_AFTER) {
            labelled(
                "waiting",
                format_args!("{} has taken {} s{cause}", oldest.what, seconds(oldest.elapsed)),
            );
            self.reported = Some((report, Instant::now()));
        }
        if interrupt::received().is_some() && !std::mem::replace(&mut self.has_noted_signal, true) {
            note!("finishing the pending work before stopping; a second signal exits at once");
        }
    }

    fn end(self) {
        if self.reported.is_some() {
            note!("no longer waiting, after {} s", seconds(self.since.elapsed()));
        }
    }
}

fn seconds(duration: Duration) -> f64 {
    duration.as_secs_f64().round()
}
