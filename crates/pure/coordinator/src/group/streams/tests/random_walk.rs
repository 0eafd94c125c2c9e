//! Seeded random runs of stream threads through joins, crashes, lost responses, failed appends, changes of topics and
//! configs, and coordinator moves.
//!
//! After every step, no task is active twice, and no process has a task twice. Replaying the log, also a compacted one,
//! yields the live state. Once the faults stop, every task runs and has its standby tasks.

use std::collections::{BTreeMap, BTreeSet};

use ottla_model::ErrorCode::{FencedInstanceId, FencedMemberEpoch, GroupIdNotFound, UnknownMemberId};

use super::*;
use crate::group::coordinator::random_walk::Rng;
use crate::group::fixture::compacted;
use crate::group::group_type::{GroupType, Key};
use crate::group::{Actions, records};
use crate::machine::Ticket;

const SEEDS: u64 = 25;
/// The process of each thread.
const PROCESSES: [&str; 6] = ["a", "a", "a", "b", "b", "c"];

/// A stream thread. It starts new tasks at once, and closes revoked ones in a later step.
#[derive(Debug, Default)]
struct Thread {
    member_id: Str,
    instance_id: Option<Str>,
    epoch: i32,
    assignment: Tasks,
    running: Tasks,
    /// The tasks in the last request. `None` after an error.
    reported: Option<Tasks>,
    pending: Option<Ticket>,
}

impl Thread {
    fn lose_tasks(&mut self) {
        (self.assignment, self.running, self.reported) = Default::default();
    }

    fn next_request(&mut self) -> Heartbeat {
        let request = match self.epoch {
            0 => join_with(&self.member_id, vec![stateful(), subtopology("1", &["other"])]),
            epoch if self.reported.as_ref() == Some(&self.running) => heartbeat(&self.member_id, epoch),
            epoch => with_tasks(heartbeat(&self.member_id, epoch), &self.running),
        };
        self.reported = Some(self.running.clone());
        Heartbeat { instance_id: self.instance_id.clone(), ..request }
    }

    fn receive(&mut self, reply: &Reply) {
        match ErrorCode::from_code(reply.error_code).unwrap() {
            ErrorCode::None => self.epoch = reply.member_epoch,
            UnknownMemberId | FencedMemberEpoch | FencedInstanceId | GroupIdNotFound => {
                self.lose_tasks();
                self.epoch = 0;
            }
            ErrorCode::UnreleasedInstanceId
            | ErrorCode::CoordinatorNotAvailable
            | ErrorCode::NotCoordinator => self.reported = None,
            _ => panic!("unexpected response {reply:?}"),
        }
        if let Some(assignment) = assignment_of(reply) {
            // A standby task that becomes active is recycled in one step.
            self.running.retain(|task| {
                task.role == Role::Active || !assignment.contains(&task.in_role(Role::Active))
            });
            self.running.extend(assignment.iter().cloned());
            self.assignment = assignment;
        }
    }
}

struct Walk {
    rng: Rng,
    fixture: Fixture,
    threads: [Option<Thread>; PROCESSES.len()],
    standby_replicas: usize,
    has_faults: bool,
    unanswered: BTreeSet<Ticket>,
    /// The length of the log at the last ownership check.
    checked: usize,
}

impl Walk {
    fn new(seed: u64) -> Self {
        let mut rng = Rng::new(seed);
        let properties = [
            ("group.streams.assignment.interval.ms", rng.one_of(&["0", "1000"])),
            ("group.streams.initial.rebalance.delay.ms", rng.one_of(&["0", "3000"])),
            ("group.streams.num.standby.replicas", "1"),
        ];
        let mut fixture = fixture(3, &properties);
        fixture.set_topic("other", 2);
        fixture.holds_appends = true;
        let (threads, unanswered) = Default::default();
        Self { rng, fixture, threads, standby_replicas: 1, has_faults: true, unanswered, checked: 0 }
    }

    fn send(&mut self, request: Request) -> Ticket {
        let ticket = self.fixture.send(1, request);
        self.unanswered.insert(ticket);
        ticket
    }

    fn random_step(&mut self) {
        let at = self.rng.below(PROCESSES.len() as u64) as usize;
        match self.rng.below(200) {
            0..=59 => drop(self.fixture.decide(Ok(()))),
            60..=63 => drop(self.fixture.decide(Err(ErrorCode::NotEnoughReplicas))),
            64..=73 => self.fixture.advance(self.rng.one_of(&[100, 1_000, 1_000, 3_000, 16_000])),
            74 => {
                // The next leader may have the records that were in flight.
                let survivors = self.rng.below(self.fixture.undecided.len() as u64 + 1) as usize;
                let records = self.fixture.undecided.drain(..survivors).flat_map(|append| append.records);
                self.fixture.log.extend(records);
                self.fixture.reload();
            }
            75 if self.rng.percent_true(30) => self.fixture.delete_topic("other"),
            75..=77 => self.fixture.set_topic("other", 1 + self.rng.below(4) as i32),
            78 => {
                self.standby_replicas = self.rng.below(3) as usize;
                self.fixture.set_streams_config("num.standby.replicas", &self.standby_replicas.to_string());
            }
            79 => drop(self.send(Request::DeleteGroups(vec![GROUP]))),
            80..=84 => {
                // The thread leaves, or crashes.
                if let Some(thread) = self.threads[at].take().filter(|_| self.rng.percent_true(80)) {
                    let request =
                        heartbeat(&thread.member_id, if thread.instance_id.is_some() { -2 } else { -1 });
                    self.send(Request::StreamsGroupHeartbeat(Box::new(Heartbeat {
                        instance_id: thread.instance_id,
                        ..request
                    })));
                }
            }
            _ if self.threads[at].is_some() => self.run_thread(at),
            _ => {
                let member_id = format!("{}{at}-{}", PROCESSES[at], self.fixture.tickets).into();
                let instance_id = (at.is_multiple_of(3)).then(|| at.to_string().into());
                self.threads[at] = Some(Thread { member_id, instance_id, ..Default::default() });
                self.run_thread(at);
            }
        }
        self.deliver();
    }

    fn run_thread(&mut self, at: usize) {
        let closes_tasks = !self.has_faults || self.rng.percent_true(60);
        let Some(thread) = self.threads[at].as_mut().filter(|thread| thread.pending.is_none()) else {
            return;
        };
        if closes_tasks {
            thread.running.clone_from(&thread.assignment);
        }
        thread.pending = Some(Ticket(self.fixture.tickets + 1));
        let request = thread.next_request();
        self.send(Request::StreamsGroupHeartbeat(Box::new(request)));
    }

    /// Passes the responses to their threads, apart from those that get lost, and checks the ownership.
    fn deliver(&mut self) {
        for (ticket, response) in std::mem::take(&mut self.fixture.replies) {
            assert!(self.unanswered.remove(&ticket), "{ticket:?} got two responses");
            let thread = self.threads.iter_mut().flatten().find(|thread| thread.pending == Some(ticket));
            if let (Some(thread), Response::StreamsGroupHeartbeat(outcome)) = (thread, response) {
                thread.pending = None;
                match self.has_faults && self.rng.percent_true(5) {
                    true => thread.reported = None,
                    false => thread.receive(&outcome.response),
                }
            }
        }
        self.check_ownership();
    }

    fn check_ownership(&mut self) {
        let committed = &self.fixture.log[std::mem::replace(&mut self.checked, self.fixture.log.len())..];
        for thread in self.threads.iter_mut().flatten().filter(|_| !committed.is_empty()) {
            // A thread that the group has removed stops when its own session timer expires.
            let key = GroupType::Streams.key(&GROUP, Key::Member(&thread.member_id));
            if committed.contains(&records::modern(&key, None)) {
                thread.lose_tasks();
            }
        }
        let threads = self.threads.iter().flatten();
        assert_exclusive(
            threads.flat_map(|thread| thread.running.iter().map(|task| (&thread.member_id, task))),
        );
        let members = self.fixture.streams().into_iter().flat_map(|group| &group.membership.members);
        assert_exclusive(members.flat_map(|(id, member)| member.current.held().map(move |task| (id, task))));
    }

    /// Checks that the log yields the committed state, also if the cleaner has processed a random part of it.
    fn check_replay(&mut self) {
        let (fixture, log) = (&self.fixture, &self.fixture.log);
        let live =
            fixture.streams().map(|group| StreamsGroup { unlogged: Default::default(), ..group.clone() });
        let [start, end] = [(); 2].map(|()| self.rng.below(log.len() as u64 + 1) as usize);
        for range in [0..0, 0..end, start..log.len(), 0..log.len()] {
            let replayed = fixture.replayed(compacted(log, range.clone()));
            assert_eq!(replayed.committed_group(&GROUP).ok(), live.as_ref(), "compacted in {range:?}");
        }
    }

    /// Runs without faults for longer than any timeout, and checks that all tasks then run.
    fn check_convergence(&mut self) {
        (self.has_faults, self.fixture.holds_appends) = (false, false);
        self.fixture.take(Actions::default());
        self.fixture.set_topic("other", 4);
        for _ in 0..30 {
            for at in 0..PROCESSES.len() {
                self.deliver();
                self.run_thread(at);
            }
            self.fixture.advance(2_500);
        }
        let threads = || self.threads.iter().flatten();
        let processes = threads().map(|thread| &thread.member_id[..1]).collect::<BTreeSet<_>>().len();
        let mut running: Vec<Task> = threads().flat_map(|thread| thread.running.clone()).collect();
        running.sort();
        let mut expected = Vec::new();
        if processes > 0 {
            expected.extend(tasks("A0_0 A0_1 A0_2 A1_0 A1_1 A1_2 A1_3"));
            let replicas = self.standby_replicas.min(processes - 1);
            expected.extend(tasks("S0_0 S0_1 S0_2").into_iter().flat_map(|task| vec![task; replicas]));
            assert_eq!(self.fixture.streams_state(), "Stable");
        }
        assert_eq!(running, expected);
    }
}

/// Checks that each active task has one member, and that no two members of a process share a task.
fn assert_exclusive<'a>(held: impl Iterator<Item = (&'a Str, &'a Task)>) {
    let mut holders = BTreeMap::new();
    for (member_id, task) in held {
        let scopes = [Some(&member_id[..1]), (task.role == Role::Active).then_some("the group")];
        for scope in scopes.into_iter().flatten() {
            let holder = *holders.entry((scope, &task.subtopology, task.partition)).or_insert(member_id);
            assert_eq!(holder, member_id, "two members have {task:?} in {scope}");
        }
    }
}

#[test]
fn no_task_has_two_owners_and_replay_equals_the_live_state() {
    for seed in 1..=SEEDS {
        println!("seed {seed}");
        let mut walk = Walk::new(seed);
        for step in 1..=1_000 {
            walk.random_step();
            if step % 500 == 0 {
                walk.check_replay();
            }
        }
        walk.check_convergence();
        walk.check_replay();
        walk.deliver();
        assert!(walk.unanswered.is_empty(), "no response for {:?}", walk.unanswered);
    }
}
