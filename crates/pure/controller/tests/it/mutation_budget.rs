//! Tests the budget of the controller mutation quota.

use ottla_controller::MutationBudget;
use ottla_protocol::api::create_partitions::{CreatePartitionsRequest, CreatePartitionsTopic};
use ottla_protocol::api::create_topics::{CreatableTopic, CreateTopicsRequest};
use ottla_protocol::api::delete_topics::DeleteTopicsRequest;

use crate::cluster::{Cluster, WITH_ELR};

fn budget(balance: f64) -> MutationBudget {
    MutationBudget { balance: Some(balance), ..Default::default() }
}

fn partitions(cluster: &Cluster) -> usize {
    cluster.controller.image().topics.iter().map(|topic| topic.partitions.len()).sum()
}

#[test]
fn topics_are_created_until_the_balance_is_negative() {
    let topic = |name: &str| CreatableTopic {
        name: name.into(),
        num_partitions: 3,
        replication_factor: 1,
        ..Default::default()
    };
    let request =
        CreateTopicsRequest { topics: ["a", "b", "?", "c"].map(topic).into(), ..Default::default() };
    for (mut budget, codes, used) in [
        (MutationBudget::default(), [0, 0, 17, 0], 9),
        (budget(3.0), [0, 0, 17, 89], 6),
        (budget(2.9), [0, 89, 17, 89], 3),
        (budget(-0.1), [89, 89, 17, 89], 0),
    ] {
        let mut cluster = Cluster::new(WITH_ELR);
        cluster.start(1);
        let outcome = cluster.controller.create_topics(&request, &mut budget);
        assert_eq!(cluster.perform(outcome).topics.iter().map(|it| it.error_code).collect::<Vec<_>>(), codes);
        assert_eq!((budget.used, budget.is_exceeded, partitions(&cluster)), (used, used < 9, used as usize));
    }
}

#[test]
fn added_and_deleted_partitions_use_the_budget() {
    let mut cluster = Cluster::new(WITH_ELR);
    cluster.start(1);
    let names = ["a", "b"];
    names.iter().for_each(|name| cluster.create(name, &[&[1]], &[]));
    let topics =
        names.map(|name| CreatePartitionsTopic { name: name.into(), count: 3, assignments: None }).into();
    let mut added = budget(0.0);
    let outcome = cluster
        .controller
        .create_partitions(&CreatePartitionsRequest { topics, ..Default::default() }, &mut added);
    assert_eq!(cluster.perform(outcome).results.iter().map(|it| it.error_code).collect::<Vec<_>>(), [0, 89]);
    assert_eq!((added.used, partitions(&cluster)), (2, 4));

    let request = DeleteTopicsRequest { topic_names: names.map(Into::into).into(), ..Default::default() };
    let mut deleted = budget(0.0);
    let outcome = cluster.controller.delete_topics(&request, &mut deleted);
    assert_eq!(
        cluster.perform(outcome).responses.iter().map(|it| it.error_code).collect::<Vec<_>>(),
        [0, 89]
    );
    assert_eq!(deleted.used as usize + partitions(&cluster), 4);
}
