//! The loop's decisions: from a snapshot to the next requests.
//!
//! An instance keeps everything in memory, and may be replaced between any two actions. The next one finds the moves in
//! progress by their throttles.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{DefaultHasher, Hash, Hasher};

use ottla_model::{Monotonic, NodeId, TopicPartition};

use crate::action::Action;
use crate::config::{BalancerConfig, Mode};
use crate::history::{History, Pursuit};
use crate::launch::{BATCH_MAX, Launcher};
use crate::memory::{Memory, SETTLE_MS, is_in_progress, is_outage};
use crate::plan::{Goal, Move, Plan};
use crate::planner;
use crate::snapshot::{Partition, PartitionId, Rate, Rates, Snapshot, Topic};
use crate::status::{Activity, MoveProgress, Status};
use crate::throttles::{Demand, Throttles, entries_of, marks};

/// A move has stalled when its bytes left have not fallen for this long.
const STALL_MS: i64 = 10 * 60_000;
/// The time until the next round while a request awaits its effect.
const FOLLOW_UP_MS: i64 = 1000;
/// How long a plan is followed while nothing but sizes changes.
const PLAN_MS: i64 = 15 * 60_000;

/// The result of a round.
#[derive(Clone, Debug, PartialEq)]
pub struct Round {
    /// The changes to make, in order.
    pub actions: Vec<Action>,
    /// The status, if the actions succeed.
    pub status: Status,
    /// The latest time for the next round, from now: `balancer.interval.ms`, or less while a request awaits its effect.
    /// A finished move should start one at once.
    pub next_in_ms: i64,
}

/// The rest of the last plan. Following it completes both halves of an exchange, whatever the limits per broker.
#[derive(Debug)]
struct Agenda {
    plan: Plan,
    made: Monotonic,
    /// The configs, brokers and replicas for which the rest is valid.
    fingerprint: u64,
}

/// The decisions of a round, from which its status and the time of the next round follow.
struct Decisions {
    actions: Vec<Action>,
    history: History,
    /// The reassignments in progress that this instance has started or adopted.
    own: BTreeSet<PartitionId>,
    /// Why the first planned move that does not start must wait.
    blocked: Option<String>,
    /// Whether a move would have started, if the round were allowed to start any.
    would_start: bool,
    /// The number of partitions for which the actions request an election.
    elections: usize,
    /// Whether throttles that no move needs are being removed.
    is_cleaning: bool,
}

/// One instance of the loop. `Balancer::default()` is a new one.
#[derive(Debug, Default)]
pub struct Balancer {
    memory: Memory,
    throttles: Throttles,
    pursuit: Pursuit,
    agenda: Option<Agenda>,
    /// The reassignments of other instances, with their targets.
    adopted: BTreeMap<PartitionId, Vec<NodeId>>,
    /// When an election was last requested for each partition that still needs one.
    elections: BTreeMap<PartitionId, Monotonic>,
    /// The fewest bytes left so far of each move in progress, and when they last fell.
    lows: BTreeMap<TopicPartition, (u64, Monotonic)>,
    last_round: Option<Monotonic>,
    /// The last failure of the last round.
    error: Option<String>,
}

impl Balancer {
    /// Decides a round. `now` is any monotonic clock.
    pub fn step(&mut self, now: Monotonic, config: &BalancerConfig, snapshot: &Snapshot) -> Round {
        self.round(now, config, snapshot, Launch::Moves)
    }

    /// Reports an action of the last round that failed. The partitions that it concerns pause, so that others proceed,
    /// and the status names the error.
    pub fn failed(&mut self, now: Monotonic, action: &Action, error: &str) {
        self.memory.fail(now, self.last_round.unwrap_or(now), action, error);
        self.error = Some(error.to_owned());
    }

    /// Returns whether the instance remembers no move or throttle. It needs rounds until then, even if [`is_idle`].
    pub fn is_settled(&self) -> bool {
        self.memory.started.is_empty() && self.adopted.is_empty() && self.throttles.is_settled()
    }

    fn round(
        &mut self,
        now: Monotonic,
        config: &BalancerConfig,
        snapshot: &Snapshot,
        launch: Launch,
    ) -> Round {
        let decisions = self.decide(now, config, snapshot, launch);
        let (moves, is_awaiting) = self.progress(snapshot);
        let next_in_ms = config.interval_ms.min(follow_up_ms(&decisions, &moves, is_awaiting));
        let status = self.report(now, config, snapshot, &decisions, moves, is_awaiting);
        self.last_round = Some(now);
        Round { actions: decisions.actions, status, next_in_ms }
    }

    /// Learns from the snapshot, and chooses the requests of this round.
    fn decide(
        &mut self,
        now: Monotonic,
        config: &BalancerConfig,
        snapshot: &Snapshot,
        launch: Launch,
    ) -> Decisions {
        self.throttles.configure(config.throttle_bytes_per_second);
        let mut history = self.memory.observe(now, config, snapshot);
        self.adopt(config, snapshot);
        history.pursuit = self.pursuit.clone();
        let is_reassigning =
            |id: &&PartitionId| snapshot.partition(**id).is_some_and(Partition::is_reassigning);
        let started = self.memory.started.keys().filter(is_reassigning);
        let own: BTreeSet<PartitionId> = started.chain(self.adopted.keys()).copied().collect();

        let cancels: Vec<Action> = own.iter().filter_map(|id| cancel(config, snapshot, *id)).collect();
        let launcher = Launcher::new(config, snapshot, &history, &own, std::iter::empty());
        let redirections: Vec<Action> =
            self.memory.started.values().flat_map(|it| launcher.redirect(&it.planned)).collect();
        let (starts, blocked) = self.choose_moves(now, config, snapshot, &own, &mut history, launch);
        let has_planned_moves = self.agenda.as_ref().is_some_and(|it| !it.plan.moves.is_empty());
        let would_start = launch == Launch::Nothing && has_planned_moves && blocked.is_none();
        let throttles = self.throttles.reconcile(now, snapshot, &self.demand(config, snapshot, &starts));
        let to_elect = self.elect(now, config, snapshot, &history);
        let elections = to_elect.len();

        let mut actions = throttles.before;
        actions.extend(cancels);
        actions.extend(redirections);
        for start in &starts {
            actions.extend(start.target_dirs.iter().map(|dir| Action::placing(start, dir)));
        }
        actions.extend(starts.iter().map(Action::starting));
        actions.extend((elections > 0).then_some(Action::ElectPreferred(to_elect)));
        actions.extend(throttles.after);
        Decisions {
            actions,
            history,
            own,
            blocked,
            would_start,
            elections,
            is_cleaning: throttles.is_cleaning,
        }
    }

    /// Returns the status after a round. It records the progress of `moves`, and consumes the last round's error.
    fn report(
        &mut self,
        now: Monotonic,
        config: &BalancerConfig,
        snapshot: &Snapshot,
        decisions: &Decisions,
        moves: Vec<MoveProgress>,
        is_awaiting: bool,
    ) -> Status {
        let is_stalled = has_stalled(&mut self.lows, now, &moves);
        let last_error = self.error.take();
        let pause_error = self.memory.paused(now).next().map(|(_, pause)| pause.error.clone());
        let plan = &self.agenda.as_ref().expect("the moves were chosen from it").plan;
        let has_unmet_goal =
            plan.violations_after.iter().any(|(goal, count)| *goal > Goal::DiskLimit && *count > 0);
        let is_lagging = |it: &Partition| it.isr.len() < it.replicas.len() && !it.is_reassigning();
        let lagging = snapshot.partitions().filter(|(_, _, it)| has_unmet_goal && is_lagging(it));
        let foreign =
            snapshot.partitions().filter(|(id, _, it)| it.is_reassigning() && !decisions.own.contains(id));
        let activity = Activity {
            plan,
            moves,
            is_stalled,
            is_awaiting: is_awaiting || decisions.would_start,
            elections: decisions.elections,
            is_cleaning: decisions.is_cleaning,
            is_outage: config.mode != Mode::Off && is_outage(snapshot),
            is_holding: has_unmet_goal && !decisions.history.held.is_empty(),
            blocked: decisions.blocked.clone(),
            error: pause_error.or(last_error),
            foreign: foreign.map(|(_, topic, _)| topic.name.clone()).collect(),
            lagging: lagging.map(|(_, topic, _)| topic.name.clone()).collect(),
        };
        activity.status(config)
    }

    /// Finds the reassignments that have both marks and that this instance did not start.
    fn adopt(&mut self, config: &BalancerConfig, snapshot: &Snapshot) {
        // Lists that are `*` cover every tool's moves. Only those that precede this instance can be the balancer's.
        let is_first_round = self.last_round.is_none();
        let mut adopted = BTreeMap::new();
        for (id, _, partition) in snapshot.partitions().filter(|(_, _, it)| it.is_reassigning()) {
            let is_known = self.adopted.get(&id) == Some(&partition.target());
            if !self.memory.started.contains_key(&id)
                && self.throttles.is_marked(snapshot, id, is_first_round || is_known)
            {
                adopted.insert(id, partition.target());
                // The earlier instance was filling a new broker, which may no longer look new.
                let is_leaving = |id: &NodeId| !snapshot.is_live(*id) || config.retiring_brokers.contains(id);
                if !is_known && !partition.removing.iter().any(is_leaving) {
                    self.pursuit.filling.extend(&partition.adding);
                }
            }
        }
        self.adopted = adopted;
    }

    /// Returns the moves to start, and why the first of the others must wait.
    fn choose_moves(
        &mut self,
        now: Monotonic,
        config: &BalancerConfig,
        snapshot: &Snapshot,
        own: &BTreeSet<PartitionId>,
        history: &mut History,
        launch: Launch,
    ) -> (Vec<Move>, Option<String>) {
        let current = fingerprint(config, snapshot, history);
        let is_valid =
            |it: &Agenda| it.fingerprint == current && now - it.made < PLAN_MS && !it.plan.moves.is_empty();
        let mut kept = self.agenda.take().filter(is_valid);
        loop {
            let is_fresh = kept.is_none();
            let mut agenda = kept.take().unwrap_or_else(|| {
                let (plan, pursuit) = planner::plan_and_pursuit(config, snapshot, history);
                self.pursuit = pursuit;
                Agenda { plan, made: now, fingerprint: current }
            });
            let started = self.memory.started.values().map(|started| &started.planned);
            let awaited = started
                .filter(|it| !snapshot.partition(it.id()).is_some_and(|seen| is_in_progress(it, seen)));
            let mut launcher = Launcher::new(config, snapshot, history, own, awaited);
            let mut blocked = None;
            let mut admit =
                |it: &mut Move| launcher.admit(it).map_err(|why| _ = blocked.get_or_insert(why)).is_ok();
            if launch == Launch::Nothing {
                let can_start = agenda.plan.moves.iter_mut().any(&mut admit);
                self.agenda = Some(agenda);
                return (Vec::new(), blocked.filter(|_| !can_start));
            }
            let starts: Vec<Move> = agenda.plan.moves.extract_if(.., |it| admit(it)).collect();
            if !is_fresh && starts.is_empty() && own.is_empty() && self.memory.started.is_empty() {
                continue;
            }
            if !is_fresh {
                agenda.plan.violations = planner::violations(config, snapshot, history);
            }
            starts.iter().for_each(|it| self.memory.start(now, it, snapshot, history));
            if !starts.is_empty() {
                agenda.fingerprint = fingerprint(config, snapshot, history);
            }
            self.agenda = Some(agenda);
            return (starts, blocked);
        }
    }

    fn demand(&self, config: &BalancerConfig, snapshot: &Snapshot, starts: &[Move]) -> Demand {
        let mut demand = Demand {
            adopted: self.adopted.keys().copied().collect(),
            is_in_charge: config.mode != Mode::Off || !config.retiring_brokers.is_empty(),
            ..Demand::default()
        };
        for it in self.memory.started.values().map(|started| &started.planned) {
            demand.dir_brokers.extend(it.dir.as_ref().map(|dir| dir.broker));
            // The balancer recognises its throttle entries by the rates on their brokers. If a move has failed to start
            // and a target broker is down, that broker may lack the rates, so the entries are not requested.
            let can_be_marked = snapshot.partition(it.id()).is_some_and(Partition::is_reassigning)
                || it.adding().all(|id| snapshot.is_live(id));
            if it.copies() && can_be_marked {
                demand.own.insert(it.id(), entries_of(&it.replicas, &it.target));
            }
        }
        for it in starts {
            demand.starting.1.extend(it.dir.as_ref().map(|dir| dir.broker));
            if it.copies() {
                demand.starting.0.insert(it.id());
                demand.starting.1.extend(it.replicas.iter().chain(&it.target));
            }
        }
        demand
    }

    /// Returns the partitions whose preferred leader is in sync and does not lead.
    fn elect(
        &mut self,
        now: Monotonic,
        config: &BalancerConfig,
        snapshot: &Snapshot,
        history: &History,
    ) -> Vec<TopicPartition> {
        let (earlier, mut due) = (std::mem::take(&mut self.elections), Vec::new());
        if config.mode == Mode::Off || self.agenda.as_ref().is_some_and(|it| it.plan.suspended.is_some()) {
            return due;
        }
        for (id, topic, partition) in snapshot.partitions().filter(|(id, ..)| !history.held.contains(id)) {
            let Some(preferred) = partition.replicas.first() else { continue };
            let is_due = partition.leader.is_some_and(|leader| leader != *preferred)
                && partition.isr.contains(preferred)
                && !partition.is_reassigning()
                && !config.retiring_brokers.contains(preferred)
                && !config.excludes(&topic.name);
            match earlier.get(&id).filter(|at| now - **at < SETTLE_MS) {
                Some(at) if is_due => _ = self.elections.insert(id, *at),
                None if is_due && due.len() < BATCH_MAX => {
                    self.elections.insert(id, now);
                    due.push(TopicPartition::new(topic.name.clone(), id.1));
                }
                _ => {}
            }
        }
        due
    }

    /// Returns the balancer's copies in progress, and whether the snapshot does not show one of its requests yet.
    fn progress(&self, snapshot: &Snapshot) -> (Vec<MoveProgress>, bool) {
        let (mut moves, mut is_awaiting) = (Vec::new(), false);
        for (id, topic, partition) in snapshot.partitions() {
            let started = self.memory.started.get(&id).map(|started| &started.planned);
            if let Some(it) = started.filter(|it| !is_in_progress(it, partition)) {
                is_awaiting = true;
                if it.copies() || it.dir.is_some() {
                    let (partition, replicas, target) =
                        (it.partition.clone(), it.replicas.clone(), it.target.clone());
                    moves.push(MoveProgress {
                        partition,
                        replicas,
                        target,
                        bytes: it.bytes,
                        bytes_left: it.bytes,
                    });
                }
            } else if partition.is_reassigning() && (started.is_some() || self.adopted.contains_key(&id)) {
                let copied = partition
                    .adding
                    .iter()
                    .map(|broker| partition.log_on(*broker).map_or(0, |log| log.bytes));
                moves.push(progress_of(topic, id.1, partition, copied));
            } else {
                let is_marked = |broker| {
                    self.throttles.marks_of(snapshot, broker).is_some_and(|it| it.contains(&Rate::LogDir))
                };
                let copies = || {
                    partition
                        .logs
                        .iter()
                        .filter(|log| log.is_future && (started.is_some() || is_marked(log.broker)))
                };
                if copies().next().is_some() && !partition.is_reassigning() {
                    moves.push(progress_of(topic, id.1, partition, copies().map(|log| log.bytes)));
                }
            }
        }
        (moves, is_awaiting)
    }
}

/// Whether a round starts moves, or only reports.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Launch {
    Moves,
    Nothing,
}

/// Returns whether nothing can be pending: the mode is `off`, no broker is retiring, and none of these rates of the
/// live brokers is a mark. A caller can then skip the snapshot.
pub fn is_idle<'a>(config: &BalancerConfig, rates: impl IntoIterator<Item = &'a Rates>) -> bool {
    let known = BTreeSet::from([config.throttle_bytes_per_second]);
    config.mode == Mode::Off
        && config.retiring_brokers.is_empty()
        && rates.into_iter().all(|rates| marks(rates, &known).is_empty())
}

/// Derives the status from one snapshot. It is never `Stalled`, and knows no dead broker; both take a history.
pub fn status(config: &BalancerConfig, snapshot: &Snapshot) -> Status {
    let mut balancer = Balancer::default();
    // One snapshot cannot outwait a doubt about a partition's replicas.
    balancer.memory.observe(Monotonic(0), &BalancerConfig::default(), snapshot);
    balancer.round(Monotonic(SETTLE_MS), config, snapshot, Launch::Nothing).status
}

/// Returns how soon the next round is needed, whatever `balancer.interval.ms` says.
fn follow_up_ms(decisions: &Decisions, moves: &[MoveProgress], is_awaiting: bool) -> i64 {
    // The end of a reassignment starts a round. The end of a hold or of a move between directories does not.
    let holds_others = decisions.history.held.len() > decisions.own.len();
    let moves_between_dirs = moves.iter().any(|it| it.replicas == it.target);
    if !decisions.actions.is_empty() || is_awaiting || decisions.is_cleaning {
        FOLLOW_UP_MS
    } else if holds_others || moves_between_dirs {
        SETTLE_MS
    } else {
        i64::MAX
    }
}

/// Cancels a move whose new replica is on a broker that is fenced or retiring, unless the partition relies on the new
/// replicas that are in sync. A broker in maintenance is expected back.
fn cancel(config: &BalancerConfig, snapshot: &Snapshot, id: PartitionId) -> Option<Action> {
    let partition = snapshot.partition(id)?;
    let reason =
        partition.adding.iter().filter(|broker| !partition.isr.contains(broker)).find_map(|broker| {
            if config.retiring_brokers.contains(broker) {
                Some(format!("its target, broker {broker}, is retiring"))
            } else {
                let is_lost = !snapshot.is_live(*broker) && !config.maintenance_brokers.contains(broker);
                is_lost.then(|| format!("its target, broker {broker}, is fenced"))
            }
        })?;
    let remaining =
        partition.isr.iter().filter(|it| !partition.adding.contains(it) && snapshot.is_live(**it)).count();
    (partition.leader.is_some() && remaining >= partition.isr.len().clamp(1, 2)).then(|| Action::Cancel {
        topic_id: id.0,
        partition: TopicPartition::new(snapshot.topics[&id.0].name.clone(), id.1),
        target: partition.target(),
        reason,
    })
}

fn progress_of(
    topic: &Topic,
    index: i32,
    partition: &Partition,
    copied: impl Iterator<Item = u64>,
) -> MoveProgress {
    let size = partition.bytes();
    let add = |(all, left): (u64, u64), copied| {
        (all.saturating_add(size), left.saturating_add(size.saturating_sub(copied)))
    };
    let (bytes, bytes_left) = copied.fold((0, 0), add);
    let (replicas, target) = (partition.sources(), partition.target());
    MoveProgress {
        partition: TopicPartition::new(topic.name.clone(), index),
        replicas,
        target,
        bytes,
        bytes_left,
    }
}

/// Records the progress of the moves. Returns whether one of them has not come closer for [`STALL_MS`].
fn has_stalled(
    lows: &mut BTreeMap<TopicPartition, (u64, Monotonic)>,
    now: Monotonic,
    moves: &[MoveProgress],
) -> bool {
    let low = |it: &MoveProgress| {
        lows.get(&it.partition)
            .copied()
            .filter(|(low, _)| *low <= it.bytes_left)
            .unwrap_or((it.bytes_left, now))
    };
    *lows = moves.iter().map(|it| (it.partition.clone(), low(it))).collect();
    lows.values().any(|(_, since)| now - *since >= STALL_MS)
}

/// Hashes what a plan depends on, except sizes and rates. It does not change when a move of the plan finishes.
fn fingerprint(config: &BalancerConfig, snapshot: &Snapshot, history: &History) -> u64 {
    let mut hasher = DefaultHasher::new();
    (config.mode.name(), config.tolerance_percent, config.disk_max_percent).hash(&mut hasher);
    (&config.retiring_brokers, &config.maintenance_brokers, &history.dead).hash(&mut hasher);
    config.exclude_topics.iter().for_each(|pattern| pattern.as_str().hash(&mut hasher));
    for (id, broker) in &snapshot.brokers {
        (id, &broker.rack, broker.is_fenced).hash(&mut hasher);
        for dir in broker.log_dirs.iter().flatten() {
            let space = dir.total_bytes.zip(dir.usable_bytes);
            let is_full = space.map(|(total, usable)| {
                total.saturating_sub(usable) > total / 100 * u64::from(config.disk_max_percent)
            });
            (&dir.path, dir.is_offline, dir.is_cordoned, is_full).hash(&mut hasher);
        }
    }
    for (id, _, partition) in snapshot.partitions() {
        (id, history.expected.get(&id).cloned().unwrap_or_else(|| partition.target())).hash(&mut hasher);
    }
    hasher.finish()
}
