//! Share consumers that work through numbered records on their own threads, and the ledger of their deliveries.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::mpsc::{self, Receiver, Sender, TryRecvError};
use std::sync::{Arc, Mutex, MutexGuard};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, anyhow, bail, ensure};
use ottla_client::Acknowledgement::{self, Accept, Reject, Release};

use super::consumer::{Confirmations, Delivery, ShareClient, ShareConsumer};
use super::queue::Queue;
use crate::transactions::observer::eventually;

/// The default of `share.delivery.count.limit`.
const DELIVERY_LIMIT: i16 = 5;
const MAX_POLL_RECORDS: usize = 100;

/// A partition and an offset.
type Position = (i32, i64);

/// Returns how a member acknowledges a delivery of the record with this number.
fn acknowledgement(number: usize, delivery_count: i16) -> Acknowledgement {
    match number % 100 {
        99 => Release,
        7 | 47 | 87 => Reject,
        rest if rest % 10 == 3 && delivery_count == 1 => Release,
        _ => Accept,
    }
}

/// Members of one share group. They stop on drop.
pub struct Workload {
    group: &'static str,
    ledger: Arc<Mutex<Ledger>>,
    /// The thread of each member, which stops when its sender is dropped.
    members: BTreeMap<&'static str, (Sender<()>, JoinHandle<()>)>,
}

impl Workload {
    pub fn new(queue: &Queue<'_>) -> Result<Workload> {
        // Records whose acknowledgement has failed stay locked for this long.
        queue.configure("share.record.lock.duration.ms", "8000")?;
        Ok(Workload { group: queue.name, ledger: Arc::default(), members: BTreeMap::new() })
    }

    /// Adds a member whose `client.id` is `name`.
    pub fn join(&mut self, name: &'static str, client: &ShareClient, acquire_mode: &str) -> Result<()> {
        let max = MAX_POLL_RECORDS.to_string();
        let configs = [("client.id", name), ("share.acquire.mode", acquire_mode), ("max.poll.records", &max)];
        let consumer = client.subscribe(self.group, &configs)?;
        let ((stop, stopped), ledger) = (mpsc::channel(), Arc::clone(&self.ledger));
        let thread = thread::spawn(move || {
            if let Err(error) = consume(name, consumer, &ledger, &stopped) {
                lock(&ledger).failure.get_or_insert(format!("member {name}: {error:#}"));
            }
        });
        self.members.insert(name, (stop, thread));
        Ok(())
    }

    pub fn members(&self) -> usize {
        self.members.len()
    }

    /// Closes a member.
    pub fn leave(&mut self, name: &str) -> Result<()> {
        let (stop, thread) = self.members.remove(name).with_context(|| format!("unknown member {name}"))?;
        drop(stop);
        thread.join().map_err(|_| anyhow!("member {name} panicked"))?;
        lock(&self.ledger).check()
    }

    /// Waits until every member has had further acknowledgements confirmed, and so has every partition.
    pub fn await_progress(&self) -> Result<()> {
        let begun = Instant::now();
        self.await_that(|ledger| {
            let is_late = |time: Option<&Instant>| time.is_none_or(|time| *time < begun);
            let idle: Vec<_> =
                self.members.keys().filter(|name| is_late(ledger.members.get(*name))).collect();
            ensure!(idle.is_empty(), "the members {idle:?} make no progress: {ledger}");
            let stuck: Vec<_> = ledger.partitions.iter().filter(|(_, time)| **time < begun).collect();
            ensure!(stuck.is_empty(), "the partitions {stuck:?} make no progress: {ledger}");
            Ok(())
        })
    }

    /// Waits until `check` succeeds, but not after a member has failed.
    fn await_that(&self, check: impl Fn(&Ledger) -> Result<()>) -> Result<()> {
        eventually(|| {
            let ledger = lock(&self.ledger);
            if ledger.failure.is_some() { Ok(()) } else { check(&ledger) }
        })?;
        lock(&self.ledger).check()
    }

    /// Waits until the lag is 0, closes the members, and checks that they have decided on each of the numbers `0..fed`.
    pub fn finish(mut self, queue: &Queue<'_>, fed: usize) -> Result<Ledger> {
        self.await_that(|ledger| {
            ensure!(ledger.records.len() >= fed, "not all of {fed} records were delivered: {ledger}");
            Ok(())
        })?;
        let partitions = lock(&self.ledger).partitions.len();
        let drained = queue.await_lag(&vec![0; partitions]);
        while let Some(name) = self.members.keys().next().copied() {
            self.leave(name)?;
        }
        let ledger = std::mem::take(&mut *lock(&self.ledger));
        drained.and_then(|()| ledger.audit(fed)).with_context(|| ledger.to_string())?;
        Ok(ledger)
    }
}

fn lock(ledger: &Mutex<Ledger>) -> MutexGuard<'_, Ledger> {
    ledger.lock().expect("ledger lock")
}

/// Polls and acknowledges until the member is stopped. Acknowledgements may fail, but polls may not.
fn consume(
    name: &'static str,
    mut consumer: Box<dyn ShareConsumer>,
    ledger: &Mutex<Ledger>,
    stopped: &Receiver<()>,
) -> Result<()> {
    // A client buffers records, and another member may complete one of them meanwhile if its lock has ended. The
    // records of a poll have arrived after the start of the last poll that emptied the buffer.
    let mut arrived_after = Instant::now();
    while stopped.try_recv() == Err(TryRecvError::Empty) {
        let begun = Instant::now();
        let deliveries = consumer.poll(Duration::from_millis(200))?;
        if !deliveries.is_empty() {
            let acknowledgements = lock(ledger).deliver(&deliveries, arrived_after)?;
            let confirmations = consumer.try_acknowledge(&acknowledgements)?;
            lock(ledger).confirm(name, &deliveries, &acknowledgements, &confirmations);
        }
        if deliveries.len() < MAX_POLL_RECORDS {
            arrived_after = begun;
        }
    }
    consumer.close()
}

/// The history of one record.
#[derive(Debug, Default)]
struct Entry {
    number: usize,
    /// The delivery count of each delivery.
    counts: Vec<i16>,
    /// When its acceptance or rejection was first confirmed.
    completed: Option<Instant>,
}

/// What the members were delivered, and what the brokers have confirmed.
#[derive(Default)]
pub struct Ledger {
    records: BTreeMap<Position, Entry>,
    /// The time of each member's last confirmation.
    members: BTreeMap<&'static str, Instant>,
    /// The time of each partition's last confirmation.
    partitions: BTreeMap<i32, Instant>,
    /// How often acknowledgements have failed with each error.
    errors: BTreeMap<String, usize>,
    /// The first error that has stopped a member.
    failure: Option<String>,
}

impl Ledger {
    /// Adds the records of a poll, and returns their acknowledgements.
    fn deliver(&mut self, deliveries: &[Delivery], arrived_after: Instant) -> Result<Vec<Acknowledgement>> {
        let mut acknowledgements = Vec::new();
        for delivery in deliveries {
            let entry = self.records.entry((delivery.partition, delivery.offset)).or_default();
            ensure!(
                entry.completed.is_none_or(|completed| completed > arrived_after),
                "{delivery:?} arrived after its completion was confirmed: {entry:?}"
            );
            ensure!((1..=DELIVERY_LIMIT).contains(&delivery.count), "{delivery:?} has an impossible count");
            entry.number = delivery.value.parse()?;
            entry.counts.push(delivery.count);
            acknowledgements.push(acknowledgement(entry.number, delivery.count));
        }
        Ok(acknowledgements)
    }

    fn confirm(
        &mut self,
        member: &'static str,
        deliveries: &[Delivery],
        acknowledgements: &[Acknowledgement],
        confirmations: &Confirmations,
    ) {
        let now = Instant::now();
        for (partition, confirmation) in confirmations {
            match confirmation {
                Ok(()) => {
                    self.members.insert(member, now);
                    self.partitions.insert(*partition, now);
                }
                Err(error) => *self.errors.entry(error.clone()).or_default() += 1,
            }
        }
        for (delivery, acknowledgement) in deliveries.iter().zip(acknowledgements) {
            if *acknowledgement != Release && confirmations.get(&delivery.partition) == Some(&Ok(())) {
                let entry = self.records.entry((delivery.partition, delivery.offset)).or_default();
                entry.completed.get_or_insert(now);
            }
        }
    }

    fn check(&self) -> Result<()> {
        match &self.failure {
            Some(failure) => bail!("{failure}"),
            None => Ok(()),
        }
    }

    /// Checks that each number is one record, and that a record that was released at first came back.
    fn audit(&self, fed: usize) -> Result<()> {
        let mut numbers: Vec<usize> = self.records.values().map(|entry| entry.number).collect();
        numbers.sort_unstable();
        ensure!(numbers.into_iter().eq(0..fed), "the delivered records are not the numbers below {fed}");
        for (position, entry) in &self.records {
            let was_redelivered = entry.counts.iter().any(|count| *count > 1);
            ensure!(
                was_redelivered || acknowledgement(entry.number, 1) != Release,
                "the released record {position:?} was not delivered again: {entry:?}"
            );
        }
        Ok(())
    }

    /// Checks that the records that no member accepts have dead letters, and that confirmed acceptances have none.
    pub fn audit_dead_letters(&self, queue: &Queue<'_>) -> Result<()> {
        let mut letters: BTreeSet<Position> = BTreeSet::new();
        for letter in queue.dead_letters()? {
            let header = |name: &str| {
                let header = letter.headers.iter().find(|(key, _)| *key == format!("__dlq.errors.{name}"));
                header.map(|(_, value)| value).with_context(|| format!("{letter:?} lacks the {name}"))
            };
            letters.insert((header("partition")?.parse()?, header("offset")?.parse()?));
        }
        for (position, entry) in &self.records {
            let has_letter = letters.remove(position);
            if acknowledgement(entry.number, DELIVERY_LIMIT) == Accept {
                ensure!(
                    !has_letter || entry.completed.is_none(),
                    "the accepted record {position:?} has a dead letter: {entry:?}"
                );
            } else {
                ensure!(has_letter, "the archived record {position:?} has no dead letter: {entry:?}");
            }
        }
        ensure!(letters.is_empty(), "these dead letters have no record: {letters:?}");
        Ok(())
    }
}

impl fmt::Display for Ledger {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let deliveries: usize = self.records.values().map(|entry| entry.counts.len()).sum();
        let completed = self.records.values().filter(|entry| entry.completed.is_some()).count();
        write!(
            formatter,
            "{} records in {deliveries} deliveries, {completed} confirmed as complete; failed acknowledgements: {:?}",
            self.records.len(),
            self.errors
        )
    }
}
