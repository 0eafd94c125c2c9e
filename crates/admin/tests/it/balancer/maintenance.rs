//! Maintenance, and the check whether a node can be stopped.

use ottla_admin::Error;
use ottla_admin::balancer::can_stop::{self, Finding, Verdict};
use ottla_admin::balancer::maintenance;
use ottla_admin::quorum::QuorumView;

use super::*;

const MINIMUM: [(&str, &str); 1] = [("min.insync.replicas", "2")];

async fn passed(check: impl AsyncFn() -> Result<Verdict, Error>) -> Verdict {
    until_async(async || match check().await {
        Ok(verdict) if verdict.obstacles.is_empty() => Ok(verdict),
        other => Err(other),
    })
    .await
}

fn topics(findings: &[Finding]) -> Vec<String> {
    findings.iter().map(|finding| finding.topics.join(",")).collect()
}

#[tokio::test]
async fn killed_node_counts_as_gone_while_the_metadata_still_lists_it() {
    let _timer = Timer::QuorumFetch.set_ms(2000);
    let mut world = World::of(3, |_, broker| broker.property("broker.session.timeout.ms", 600_000)).await;
    world.topic("safe", &[&[1, 2, 3]], 1, &MINIMUM).await;
    world.topic("tight", &[&[1, 2], &[2, 3], &[3, 1]], 0, &MINIMUM).await;
    world.topic("single", &[&[1], &[2], &[3]], 0, &[]).await;
    let view = QuorumView::fetch(&world.admin).await.unwrap();
    let [_, stopped, killed] = view.replicas().map(|(_, it)| it.replica_id).collect::<Vec<_>>()[..] else {
        panic!("{view:?}")
    };
    let verdict = passed(async || can_stop::check(&world.admin, NodeId(stopped), TIMEOUT).await).await;
    assert_eq!(topics(&verdict.warnings), ["single", "tight"]);
    assert_eq!(can_stop::check(&world.admin, NodeId(9), TIMEOUT).await, Err(Error::UnknownNode(9)));

    world.cluster.broker(killed).kill().await;
    let verdict = can_stop::check(&world.admin, NodeId(stopped), TIMEOUT).await.unwrap();
    assert_eq!(topics(&verdict.obstacles), ["", "tight", "safe"], "{verdict:?}");
    assert!(verdict.obstacles[0].text.ends_with(&format!("down or behind: voter {killed}")), "{verdict:?}");
    passed(async || can_stop::check(&world.admin, NodeId(killed), TIMEOUT).await).await;
}

#[tokio::test]
async fn only_voter_cannot_be_stopped() {
    let verdict = can_stop::check(&World::start(1).await.admin, NodeId(1), TIMEOUT).await.unwrap();
    assert_eq!(verdict.obstacles[0].text, "the quorum has 1 voter, and no majority without voter 1");
}

#[tokio::test]
async fn broker_leads_nothing_during_maintenance_and_again_after_its_restart() {
    let mut world = World::start(3).await;
    world.topic("t", &[&[1, 2, 3], &[2, 3, 1], &[2, 1, 3]], 1, &MINIMUM).await;
    let (admin, id) = (world.admin.clone(), NodeId(2));
    let led = |it: &Snapshot| it.partitions().filter(|(.., partition)| partition.leader == Some(id)).count();
    assert_eq!(maintenance::start(&admin, NodeId(9), TIMEOUT).await, Err(Error::UnregisteredBroker(9)));
    assert_eq!(maintenance::check_started(&admin, id, TIMEOUT).await, Err(Error::MaintenanceEnded(2)));
    for _ in 0..2 {
        maintenance::start(&admin, id, TIMEOUT).await.unwrap();
    }
    passed(async || maintenance::check_started(&admin, id, TIMEOUT).await).await;
    world.until(|it| led(it) == 0).await;

    world.cluster.broker(2).stop().await;
    assert_eq!(maintenance::end(&admin, id, TIMEOUT).await, Ok(true));
    assert_eq!(maintenance::check_ended(&admin, id, TIMEOUT).await.unwrap().obstacles.len(), 1);
    world.cluster.broker(2).restart().await;
    passed(async || maintenance::check_ended(&admin, id, TIMEOUT).await).await;
    assert_eq!(replicas(&world.until(|it| led(it) == 2).await, "t"), [[1, 2, 3], [2, 3, 1], [2, 1, 3]]);
    assert_eq!(maintenance::end(&admin, id, TIMEOUT).await, Ok(false));
}
