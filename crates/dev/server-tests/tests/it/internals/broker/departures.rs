use std::time::Duration;

use ottla_metadata::{MetadataDelta, MetadataImage, Provenance};
use ottla_model::NodeId;
use ottla_protocol::records::metadata::{MetadataRecord, RegisterBrokerRecord};
use ottla_server::internals::Departures;

fn image(fenced: bool, in_controlled_shutdown: bool) -> MetadataImage {
    let record = RegisterBrokerRecord { broker_id: 1, fenced, in_controlled_shutdown, ..Default::default() };
    let mut delta = MetadataDelta::new(&MetadataImage::default());
    delta.replay(&MetadataRecord::from(record)).unwrap();
    delta.apply(Provenance::NONE)
}

#[tokio::test(start_paused = true)]
async fn only_a_broker_that_has_just_failed_stays_listed() {
    let departures = Departures::new(Duration::from_secs(9));
    let is_listed = |image: &MetadataImage| {
        departures.follow(image);
        departures.is_recent(image.cluster.broker(NodeId(1)).unwrap())
    };
    let (running, failed, stopped) = (image(false, false), image(true, false), image(true, true));
    assert!(!is_listed(&failed), "it has failed before this broker started");
    for _ in 0..2 {
        assert!(!is_listed(&running) && !is_listed(&stopped) && is_listed(&failed));
        tokio::time::advance(Duration::from_secs(5)).await;
        assert!(is_listed(&failed));
        tokio::time::advance(Duration::from_secs(1)).await;
        assert!(!is_listed(&failed));
    }
}
