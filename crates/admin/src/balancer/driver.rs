//! One round of the loop: a snapshot, the balancer's decision, and its requests.

use std::collections::{BTreeSet, HashMap};
use std::time::Duration;

use ottla_balancer::{
    Action, Balancer, BalancerConfig, DirMove, Goal, Mode, Move, MoveProgress, Snapshot, State, Status,
};
use ottla_client::Admin;
use ottla_client::admin::ConfigResourceType;
use ottla_model::{ErrorCode, Monotonic, NodeId, TopicPartition};
use ottla_timers::Timer;
use tokio::time::{Instant, sleep};
use tracing::{info, warn};

use super::TIMEOUT;
use super::apply::{Outcome, Sender, partition_of};
use super::requests::{self, Operation};
use super::settings::{STALLED, Settings};
use super::snapshot::{self, Taken};
use crate::Result;
use crate::error::list;

/// How often a snapshot is taken again because it lacks a change that the loop knows of, and the first pause.
const RETAKES_MAX: u32 = 5;
const RETAKE_PAUSE: Duration = Duration::from_millis(50);

/// Returns the length of a second on the clock of the planner.
pub(super) fn second() -> Duration {
    Timer::BalancerSecond.or(Duration::from_secs(1))
}

/// What the loop reports. It also logs all but the status.
#[derive(Clone, Debug)]
pub enum Event {
    /// A round has ended, or has failed; the state is then `waiting`.
    Status(Status),
    /// A move has started.
    Started(Move),
    /// A move was cancelled, for this reason.
    Cancelled(TopicPartition, String),
    /// Something has failed and will be tried again. It is not reported again while it keeps failing.
    Warning(String),
}

/// The result of a round.
pub struct Round {
    pub taken: Taken,
    pub status: Status,
    /// Whether there was nothing to do, and nothing of the balancer is in progress or planned.
    pub is_finished: bool,
    /// Whether an action has succeeded.
    pub has_acted: bool,
    /// The latest time for the next round, from now.
    pub next_in: Duration,
    /// The errors with which the cluster has rejected actions.
    pub rejections: Vec<ottla_client::Error>,
}

impl Round {
    /// Fails if this client may not act, so that further rounds are futile.
    pub fn require_permission(&self) -> Result<()> {
        use ErrorCode::{ClusterAuthorizationFailed, TopicAuthorizationFailed};
        let mut rejections = self.rejections.iter();
        let denial = rejections
            .find(|it| matches!(it.code(), Some(ClusterAuthorizationFailed | TopicAuthorizationFailed)));
        denial.map_or(Ok(()), |error| Err(error.clone().into()))
    }
}

/// The loop's memory.
pub struct Driver<'a> {
    admin: &'a Admin,
    balancer: Balancer,
    started: Instant,
    /// The actions that succeeded in the last round, and its moves in progress.
    done: Vec<Action>,
    moves: Vec<MoveProgress>,
    warnings: BTreeSet<String>,
    /// Whether the cluster's configs say that the loop is stalled; `None` if that is unknown.
    is_stall_published: Option<bool>,
}

impl<'a> Driver<'a> {
    pub fn new(admin: &'a Admin) -> Self {
        let (balancer, done, moves, warnings) = Default::default();
        Self { admin, balancer, started: Instant::now(), done, moves, warnings, is_stall_published: None }
    }

    pub async fn round(&mut self, config: &BalancerConfig, sink: &mut impl FnMut(Event)) -> Result<Round> {
        let mut taken = self.current_snapshot().await?;
        if config.mode == Mode::Continuous {
            snapshot::add_offsets(self.admin, &mut taken.snapshot, TIMEOUT).await;
        }
        let now = Monotonic((self.started.elapsed().div_duration_f64(second()) * 1000.0) as i64);
        let (mut balancer, own_config) = (std::mem::take(&mut self.balancer), config.clone());
        // Planning a large cluster would block one of a broker's network threads.
        let step = tokio::task::spawn_blocking(move || {
            let round = balancer.step(now, &own_config, &taken.snapshot);
            (balancer, round, taken)
        });
        let (balancer, round, taken) = match step.await {
            Ok(stepped) => stepped,
            Err(error) if error.is_panic() => std::panic::resume_unwind(error.into_panic()),
            Err(_) => return Err(ottla_client::Error::Closed.into()),
        };
        (self.balancer, self.moves, self.done) = (balancer, round.status.moves.clone(), Vec::new());
        let (mut warnings, mut rejections) = (BTreeSet::new(), Vec::new());
        let sender = Sender { admin: self.admin, witness: taken.witness, timeout: TIMEOUT };
        let report = |action: &Action, outcome| match outcome {
            Outcome::Done => {
                announce(action, &taken.snapshot, sink);
                self.done.push(action.clone());
            }
            Outcome::Skipped => {}
            // The topic was deleted, or the move has just finished.
            Outcome::Failed(error)
                if matches!(
                    error.code(),
                    Some(ErrorCode::UnknownTopicOrPartition | ErrorCode::NoReassignmentInProgress)
                ) => {}
            Outcome::Failed(error) => {
                warnings.insert(format!("cannot {}: {error}", purpose(action)));
                if !requests::is_transient(&error.clone().into()) {
                    self.balancer.failed(now, action, &error.to_string());
                    rejections.push(error);
                }
            }
        };
        sender.apply(&round.actions, report).await;
        if let Err(error) = self.publish_stall(&round.status, taken.witness).await {
            warnings.insert(format!("cannot update {STALLED}: {error}"));
        }
        self.warn(warnings, sink);
        let status = round.status;
        let is_finished = round.actions.is_empty()
            && status.moves.is_empty()
            && status.moves_planned == 0
            && !matches!(status.state, State::Moving | State::Stalled);
        let next_in = second().mul_f64(round.next_in_ms.max(1) as f64 / 1000.0);
        Ok(Round { taken, status, is_finished, has_acted: !self.done.is_empty(), next_in, rejections })
    }

    /// Returns whether the loop remembers no move and no throttle.
    pub fn is_settled(&self) -> bool {
        self.balancer.is_settled()
    }

    /// Reports those warnings that the last call did not have.
    pub fn warn(&mut self, warnings: BTreeSet<String>, sink: &mut impl FnMut(Event)) {
        for warning in warnings.difference(&self.warnings) {
            warn!("balancer: {warning}");
            sink(Event::Warning(warning.clone()));
        }
        self.warnings = warnings;
    }

    /// Takes a snapshot that is not older than the loop's own knowledge, unless another tool has undone a change.
    ///
    /// A broker applies metadata a moment after the controller. It would show a finished move as a partition with an
    /// extra replica, and a move without its throttle lists as that of another tool.
    async fn current_snapshot(&self) -> Result<Taken> {
        let mut retakes = 0;
        loop {
            let taken = snapshot::take(self.admin, TIMEOUT).await?;
            if retakes == RETAKES_MAX || !lags(&taken.snapshot, &self.done, &self.moves) {
                return Ok(taken);
            }
            sleep(RETAKE_PAUSE * (1 << retakes)).await;
            retakes += 1;
        }
    }

    async fn publish_stall(&mut self, status: &Status, witness: NodeId) -> Result<()> {
        let is_stalled = status.state == State::Stalled;
        if self.is_stall_published.is_none() {
            self.is_stall_published = Some(Settings::read(self.admin, TIMEOUT).await?.stalled.is_some());
        }
        if self.is_stall_published != Some(is_stalled) {
            let operation = if is_stalled { Operation::Set } else { Operation::Delete };
            let change = requests::changes(
                ConfigResourceType::Broker,
                "",
                [(STALLED, operation, status.reason.clone())],
            );
            self.is_stall_published = None;
            requests::alter_one(self.admin, witness, change, TIMEOUT).await?;
            self.is_stall_published = Some(is_stalled);
            if is_stalled {
                warn!("the balancer is stalled: {}", status.reason);
            }
        }
        Ok(())
    }
}

/// Returns whether a snapshot lacks the effect of an action, or the end of a move.
fn lags(snapshot: &Snapshot, done: &[Action], moves: &[MoveProgress]) -> bool {
    let rates = |broker: &NodeId| snapshot.brokers.get(broker).and_then(|it| it.rates.as_ref());
    let lacks = |action: &Action| match action {
        Action::SetRates { broker, rates: set } => {
            rates(broker).is_some_and(|known| set.iter().any(|(rate, value)| known.get(rate) != Some(value)))
        }
        Action::RemoveRates { broker, rates: removed } => {
            rates(broker).is_some_and(|known| removed.iter().any(|rate| known.contains_key(rate)))
        }
        // A later request of the round may have added some of the entries again.
        Action::Unlist(edit)
            if done.iter().any(|it| matches!(it, Action::List(later) if later.topic_id == edit.topic_id)) =>
        {
            false
        }
        Action::List(edit) | Action::Unlist(edit) => {
            let known = snapshot.topics.get(&edit.topic_id).and_then(|topic| topic.throttled.as_ref());
            let is_wanted = matches!(action, Action::List(_));
            known.is_some_and(|known| edit.found_in(known).any(|is_found| is_found != is_wanted))
        }
        Action::Reassign(it) => {
            let known = snapshot.partition((it.topic_id, it.partition.partition));
            known.is_some_and(|known| !known.is_reassigning() && known.replicas != it.target)
        }
        _ => false,
    };
    let topics: HashMap<_, _> = snapshot.topics.values().map(|topic| (&topic.name, topic)).collect();
    let has_extra_replica = |it: &MoveProgress| {
        let known =
            topics.get(&it.partition.topic).and_then(|topic| topic.partitions.get(&it.partition.partition));
        known.is_some_and(|known| !known.is_reassigning() && known.replicas.len() > it.target.len())
    };
    done.iter().any(lacks) || moves.iter().any(has_extra_replica)
}

/// Logs and reports an action that starts or cancels a move.
fn announce(action: &Action, snapshot: &Snapshot, sink: &mut impl FnMut(Event)) {
    match action {
        Action::Reassign(it) => {
            let (from, to) = (list(&it.replicas), list(&it.target));
            info!(partition = %it.partition, %from, %to, bytes = it.bytes, reason = %it.reason, "moving replicas");
            sink(Event::Started(it.clone()));
        }
        Action::Cancel { partition, reason, .. } => {
            info!(%partition, %reason, "cancelled a move");
            sink(Event::Cancelled(partition.clone(), reason.clone()));
        }
        Action::MoveToDir { broker, partition, path } => {
            let Some(it) = dir_move(snapshot, *broker, partition, path) else { return };
            let (bytes, reason) = (it.bytes, &it.reason);
            info!(%partition, %broker, to = %path, bytes, %reason, "moving a replica to another log directory");
            sink(Event::Started(it));
        }
        _ => {}
    }
}

/// Returns the move between directories, unless the action only chooses the directory of a new replica.
fn dir_move(snapshot: &Snapshot, broker: NodeId, partition: &TopicPartition, path: &str) -> Option<Move> {
    let (&topic_id, topic) = snapshot.topics.iter().find(|(_, topic)| topic.name == partition.topic)?;
    let state = topic.partitions.get(&partition.partition)?;
    let log = state.log_on(broker)?;
    let from = snapshot.brokers.get(&broker)?.log_dirs.as_ref()?.get(log.dir)?.path.clone();
    Some(Move {
        topic_id,
        partition: partition.clone(),
        replicas: state.replicas.clone(),
        target: state.replicas.clone(),
        target_dirs: Vec::new(),
        bytes: log.bytes,
        goal: Goal::DiskLimit,
        reason: format!("log directory {from} of broker {broker} is above balancer.disk.max.percent"),
        dir: Some(DirMove { broker, from, to: path.to_owned() }),
    })
}

fn purpose(action: &Action) -> String {
    let partition = partition_of(action).map(ToString::to_string).unwrap_or_default();
    match action {
        Action::SetRates { broker, .. } => format!("set the throttle of broker {broker}"),
        Action::RemoveRates { broker, .. } => format!("remove the throttle of broker {broker}"),
        Action::List(edit) | Action::Unlist(edit) => {
            format!("change the throttled replicas of topic {}", edit.topic)
        }
        Action::Reassign(_) => format!("move {partition}"),
        Action::Cancel { .. } => format!("cancel the move of {partition}"),
        Action::MoveToDir { broker, path, .. } => format!("move {partition} to {path} on broker {broker}"),
        Action::ElectPreferred(_) => "elect preferred leaders".to_owned(),
    }
}
