//! The snapshot and the loop.

use std::sync::{Arc, Mutex};

use ottla_admin::balancer::Settings;
use ottla_admin::{Error, reassign};
use ottla_balancer::{BalancerConfig, Goal, Rate, State};
use ottla_client::admin::ReplicationFactorChange;
use ottla_model::{ErrorCode, TopicPartition};
use ottla_testing::{ApiKey, Fault, TestBroker};

use super::*;

#[tokio::test]
async fn loop_fills_an_empty_broker_despite_failed_requests_and_leaves_no_throttle() {
    let world = World::start(3).await;
    world.topic("t", &[&[1, 2][..]; 6], 2, &[]).await;
    for broker in &world.cluster.brokers {
        broker.inject(Fault::on(ApiKey::IncrementalAlterConfigs).times(1).lose_answer());
        broker.inject(Fault::on(ApiKey::AlterPartitionReassignments).times(1).drop_connection());
    }
    let (status, moves) = world.balance(&[]).await;
    assert_eq!(status.state, State::Balanced, "{status:?}");
    assert_eq!(moves.iter().filter(|it| it.copies() && !it.reason.is_empty()).count(), 4, "{moves:#?}");
    let snapshot = balancer::snapshot(&world.admin, TIMEOUT).await.unwrap();
    assert!(is_unthrottled(&snapshot), "{snapshot:?}");
    for id in 1..=3 {
        let led = snapshot.partitions().filter(|(.., it)| it.leader == Some(NodeId(id))).count();
        assert_eq!((count_on(&snapshot, id), led), (4, 2), "{snapshot:?}");
    }
    assert_eq!(world.balance(&[]).await.1, []);
}

#[tokio::test]
async fn next_loop_finishes_the_moves_of_a_stopped_one_and_the_status_shows_a_published_stall() {
    let world = World::start(2).await;
    world.topic("t", &[&[1], &[1]], 100, &[]).await;
    world.balance_while(&[CRAWL], world.until(is_moving)).await;
    let snapshot = world.until(is_moving).await;
    assert_eq!(snapshot.brokers[&NodeId(2)].rates.as_ref().unwrap()[&Rate::Follower], 1000);

    let config = Settings::default().config(&pairs(&[CRAWL])).unwrap();
    let status =
        async || balancer::status(&Settings::read(&world.admin, TIMEOUT).await.unwrap(), &config, &snapshot);
    assert_eq!(status().await.state, State::Moving);
    world.set("", "balancer.stalled.reason", "too slow").await;
    let stalled = async {
        while status().await.reason != "too slow" {
            sleep(PAUSE).await;
        }
    };
    timeout(TIMEOUT, stalled).await.unwrap();
    assert_eq!(status().await.state, State::Stalled);

    // The next loop imposes its own rate.
    let (status, moves) = world.balance(&[]).await;
    assert_eq!((status.state, moves), (State::Balanced, Vec::new()));
    assert_eq!(count_on(&world.until(is_unthrottled).await, 2), 1);
    assert_eq!(Settings::read(&world.admin, TIMEOUT).await.unwrap().stalled, None);
}

#[tokio::test]
async fn loop_publishes_a_stall_after_ten_minutes_without_progress() {
    let world = World::start(2).await;
    world.topic("t", &[&[1], &[1]], 100, &[]).await;
    world.cluster.brokers[0]
        .inject(Fault::on(ApiKey::Fetch).partition("t", 0).error(ErrorCode::NotLeaderOrFollower));
    world.cluster.brokers[0]
        .inject(Fault::on(ApiKey::Fetch).partition("t", 1).error(ErrorCode::NotLeaderOrFollower));
    // The loop runs on a third node, whose clock the test can advance alone.
    let bootstrap = world.cluster.bootstrap_servers();
    let service = ottla_testing::Service::new("balancer", move |context| {
        let (admin, stop) = (Admin::new(&ClientConfig::new(&bootstrap)).unwrap(), context.stop);
        let source = ConfigSource::Cluster(Configs::new());
        Ok(async move { drop(balancer::run(&admin, source, Until::Stopped, stop.received(), drop).await) })
    });
    let host = TestBroker::builder().service(service).start().await;
    world.until(is_moving).await;
    let stalled = async {
        while Settings::read(&world.admin, TIMEOUT).await.unwrap().stalled.is_none() {
            host.advance(Duration::from_secs(120)).await;
            sleep(PAUSE).await;
        }
    };
    timeout(TIMEOUT, stalled).await.unwrap();
    world.cluster.brokers[0].heal();
    world.until(|it| count_on(it, 2) == 1 && is_unthrottled(it)).await;
    assert_eq!(Settings::read(&world.admin, TIMEOUT).await.unwrap().stalled, None);
}

#[tokio::test]
async fn reassignment_that_another_tool_starts_during_a_round_is_left_alone() {
    let world = World::start(3).await;
    world.topic("t", &[&[1]], 1, &[]).await;
    // Neither broker can catch up, and the loop's round pauses between its snapshot and its reassignment.
    let first = &world.cluster.brokers[0];
    first.inject(Fault::on(ApiKey::Fetch).partition("t", 0).error(ErrorCode::NotLeaderOrFollower));
    let held =
        first.inject(Fault::on(ApiKey::IncrementalAlterConfigs).times(1).delay(Duration::from_secs(2)));
    let (mut events, foreign) = (Vec::new(), [(TopicPartition::new("t", 0), vec![2, 3])].into());
    let (seen, mut rounds) = tokio::sync::mpsc::unbounded_channel();
    let interfere = async {
        while held.hits() == 0 {
            sleep(PAUSE / 10).await;
        }
        reassign::start(&world.admin, &foreign, ReplicationFactorChange::Allowed).await.unwrap();
        for _ in 0..2 {
            rounds.recv().await;
        }
    };
    let sink = |event| match event {
        Event::Status(_) => seen.send(()).unwrap(),
        event => events.push(event),
    };
    let source = ConfigSource::Cluster(pairs(&[("retiring.brokers", "1"), ("interval.ms", "100")]));
    timeout(TIMEOUT, balancer::run(&world.admin, source, Until::Stopped, interfere, sink))
        .await
        .unwrap()
        .unwrap();
    assert!(events.is_empty(), "{events:?}");
    assert_eq!(replicas(&world.until(is_moving).await, "t"), [[2, 3, 1]]);
}

#[tokio::test]
async fn deleting_a_topic_during_its_move_affects_no_other() {
    let world = World::start(2).await;
    world.topic("doomed", &[&[1], &[1]], 100, &[]).await;
    world.balance_while(&[CRAWL], world.until(is_moving)).await;
    world.topic("t", &[&[1], &[1]], 1, &[]).await;
    let delete = async {
        world.until(|it| replicas(it, "t").contains(&vec![2])).await;
        world.admin.delete_topic("doomed").await.unwrap();
        world.until(|it| it.topics.len() == 1 && is_unthrottled(it)).await;
    };
    world.balance_while(&[CRAWL], delete).await;
}

#[tokio::test]
async fn silent_broker_delays_a_snapshot_by_the_timeout_and_its_sizes_are_unknown() {
    let world = World::start(2).await;
    world.topic("t", &[&[2], &[2], &[2], &[2]], 1, &[]).await;
    world.cluster.brokers[0].inject(Fault::on(ApiKey::DescribeLogDirs).delay(Duration::from_secs(3600)));
    let snapshot =
        timeout(TIMEOUT, balancer::snapshot(&world.admin, Duration::from_secs(3))).await.unwrap().unwrap();
    assert!(snapshot.is_live(NodeId(1)) && snapshot.brokers[&NodeId(1)].log_dirs.is_none(), "{snapshot:?}");
    assert!(snapshot.partitions().all(|(.., partition)| partition.bytes() > 10_000), "{snapshot:?}");
    assert!(!balancer::plan(&BalancerConfig::default(), &snapshot).moves.iter().any(Move::copies));
}

#[tokio::test]
async fn replicas_leave_a_small_disk_that_is_above_the_limit() {
    let world =
        World::of(2, |id, broker| broker.disk_bytes(if id == 1 { 20 << 20 } else { 200 << 20 })).await;
    world.topic("t", &[&[1], &[1], &[1], &[2], &[2], &[2]], 100, &[]).await;
    let used_percent = |snapshot: &Snapshot| {
        let dir = &snapshot.brokers[&NodeId(1)].log_dirs.as_ref().unwrap()[0];
        100 - dir.usable_bytes.unwrap() * 100 / dir.total_bytes.unwrap()
    };
    // A partition is 5 % of the small disk.
    let limit = used_percent(&world.until(|_| true).await) - 3;
    let (_, moves) = world.balance(&[("mode", "membership"), ("disk.max.percent", &limit.to_string())]).await;
    assert!(moves.iter().any(|it| it.goal == Goal::DiskLimit && it.target == [NodeId(2)]), "{moves:#?}");
    world.until(|it| used_percent(it) <= limit && is_unthrottled(it)).await;
}

#[tokio::test]
async fn tiered_partition_is_counted_and_copied_by_its_local_bytes() {
    let store = tempfile::tempdir().unwrap();
    let world = World::of(2, |_, broker| {
        broker
            .property("remote.log.storage.system.enable", true)
            .property("remote.storage.url", format!("file://{}", store.path().display()))
            .property("remote.log.manager.task.interval.ms", 50)
            .property("rlmm.config.remote.log.metadata.topic.num.partitions", 1)
            .property("rlmm.config.remote.log.metadata.topic.replication.factor", 1)
            .property("rlmm.config.remote.log.metadata.topic.min.isr", 1)
            .property("log.initial.task.delay.ms", 0)
            .property("log.retention.check.interval.ms", 100)
    });
    let world = world.await;
    let configs = [
        ("remote.storage.enable", "true"),
        ("local.retention.bytes", "1"),
        ("internal.segment.bytes", "100000"),
    ];
    world.topic("t", &[&[2]], 100, &configs).await;
    let bytes = |it: &Snapshot| it.partitions().find(|(_, topic, _)| &*topic.name == "t").unwrap().2.bytes();
    world.until(|it| bytes(it) <= 100_000).await;
    let (_, moves) = world.balance(&[("mode", "off"), ("retiring.brokers", "2")]).await;
    let moved = moves.iter().find(|it| &*it.partition.topic == "t").unwrap();
    assert!((1..=100_000).contains(&moved.bytes), "{moved:?}");
    let snapshot = world.until(|it| replicas(it, "t") == [[1]] && bytes(it) > 0).await;
    assert!(bytes(&snapshot) <= 100_000, "{snapshot:?}");
}

#[tokio::test]
async fn changed_config_starts_a_round_long_before_the_interval() {
    let world = World::start(2).await;
    world.topic("t", &[&[1], &[1]], 1, &[]).await;
    let values = Arc::new(Mutex::new(pairs(&[("interval.ms", "3600000"), ("mode", "sideways")])));
    let shared = Arc::clone(&values);
    let source = ConfigSource::Local(Box::new(move || shared.lock().unwrap().clone()));
    let mut states = Vec::new();
    // The loop survives the invalid mode.
    let sink = |event| {
        let Event::Status(Status { state, .. }) = event else { return };
        let mode = if state == State::Waiting && states.is_empty() { "off" } else { "continuous" };
        values.lock().unwrap().insert("mode".into(), mode.into());
        states.push(state);
    };
    let stop = async { drop(world.until(|it| count_on(it, 2) == 1 && is_unthrottled(it)).await) };
    balancer::run(&world.admin, source, Until::Stopped, stop, sink).await.unwrap();
    assert_eq!(states[..3], [State::Waiting, State::Off, State::Moving]);
}

#[tokio::test]
async fn loop_that_may_not_read_the_cluster_fails_at_once() {
    let broker = TestBroker::builder().user("guest", "secret").authorizer().start().await;
    let (config, _) = ClientConfig::load(broker.client_configs_of("guest"), &[]).unwrap();
    let (admin, source) = (Admin::new(&config).unwrap(), ConfigSource::Cluster(Configs::new()));
    let result = balancer::run(&admin, source, Until::Balanced, pending(), drop).await;
    let is_denied = |error: &ottla_client::Error| error.code() == Some(ErrorCode::ClusterAuthorizationFailed);
    assert!(matches!(&result, Err(Error::Client(error)) if is_denied(error)), "{result:?}");
}
