//! What the balancer is doing, and why.

use std::collections::BTreeSet;
use std::sync::Arc;

use ottla_model::{NodeId, TopicPartition};

use crate::config::{BalancerConfig, Mode};
use crate::plan::{Goal, Plan, Violations};
use crate::words;

/// The state of the balancer.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum State {
    /// The mode is `off`, no broker has replicas to retire, and no move or throttle of the balancer remains.
    #[default]
    Off,
    /// No move is left, and no throttle of the balancer remains.
    Balanced,
    /// Moves are in progress or about to start, or their throttles are being removed.
    Moving,
    /// Something else must happen first: a broker is fenced or in maintenance, another tool is reassigning, or
    /// replicas have no other place.
    Waiting,
    /// The bytes left have not fallen for 10 minutes.
    Stalled,
}

impl State {
    /// All states.
    pub const ALL: [Self; 5] = [Self::Off, Self::Balanced, Self::Moving, Self::Waiting, Self::Stalled];

    /// Returns the name in metrics and JSON.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Off => "off",
            Self::Balanced => "balanced",
            Self::Moving => "moving",
            Self::Waiting => "waiting",
            Self::Stalled => "stalled",
        }
    }
}

/// The state with its reason and figures.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Status {
    /// The state.
    pub state: State,
    /// Why, in words.
    pub reason: String,
    /// The balancer's moves in progress, with those that this round starts.
    pub moves: Vec<MoveProgress>,
    /// The planned moves that have not started.
    pub moves_planned: usize,
    /// The bytes that the moves in progress and the planned moves still have to copy.
    pub bytes_left: u64,
    /// The violations once the moves in progress have finished.
    pub violations: Violations,
}

/// A move in progress.
#[derive(Clone, Debug, PartialEq)]
pub struct MoveProgress {
    /// The partition.
    pub partition: TopicPartition,
    /// The replicas before the move.
    pub replicas: Vec<NodeId>,
    /// The replicas afterwards. They equal `replicas` in a move between directories.
    pub target: Vec<NodeId>,
    /// The bytes to copy in all.
    pub bytes: u64,
    /// The bytes still to copy.
    pub bytes_left: u64,
}

/// The facts of a round from which its status follows.
#[derive(Debug)]
pub(crate) struct Activity<'a> {
    /// The plan, without the moves that have started.
    pub plan: &'a Plan,
    pub moves: Vec<MoveProgress>,
    pub is_stalled: bool,
    /// Whether a request is due or has not shown its effect yet.
    pub is_awaiting: bool,
    pub elections: usize,
    pub is_cleaning: bool,
    pub is_outage: bool,
    /// Whether a goal is not met while partitions are held back for a moment.
    pub is_holding: bool,
    /// Why the first planned move cannot start.
    pub blocked: Option<String>,
    /// A recent failure of a request.
    pub error: Option<String>,
    /// The topics that another tool is reassigning.
    pub foreign: BTreeSet<Arc<str>>,
    /// The topics with under-replicated partitions, if a goal is not met.
    pub lagging: BTreeSet<Arc<str>>,
}

impl Activity<'_> {
    pub fn status(self, config: &BalancerConfig) -> Status {
        let bytes_left =
            self.moves.iter().fold(self.plan.bytes(), |sum, it| sum.saturating_add(it.bytes_left));
        let (state, mut reason) = self.state(config, bytes_left);
        if let Some(error) = self.error.as_ref().filter(|_| matches!(state, State::Moving | State::Waiting)) {
            reason = format!("{reason}; a request failed: {error}");
        }
        let (moves_planned, violations) = (self.plan.moves.len(), self.plan.violations.clone());
        Status { state, reason, moves: self.moves, moves_planned, bytes_left, violations }
    }

    fn state(&self, config: &BalancerConfig, bytes_left: u64) -> (State, String) {
        let (planned, left) = (self.plan.moves.len(), words::bytes(bytes_left));
        if self.is_stalled {
            let partitions = words::named("partition", self.moves.iter().map(|it| &it.partition));
            let reason = format!(
                "the bytes left of {partitions} have not fallen for 10 minutes; check the brokers, and that \
                 balancer.throttle.bytes.per.second ({}) is above the write rate",
                config.throttle_bytes_per_second
            );
            (State::Stalled, reason)
        } else if !self.moves.is_empty() {
            let moves = words::counted(self.moves.len(), "move");
            (State::Moving, format!("{moves} in progress and {planned} planned, {left} left"))
        } else if self.is_awaiting && planned > 0 {
            (State::Moving, format!("{} planned, {left} left", words::counted(planned, "move")))
        } else if self.is_awaiting {
            (State::Moving, "reordering replicas to even out the preferred leaders".to_owned())
        } else if self.elections > 0 {
            (
                State::Moving,
                format!("electing the preferred leaders of {}", words::counted(self.elections, "partition")),
            )
        } else if self.is_cleaning {
            (State::Moving, "removing the throttles of finished moves".to_owned())
        } else if let Some(reason) = self.wait(config) {
            (State::Waiting, reason)
        } else if config.mode == Mode::Off {
            (State::Off, "balancer.mode is off".to_owned())
        } else {
            let is_pursued = |goal: &Goal| config.mode == Mode::Continuous || *goal <= Goal::Racks;
            let unmet = self.plan.violations.iter().filter(|(goal, count)| **count > 0 && is_pursued(goal));
            let reason = match unmet.map(|(goal, _)| goal.name()).collect::<Vec<_>>() {
                unmet if unmet.is_empty() => format!("every goal of mode {} is met", config.mode.name()),
                unmet => format!("no move can improve {}", words::named("goal", unmet)),
            };
            (State::Balanced, reason)
        }
    }

    /// Returns what must happen before the balancer can go on, if anything.
    fn wait(&self, config: &BalancerConfig) -> Option<String> {
        let mut reasons: Vec<String> = self.blocked.iter().chain(&self.plan.obstacles).cloned().collect();
        if let Some(cause) = &self.plan.suspended {
            let outage = "; no broker is replaced while more than a third are fenced";
            reasons.push(format!(
                "goals 3 to 7 are suspended because {cause}{}",
                if self.is_outage { outage } else { "" }
            ));
        }
        if !self.foreign.is_empty() && (config.mode != Mode::Off || !reasons.is_empty()) {
            reasons.push(format!("another tool is reassigning {}", words::named("topic", &self.foreign)));
        }
        if reasons.is_empty() && config.mode != Mode::Off {
            if !self.lagging.is_empty() {
                reasons.push(format!(
                    "partitions of {} are under-replicated",
                    words::named("topic", &self.lagging)
                ));
            } else if self.is_holding {
                reasons.push("some partitions have just changed, or pause after a failure".to_owned());
            }
        }
        Some(reasons.join("; ")).filter(|text| !text.is_empty())
    }
}
