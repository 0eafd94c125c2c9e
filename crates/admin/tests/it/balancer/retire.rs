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
