//! Real nodes whose metadata goes back to before the last leader changes.

use ottla_poll::until;

use crate::commands::json;
use crate::processes::{BROKERS, Cluster};

impl Cluster {
    /// Moves the leader six times, with a record in each epoch.
    fn move_leader(&self) {
        for action in ["start", "end"].repeat(3) {
            self.run(&format!("cluster maintenance {action} 4 --wait --timeout 1m"));
            self.write();
        }
    }

    /// Checks that both brokers are in sync, and that the follower alone then serves this many records and a new one.
    fn require_replication(&mut self, records: usize) {
        // The metadata from before the restart has both replicas in the ISR.
        self.await_brokers();
        until(|| self.passes("cluster health --brokers 2"));
        self.write();
        let leader = self.partition("t")["leader"].as_u64().unwrap();
        self.run(&format!("cluster maintenance start {leader} --wait --timeout 1m"));
        self.kill(&[leader as i32]);
        assert_eq!(self.run("consume t --until-end"), "x\n".repeat(records + 1));
    }
}

/// Slow because killed brokers register again only after their sessions, which must outlast a busy machine's pauses.
#[test]
fn follower_rejoins_after_a_recovery_from_a_log_that_was_behind() {
    let mut cluster = Cluster::with_separate_controllers(3, &["data"]);
    until(|| {
        let replicas = json(&cluster.bootstrap(), "quorum describe replication");
        replicas.as_array().unwrap().iter().any(|it| it["controller"] == 1 && it["lag"] == 0)
    });
    cluster.kill(&[1]);
    // The lost history also has a broker epoch.
    cluster.kill(&[5]);
    cluster.launch(&[5]);
    cluster.await_log(5, "listening on");
    until(|| cluster.passes("cluster can-stop 4"));
    cluster.move_leader();
    let lost = cluster.partition("t")["leader_epoch"].as_i64();
    cluster.kill(&[2, 3, 4, 5]);

    cluster.shell("ottla quorum recover 1.properties --yes");
    cluster.launch(&[1, 4, 5]);
    cluster.require_replication(7);
    assert!(cluster.partition("t")["leader_epoch"].as_i64() > lost);
}

/// Slow because killed brokers register again only after their sessions, which must outlast a busy machine's pauses.
#[test]
fn brokers_log_leader_epochs_above_the_metadata_until_a_recovery_raises_them() {
    let mut cluster = Cluster::with_separate_controllers(1, &["data"]);
    cluster.shell("cp -r data1 earlier");
    cluster.move_leader();
    cluster.kill(&[1, 4, 5]);
    cluster.shell("rm -r data1 data[45]/__cluster_metadata-0 && mv earlier data1");
    cluster.launch(&[1, 4, 5]);
    let has_line = |id, parts: [&str; 2]| {
        cluster.log(id).lines().any(|line| parts.iter().all(|part| line.contains(part)))
    };
    let ahead = ["the log has a higher leader epoch than the metadata", "t-0"];
    until(|| BROKERS.iter().all(|id| has_line(*id, ahead)));
    let stuck = ["the follower makes no progress", "does not know leader epoch 6"];
    until(|| BROKERS.iter().any(|id| has_line(*id, stuck)));

    // A new replica cannot copy the leader's batches of the higher epochs either.
    let follower = 9 - cluster.partition("t")["leader"].as_u64().unwrap() as i32;
    cluster.kill(&[follower]);
    cluster.shell(&format!("rm -r data{follower}/t-0"));
    cluster.launch(&[follower]);
    cluster.await_log(follower, "the leader's next batch");

    cluster.kill(&[1, 4, 5]);
    cluster.shell("ottla quorum recover 1.properties --yes");
    cluster.launch(&[1, 4, 5]);
    cluster.require_replication(7);
}

#[test]
fn broker_that_stops_for_metadata_that_the_leader_lacks_stops_again_after_a_restart() {
    const CAUSE: &str = "the quorum's leader lacks this node's committed metadata";
    let mut cluster = Cluster::with_separate_controllers(1, &["data"]);
    cluster.shell("cp -r data1 earlier");
    cluster.run("topics create later --assignment 4");
    cluster.run("produce later --value x");
    cluster.kill(&[1]);
    cluster.shell("rm -r data1 && mv earlier data1");
    cluster.launch(&[1]);
    cluster.await_log(4, &format!("error: {CAUSE}"));
    cluster.kill(&[4]);
    cluster.shell(&format!("timeout 30 ottla server 4.properties 2>&1 | grep -q \"{CAUSE}\""));
}

#[test]
fn stopped_broker_keeps_metadata_that_an_older_copy_of_the_controller_lacks() {
    let mut cluster = Cluster::with_separate_controllers(1, &["data"]);
    cluster.shell("cp -r data1 earlier");
    cluster.run("topics create later --assignment 4");
    // A broker syncs its metadata log at its start, and then every few seconds.
    assert!(cluster.stop(4));
    cluster.launch(&[4]);
    cluster.await_brokers();
    assert!(cluster.stop(4));
    cluster.kill(&[1, 5]);
    cluster.shell("rm -r data1 && mv earlier data1");
    cluster.launch(&[1, 4]);
    cluster.await_log(4, "error: the quorum's leader lacks this node's committed metadata");
}

#[test]
fn voters_at_new_addresses_are_named_by_the_log_the_check_and_health() {
    let mut cluster =
        Cluster::new("bootstrap.servers", &[(1, "controller"), (2, "controller"), (4, "broker")]);
    let (old, [new]) = (cluster.nodes[0].controller.clone(), ottla_ports::free_ports().unwrap());
    let voters =
        format!("1@{old}:AAAAAAAAAAAAAAAAAAAAAg,2@{}:AAAAAAAAAAAAAAAAAAAAAw", cluster.nodes[1].controller);
    let voters = voters.replace("AAAAAAAAAAAAAAAAAAAAA", "6XNTQ4fEQAaDabDiSpW6R");
    let output = cluster.offline(1, &format!("format --cluster-id moved --initial-controllers {voters}"));
    assert!(output.status.success(), "{output:?}");
    cluster.configure(1, &format!("listeners=CONTROLLER://{new}\ncontroller.quorum.bootstrap.servers={new}"));
    let both = format!("has voter 1 at {old}, but its configs say {new}");
    cluster.shell(&format!("ottla server --check 1.properties 2>&1 | grep -q '{both}'"));
    cluster.launch(&[1]);
    cluster.await_log(1, &both);
    cluster.await_log(1, "listening on");
    cluster.shell(&format!(
        "ottla cluster health --timeout 2s --bootstrap-controller {new} 2>&1 | grep -q '{both}'"
    ));
}
