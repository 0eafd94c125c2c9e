//! Retiring brokers.

use std::collections::BTreeSet;

use futures_util::future::{join, join_all};
use ottla_admin::Error;
use ottla_admin::balancer::Settings;
use ottla_admin::balancer::retire::{self, Report, Retirement};

use super::*;

async fn check(world: &World, ids: &[i32]) -> Result<Retirement, Error> {
    Retirement::check(&world.admin, ids.iter().copied().map(NodeId).collect(), Configs::new(), TIMEOUT).await
}

async fn retiring(world: &World) -> Vec<i32> {
    let config = Settings::read(&world.admin, TIMEOUT).await.unwrap().config(&Configs::new()).unwrap();
    config.retiring_brokers.iter().map(|id| id.0).collect()
}

#[tokio::test]
async fn retirement_is_rejected_unless_the_replicas_fit_and_otherwise_moves_even_excluded_topics() {
    let world = World::start(3).await;
    world.topic("t", &[&[1, 2], &[3, 1], &[2, 3]], 2, &[]).await;
    world.set("", "balancer.exclude.topics", "t").await;
    assert_eq!(check(&world, &[9]).await.unwrap_err(), Error::UnregisteredBroker(9));
    let Err(Error::Misfit(misfit)) = check(&world, &[1, 2]).await else {
        panic!("two replicas fit on one broker")
    };
    assert_eq!(misfit.topics, ["t".into()].into());
    assert_eq!(retiring(&world).await, [0; 0]);

    let retirement = check(&world, &[1]).await.unwrap();
    retirement.start(&world.admin, TIMEOUT).await.unwrap();
    // The broker that is retiring already offers no room.
    assert!(matches!(check(&world, &[2]).await, Err(Error::Misfit(_))));
    let wait = async { timeout(TIMEOUT, retirement.wait(&world.admin, drop)).await.unwrap().unwrap() };
    world.balance_while(&[("mode", "off")], wait).await;
    let snapshot = balancer::snapshot(&world.admin, TIMEOUT).await.unwrap();
    assert!(count_on(&snapshot, 1) == 0 && is_unthrottled(&snapshot), "{snapshot:?}");
}

#[tokio::test]
async fn wait_makes_the_moves_itself_if_the_broker_does_not() {
    let world = World::start(2).await;
    world.topic("t", &[&[2]], 1, &[]).await;
    let retirement = check(&world, &[2]).await.unwrap();
    retirement.start(&world.admin, TIMEOUT).await.unwrap();
    // The wait runs on another node, whose clock the test can advance alone.
    let (bootstrap, (done, mut is_done)) =
        (world.cluster.bootstrap_servers(), tokio::sync::mpsc::unbounded_channel());
    let service = ottla_testing::Service::new("wait", move |_| {
        let (admin, retirement, done) =
            (Admin::new(&ClientConfig::new(&bootstrap)).unwrap(), retirement.clone(), done.clone());
        Ok(async move { done.send(retirement.wait(&admin, drop).await).unwrap() })
    });
    let host = ottla_testing::TestBroker::builder().service(service).start().await;
    let advance = async {
        while is_done.is_empty() {
            host.advance(Duration::from_secs(5)).await;
            sleep(PAUSE).await;
        }
    };
    timeout(TIMEOUT, advance).await.unwrap();
    assert_eq!(is_done.recv().await, Some(Ok(())));
    assert_eq!(replicas(&world.until(is_unthrottled).await, "t"), [[1]]);
}

#[tokio::test]
async fn wait_ends_if_the_only_replica_of_a_partition_stops_after_the_check() {
    let _timer = Timer::RetirementStranded.set_ms(500);
    let mut world = World::start(3).await;
    world.topic("single", &[&[3]], 1, &[]).await;
    world.topic("safe", &[&[3, 1]], 1, &[]).await;
    let retirement = check(&world, &[3]).await.unwrap();
    retirement.start(&world.admin, TIMEOUT).await.unwrap();
    world.cluster.broker(3).stop().await;
    let wait = async {
        let waited = timeout(TIMEOUT, retirement.wait(&world.admin, drop)).await.unwrap();
        assert!(waited.unwrap_err().to_string().contains("partition single-0 cannot move"));
    };
    world.balance_while(&[("mode", "off")], wait).await;
    let snapshot = world.until(is_unthrottled).await;
    assert_eq!((count_on(&snapshot, 3), retiring(&world).await), (1, vec![3]));
}

#[tokio::test]
async fn wait_ends_if_a_move_that_has_lost_its_leader_holds_back_the_others() {
    let _timer = Timer::RetirementStranded.set_ms(500);
    let mut world = World::start(3).await;
    // The smaller partition moves first.
    world.topic("single", &[&[3]], 100, &[]).await;
    world.topic("safe", &[&[1, 3]], 120, &[]).await;
    let retirement = check(&world, &[3]).await.unwrap();
    retirement.start(&world.admin, TIMEOUT).await.unwrap();
    let configs = [("mode", "off"), ("max.moves.per.broker", "1"), CRAWL];
    world.balance_while(&configs, world.until(is_moving)).await;
    world.cluster.broker(3).stop().await;
    let wait = async {
        let waited = timeout(TIMEOUT, retirement.wait(&world.admin, drop)).await.unwrap();
        assert!(matches!(waited, Err(Error::Stranded { held_back: 1, .. })), "{waited:?}");
    };
    world.balance_while(&configs, wait).await;
}

#[tokio::test]
async fn concurrent_retirements_lose_no_id_and_a_cancellation_ends_the_wait() {
    let world = World::start(4).await;
    world.topic("t", &[&[4]], 1, &[]).await;
    let checked = join_all([2, 3, 4].map(async |id| check(&world, &[id]).await.unwrap())).await;
    let started = join_all(checked.iter().map(|it| it.start(&world.admin, TIMEOUT))).await;
    assert_eq!((started, retiring(&world).await), (vec![Ok(()); 3], vec![2, 3, 4]));

    let (seen, mut progress) = tokio::sync::mpsc::unbounded_channel();
    let cancel = async {
        assert!(matches!(progress.recv().await, Some(Report::Progress(it)) if it.replicas == 1));
        retire::cancel(&world.admin, &[1, 4].map(NodeId).into(), TIMEOUT).await.unwrap()
    };
    let (waited, cancelled) =
        join(checked[2].wait(&world.admin, |report| seen.send(report).unwrap()), cancel).await;
    assert_eq!((waited, cancelled), (Err(Error::RetirementCancelled(4)), BTreeSet::from([NodeId(4)])));
    assert_eq!(retiring(&world).await, [2, 3]);
}
