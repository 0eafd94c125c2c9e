//! Random requests, failed appends, timeouts and loads. The live state must always equal the replay of the log.

use std::collections::{BTreeMap, BTreeSet};

use ottla_coordinator::group::{
    GroupCoordinator, Response, ShareOperation, ShareReply, StateChange, StateChangeKind,
};
use ottla_coordinator::share::{Operation, Request, ShareConfig, SharePartitionKey};
use ottla_coordinator::{Event, StateMachine, Ticket};
use ottla_model::random::Random;
use ottla_model::{Now, Uuid};

use super::driver::{Driver, T};
use super::groups::{Groups, groups, heartbeat, of_group};
use super::state::{States, initialize, on, summary, text, write};

const SEEDS: u64 = 20;
const STEPS: usize = 300;

/// Sends a read to a machine that has no append in flight.
fn read<M: StateMachine>(driver: &Driver<M>, machine: &mut M, request: M::Request) -> M::Response {
    let event = Event::Request { ticket: Ticket(0), context: driver.context.clone(), request };
    machine.step(Now::at(driver.now.0), event).replies.remove(0).1
}

#[test]
fn share_state_equals_the_replay_of_its_pruned_log() {
    let mut pruned = 0;
    for seed in 0..SEEDS {
        let mut random = Random::new(seed);
        let mut below = |bound| random.below(bound) as i64;
        let (cold_snapshot_interval_ms, prune_interval_ms) = (7_000, 3_000);
        let config = ShareConfig {
            updates_per_snapshot: 4,
            cold_snapshot_interval_ms,
            prune_interval_ms,
            ..Default::default()
        };
        let (mut states, mut submitted) = (States::new(config), 0);
        for step in 0..STEPS as i64 {
            let epoch = (step / 40 + below(2)) as i32;
            let first = step / 4 + below(10);
            let operation = match below(24) {
                0 => Some(initialize(epoch, below(3) - 1)),
                1 => (below(3) == 0).then_some(Operation::Delete),
                2 => Some(Operation::Read { leader_epoch: epoch }),
                3..=12 => {
                    let batch = (first, first + below(6), below(3) as i8 * 2, below(3) as i16);
                    Some(write((epoch, epoch), step / 4 - below(4), below(9) as i32, &[batch]))
                }
                event => {
                    match event {
                        13..=18 => states.commit(),
                        19 | 20 => states.fail(),
                        21 | 22 => states.advance(below(6_000)),
                        _ => states.reload(),
                    }
                    None
                }
            };
            if let Some(operation) = operation {
                states.submit(on(below(2) as i32, operation));
                submitted += 1;
            }
            if states.in_flight.is_empty() {
                let mut replayed = states.replayed();
                for partition in 0..2 {
                    let expected = text(read(&states, &mut replayed, on(partition, Operation::ReadSummary)));
                    assert_eq!(summary(&mut states, partition), expected, "seed {seed}, step {step}");
                }
            }
        }
        states.commit_all();
        assert_eq!(states.replies.len(), submitted, "seed {seed}");
        pruned += states.log_start;
    }
    assert!(pruned > 0);
}

/// A group coordinator, a share coordinator, and the clients and broker between them.
struct Walk {
    random: Random,
    groups: Groups,
    states: States,
    /// The epoch that each member was last given.
    epochs: BTreeMap<String, i32>,
    /// The changes that the broker has yet to perform.
    changes: Vec<StateChange>,
}

impl Walk {
    fn below(&mut self, bound: u64) -> u64 {
        self.random.below(bound)
    }

    fn state(
        &mut self,
        topic_id: Uuid,
        partition: i32,
        operation: Operation,
    ) -> ottla_coordinator::share::Response {
        self.states
            .call(Request { key: SharePartitionKey { topic_id, partition, group_id: "g".into() }, operation })
    }

    fn step(&mut self) {
        let topic_id = self.groups.metadata.image.topics.id("t").unwrap();
        let member_id = format!("m{}", self.below(4));
        let operation = match self.below(40) {
            0..=11 => {
                let epoch =
                    self.epochs.get(&member_id).copied().filter(|_| self.below(8) > 0).unwrap_or(0).max(0);
                let topics: &[&str] = [&["t"][..], &["t", "u"], &["u"]][self.below(3) as usize];
                let topics = (epoch == 0 || self.below(4) == 0).then_some(topics);
                ShareOperation::Heartbeat(heartbeat(&member_id, epoch, topics))
            }
            12..=15 => ShareOperation::Heartbeat(heartbeat(&member_id, -1, None)),
            16 => ShareOperation::AlterOffsets([(topic_id, [(0, 5)].into())].into()),
            17 => ShareOperation::DeleteOffsets((self.below(2) == 0).then(|| [topic_id].into())),
            18..=22 => return self.perform_change(4),
            23..=32 => return self.groups.commit(),
            33 | 34 => return self.groups.fail(),
            35 | 36 => {
                // A broker gives up on a change before it expires.
                self.changes.clear();
                let ms = self.below(40_000) as i64;
                return self.groups.advance(ms);
            }
            37 => return self.groups.reload(),
            38 => return self.grow_topic("t", topic_id),
            _ => {
                self.groups.delete_topic("t");
                self.states.delete_topic("t");
                let topic_id = Uuid::from_u128(self.random.number().into());
                return self.grow_topic("t", topic_id);
            }
        };
        self.groups.submit(of_group(operation));
    }

    fn grow_topic(&mut self, name: &str, topic_id: Uuid) {
        let partitions =
            1 + self.groups.metadata.image.topics.by_id(topic_id).map_or(0, |it| it.partitions.len() as i32);
        self.groups.grow_topic(name, topic_id, partitions);
        self.states.grow_topic(name, topic_id, partitions);
    }

    /// Performs one change. One in `odds` of its partitions fails, or none if that is zero.
    fn perform_change(&mut self, odds: u64) {
        let Some(change) = self.changes.pop() else { return };
        let mut failed = BTreeSet::new();
        for (topic_id, offsets) in &change.topics {
            for (&partition, &start_offset) in offsets {
                let operation = match change.kind {
                    StateChangeKind::Initialize { state_epoch } => initialize(state_epoch, start_offset),
                    StateChangeKind::Delete => Operation::Delete,
                };
                if self.below(odds) == 1 || self.state(*topic_id, partition, operation).is_err() {
                    failed.insert(*topic_id);
                }
            }
        }
        self.groups.submit(of_group(ShareOperation::Complete { change, failed }));
    }

    /// Acts on the responses, and checks that every assigned partition has a state.
    fn receive(&mut self) {
        for (_, response) in std::mem::take(&mut self.groups.replies) {
            match response {
                Response::Share(Ok(ShareReply::Heartbeat(response, change))) => {
                    self.epochs.insert(response.member_id.unwrap().into(), response.member_epoch);
                    self.changes.extend(change);
                    for topic in response.assignment.into_iter().flat_map(|it| it.topic_partitions) {
                        for partition in topic.partitions {
                            assert_ne!(
                                self.state(topic.topic_id, partition, Operation::ReadSummary),
                                Ok(None)
                            );
                        }
                    }
                }
                Response::Share(Ok(ShareReply::Change(change))) => self.changes.extend(change),
                _ => {}
            }
        }
    }

    /// Compares the committed group with the replay of its log, from which the cleaner has removed some of the records
    /// that later ones replace.
    fn check_replay(&mut self) {
        let last: BTreeMap<_, _> =
            self.groups.log.iter().enumerate().map(|(at, record)| (&record.key, at)).collect();
        let cleaned = self.random.below(self.groups.log.len() as u64 + 1) as usize;
        let kept = self
            .groups
            .log
            .iter()
            .enumerate()
            .filter(|(at, record)| *at >= cleaned || last[&record.key] == *at);
        let mut replayed: GroupCoordinator = self.groups.loaded(kept);
        let image = self.groups.metadata.image.clone();
        let reads: [&dyn Fn() -> ShareOperation; 2] =
            [&|| ShareOperation::Describe(image.clone()), &|| ShareOperation::ListPartitions];
        for operation in reads {
            let ticket = self.groups.submit(of_group(operation()));
            let live = self.groups.replies.remove(&ticket).unwrap();
            assert_eq!(live, read(&self.groups, &mut replayed, of_group(operation())));
        }
    }

    fn settle(&mut self) {
        self.groups.commit_all();
        self.receive();
        while !self.changes.is_empty() {
            self.perform_change(0);
        }
        self.groups.commit_all();
    }

    /// Without further failures, a new member gets all partitions, and deleting the group leaves no state.
    fn check_recovery(&mut self) {
        self.settle();
        for _ in 0..2 {
            self.groups.advance(45_000);
            self.settle();
        }
        for _ in 0..2 {
            self.groups.submit(of_group(ShareOperation::Heartbeat(heartbeat("last", 0, Some(&["t", "u"])))));
            self.settle();
        }
        let topics = self.groups.metadata.image.topics.iter();
        let all: BTreeMap<Uuid, Vec<i32>> =
            topics.map(|it| (it.id, it.partitions.keys().copied().collect())).collect();
        let assigned = self.groups.describe().unwrap().members.remove(0).assignment.topic_partitions;
        assert_eq!(
            assigned.into_iter().map(|it| (it.topic_id, it.partitions)).collect::<BTreeMap<_, _>>(),
            all
        );

        self.groups.beat("last", -1, None);
        self.groups.submit(of_group(ShareOperation::DeleteOffsets(None)));
        self.settle();
        assert_eq!(self.groups.delete_group(), 0);
        for (topic_id, partitions) in all {
            for partition in partitions {
                assert_eq!(self.state(topic_id, partition, Operation::ReadSummary), Ok(None));
            }
        }
        self.check_replay();
    }
}

#[test]
fn share_group_equals_the_replay_of_its_compacted_log_and_assigns_only_initialized_partitions() {
    for seed in 0..SEEDS {
        println!("seed {seed}");
        let interval = if seed % 2 == 0 { "0" } else { "1000" };
        let mut walk = Walk {
            random: Random::new(seed),
            groups: groups(&[("group.share.assignment.interval.ms", interval)]),
            states: States::new(ShareConfig::default()),
            epochs: BTreeMap::new(),
            changes: Vec::new(),
        };
        walk.grow_topic("u", Uuid::from_u128(2_000));
        assert_eq!(walk.groups.metadata.image.topics.id("t"), Some(T));
        for step in 0..STEPS {
            walk.step();
            walk.receive();
            if step % 10 == 0 {
                walk.check_replay();
            }
        }
        walk.groups.config.static_broker.insert("group.share.assignment.interval.ms".into(), "0".into());
        walk.groups.machine.set_config(walk.groups.config.clone());
        walk.check_recovery();
    }
}
