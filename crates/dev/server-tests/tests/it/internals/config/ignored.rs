use ottla_metadata::{ConfigResource, MetadataDelta, MetadataImage, Provenance};
use ottla_model::{ConfigResourceType, NodeId};
use ottla_protocol::records::metadata::ConfigRecord;
use ottla_server::config::ignored_dynamic_configs;

#[test]
fn topic_config_that_only_an_older_release_accepts_gets_a_warning() {
    let before = MetadataImage::default();
    let mut delta = MetadataDelta::new(&before);
    let (resource_name, name, value) = ("orders".into(), "segment.bytes".into(), Some("1000".into()));
    delta.replay(&ConfigRecord { resource_type: 2, resource_name, name, value }.into()).unwrap();
    let (after, topic) =
        (delta.apply(Provenance::NONE), ConfigResource::new(ConfigResourceType::Topic, "orders"));
    assert_eq!(
        ignored_dynamic_configs(NodeId(1), [&topic], &before.configs, &after.configs),
        ["topic orders: the dynamic config segment.bytes has an invalid value and is ignored"]
    );
}
