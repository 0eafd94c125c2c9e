//! The loop of one table. Each step commits if that is due, or else reads one fetch.

use std::ops::ControlFlow::{self, Break, Continue};
use std::sync::Arc;
use std::time::{Duration, Instant};

use ottla_client::consumer::OffsetSpec;
use ottla_model::ErrorCode;
use ottla_tables::{Offsets, table_name};
use ottla_timers::Timer;
use tokio::time::sleep;
use tracing::{debug, error, info, warn};

use crate::cluster::{ByPartition, Topic};
use crate::context::{Context, Until};
use crate::convert::Converter;
use crate::error::{Error, Result};
use crate::open::open;
use crate::reader::{Reader, TICK, distance, end_of};
use crate::system::{Retries, Warned};
use crate::table::Table;
use crate::{last_records, position};

/// How long a topic must be absent from the metadata to count as deleted. A broker's metadata may be behind.
const ABSENCE: Duration = Duration::from_secs(10);
/// The longest pause of a table that has read everything and has given its turn to another.
const REST_MAX: Duration = Duration::from_secs(30);
/// How often expiry runs within `snapshot.retention.ms`. It reads the manifest lists of all snapshots.
const EXPIRIES_PER_RETENTION: u32 = 4;

/// The time after which a table that has stopped tries again.
const STOP_PAUSE: Duration = Duration::from_secs(30);
/// A table without pending rows is reloaded before it gets new rows, if its last reload is older than this.
const FRESH: Duration = Duration::from_millis(500);
/// The shortest time between two reloads of a table that gets no new rows.
const QUIET_RELOAD_MIN: Duration = Duration::from_secs(10);

/// Copies a topic until the run ends.
///
/// After a permanent error, the rows that precede the error are committed if possible, and the table stops. A run with
/// an end then returns the error. Any other run tries again after a pause, because the error may have come from one
/// wrong response.
pub async fn copy(context: &Context, name: &Arc<str>) -> Result<()> {
    let (mut worker, mut table) = (Worker::new(context, name), None);
    loop {
        let stepped = worker.step(&mut table).await;
        if let (Err(Error::Diverged(cause)), Some(table)) = (&stepped, &mut table) {
            table.divergence = Some(cause.clone());
        }
        worker.publish(table.as_ref());
        let cause = match stepped {
            Ok(Continue(())) => {
                worker.note_progress(table.as_ref()).await;
                continue;
            }
            Ok(Break(())) if worker.failure.is_none() => {
                worker.remove_stored_stop(table.as_ref()).await;
                return Ok(());
            }
            Ok(Break(())) => worker.failure.take(),
            Err(error) => worker.handle(error).await,
        };
        let Some(cause) = cause else { continue };
        worker.stop(table.as_ref(), &cause).await;
        if !worker.may_wait() {
            return Err(cause);
        }
        let _ = tokio::time::timeout(stop_pause(), context.shutdown.subscribe().wait_for(|it| *it)).await;
        if matches!(cause, Error::Replaced) {
            table = None;
        }
    }
}

/// The state of a table that has stopped, until it has worked again.
struct Stopped {
    /// The sum of the committed positions at the stop, or -1 if the table was not open. A higher sum shows progress.
    at: i64,
    /// Whether the table has yet to be reloaded in this attempt. An operator may have repaired or adopted it.
    must_reload: bool,
    /// Whether the last attempt has found no table.
    was_dropped: bool,
}

struct Worker<'a> {
    context: &'a Context,
    name: &'a Arc<str>,
    target_lag: Duration,
    reader: Reader,
    converter: Converter<'a>,
    /// The offsets at which [`Until::End`] ends.
    ends: Option<ByPartition>,
    /// The sum of the positions when the table was opened.
    first_positions: Option<i64>,
    must_check_range: bool,
    /// The error of a fetch whose offset was out of range, until the range has been checked.
    out_of_range: Option<Error>,
    last_commit: Instant,
    last_expiry: Option<Instant>,
    rests_until: Instant,
    /// When the metadata last had the topic, or `None` after its absence has been logged.
    last_seen: Option<Instant>,
    /// The error for which the table stops once the rows before it are committed.
    failure: Option<Error>,
    stopped: Option<Stopped>,
    /// Whether this process or an earlier one may have stored a stop in the group.
    may_have_stored_stop: bool,
    /// The table's `committed_ms` when its divergence was last stored in the group.
    divergence_stored_at: Option<i64>,
    /// Whether this process has seen the table.
    has_existed: bool,
    /// Whether the table has committed, or has had nothing to copy.
    has_worked: bool,
    retries: Retries,
    group_warning: Warned,
}

impl<'a> Worker<'a> {
    fn new(context: &'a Context, name: &'a Arc<str>) -> Self {
        Self {
            context,
            name,
            target_lag: context.config.of_topic(name).target_lag,
            reader: Reader::default(),
            converter: Converter::new(context, name),
            ends: None,
            first_positions: None,
            must_check_range: false,
            out_of_range: None,
            last_commit: Instant::now(),
            last_expiry: None,
            rests_until: Instant::now(),
            last_seen: Some(Instant::now()),
            failure: None,
            stopped: None,
            may_have_stored_stop: true,
            divergence_stored_at: None,
            has_existed: false,
            has_worked: false,
            retries: Retries::default(),
            group_warning: Warned::default(),
        }
    }

    async fn step(&mut self, table: &mut Option<Table>) -> Result<ControlFlow<()>> {
        let context = self.context;
        let is_complete =
            table.as_ref().zip(self.ends.as_ref()).is_some_and(|(it, ends)| distance(&it.offsets, ends) == 0);
        let is_ending = is_complete || self.failure.is_some() || *context.shutdown.borrow();
        if is_ending {
            self.reader = Reader::default();
        }
        if let Some(table) = table {
            self.store_divergence(table).await;
        }
        if let (Some(table), Some(stopped)) = (&mut *table, &mut self.stopped)
            && stopped.must_reload
            && !is_ending
        {
            context.interruptible(table.reload()).await?;
            stopped.at = sum(&table.committed);
            stopped.must_reload = false;
        }
        if let Some(table) = table.as_mut().filter(|it| it.has_changes()) {
            // If the topic has been deleted, the pending rows are the only copy of their records.
            let is_topic_deleted = self.last_seen.is_none();
            let is_due = self.last_commit.elapsed() >= self.target_lag;
            if is_ending || table.is_committing() || is_due || is_topic_deleted || self.stopped.is_some() {
                self.commit(table).await?;
            }
            table.relieve().await?;
        }
        if let Some(table) = table {
            self.check_divergence(table).await?;
        }
        let topic = context.cluster.topic(self.name);
        // A commit may have taken over another writer's offsets, and those may belong to another topic.
        if let (Some(table), Ok(Some(topic)), None) = (&table, &topic, &self.failure) {
            table.offsets.source.check(&topic.source)?;
        }
        if is_ending {
            return Ok(Break(()));
        }
        let Some(topic) = topic? else { return self.await_topic().await.map(Continue) };
        self.last_seen = Some(Instant::now());
        match table {
            Some(table) => self.read(table, &topic).await.map(Continue),
            None => {
                *table = context.interruptible(self.open(&topic)).await?;
                Ok(if table.is_none() && context.until == Until::End { Break(()) } else { Continue(()) })
            }
        }
    }

    /// Stores a new divergence in the group. It precedes any call to the catalog, whose outage may outlast the process.
    async fn store_divergence(&mut self, table: &Table) {
        let committed_ms = table.committed.committed_ms;
        let Some(cause) = table.divergence.as_deref().filter(|_| self.divergence_stored_at != committed_ms)
        else {
            return;
        };
        let stored =
            self.context.group.store_stop(self.name, (Some(&table.committed), Some(cause)), cause).await;
        self.may_have_stored_stop = true;
        self.divergence_stored_at = committed_ms.filter(|_| stored.is_ok());
        self.warn_of_group(stored);
    }

    /// Stores a new divergence in the table. Fails if the table has one, unless the worker is already ending.
    async fn check_divergence(&mut self, table: &mut Table) -> Result<()> {
        match table.record_divergence().await {
            Err(error) if error.is_permanent() => {
                warn!(topic = &**self.name, "cannot record the table's stop: {error}")
            }
            recorded => recorded?,
        }
        let is_ending = self.failure.is_some() || *self.context.shutdown.borrow();
        match &table.divergence {
            Some(cause) if !is_ending => Err(Error::Diverged(cause.clone())),
            _ => Ok(()),
        }
    }

    /// Waits out an error that is not permanent. Returns the cause if the table must stop now.
    async fn handle(&mut self, error: Error) -> Option<Error> {
        self.reader = Reader::default();
        self.converter.clear();
        if matches!(&error, Error::Client(it) if it.code() == Some(ErrorCode::OffsetOutOfRange)) {
            // Check the range before any backoff. During a pause the log could grow past the offset again, which would
            // hide a truncation.
            (self.must_check_range, self.out_of_range) = (true, Some(Error::Changed(error.to_string())));
        } else if !error.is_permanent() {
            self.retries.failed(Some(self.name), &error).await;
        } else if let Some(first) = self.failure.take() {
            if first.to_string() != error.to_string() {
                warn!(topic = &**self.name, "cannot commit the records before the error: {error}");
            }
            return Some(first);
        } else if error.is_refusal() && self.may_wait() {
            return Some(error);
        } else {
            self.failure = Some(error);
        }
        None
    }

    fn may_wait(&self) -> bool {
        self.context.until == Until::Stopped && !*self.context.shutdown.borrow()
    }

    /// Reports the table as stopped: in the log, for `status`, and in the metrics.
    async fn stop(&mut self, table: Option<&Table>, cause: &Error) {
        let context = self.context;
        let topic = &**self.name;
        let is_dropped = matches!(cause, Error::Dropped(_));
        let is_dropped_again = is_dropped && self.stopped.as_ref().is_some_and(|it| it.was_dropped);
        // A lasting stop probably needs an operator. A server's rejection may pass, if the table has worked before.
        // Lasting stops end the process, which must not happen while it may have the only evidence of a divergence.
        let is_lasting = is_dropped_again
            || (!cause.is_refusal() || !self.has_worked)
                && !table.is_some_and(Table::has_unrecorded_divergence);
        let condition = if is_lasting { " if another table works" } else { "" };
        let retry =
            self.may_wait().then(|| format!(", and trying again in {} s{condition}", stop_pause().as_secs()));
        error!(topic, "stopping the table{}: {cause}", retry.unwrap_or_default());
        let mut needs_repair = false;
        if let Error::Permanent(_) = cause {
            match position::record(&context.catalog, &table_name(topic)).await {
                Ok(differs) => needs_repair = differs,
                Err(error) => debug!(topic, "cannot record the table's state: {error}"),
            }
        }
        // A rollback is not stored as a stop. `status` detects it in the table, and so also notices when it has been
        // undone.
        if !needs_repair {
            let offsets = table.map(|it| &it.committed).filter(|it| self.belongs_to_topic(it));
            let divergence = table.and_then(|it| it.divergence.as_deref());
            let stored =
                context.group.store_stop(topic, (offsets, divergence), &cause.without_records()).await;
            self.may_have_stored_stop = true;
            self.warn_of_group(stored);
        }
        let at = table.map_or(-1, |it| sum(&it.committed));
        self.stopped = Some(Stopped { at, must_reload: true, was_dropped: is_dropped });
        self.must_check_range = true;
        let mut state = context.monitor.of(self.name);
        state.is_stopped = true;
        state.lasting_stop =
            (is_lasting && self.may_wait()).then(|| format!("the table of {topic} has stopped: {cause}"));
    }

    /// Marks a stopped table as running again, once it has committed further records or has nothing left to copy.
    async fn note_progress(&mut self, table: Option<&Table>) {
        let Some(open) = table.filter(|it| it.divergence.is_none()) else { return };
        {
            let mut state = self.context.monitor.of(self.name);
            let is_idle = !open.has_changes()
                && (self.reader.is_at_end()
                    || (!state.ends.is_empty() && distance(&open.offsets, &state.ends) == 0));
            self.has_worked |= is_idle;
            if self.stopped.take_if(|it| is_idle || sum(&open.committed) > it.at).is_some() {
                (state.is_stopped, state.lasting_stop) = (false, None);
                info!(topic = &**self.name, "the table continues");
            }
        }
        if self.has_worked {
            self.remove_stored_stop(table).await;
        }
    }

    /// Removes the stored stop from the group once the table works. If that fails, the table's next commit removes it.
    async fn remove_stored_stop(&mut self, table: Option<&Table>) {
        let has_ended_early = *self.context.shutdown.borrow() && !self.has_worked;
        if let Some(table) = table.filter(|_| self.stopped.is_none() && !has_ended_early)
            && std::mem::take(&mut self.may_have_stored_stop)
            && let Err(error) = self.context.group.remove_stop(&table.committed).await
        {
            debug!(topic = &**self.name, "{error}");
        }
    }

    fn belongs_to_topic(&self, offsets: &Offsets) -> bool {
        matches!(self.context.cluster.topic(self.name), Ok(Some(now)) if now.source == offsets.source)
    }

    fn warn_of_group(&mut self, result: Result<(), String>) {
        if let Err(error) = result
            && self.group_warning.is_due()
        {
            warn!(topic = &**self.name, "{error}");
        }
    }

    async fn open(&mut self, topic: &Topic) -> Result<Option<Table>> {
        if self.context.until == Until::End && self.ends.is_none() {
            let mut ends = self.context.cluster.last_stable_offsets(topic).await?;
            ends.iter_mut().for_each(|(partition, end)| {
                *end = end_of(self.context.config.ends.as_ref(), *partition).min(*end)
            });
            self.ends = Some(ends);
        }
        let ends = self.context.monitor.of(self.name).ends.clone();
        let table = open(self.context, topic, &mut self.has_existed).await?;
        self.retries.succeeded(Some(self.name));
        while table.is_none() && self.ends.is_none() && self.context.monitor.of(self.name).ends == ends {
            sleep(TICK).await;
        }
        Ok(table)
    }

    async fn await_topic(&mut self) -> Result<()> {
        self.reader = Reader::default();
        if self.last_seen.take_if(|at| at.elapsed() >= ABSENCE).is_some() {
            let cause = "the topic has been deleted, or this user may no longer describe it";
            if self.context.until == Until::End {
                return Err(Error::Permanent(cause.into()));
            }
            warn!(topic = &**self.name, "{cause}; its table is kept");
            self.converter.clear();
            self.context.monitor.of(self.name).ends.clear();
        }
        sleep(TICK).await;
        Ok(())
    }

    async fn read(&mut self, table: &mut Table, topic: &Topic) -> Result<()> {
        let context = self.context;
        if self.must_check_range {
            context.interruptible(self.check_range(table, topic)).await?;
        }
        if let Some(error) = self.out_of_range.take() {
            self.retries.failed(Some(self.name), &error).await;
        }
        refresh(context, table, self.target_lag.max(QUIET_RELOAD_MIN)).await?;
        if !self.wants_turn(table) {
            sleep(TICK).await;
            return Ok(());
        }
        let ends = self.ends.as_ref();
        let batches = self.reader.poll(&context.turns, &context.cluster, topic, &table.offsets, ends).await?;
        if !batches.is_empty() {
            refresh(context, table, FRESH).await?;
        }
        let unchecked = self.reader.take_unchecked(&table.offsets, &batches);
        if !unchecked.is_empty() {
            context.interruptible(last_records::check(context, self.name, unchecked)).await?;
        }
        self.converter.add(&batches, ends, table).await?;
        self.reader.advance(&mut table.offsets, ends);
        let is_following = self.reader.is_at_end() && ends.is_none();
        if self.reader.give_way(&context.turns) {
            self.converter.clear();
            if is_following {
                self.rests_until = Instant::now() + REST_MAX.min(self.target_lag / 4);
            }
        }
        if !batches.is_empty() {
            self.retries.succeeded(Some(self.name));
            // A table that has caught up sleeps, so that records accumulate. Polling for each single record would cost
            // more CPU time, and with `value_schema_latest` a request to the registry.
            if is_following { sleep(TICK / 2).await } else { tokio::task::yield_now().await }
        }
        Ok(())
    }

    fn wants_turn(&self, table: &Table) -> bool {
        let has_news = |ends: &ByPartition| {
            ends.is_empty() || ends.iter().any(|(it, end)| table.offsets.position(*it).offset != *end)
        };
        self.reader.is_active()
            || self.ends.is_some()
            || (self.rests_until <= Instant::now() && has_news(&self.context.monitor.of(self.name).ends))
    }

    /// Fails if a position is past its log end. A position below its log start moves there, and the offsets between
    /// count as skipped.
    async fn check_range(&mut self, table: &mut Table, topic: &Topic) -> Result<()> {
        self.context.cluster.check(topic, &table.offsets).await?;
        for (partition, start) in self.context.cluster.offsets(topic, OffsetSpec::Earliest).await? {
            let next = table.offsets.position(partition).offset;
            if next < start {
                let (topic, count) = (&**self.name, start - next);
                warn!(
                    topic,
                    partition,
                    "skipped {count} offsets from {next} to the log start {start}: they were deleted before they were copied"
                );
                self.context.monitor.of(self.name).skipped_offsets += count;
                table.offsets.positions.insert(partition, start.into());
                *table.offsets.skipped.entry(partition).or_default() += count;
            }
        }
        self.must_check_range = false;
        Ok(())
    }

    async fn commit(&mut self, table: &mut Table) -> Result<()> {
        table.commit().await?;
        (self.last_commit, self.has_worked) = (Instant::now(), true);
        self.retries.succeeded(Some(self.name));
        self.publish(Some(table));
        if table.divergence.is_some() {
            self.store_divergence(table).await;
        } else if self.belongs_to_topic(&table.committed) {
            let shown = self.context.group.show_lag(&table.committed).await;
            self.may_have_stored_stop &= shown.is_err();
            if shown.is_ok() {
                // The group may have failed when the table was opened. Changing both values causes no extra commit.
                (table.committed.uses_group, table.offsets.uses_group) = (true, true);
            }
            self.warn_of_group(shown);
        }
        let (topic, retention_ms) = (&**self.name, self.context.config.snapshot_retention_ms);
        let is_due = |retention_ms: i64| {
            let interval = Duration::from_millis(retention_ms as u64) / EXPIRIES_PER_RETENTION;
            self.last_expiry.is_none_or(|at| at.elapsed() >= interval)
        };
        // A REST catalog's response has a size limit. So with a REST catalog, an oversized table expires snapshots even
        // if the retention is unlimited.
        let may_expire_early = retention_ms.is_some() || self.context.config.rest.is_some();
        if retention_ms.is_some_and(is_due) || may_expire_early && table.is_oversized() {
            match table.expire(retention_ms.unwrap_or(i64::MAX)).await {
                Ok(()) => self.last_expiry = Some(Instant::now()),
                Err(error) => warn!(topic, "cannot expire snapshots; the next commit tries again: {error}"),
            }
        }
        Ok(())
    }

    fn publish(&mut self, table: Option<&Table>) {
        let Some(table) = table else { return };
        let mut state = self.context.monitor.of(self.name);
        if state.committed.as_ref() != Some(&table.committed) {
            state.committed = Some(table.committed.clone());
        }
        let positions = sum(&table.offsets);
        let read = positions - *self.first_positions.get_or_insert(positions);
        state.progress =
            (read.max(0) as u64, distance(&table.offsets, self.ends.as_ref().unwrap_or(&state.ends)) as u64);
        state.has_changes = table.has_changes();
    }
}

fn stop_pause() -> Duration {
    Timer::IcebergRefusal.or(STOP_PAUSE)
}

fn sum(offsets: &Offsets) -> i64 {
    offsets.positions.values().fold(0, |sum, it| sum.saturating_add(it.offset))
}

/// Reloads a table without pending rows, so that new ones fit it and a rollback is noticed. Reading continues
/// during an outage of the catalog.
async fn refresh(context: &Context, table: &mut Table, age_max: Duration) -> Result<()> {
    if table.has_changes() || table.reloaded.elapsed() < age_max {
        return Ok(());
    }
    match context.interruptible(table.reload()).await {
        Err(Error::Outage(_)) => Ok(()),
        result => result,
    }
}
