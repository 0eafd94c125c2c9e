//! Voters that have lost their disks.

use ottla_model::Offset;

use super::world::World;
use crate::FirstElection;

const SEEDS: std::ops::Range<u64> = 0..20;
const VOTERS: [i32; 3] = [1, 2, 3];

fn formatted(seed: u64) -> World {
    let mut world = World::new(seed);
    world.first_election = FirstElection::All;
    VOTERS.into_iter().for_each(|id| world.format(id, &VOTERS, false));
    world
}

/// Starts these nodes, and returns the leader of a minute later.
fn elect(world: &mut World, nodes: &[i32]) -> Option<i32> {
    nodes.iter().for_each(|id| world.start(*id));
    world.run_until(world.now + 60_000);
    world.leader()
}

#[test]
fn new_quorum_forms_only_with_all_voters() {
    for seed in SEEDS {
        let mut world = formatted(seed);
        assert_eq!(elect(&mut world, &[1, 2]), None);
        world.start(3);
        world.run_until(world.now + 10_000);
        assert!(world.leader().is_some(), "seed {seed}");
    }
}

#[test]
fn empty_majority_waits_for_the_voter_that_has_the_log() {
    for seed in SEEDS {
        let mut world = formatted(seed);
        elect(&mut world, &VOTERS).unwrap();
        world.crash(1);
        [2, 3].into_iter().for_each(|id| world.wipe(id));
        assert_eq!(elect(&mut world, &[2, 3]), None);
        assert_eq!(elect(&mut world, &[1]), Some(1));
    }
}

#[test]
fn only_remaining_voter_is_elected_although_it_has_followed_one_that_is_empty_now() {
    for seed in SEEDS {
        let mut world = formatted(seed);
        let leader = elect(&mut world, &VOTERS).unwrap();
        let (lost, remaining) = ([leader, leader % 3 + 1], (leader + 1) % 3 + 1);
        lost.into_iter().for_each(|id| world.wipe(id));
        assert_eq!(elect(&mut world, &lost), Some(remaining));
        assert_eq!(world.faults.len(), 0);
    }
}

#[test]
fn empty_voter_does_not_elect_a_log_that_lacks_what_it_had_acknowledged() {
    for seed in SEEDS {
        let mut world = formatted(seed);
        elect(&mut world, &VOTERS).unwrap();
        world.crash(1);
        let leader = elect(&mut world, &[]).unwrap();
        world.propose(leader, 3);
        elect(&mut world, &[]);
        world.crash(2);
        world.wipe(3);
        assert_eq!(elect(&mut world, &[1, 3]), None);
        assert_eq!(elect(&mut world, &[2]), Some(2));
    }
}

#[test]
fn one_empty_voter_rejoins_but_a_cluster_that_has_existed_does_not_form_again() {
    let mut world = formatted(1);
    let leader = elect(&mut world, &VOTERS).unwrap();
    world.first_election = FirstElection::Never;
    world.wipe(leader);
    assert!(elect(&mut world, &[leader]).is_some());
    assert!(world.nodes[&leader].raft.end().offset > Offset::ZERO);

    VOTERS.into_iter().for_each(|id| world.wipe(id));
    assert_eq!(elect(&mut world, &VOTERS), None);
}

#[test]
fn majority_with_an_earlier_import_waits_for_the_voter_that_has_the_latest() {
    for seed in SEEDS {
        let mut world = formatted(seed);
        world.awaits_longest_seed = true;
        [(1, 100), (2, 100), (3, 101)].into_iter().for_each(|(id, end)| world.migrate(id, Offset(end)));
        assert_eq!(elect(&mut world, &[1, 2]), None);
        assert_eq!(elect(&mut world, &[3]), Some(3));

        // Later elections need only a majority.
        world.crash(3);
        assert!(elect(&mut world, &[]).is_some(), "seed {seed}");
    }
}

#[test]
fn restored_majority_does_not_wait() {
    for seed in SEEDS {
        let mut world = formatted(seed);
        VOTERS.into_iter().for_each(|id| world.migrate(id, Offset(100)));
        assert!(elect(&mut world, &[1, 2]).is_some(), "seed {seed}");
    }
}
