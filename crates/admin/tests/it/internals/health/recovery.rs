use std::sync::Arc;
use std::time::Duration;

use ottla_admin::health::Health;
use ottla_admin::internals::{candidates, problems};
use ottla_client::Peers;
use ottla_client::metadata::{Broker, Metadata, PartitionMetadata, TopicMetadata};
use ottla_model::{NodeId, Uuid};

#[test]
fn election_waits_for_the_replicas_that_are_fenced_or_not_ottla() {
    let mut metadata = Metadata::default();
    for id in [1, 2].map(NodeId) {
        metadata.brokers.insert(id, Broker { id, host: "h".into(), port: 1, rack: None });
    }
    let partitions = vec![PartitionMetadata { replicas: [3, 1, 2].map(NodeId).into(), ..Default::default() }];
    let topic =
        TopicMetadata { name: "t".into(), id: Uuid::ZERO, is_internal: false, error: None, partitions };
    metadata.topics.insert("t".into(), Arc::new(topic));
    let mut health = Health::of(Arc::new(metadata), Peers::Brokers, Duration::ZERO);
    assert_eq!(Vec::from_iter(candidates(&health)), ["t"]);
    health.recovering = vec![(health.offline[0].clone(), Vec::new())];
    health.scrub.unsupported.insert(NodeId(2));
    assert!(problems(&health).is_empty());
    health.scrub.add(NodeId(1), Ok(Default::default()));
    assert!(problems(&health)[0].starts_with("the election of the best log for t-0 waits for brokers 2,3;"));
    health.recovering[0].1 = vec![NodeId(3)];
    assert!(problems(&health)[0].contains("eligible leader replica, on broker 3; the wait has no end"));
}
