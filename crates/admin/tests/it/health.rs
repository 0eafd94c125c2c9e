//! The health check and the survey against clusters that lose nodes.

use std::time::Duration;

use ottla_admin::health::{Health, NodeState, Quorum, Status};
use ottla_admin::survey::{self, Progress, Storage};
use ottla_client::admin::{NewTopic, OffsetSpec};
use ottla_client::blocking::block_on;
use ottla_client::{Admin, ClientConfig};
use ottla_model::{NodeId, Offset, TopicPartition};
use ottla_testing::{TestBroker, TestCluster};

const TIMEOUT: Duration = Duration::from_secs(60);

/// Checks the cluster until its health is as expected.
async fn once(admin: &Admin, timeout: Duration, is_expected: impl Fn(&Health) -> bool) -> Health {
    let attempt = async |_| {
        let health = Health::check(admin, timeout).await?;
        let pending = || ottla_client::Error::Disconnected {
            node: "the cluster".into(),
            reason: format!("{:?}", health.problems()).into(),
        };
        if is_expected(&health) { Ok(health) } else { Err(pending()) }
    };
    admin.client().retry(2 * TIMEOUT, "waiting for the health", attempt).await.unwrap()
}

#[test]
fn health_follows_a_stopped_broker_and_a_lost_quorum() {
    block_on(async {
        let mut cluster = TestCluster::start().await;
        let admin = Admin::new(&ClientConfig::new(&cluster.bootstrap_servers())).unwrap();
        for (name, replicas, min_isr) in
            [("all", vec![1, 2, 3], "3"), ("most", vec![1, 2, 3], "2"), ("one", vec![3], "1")]
        {
            let configs = vec![("min.insync.replicas".into(), min_isr.into())];
            let topic =
                NewTopic { name: name.into(), assignments: vec![replicas], configs, ..Default::default() };
            admin.create_topic(&topic).await.unwrap();
        }
        let health = once(&admin, TIMEOUT, |it| it.partitions() == 3 && it.status() == Status::Healthy).await;
        assert!(matches!(health.quorum, Quorum::Active(_)) && health.nodes_up() == 3, "{health:?}");

        cluster.broker(3).stop().await;
        let is_fenced =
            |it: &Health| it.nodes.get(&NodeId(3)).is_some_and(|it| it.state == NodeState::Fenced);
        let health = once(&admin, TIMEOUT / 6, |it| is_fenced(it) && !it.offline.is_empty()).await;
        let [all, most, one] = ["all", "most", "one"].map(|name| TopicPartition::new(name, 0));
        assert_eq!(health.under_replicated, [all.clone(), most]);
        assert_eq!((&health.offline, &health.under_min_isr), (&vec![one], &vec![all]));
        assert_eq!(health.status(), Status::Unavailable);

        cluster.broker(2).kill().await;
        cluster.advance(Duration::from_secs(4)).await;
        let is_lost =
            |it: &Health| matches!(it.quorum, Quorum::Missing) && it.nodes_up() == 1 && is_fenced(it);
        let health = once(&admin, Duration::from_secs(2), is_lost).await;
        assert_eq!(health.problems()[0].1, "no active controller; 1 of 3 brokers can be reached");
        assert!(matches!(health.nodes[&NodeId(2)].state, NodeState::Unreachable(_)), "{health:?}");
    });
}

#[test]
fn quorum_is_unknown_and_no_problem_for_a_user_without_rights() {
    block_on(async {
        let broker = TestBroker::builder().user("eve", "secret").authorizer().start().await;
        let admin = Admin::new(&ClientConfig::from_pairs(broker.client_configs_of("eve")).unwrap()).unwrap();
        let health = Health::check(&admin, TIMEOUT).await.unwrap();
        assert!(matches!(health.quorum, Quorum::Unknown(_)), "{health:?}");
        assert_eq!(health.status(), Status::Healthy);
        assert!(Storage::fetch(&admin, &health.metadata, None, TIMEOUT).await.brokers.is_empty());
    });
}

#[test]
fn survey_reports_offsets_sizes_and_the_lag_of_many_groups() {
    block_on(async {
        let (_broker, admin, [full, empty]) = super::broker().await;
        for (offset, group) in [(4, "behind"), (99, "ahead")] {
            admin.commit_offsets(group, &[(full.clone(), Offset(offset).into())].into()).await.unwrap();
        }
        let (metadata, topics) = (admin.metadata().await.unwrap(), ["t".into(), "missing".into()]);
        let starts = survey::offsets(&admin, &metadata, &topics, OffsetSpec::Earliest, TIMEOUT).await;
        let ends = survey::offsets(&admin, &metadata, &topics, OffsetSpec::Latest, TIMEOUT).await;
        assert_eq!((starts[&full], ends[&full], ends[&empty], ends.len()), (2, 10, 0, 2));
        let (_, progress) = Progress::of_all(&admin, TIMEOUT).await.unwrap();
        let lags = ["behind", "ahead", "not fetched"].map(|group| progress.lag(group, &metadata, &ends));
        assert_eq!(lags, [Some(6), Some(0), None]);
        assert_eq!(progress.lag("behind", &metadata, &[(empty.clone(), 0)].into()), None);
        let sizes = Storage::fetch(&admin, &metadata, Some(&topics), TIMEOUT).await.partition_bytes();
        assert!(sizes[&full] > 0 && sizes[&empty] == 0 && sizes.len() == 2, "{sizes:?}");
    });
}
