//! Stops mirroring topics, so that they accept writes. It needs no source; a planned switch [drains](crate::drain)
//! the topics first.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use ottla_admin::{Error, Result};
use ottla_client::Admin;
use ottla_metadata::configs::mirrors::{MirrorState, SOURCE_TOPIC_ID};
use ottla_mirroring::patterns::{self, Patterns, TOPICS_INCLUDE};
use ottla_mirroring::status::{END_PREFIX, Finding, HELD};
use ottla_model::TopicPartition;
use ottla_protocol::api::mirrors::{MirrorPartition, MirrorTransaction};
use ottla_timers::Timer;
use tokio::time::{Instant, sleep};

use crate::changes::{TopicEdit, edit_topics, list_edit, set_configs};
use crate::view::{Mirror, POLL_INTERVAL, Topic};

/// How long a stop waits for partitions that have a cause to wait. An election after a broker's death takes less.
const BLOCKED_FOR_MAX: Duration = Duration::from_secs(15);
/// How long it waits for any partition, since the last one has become writable.
const STALLED_FOR_MAX: Duration = Duration::from_secs(120);
/// How long it waits for the last corrections of group offsets.
const OFFSETS_WAIT_MAX: Duration = Duration::from_secs(3);
/// How long a change of state may be rejected, because the brokers do not show the topic's current one yet.
const REJECTED_FOR_MAX: Duration = Duration::from_secs(2);

/// A partition that has been stopped, or is being stopped.
#[derive(Clone, Debug, PartialEq)]
pub struct Stopped {
    /// The partition.
    pub of: TopicPartition,
    /// `STOPPED` once it accepts writes.
    pub state: MirrorState,
    /// Why it does not accept writes yet, if that is known.
    pub error: Option<String>,
    /// The offsets that had not been copied when the source last responded, if it has responded to this leader.
    pub lag: Option<i64>,
    /// When that was, in milliseconds since the epoch.
    pub lag_time_ms: Option<i64>,
    /// The transactions that were open, and are aborted now.
    pub aborted: Vec<MirrorTransaction>,
}

/// Returns the topics that `arguments` select and that are not stopped.
pub fn active<'a>(mirror: &'a Mirror, arguments: &[String]) -> Result<Vec<(&'a str, &'a Topic)>> {
    Ok(mirror.choose(arguments)?.into_iter().filter(|(_, topic)| topic.state.is_read_only()).collect())
}

/// When a [`Stop`] returns although partitions still wait.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Wait {
    /// Never, because the caller has a timeout.
    ForAll,
    /// Once they have made no progress for a while.
    WhileProgressing,
}

/// The progress of one `stop`. It can be read after [`Self::run`] has been cancelled.
#[derive(Debug, Default)]
pub struct Stop {
    /// The partitions so far.
    pub partitions: BTreeMap<TopicPartition, Stopped>,
    /// What the operator should know.
    pub warnings: Vec<String>,
    requested: BTreeSet<String>,
    rejected_since: Option<Instant>,
}

impl Stop {
    /// Returns the partitions that do not accept writes yet.
    pub fn waiting(&self) -> impl Iterator<Item = &Stopped> {
        self.partitions.values().filter(|it| it.state.is_read_only())
    }

    /// Stops the selected topics now, and waits for their partitions. The expressions that `arguments` name, or else
    /// all, find no new topics until the next `start`.
    pub async fn run(&mut self, admin: &Admin, name: &str, arguments: &[String], wait: Wait) -> Result<()> {
        let mut mirror = Mirror::fetch(admin, name).await?;
        let held = hold(admin, &mirror, arguments).await?;
        let (waiting, mut progress) =
            (admin.client().waiting("the topics to be STOPPED"), (0, Instant::now()));
        loop {
            let is_stopped = self.observe(&mirror, arguments)?;
            self.request(admin, &mirror, arguments).await?;
            let count = self.waiting().count();
            if count != progress.0 {
                progress = (count, Instant::now());
            }
            let (idle, is_blocked) = (progress.1.elapsed(), self.waiting().all(|it| it.error.is_some()));
            let pending = mirror.pending_offsets(&self.requested);
            let is_shown = mirror.is_settled && mirror.expressions(HELD).len() >= held;
            let is_done = is_stopped
                && is_shown
                && (pending.is_none() || idle > Timer::MirrorOffsets.or(OFFSETS_WAIT_MAX));
            let limit = if is_blocked { Timer::MirrorObstacle.or(BLOCKED_FOR_MAX) } else { STALLED_FOR_MAX };
            if is_done || (wait == Wait::WhileProgressing || count == 0) && idle > limit {
                if let Some(line) = pending {
                    self.warnings.push(line);
                    let causes = [Finding::Errors, Finding::GroupsSkipped];
                    self.warnings
                        .extend(causes.iter().filter_map(|it| Some(it.describe(&mirror.finding(*it)?))));
                }
                return Ok(());
            }
            if let Some((of, cause)) = self.waiting().find_map(|it| Some((&it.of, it.error.as_ref()?))) {
                waiting.failed(&ottla_client::Error::invalid(format!("{of}: {cause}")));
            }
            sleep(POLL_INTERVAL).await;
            match Mirror::fetch(admin, name).await {
                Err(Error::Client(error)) if error.is_retriable() => waiting.failed(&error),
                fetched => mirror = fetched?,
            }
        }
    }

    /// Takes over the reports. Returns whether all selected topics are `STOPPED`, and their leaders know that.
    fn observe(&mut self, mirror: &Mirror, arguments: &[String]) -> Result<bool> {
        let mut is_stopped = true;
        self.partitions.retain(|of, _| mirror.topics.contains_key(&*of.topic));
        for (name, topic) in mirror.choose(arguments)? {
            if !topic.state.is_read_only() && !self.requested.contains(name) {
                continue;
            }
            for (row, report) in topic.rows(name).zip(&topic.partitions) {
                let (of, state, aborted) = (row.of.clone(), row.topic_state, Vec::new());
                let blank = Stopped { of, state, error: None, lag: None, lag_time_ms: None, aborted };
                let stopped = self.partitions.entry(row.of).or_insert(blank);
                (stopped.state, stopped.error) =
                    (state, row.error.filter(|_| state == MirrorState::Stopping));
                stopped.update(report.as_ref());
            }
            is_stopped &= topic.state == MirrorState::Stopped && topic.is_reported();
        }
        Ok(is_stopped)
    }

    /// Changes the selected topics to `STOPPING`, all at once.
    async fn request(&mut self, admin: &Admin, mirror: &Mirror, arguments: &[String]) -> Result<()> {
        let (mut edits, mut ends) = (Vec::new(), Vec::new());
        for (name, topic) in active(mirror, arguments)? {
            if topic.state == MirrorState::Stopping {
                self.requested.insert(name.to_owned());
            } else if !self.requested.contains(name) {
                // The source's group offsets may refer to other records. Without the topic's id, the sync loop leaves
                // them out.
                let may_differ = topic.has_failed() || topic.state == MirrorState::LogAlignment;
                let configs = Vec::from_iter(may_differ.then(|| (SOURCE_TOPIC_ID.to_owned(), None)));
                ends.push((
                    format!("{END_PREFIX}{name}"),
                    source_end(topic).filter(|_| !may_differ).map(|it| it.to_string()),
                ));
                let edit = TopicEdit::new(name, topic.partitions.len(), configs);
                edits.push(edit.with_state(Some(topic.state), MirrorState::Stopping));
            }
        }
        if !ends.is_empty() {
            set_configs(admin, &mirror.name, ends).await?;
        }
        let mut rejection = None;
        for (name, result) in edit_topics(admin, edits).await {
            match result {
                Ok(()) => drop(self.requested.insert(name)),
                Err(error) => rejection = Some(error),
            }
        }
        self.rejected_since = rejection.as_ref().map(|_| self.rejected_since.unwrap_or_else(Instant::now));
        let is_final = self.rejected_since.is_some_and(|since| since.elapsed() > REJECTED_FOR_MAX);
        rejection.filter(|it| is_final || it.is_retriable()).map_or(Ok(()), |error| Err(error.into()))
    }
}

/// Returns the sum of the end offsets that the leaders have last seen in the source, if all have seen one.
fn source_end(topic: &Topic) -> Option<i64> {
    let end = |report: &Option<MirrorPartition>| {
        Some(report.as_ref()?.last_known_source_end_offset).filter(|end| *end >= 0)
    };
    topic.partitions.iter().try_fold(0i64, |sum, report| Some(sum.saturating_add(end(report)?)))
}

/// Keeps the expressions that `arguments` name, or else all, from finding new topics. Returns how many are held.
async fn hold(admin: &Admin, mirror: &Mirror, arguments: &[String]) -> Result<usize> {
    let (named, known) = (patterns::of_arguments(arguments), mirror.expressions(HELD));
    let mut held = mirror.expressions(TOPICS_INCLUDE);
    let chosen = Patterns::new(&named).map_err(Error::Mirror)?;
    let is_chosen =
        |it: &String| named.contains(it) || patterns::literal(it).is_some_and(|it| chosen.matches(&it));
    held.retain(|it| arguments.is_empty() || known.contains(it) || is_chosen(it));
    set_configs(admin, &mirror.name, vec![list_edit(HELD, &held)]).await?;
    Ok(held.len())
}

impl Stopped {
    fn update(&mut self, report: Option<&MirrorPartition>) {
        let Some(report) = report else { return };
        // From `STOPPING` on, the log also has the abort markers.
        let has_markers = matches!(self.state, MirrorState::Stopping | MirrorState::Stopped);
        if report.last_known_source_end_offset >= 0 && !has_markers {
            self.lag = Some((report.last_known_source_end_offset - report.log_end_offset).max(0));
            self.lag_time_ms = Some(report.last_response_time_ms).filter(|time| *time >= 0);
        }
        let open = report.open_transactions.iter().filter(|_| self.state == MirrorState::Stopping);
        for transaction in open.chain(report.aborted_transactions.iter().filter(|_| has_markers)) {
            if !self.aborted.contains(transaction) {
                self.aborted.push(transaction.clone());
            }
        }
    }
}
