//! No move removes a replica that a repair waits for.

use std::os::unix::fs::FileExt;
use std::path::Path;

use ottla_admin::balancer::retire::Retirement;
use ottla_admin::reassign::{self, Assignment};
use ottla_admin::scrub::{Replicas, Reports};
use ottla_client::admin::ReplicationFactorChange::Allowed;
use ottla_model::TopicPartition;

use super::*;

/// Returns a cluster whose broker 3 is down. It has replicas of `intact` and of `damaged`, whose repair waits for it.
async fn world_with_a_waiting_repair() -> World {
    let mut world = World::of(3, |_, broker| broker.on_disk()).await;
    world.topic("damaged", &[&[1, 3]], 3, &[]).await;
    world.topic("intact", &[&[1, 3]], 3, &[]).await;
    world.cluster.broker(3).stop().await;
    let snapshot = world.until(|it| !it.is_live(NodeId(3))).await;
    let dir = Path::new(&snapshot.brokers[&NodeId(1)].log_dirs.as_ref().unwrap()[0].path);
    let segment = std::fs::File::options().write(true).open(dir.join("damaged-0/00000000000000000000.log"));
    segment.unwrap().write_all_at(b"X", 500).unwrap();

    let (client, metadata) = (world.admin.client(), world.admin.metadata().await.unwrap());
    let replicas = Replicas::all(&metadata);
    Reports::start(client, &replicas, TIMEOUT).await.unwrap();
    until_async(async || {
        let damage = Reports::fetch(client, &replicas, TIMEOUT).await.unwrap().damage();
        damage.iter().any(|it| it.waiting_for == [NodeId(3)])
    })
    .await;
    world
}

fn target(topic: &str, replicas: &[i32]) -> Assignment {
    [(TopicPartition::new(topic, 0), replicas.to_vec())].into()
}

#[tokio::test]
async fn reassignment_removes_an_awaited_replica_only_if_it_is_forced() {
    let world = world_with_a_waiting_repair().await;
    let error =
        reassign::start(&world.admin, &target("damaged", &[1]), Allowed).await.unwrap_err().to_string();
    assert!(error.contains("damaged-0 waits for broker 3") && error.contains("--force"), "{error}");
    for harmless in [target("intact", &[1]), target("damaged", &[3, 1])] {
        assert!(reassign::start(&world.admin, &harmless, Allowed).await.unwrap().values().all(Result::is_ok));
    }
    world.until(|it| replicas(it, "intact") == [[1]] && replicas(it, "damaged") == [[3, 1]]).await;

    reassign::force(&world.admin, &target("damaged", &[1]), Allowed).await.unwrap();
    world.until(|it| replicas(it, "damaged") == [[1]]).await;
}

#[tokio::test]
async fn retirement_moves_all_but_an_awaited_replica_and_then_names_it() {
    let _timer = Timer::RetirementStranded.set_ms(500);
    let world = world_with_a_waiting_repair().await;
    // These brokers report the machine's disk, which may be nearly full.
    world.set("", "balancer.disk.max.percent", "100").await;
    let check = async || Retirement::check(&world.admin, [NodeId(3)].into(), Configs::new(), TIMEOUT).await;
    let retirement = until_async(check).await;
    retirement.start(&world.admin, TIMEOUT).await.unwrap();
    let wait = async {
        let waited = timeout(TIMEOUT, retirement.wait(&world.admin, drop)).await.unwrap();
        assert!(waited.unwrap_err().to_string().contains("damaged-0 waits for broker 3"));
    };
    world.balance_while(&[("mode", "off")], wait).await;
    let snapshot = balancer::snapshot(&world.admin, TIMEOUT).await.unwrap();
    assert_eq!(replicas(&snapshot, "intact"), [[1, 2]]);
    assert!(replicas(&snapshot, "damaged") == [[1, 3]] && !is_moving(&snapshot), "{snapshot:?}");
}
