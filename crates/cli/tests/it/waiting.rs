//! Commands say what they are waiting for and why, and do not present a broken cluster as healthy.

use std::io::{BufRead, BufReader, Write};
use std::time::Duration;

use ottla_client::blocking::block_on;
use ottla_protocol::ApiKey;
use ottla_testing::{ErrorCode, Fault, TestBroker, TestCluster};
use ottla_timers::Timer;
use rustix::process::Signal;
use tokio::net::TcpSocket;

use crate::commands::{broker, prints, remarks, stoppable_broker, with_notes};
use crate::node::Node;

/// Starts a command whose stderr the test follows.
fn follow(bootstrap: &str, words: &str) -> Node {
    Node::spawn(&mut with_notes(bootstrap, words))
}

#[test]
fn lost_quorum_is_reported_by_commands_that_wait_and_by_those_that_print_stale_metadata() {
    let mut cluster = block_on(TestCluster::start());
    prints(&cluster.bootstrap_servers(), "topics create orders --assignment 2:1:3");
    let bootstrap = cluster.broker(1).bootstrap_servers();
    prints(&bootstrap, "produce orders --value a --create");
    block_on(cluster.broker(2).kill());
    block_on(cluster.broker(3).kill());
    block_on(cluster.advance(Duration::from_secs(5)));
    let at_controller =
        format!("quorum describe --bootstrap-controller {}", cluster.broker(1).controller_address());
    let waiting = ["quorum describe", &at_controller, "produce orders --value b", "consume orders"];
    let waiting = waiting.map(|words| follow(&bootstrap, words));
    for words in ["cluster brokers", "topics describe"] {
        remarks(&bootstrap, words, 0, "warning: no active controller; 1 of 3 brokers can be reached\n");
    }
    for mut command in waiting {
        // The diagnosis is printed as soon as it is known, which may be before the wait is.
        for line in ["waiting: ", "note: no active controller; 1 of 3 "] {
            if !command.log.contains(line) {
                command.wait_for(line);
            }
        }
    }
}

#[test]
fn slow_controller_is_not_reported_as_lost() {
    let broker = broker();
    broker.inject(Fault::on(ApiKey::DescribeQuorum).delay(Duration::from_secs(600)));
    let bootstrap = broker.bootstrap_servers();
    remarks(&bootstrap, "cluster brokers", 0, "warning: no active controller has responded within 2 s\n");
}

#[test]
fn silent_zookeeper_is_reported() {
    let silent = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let address = silent.local_addr().unwrap();
    follow("", &format!("zk ls -z {address}"))
        .wait_for(&format!("waiting: connecting to ZooKeeper at {address} has taken 2 s"));
}

#[test]
fn wrong_advertised_address_is_named() {
    // A port that is bound but not listening refuses connections.
    let closed = TcpSocket::new_v4().unwrap();
    closed.bind(([127, 0, 0, 1], 0).into()).unwrap();
    let advertised = closed.local_addr().unwrap();
    let broker = TestBroker::builder().property("advertised.listeners", format!("PLAINTEXT://{advertised}"));
    let broker = block_on(broker.start());
    let bootstrap = broker.bootstrap_servers();
    let diagnosis = format!("but broker 1 advertises {advertised}, which cannot be reached");
    remarks(&bootstrap, "topics list", 0, &diagnosis);
    let mut create = follow(&bootstrap, "topics create t");
    create.wait_for("check its advertised.listeners");
    assert!(
        create.log.contains(&format!("the cluster responds at {bootstrap}, {diagnosis}")),
        "{}",
        create.log
    );
}

#[test]
fn producer_reports_its_last_failure_and_a_signal_while_it_waits() {
    let _timer = Timer::WaitReport.set_ms(500);
    let broker = broker();
    let bootstrap = broker.bootstrap_servers();
    prints(&bootstrap, "topics create t -p 1");
    broker.inject(Fault::on(ApiKey::Produce).error(ErrorCode::NotEnoughReplicas));
    // The input stays open, so that the wait ends before the command does.
    let (input, mut lines) = std::io::pipe().unwrap();
    let mut producer = Node::spawn(with_notes(&bootstrap, "produce t").stdin(input));
    writeln!(lines, "a").unwrap();
    producer.wait_for("waiting: ");
    broker.heal();
    producer.wait_for("note: no longer waiting, after ");

    broker.inject(Fault::on(ApiKey::Produce).error(ErrorCode::NotEnoughReplicas));
    let mut producer = follow(&bootstrap, "produce t --value b");
    producer.wait_for("NOT_ENOUGH_REPLICAS");
    assert!(producer.log.contains("waiting: delivering records has taken "), "{}", producer.log);
    producer.signal(Signal::TERM);
    producer.wait_for("a second signal exits at once");
    broker.heal();
    producer.wait_for("note: no longer waiting, after ");
    assert!(producer.end().success(), "{}", producer.log);
}

#[test]
fn consumer_reports_a_stopped_broker_and_its_return() {
    let mut broker = stoppable_broker();
    let bootstrap = broker.bootstrap_servers();
    prints(&bootstrap, "produce t --value a --create");
    let mut consumer = with_notes(&bootstrap, "consume t -n 2").spawn().unwrap();
    let mut records = BufReader::new(consumer.stdout.take().unwrap()).lines().map(Result::unwrap);
    let mut notes = BufReader::new(consumer.stderr.take().unwrap()).lines().map(Result::unwrap);
    assert_eq!(records.next().unwrap(), "a");
    block_on(broker.stop());
    let cause = format!("; last failure: no connection to {bootstrap}");
    assert!(notes.any(|line| line.starts_with("waiting: ") && line.contains(&cause)));
    block_on(broker.restart());
    assert!(notes.any(|line| line.starts_with("note: no longer waiting")));
    prints(&bootstrap, "produce t --value b");
    assert_eq!(records.next().unwrap(), "b");
    assert!(consumer.wait().unwrap().success());
}

#[test]
fn member_reports_that_it_cannot_join_its_group_or_find_its_position() {
    let pending = broker();
    prints(&pending.bootstrap_servers(), "produce t --value a --create");
    pending.inject(Fault::on(ApiKey::OffsetFetch).error(ErrorCode::UnstableOffsetCommit));
    let mut joined = follow(&pending.bootstrap_servers(), "consume t -g g");
    let broker = broker();
    let bootstrap = broker.bootstrap_servers();
    prints(&bootstrap, "produce t --value a --create");
    broker.inject(Fault::on(ApiKey::FindCoordinator).error(ErrorCode::CoordinatorNotAvailable));
    let members = ["consume t -g g", "consume t -g q --share"].map(|words| follow(&bootstrap, words));
    for (mut member, group) in members.into_iter().zip(["group g", "share group q"]) {
        member.wait_for(&format!("waiting: joining {group} has taken "));
        if !member.log.contains("COORDINATOR_NOT_AVAILABLE") {
            member.wait_for("COORDINATOR_NOT_AVAILABLE");
        }
    }
    joined.wait_for("UNSTABLE_OFFSET_COMMIT");
}

#[test]
fn verbose_option_and_log_variable_show_requests() {
    let broker = broker();
    let bootstrap = broker.bootstrap_servers();
    remarks(&bootstrap, "topics list -v", 0, "DEBUG sending a request");
    let mut logged = Node::spawn(with_notes(&bootstrap, "topics list").env("OTTLA_LOG", "debug"));
    logged.wait_for("Metadata");
}
