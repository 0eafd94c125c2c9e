//! What the threads of the workloads share: their pace, their progress and the first failure.

use std::collections::BTreeMap;
use std::fmt::{self, Write as _};
use std::sync::{Arc, Condvar, Mutex, MutexGuard};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use anyhow::{Result, anyhow, bail, ensure};
use ottla_client::ClientConfig;

/// The partitions of every topic.
pub const PARTITIONS: i32 = 3;
/// How long a workload may make no progress in a partition. A member that cannot leave its group because of a kill
/// keeps its partitions for a session timeout of 45 seconds.
pub const STALL_MAX: Duration = Duration::from_secs(150);
/// The pause between two rounds of a thread.
const TICK: Duration = Duration::from_secs(1);
/// How long the second member of each group stays before another one replaces it.
const VISIT: Duration = Duration::from_secs(25);

/// A kind of load. Its progress is a number of records, unless it says otherwise.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub enum Workload {
    /// Records of the feeder that were acknowledged.
    Produced,
    /// Records whose offsets a classic group has committed.
    Classic,
    /// Records whose offsets a consumer group has committed.
    Consumer,
    /// Records whose offsets a streams group has committed.
    Streams,
    /// Records that a share group has accepted, up to the first that it has not.
    Share,
    /// Copies that a `read_committed` consumer has read.
    Transactions,
    /// Copies that were written and then aborted on purpose.
    Aborted,
    /// Records that compaction has removed.
    Compacted,
    /// Records that retention has deleted.
    Expired,
    /// Records of a tiered topic that retention has deleted.
    Tiered,
    /// Records that a consumer has read long after they were written.
    Reread,
    /// Records that a consumer has read from the mirror's destination.
    Mirrored,
    /// Invalid records that schema validation has rejected.
    Rejected,
    /// Uneven assignments that the balancer has corrected.
    Balanced,
    /// Topics that were deleted after some of their segments were tiered.
    Deleted,
    /// Records of an fsync topic with one replica that were acknowledged, or read.
    Synced,
    /// Records that a consumer has read from a delayed topic.
    Delayed,
    /// Like [`Self::Share`], with a back-off.
    Retried,
    /// Offsets that were committed to an Iceberg table.
    Tables,
    /// Like [`Self::Share`], in key order.
    Ordered,
    /// Records whose offsets a group has committed, between the resets that move it back.
    Rewound,
    /// Resets of a running group.
    Resets,
}

impl Workload {
    /// Returns three groups. Their consecutive names give each partition of an internal topic one of them.
    pub fn groups(self) -> impl Iterator<Item = Group> {
        (0..3).map(move |number| Group { workload: self, number })
    }

    /// Returns the only instance of a workload without groups.
    pub fn alone(self) -> Group {
        Group { workload: self, number: 0 }
    }

    fn reads_every_event(self) -> bool {
        use Workload::*;
        matches!(
            self,
            Classic
                | Consumer
                | Streams
                | Share
                | Transactions
                | Reread
                | Mirrored
                | Synced
                | Delayed
                | Retried
                | Ordered
                | Rewound
        )
    }
}

/// An instance of a workload. It is displayed as its group id.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub struct Group {
    pub workload: Workload,
    pub number: u8,
}

impl fmt::Display for Group {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{}-{}", format!("{:?}", self.workload).to_lowercase(), self.number)
    }
}

#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Phase {
    Paced,
    /// The threads do not pause.
    Rushing,
    /// The feeder stops, and the other workloads catch up.
    Draining,
    Stopped,
}

/// The state of a running soak.
pub struct Run {
    config: ClientConfig,
    phase: Mutex<Phase>,
    phase_changed: Condvar,
    progress: Mutex<Progress>,
    failure: Mutex<Option<String>>,
    threads: Mutex<Vec<JoinHandle<()>>>,
}

impl Run {
    pub fn new(config: ClientConfig) -> Arc<Run> {
        Arc::new(Run {
            config,
            phase: Mutex::new(Phase::Paced),
            phase_changed: Condvar::new(),
            progress: Mutex::default(),
            failure: Mutex::default(),
            threads: Mutex::default(),
        })
    }

    /// Returns the configs that every client needs.
    pub fn config(&self) -> &ClientConfig {
        &self.config
    }

    pub fn config_with(&self, configs: &[(&str, &str)]) -> Result<ClientConfig> {
        Ok(configs.iter().try_fold(self.config.clone(), |config, (name, value)| config.with(name, value))?)
    }

    /// Starts a thread of a group, which has to make progress in every partition. Its error fails the soak.
    pub fn spawn(self: &Arc<Self>, group: Group, work: impl FnOnce(&Run) -> Result<()> + Send + 'static) {
        self.progress().register(group, Instant::now());
        let run = Arc::clone(self);
        lock(&self.threads).push(thread::spawn(move || {
            if let Err(error) = work(&run) {
                lock(&run.failure).get_or_insert(format!("{group}: {error:#}"));
            }
        }));
    }

    /// Starts two members of a group: one that stays, and one that is replaced regularly. `member` runs one for as long
    /// as its second argument returns true.
    pub fn spawn_members(
        self: &Arc<Self>,
        group: Group,
        member: impl Fn(&Run, &dyn Fn() -> bool) -> Result<()> + Send + Sync + 'static,
    ) {
        let resident = Arc::new(member);
        let visitor = Arc::clone(&resident);
        self.spawn(group, move |run| resident(run, &|| run.pace()));
        self.spawn(group, move |run| {
            while run.pace() {
                let joined = Instant::now();
                visitor(run, &|| run.pace() && joined.elapsed() < VISIT)?;
            }
            Ok(())
        });
    }

    pub fn phase(&self) -> Phase {
        *lock(&self.phase)
    }

    pub fn enter(&self, phase: Phase) {
        *lock(&self.phase) = phase;
        self.phase_changed.notify_all();
    }

    /// Waits until `time` has passed or the phase changes.
    pub fn wait(&self, time: Duration) {
        drop(self.phase_changed.wait_timeout(lock(&self.phase), time));
    }

    /// Waits until the caller's next round is due, and returns whether the soak still runs.
    pub fn pace(&self) -> bool {
        let is_slow = |phase: &mut Phase| matches!(phase, Phase::Paced | Phase::Draining);
        drop(self.phase_changed.wait_timeout_while(lock(&self.phase), TICK, is_slow));
        self.phase() != Phase::Stopped
    }

    pub fn progress(&self) -> MutexGuard<'_, Progress> {
        lock(&self.progress)
    }

    /// Reports how many records a group has handled in a partition so far.
    pub fn report(&self, group: Group, partition: i32, records: i64) {
        self.progress().advance(group, partition, records, Instant::now());
    }

    /// Reports a count that applies to all partitions.
    pub fn report_all(&self, group: Group, count: i64) {
        (0..PARTITIONS).for_each(|partition| self.report(group, partition, count));
    }

    /// Counts an error that a kill or a rebalance can cause, and returns `None` for it. Any other error is returned.
    pub fn tolerate<T>(&self, result: ottla_client::Result<T>) -> Result<Option<T>> {
        match result {
            Err(error) if error.is_retriable() || error.is_abortable() => {
                self.progress().count_error(&error);
                Ok(None)
            }
            result => Ok(Some(result?)),
        }
    }

    pub fn check_failure(&self) -> Result<()> {
        lock(&self.failure).as_ref().map_or(Ok(()), |failure| bail!("{failure}"))
    }

    /// Fails if a thread has failed or a workload has stalled.
    pub fn check(&self) -> Result<()> {
        self.check_failure()?;
        self.progress().check_stalls(Instant::now())
    }

    /// Stops all threads, and returns the first failure.
    pub fn finish(&self) -> Result<()> {
        self.enter(Phase::Stopped);
        for thread in std::mem::take(&mut *lock(&self.threads)) {
            thread.join().map_err(|_| anyhow!("a workload panicked"))?;
        }
        self.check_failure()
    }
}

pub fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().expect("a workload panicked")
}

/// The progress of one group in one partition.
struct Counter {
    records: i64,
    advanced: Instant,
    stall_max: Duration,
}

/// The progress of all workloads.
#[derive(Default)]
pub struct Progress {
    counters: BTreeMap<(Group, i32), Counter>,
    /// Whether the feeder has stopped, so that its counters are final.
    pub is_fed: bool,
    /// The threads that may still reset a group.
    pub operators: u8,
    /// How often each tolerated error has occurred.
    errors: BTreeMap<String, u64>,
}

impl Progress {
    pub fn register(&mut self, group: Group, now: Instant) {
        for partition in 0..PARTITIONS {
            let counter = Counter { records: 0, advanced: now, stall_max: Duration::ZERO };
            self.counters.entry((group, partition)).or_insert(counter);
        }
    }

    pub fn advance(&mut self, group: Group, partition: i32, records: i64, now: Instant) {
        let counter = self.counters.get_mut(&(group, partition)).expect("the group is registered");
        if records > counter.records {
            let stall_max = counter.stall_max.max(now - counter.advanced);
            *counter = Counter { records, advanced: now, stall_max };
        }
    }

    pub fn count_error(&mut self, error: &ottla_client::Error) {
        let name = error.code().map_or("disconnected or timed out".into(), |code| format!("{code:?}"));
        *self.errors.entry(name).or_default() += 1;
    }

    pub fn check_stalls(&self, now: Instant) -> Result<()> {
        for ((group, partition), Counter { records, advanced, .. }) in &self.counters {
            ensure!(
                now - *advanced <= STALL_MAX,
                "{group} has stayed at {records} records in partition {partition} for more than {STALL_MAX:?}"
            );
        }
        Ok(())
    }

    /// Fails unless every workload has advanced in every partition after `time`.
    pub fn check_advanced_since(&self, time: Instant) -> Result<()> {
        for ((group, partition), Counter { records, advanced, .. }) in &self.counters {
            ensure!(*advanced > time, "{group} has stayed at {records} records in partition {partition}");
        }
        Ok(())
    }

    /// Returns the number of the feeder's acknowledged records in a partition.
    pub fn produced(&self, partition: i32) -> i64 {
        self.counters.get(&(Workload::Produced.alone(), partition)).map_or(0, |counter| counter.records)
    }

    /// Fails unless every workload has made progress, and those that read the feeder's records have handled all.
    pub fn check_complete(&self) -> Result<()> {
        ensure!(self.is_fed, "the feeder still waits for acknowledgements");
        ensure!(self.operators == 0, "a group has not followed its last reset");
        for ((group, partition), Counter { records, .. }) in &self.counters {
            let produced = self.produced(*partition);
            ensure!(*records > 0, "{group} has made no progress in partition {partition}");
            ensure!(
                *records == produced || !group.workload.reads_every_event(),
                "{group} has {records} of the {produced} acknowledged records of partition {partition}"
            );
        }
        Ok(())
    }

    /// Returns the records and the longest stall of each workload, over its groups and partitions.
    fn by_workload(&self) -> BTreeMap<Workload, (i64, Duration)> {
        let mut workloads = BTreeMap::<_, (i64, Duration)>::new();
        for ((group, _), counter) in &self.counters {
            let (records, stall_max) = workloads.entry(group.workload).or_default();
            *records += counter.records;
            *stall_max = counter.stall_max.max(*stall_max);
        }
        workloads
    }

    /// Returns the records of each workload, in one line.
    pub fn totals(&self) -> String {
        let totals = self.by_workload().into_iter().map(|(name, (records, _))| format!("{name:?} {records}"));
        totals.collect::<Vec<_>>().join(", ").to_lowercase()
    }

    /// Returns a table of the workloads, and the errors that they have recovered from.
    pub fn summary(&self) -> String {
        let mut table = String::from("soak: workload        records  longest stall\n");
        for (workload, (records, stall_max)) in self.by_workload() {
            let name = format!("{workload:?}").to_lowercase();
            let _ = writeln!(table, "soak: {name:<13}{records:>10}{:>13.1} s", stall_max.as_secs_f64());
        }
        format!("{table}soak: errors that the workloads recovered from: {:?}", self.errors)
    }
}
