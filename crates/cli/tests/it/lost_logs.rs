//! A partition whose last logs are lost waits for an operator, and no other partition does.

use ottla_client::blocking::block_on;
use ottla_client::{Client, ClientConfig, Target};
use ottla_model::NodeId;
use ottla_poll::until;
use ottla_protocol::api::alter_replica_log_dirs::{
    AlterReplicaLogDir, AlterReplicaLogDirTopic, AlterReplicaLogDirsRequest,
};

use crate::commands::{self, produce, remarks};
use crate::damage::{await_problem, restart_with_two_dirs};
use crate::processes::{BROKERS, Cluster};

/// Replaces the disks of stopped brokers, and starts all brokers.
fn start_with_new_disks(cluster: &mut Cluster, replaced: &[i32], started: &[i32]) {
    for id in replaced {
        cluster.shell(&format!("rm -r a{id}"));
        assert!(cluster.offline(*id, "format --cluster-id 6XNTQ4fEQAaDabDiSpW6Rw").status.success());
    }
    cluster.launch(started);
    cluster.await_brokers();
}

fn await_health(cluster: &Cluster) -> String {
    until(|| cluster.passes("cluster health"));
    cluster.run("cluster health --wait 60s --timeout 30s")
}

fn has_leader(cluster: &Cluster) -> bool {
    cluster.partition("t")["leader"].as_i64().is_some_and(|id| id >= 0)
}

#[test]
fn partitions_wait_for_one_command_after_all_disks_were_replaced() {
    let mut cluster = Cluster::with_separate_controllers(1, &["a"]);
    cluster.run("topics create __internal --assignment 5:4");
    cluster.run("cluster health --wait 60s");
    assert!(cluster.stop(5) && cluster.stop(4));
    // The wait outlasts a restart.
    for replaced in [&BROKERS[..], &[]] {
        start_with_new_disks(&mut cluster, replaced, &BROKERS);
        await_problem(
            &cluster,
            "committed records of t-0, __internal-0 may be lost with the logs on brokers 4,5",
        );
        assert!(!has_leader(&cluster));
        if !replaced.is_empty() {
            assert!(cluster.stop(5) && cluster.stop(4));
        }
    }
    await_problem(&cluster, "`ottla elect unclean --all`");
    cluster.run("elect unclean --all --yes");
    assert!(!await_health(&cluster).contains("t-0"));
    cluster.write();
}

#[test]
fn partition_still_waits_after_its_replaced_logs_were_deleted_too() {
    let mut cluster = Cluster::with_separate_controllers(1, &["a"]);
    assert!(cluster.stop(5) && cluster.stop(4));
    start_with_new_disks(&mut cluster, &BROKERS, &BROKERS);
    await_problem(&cluster, "committed records of t-0 may be lost");
    assert!(cluster.stop(5) && cluster.stop(4));
    cluster.shell("rm -r a4/t-0 a5/t-0");
    start_with_new_disks(&mut cluster, &[], &BROKERS);
    await_problem(&cluster, "committed records of t-0 may be lost");
}

#[test]
fn missing_only_replica_rejects_writes_although_little_evidence_is_left() {
    let after_power_failure = "rm a4/.ottla-running";
    let without_exact_listing =
        "cp listing a4/.ottla-checks && printf '0\\n0\\n' > a4/replication-offset-checkpoint";
    for script in [after_power_failure, without_exact_listing] {
        let mut cluster = Cluster::with_separate_controllers(1, &["a"]);
        cluster.run("topics create only --assignment 4");
        let listing = cluster.path(4, "log").with_file_name("a4/.ottla-checks");
        until(|| std::fs::read_to_string(&listing).is_ok_and(|it| it.contains("only")));
        cluster.shell("cp a4/.ottla-checks listing");
        assert!(cluster.stop(4));
        start_with_new_disks(&mut cluster, &[], &[4]);
        produce(&cluster.bootstrap(), "produce only", "x\n");
        cluster.kill(&[4]);
        cluster.shell(&format!("rm -r a4/only-0 && {script}"));
        start_with_new_disks(&mut cluster, &[], &[4]);
        await_problem(&cluster, "accepts no writes");
    }
}

#[test]
fn power_failure_does_not_explain_the_lost_end_of_the_last_eligible_replica_with_fsync() {
    let mut cluster = Cluster::with_separate_controllers(1, &["a"]);
    assert!(cluster.stop(5) && cluster.stop(4));
    cluster.configure_brokers("log.journal=off\nreplica.high.watermark.checkpoint.interval.ms=20");
    start_with_new_disks(&mut cluster, &[], &BROKERS);
    cluster.run("topics create synced --assignment 4:5 --config acks.durability=fsync");
    cluster.run("topics create cached --assignment 4:5");
    assert!(cluster.stop(5));
    let checkpoint = cluster.path(4, "log").with_file_name("a4/replication-offset-checkpoint");
    for topic in ["synced", "cached"] {
        produce(&cluster.bootstrap(), &format!("produce {topic}"), "x\n");
        until(|| std::fs::read_to_string(&checkpoint).is_ok_and(|it| it.contains(&format!("{topic} 0 1"))));
    }
    // The checksum is written after the checkpoint.
    let checksum = ottla_record::crc::crc32c(&std::fs::read(&checkpoint).unwrap());
    until(|| {
        checkpoint.with_file_name(format!(".ottla-sum.replication-offset-checkpoint.{checksum}")).exists()
    });
    cluster.kill(&[4]);
    cluster.shell("rm a4/.ottla-running a4/synced-0/*.log a4/cached-0/*.log");
    start_with_new_disks(&mut cluster, &[], &BROKERS);
    until(|| cluster.partition("cached")["leader"].as_i64().is_some_and(|id| id >= 0));
    await_problem(&cluster, "committed records of synced-0 may be lost with the logs on broker 4");
}

#[test]
fn shorter_log_waits_for_an_operator_after_the_last_disk_in_sync_was_replaced() {
    let mut cluster = Cluster::with_separate_controllers(1, &["a"]);
    assert!(cluster.stop(5));
    cluster.write();
    assert!(cluster.stop(4));
    start_with_new_disks(&mut cluster, &[4], &BROKERS);
    await_problem(&cluster, "committed records of t-0 may be lost with the logs on broker 4");
    assert!(!has_leader(&cluster));
    cluster.run("elect unclean --all --yes");
    assert_eq!(cluster.run("consume t --until-end -f %o"), "0");
}

#[test]
fn topic_that_allows_unclean_elections_continues_with_a_note_after_its_last_disk_was_replaced() {
    let mut cluster = Cluster::with_separate_controllers(1, &["a"]);
    cluster.run("configs set topic t unclean.leader.election.enable=true");
    assert!(cluster.stop(5) && cluster.stop(4));
    cluster.launch(&[5]);
    until(|| cluster.passes("consume t --until-end --offset 0"));
    start_with_new_disks(&mut cluster, &[4], &[4]);
    let health = await_health(&cluster);
    assert_eq!(health.matches("t-0 may have lost its last records, because broker 4").count(), 1, "{health}");
}

#[test]
fn only_replica_that_waits_for_an_operator_notes_no_unknown_loss_although_unclean_elections_are_allowed() {
    let mut cluster = Cluster::with_separate_controllers(1, &["a"]);
    cluster.run("topics create only --assignment 4 --config unclean.leader.election.enable=true");
    produce(&cluster.bootstrap(), "produce only", "x\n");
    assert!(cluster.stop(4));
    start_with_new_disks(&mut cluster, &[4], &[4]);
    await_problem(&cluster, "accepts no writes");
    cluster.run("scrub accept-loss only:0 --yes");
    let health = await_health(&cluster);
    assert!(health.contains("only-0 lacks the records") && !health.contains("may have lost"), "{health}");
}

#[test]
fn disks_that_are_replaced_one_after_another_need_no_command() {
    let mut cluster = Cluster::with_separate_controllers(1, &["a"]);
    for id in BROKERS {
        assert!(cluster.stop(id));
        start_with_new_disks(&mut cluster, &[id], &[id]);
        assert!(!await_health(&cluster).contains("t-0"));
    }
    assert_eq!(cluster.run("consume t --until-end -f %o=%s"), "0=x");
}

/// Starts a cluster whose brokers have an object store.
fn cluster_with_store() -> Cluster {
    let mut cluster = Cluster::with_separate_controllers(1, &["a"]);
    assert!(cluster.stop(5) && cluster.stop(4) && cluster.stop(1));
    cluster.shell("mkdir tier");
    cluster.configure(1, "remote.log.storage.system.enable=true");
    cluster.configure_brokers(&format!(
        "remote.log.storage.system.enable=true\nremote.storage.url=file://{}\nremote.log.manager.task.interval.ms=50\n\
         rlmm.config.remote.log.metadata.topic.num.partitions=1\nrlmm.config.remote.log.metadata.topic.replication.factor=2\n\
         rlmm.config.remote.log.metadata.topic.min.isr=1",
        cluster.path(1, "log").with_file_name("tier").display()
    ));
    cluster.start();
    cluster
}

#[test]
fn shorter_tiered_log_waits_for_an_operator_after_the_last_log_in_sync_was_removed() {
    let mut cluster = cluster_with_store();
    cluster.run("topics create tiered --assignment 4:5 --config remote.storage.enable=true");
    produce(&cluster.bootstrap(), "produce tiered", "replicated\n");
    await_health(&cluster);
    assert!(cluster.stop(5));
    produce(&cluster.bootstrap(), "produce tiered", "lost\n");
    assert!(cluster.stop(4));
    cluster.shell("rm -r a4/tiered-0");
    start_with_new_disks(&mut cluster, &[], &BROKERS);
    // The election for `t` shows that the controller has the reports of both brokers.
    until(|| has_leader(&cluster));
    await_problem(&cluster, "committed records of tiered-0 may be lost with the logs on broker 4");
    cluster.run("elect unclean --all --yes");
    assert_eq!(cluster.run("consume tiered --until-end -f %o=%s"), "0=replicated");
}

#[test]
fn tiered_only_replicas_wait_for_one_command_after_their_disk_was_replaced() {
    let mut cluster = cluster_with_store();
    let topics = ["first", "second", "unclean"];
    for topic in topics {
        let options = format!(
            "--config remote.storage.enable=true --config unclean.leader.election.enable={}",
            topic == "unclean"
        );
        cluster.run(&format!("topics create {topic} --assignment 4 --config segment.ms=1 {options}"));
        produce(&cluster.bootstrap(), &format!("produce {topic}"), "tiered\n");
        until(|| {
            cluster
                .run(&format!("kafka-get-offsets --bootstrap-server {{bootstrap}} --topic {topic} --time -5"))
                .ends_with(":0:0\n")
        });
        cluster.run(&format!("configs set topic {topic} segment.ms=100000000"));
        produce(&cluster.bootstrap(), &format!("produce {topic}"), "local\n");
    }
    await_health(&cluster);
    assert!(cluster.stop(4));
    start_with_new_disks(&mut cluster, &[4], &[4]);
    await_problem(&cluster, "`ottla scrub accept-loss --all` gives up the lost offsets of all 2 partitions");
    assert!(cluster.stop(4));
    start_with_new_disks(&mut cluster, &[], &[4]);
    await_problem(&cluster, "`ottla scrub accept-loss --all` gives up the lost offsets of all 2 partitions");
    await_problem(&cluster, "accepts no writes");
    cluster.run("scrub accept-loss --all --yes");
    assert!(await_health(&cluster).contains("unclean-0 may have lost its last records"));
    for (topic, expected) in topics.into_iter().zip(["0=tiered 2=new ", "0=tiered 2=new ", "0=tiered 1=new "])
    {
        produce(&cluster.bootstrap(), &format!("produce {topic}"), "new\n");
        assert_eq!(
            cluster.run(&format!("consume {topic} --until-end -f %o=%s\\n")).replace('\n', " "),
            expected
        );
    }
}

#[test]
fn copy_of_a_move_takes_the_place_of_a_log_whose_directory_was_given_up() {
    let script = "mv $1/t-0 $2/t-0.00000000000000000000000000000001-future && \
        echo \"log.dirs=$PWD/$2\" >> ../1.properties";
    let cluster = restart_with_two_dirs("topics list", script);
    await_problem(&cluster, "t-0 has lost offset 3");
    await_problem(&cluster, "accepts no writes");
    cluster.run("scrub accept-loss t:0 --yes");
    cluster.write();
    assert_eq!(cluster.run("consume t --until-end -f %o"), "0124");
}

#[test]
fn topic_that_a_broker_has_never_created_costs_it_no_eligibility() {
    let mut cluster = Cluster::with_separate_controllers(1, &["a"]);
    cluster.run("configs set topic t min.insync.replicas=2");
    assert!(cluster.stop(4));
    cluster.shell("cp -a a4 before");
    cluster.launch(&[4]);
    await_health(&cluster);
    cluster.run("topics create new --assignment 4:5 --config min.insync.replicas=2");
    await_health(&cluster);
    assert!(cluster.stop(4) && cluster.stop(5));
    // The directory is as if the broker had stopped just before it created the log.
    cluster.shell("rm -r a4/new-0 && cp before/.ottla-checks a4");
    cluster.launch(&[4]);
    cluster.await_log(4, "listening on");
    assert!(!cluster.log(4).contains("logs have lost records"));
    until(|| has_leader(&cluster));
}

#[test]
fn partition_still_waits_after_its_replaced_logs_have_moved_to_another_directory() {
    let mut cluster = Cluster::with_separate_controllers(1, &["a", "b"]);
    assert!(cluster.stop(5) && cluster.stop(4));
    cluster.shell("rm -r [ab]4/t-0 [ab]4/.ottla-checks");
    start_with_new_disks(&mut cluster, &[], &BROKERS);
    await_problem(&cluster, "committed records of t-0 may be lost");
    cluster.shell("if [ -d a4/t-0 ]; then echo b4; else echo a4; fi > 4.target");
    let target = std::fs::read_to_string(cluster.path(4, "target")).unwrap();
    let target = cluster.path(4, "target").with_file_name(target.trim()).display().to_string();
    let partition = AlterReplicaLogDirTopic { name: "t".into(), partitions: vec![0] };
    let dirs = vec![AlterReplicaLogDir { path: target.into(), topics: vec![partition] }];
    let client = Client::new(&ClientConfig::new(&cluster.bootstrap())).unwrap();
    block_on(client.updated_metadata_within(client.api_timeout())).unwrap();
    let response =
        block_on(client.call(Target::Node(NodeId(4)), AlterReplicaLogDirsRequest { dirs })).unwrap();
    assert_eq!(response.results[0].partitions[0].error_code, 0);
    cluster.await_log(4, "log directory move completed");
    assert!(cluster.stop(4));
    start_with_new_disks(&mut cluster, &[], &[4]);
    await_problem(&cluster, "committed records of t-0 may be lost");
    assert!(!has_leader(&cluster));
}

#[test]
fn group_is_unknown_and_not_missing_while_its_partition_is_lost() {
    let mut cluster = Cluster::with_separate_controllers(1, &["a"]);
    cluster.run("topics create __consumer_offsets --assignment 4");
    cluster.run("groups reset g t --to-earliest --yes");
    remarks(&cluster.bootstrap(), "groups describe other", 1, "group other does not exist");
    assert!(cluster.stop(4));
    start_with_new_disks(&mut cluster, &[4], &[4]);
    await_problem(&cluster, "__consumer_offsets-0 has lost offset 0");
    let output = commands::run(&cluster.bootstrap(), "groups describe g");
    assert!(crate::stderr(&output).contains("its coordinator is unavailable"), "{output:?}");
}
