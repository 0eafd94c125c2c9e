//! Distributes test methods over workers, replaces the workers that end, and stores the outcomes.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::thread;

use anyhow::{Result, ensure};

use super::harness::Harness;
use super::outcome::{Attempt, Method, Status};
use super::store::Store;
use super::worker::{self, Worker};

/// After this many lost methods in a row, the cause is the machine or the harness, and not a test.
const CONSECUTIVE_LOSSES_MAX: usize = 5;
/// The number of methods between two lines of progress.
const PROGRESS_INTERVAL: usize = 100;

/// Runs each method once.
pub fn run(
    harness: &Harness,
    store: &Store,
    methods: &[Method],
    attempt: Attempt,
    workers: usize,
) -> Result<()> {
    let pool = Pool { harness, store, methods, attempt, next_index: AtomicUsize::new(0) };
    thread::scope(|scope| {
        let pool = &pool;
        let threads: Vec<_> = (1..=workers).map(|number| scope.spawn(move || pool.work(number))).collect();
        threads.into_iter().try_for_each(|thread| thread.join().expect("a worker's thread has panicked"))
    })
}

struct Pool<'a> {
    harness: &'a Harness,
    store: &'a Store,
    methods: &'a [Method],
    attempt: Attempt,
    next_index: AtomicUsize,
}

impl Pool<'_> {
    fn work(&self, number: usize) -> Result<()> {
        let (mut idle, mut consecutive_losses) = (None, 0);
        while let Some(method) = self.claim() {
            let mut worker = match idle.take() {
                Some(worker) => worker,
                None => Worker::start(worker::command(self.harness, self.store, self.attempt, number)?)?,
            };
            let outcomes = worker.run(method, self.attempt);
            idle = Some(worker).filter(Worker::is_ready);
            self.store.append(&outcomes)?;
            let is_lost = outcomes.iter().all(|outcome| outcome.status == Status::Lost);
            consecutive_losses = if is_lost { consecutive_losses + 1 } else { 0 };
            ensure!(
                consecutive_losses < CONSECUTIVE_LOSSES_MAX,
                "worker {number} has lost {consecutive_losses} methods in a row; its log is in {}",
                self.store.logs(self.attempt).display()
            );
        }
        Ok(())
    }

    fn claim(&self) -> Option<&Method> {
        let index = self.next_index.fetch_add(1, Ordering::Relaxed);
        let method = self.methods.get(index)?;
        if (index + 1).is_multiple_of(PROGRESS_INTERVAL) {
            println!("started {} of {} methods", index + 1, self.methods.len());
        }
        Some(method)
    }
}
