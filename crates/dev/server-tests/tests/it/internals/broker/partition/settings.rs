use ottla_metadata::MetadataImage;
use ottla_metadata::configs::Layers;
use ottla_model::NodeId;
use ottla_server::broker::partition::TopicSettings;

#[test]
fn only_the_balancers_rates_throttle_a_reassignment_without_the_lists() {
    let throttles = |log_dir_rate: &str, broker, adding: &[NodeId]| {
        let mut layers = Layers::default();
        for side in ["leader", "follower"] {
            layers.dynamic_broker.insert(format!("{side}.replication.throttled.rate").into(), "70000".into());
        }
        layers
            .dynamic_broker
            .insert("replica.alter.log.dirs.io.max.bytes.per.second".into(), log_dir_rate.into());
        TopicSettings::resolve(&layers, &MetadataImage::default(), "t").throttles(0, NodeId(broker), adding)
    };
    assert_eq!(throttles("70001", 1, &[NodeId(2)]), [true, false]);
    assert_eq!(throttles("70001", 2, &[NodeId(2)]), [true, true]);
    assert_eq!(throttles("70001", 2, &[]), [false, false]);
    assert_eq!(throttles("70000", 2, &[NodeId(2)]), [false, false]);
}
