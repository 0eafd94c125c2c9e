//! Tests brokers that return with other log directories. The result must not depend on whether the controller first
//! unfences the broker or first receives its AssignReplicasToDirs request.

use crate::world::World;

/// Runs `setup`, which ends with a new registration of broker 1 with directory 13. Then unfences the broker and reports
/// that directory for `t-0`, in both orders. Returns the two worlds after checking the partition's state in each.
fn in_both_orders(setup: &[&str], expected: &str) -> [World; 2] {
    let (unfence, report) = ("heartbeat 1", "assign 1 dir=13 t-0");
    [[unfence, report], [report, unfence]].map(|order| {
        let mut world = World::default();
        setup.iter().chain(&order).for_each(|command| drop(world.run(command)));
        assert_eq!(world.run("show t").trim(), expected, "{order:?}");
        world
    })
}

const STOP: &str = "heartbeat 1 fence stop";
const CLEAN_RETURN: &str = "register 1 incarnation=2 dirs=13 previous=same";
const UNCLEAN_RETURN: &str = "register 1 incarnation=2 dirs=13";

#[test]
fn only_replica_leads_as_soon_as_its_broker_is_back() {
    for registration in [CLEAN_RETURN, UNCLEAN_RETURN] {
        let setup = |cluster| [cluster, "start 1", "create t replicas=1", STOP, registration];
        in_both_orders(&setup("cluster"), "t-0 leader=1 epoch=2 replicas=[1] isr=[1]");
        in_both_orders(&setup("cluster elr"), "t-0 leader=1 epoch=2 replicas=[1] isr=[1] recovering");
    }
}

#[test]
fn replica_outside_the_isr_is_not_elected() {
    let setup = ["cluster", "start 1 2", "create t replicas=1,2", STOP, "heartbeat 2 fence", CLEAN_RETURN];
    in_both_orders(&setup, "t-0 leader=-1 epoch=2 replicas=[1,2] isr=[2]");
}

#[test]
fn replica_outside_the_isr_is_elected_if_its_topic_allows_unclean_elections() {
    let create = "create t replicas=1,2 unclean.leader.election.enable=true";
    let setup = ["cluster", "start 1 2", create, STOP, "heartbeat 2 fence", UNCLEAN_RETURN];
    in_both_orders(&setup, "t-0 leader=1 epoch=3 replicas=[1,2] isr=[1] recovering");
}

/// Broker 1 was the last leader, but its data may be gone. Broker 2 is known to have every committed record.
#[test]
fn partition_waits_for_an_eligible_replica_that_has_kept_its_directory() {
    for registration in [CLEAN_RETURN, UNCLEAN_RETURN] {
        let create = "create t replicas=1,2 min.insync.replicas=2";
        let setup = ["cluster elr", "start 1 2", create, "heartbeat 2 fence", STOP, registration];
        let waiting = "t-0 leader=-1 epoch=1 replicas=[1,2] isr=[] elr=[2] last-known=[1]";
        for mut world in in_both_orders(&setup, waiting) {
            world.run("heartbeat 2");
            assert_eq!(world.run("show t").trim(), "t-0 leader=2 epoch=2 replicas=[1,2] isr=[2]");
        }
    }
}
