//! Topic policies in every request that they govern. A request's result is its message, or empty on success.

use ottla_controller::ControllerConfig;
use ottla_model::ErrorCode;
use ottla_protocol::Str;
use ottla_protocol::api::alter_partition_reassignments::{
    AlterPartitionReassignmentsRequest, ReassignablePartition, ReassignableTopic,
};
use ottla_protocol::api::create_partitions::{CreatePartitionsRequest, CreatePartitionsTopic};
use ottla_protocol::api::create_topics::{
    CreatableReplicaAssignment, CreatableTopic, CreatableTopicConfig, CreateTopicsRequest,
};
use ottla_protocol::api::delete_topics::{DeleteTopicState, DeleteTopicsRequest};
use ottla_protocol::api::{alter_configs as legacy, incremental_alter_configs as incremental};
use ottla_protocol::records::metadata::{ConfigRecord, MetadataRecord};

use crate::cluster::{Cluster, WITHOUT_ELR, config};
use crate::tiered_topics::{entries, message_of};

const TOPIC: i8 = 2;
const BROKER: i8 = 4;

struct Site(Cluster);

fn prefixed(policies: &str) -> String {
    policies.split_whitespace().flat_map(|it| ["topic.policies.", it, " "]).collect()
}

fn violation(error_code: i16, message: &Option<Str>) -> String {
    assert!([0, ErrorCode::PolicyViolation.code()].contains(&error_code), "{error_code}: {message:?}");
    assert_eq!(error_code == 0, message.is_none());
    message.as_deref().unwrap_or_default().to_owned()
}

fn topic(name: &str, num_partitions: i32, replication_factor: i16, configs: &str) -> CreatableTopic {
    let configs = entries(configs).map(|(name, value)| CreatableTopicConfig { name, value }).collect();
    CreatableTopic { name: name.into(), num_partitions, replication_factor, configs, assignments: Vec::new() }
}

#[track_caller]
fn assert_says(message: String, expected: &str) {
    assert!(
        message.contains(expected) && message.is_empty() == expected.is_empty(),
        "{expected:?} in {message:?}"
    );
}

impl Site {
    /// Returns three brokers with the topic `old`, which was created before these policies.
    fn with(policies: &str) -> Self {
        let mut site = Self(Cluster::new(WITHOUT_ELR));
        (1..=3).for_each(|id| site.0.start(id));
        site.0.create("old", &[&[1]], &[("retention.ms", "-1"), ("cleanup.policy", "delete,compact")]);
        assert_eq!(site.set(policies), "");
        site
    }

    fn set(&mut self, policies: &str) -> String {
        self.alter(BROKER, "", &prefixed(policies))
    }

    /// Stores configs without a check, as Apache Kafka does.
    fn store(&mut self, resource_type: i8, resource: &str, configs: &str) {
        let record =
            |(name, value)| ConfigRecord { resource_type, resource_name: resource.into(), name, value };
        self.0.append(entries(configs).map(record).map(MetadataRecord::Config).collect());
    }

    /// Only validates the topics.
    fn create_all(&mut self, topics: Vec<CreatableTopic>) -> Vec<String> {
        let request = CreateTopicsRequest { topics, validate_only: true, ..Default::default() };
        let results = self.0.controller.create_topics(&request, &mut Default::default()).response.topics;
        results.iter().map(|it| violation(it.error_code, &it.error_message)).collect()
    }

    fn create(&mut self, topic: CreatableTopic) -> String {
        self.create_all(vec![topic]).remove(0)
    }

    fn alter(&mut self, resource_type: i8, name: &str, configs: &str) -> String {
        let change = |(name, value): (_, Option<_>)| incremental::AlterableConfig {
            name,
            config_operation: value.is_none().into(),
            value,
        };
        let (resource_name, configs) = (name.into(), entries(configs).map(change).collect());
        let resources = vec![incremental::AlterConfigsResource { resource_type, resource_name, configs }];
        let request = incremental::IncrementalAlterConfigsRequest { resources, validate_only: false };
        let result =
            self.0.perform(self.0.controller.incremental_alter_configs(&request)).responses.remove(0);
        match resource_type {
            TOPIC => violation(result.error_code, &result.error_message),
            _ => message_of(result.error_code, result.error_message),
        }
    }

    fn replace(&mut self, resource_type: i8, name: &str, configs: &str) -> String {
        let configs = entries(configs).map(|(name, value)| legacy::AlterableConfig { name, value }).collect();
        let resources =
            vec![legacy::AlterConfigsResource { resource_type, resource_name: name.into(), configs }];
        let outcome =
            self.0.controller.alter_configs(&legacy::AlterConfigsRequest { resources, validate_only: false });
        let result = &self.0.perform(outcome).responses[0];
        violation(result.error_code, &result.error_message)
    }

    fn grow(&mut self, count: i32) -> String {
        let topics = vec![CreatePartitionsTopic { name: "old".into(), count, assignments: None }];
        let request = CreatePartitionsRequest { topics, validate_only: true, ..Default::default() };
        let result =
            &self.0.controller.create_partitions(&request, &mut Default::default()).response.results[0];
        violation(result.error_code, &result.error_message)
    }

    fn reassign(&mut self, replicas: Option<Vec<i32>>) -> String {
        let partitions = vec![ReassignablePartition { partition_index: 0, replicas }];
        let topics = vec![ReassignableTopic { name: "old".into(), partitions }];
        let request = AlterPartitionReassignmentsRequest { topics, ..Default::default() };
        let response = self.0.perform(self.0.controller.alter_partition_reassignments(&request));
        let result = &response.responses[0].partitions[0];
        violation(result.error_code, &result.error_message)
    }

    fn delete_by_id(&mut self) -> String {
        let topic_id = self.0.controller.image().topics.by_name("old").unwrap().id;
        let request = DeleteTopicsRequest {
            topics: vec![DeleteTopicState { name: None, topic_id }],
            ..Default::default()
        };
        let result =
            &self.0.perform(self.0.controller.delete_topics(&request, &mut Default::default())).responses[0];
        violation(result.error_code, &result.error_message)
    }
}

#[test]
fn new_topic_must_satisfy_every_matching_policy_with_its_resolved_counts() {
    let mut site = Site::with(
        r"prod.topics=prod\..* prod.replication.factor=3.. all.partitions=2..4 all.name.pattern=[a-z.]+",
    );
    let message = "Topic prod.a violates policy prod: replication.factor is 1, but must be at least 3.";
    assert_eq!(site.create(topic("prod.a", 2, -1, "")), message);
    assert_eq!(site.0.controller.take_policy_violations(), [message]);
    assert!(site.0.controller.take_policy_violations().is_empty());
    assert_says(
        site.create(topic("prod.a", -1, 3, "")),
        "policy all: partitions is 1, but must be at least 2",
    );
    assert_says(site.create(topic("prod.a", 5, 3, "")), "partitions is 5, but must be at most 4");
    assert_says(site.create(topic("prod.A", 2, 3, "")), "name.pattern");
    assert_eq!(site.create_all(vec![topic("prod.a", 4, 3, ""), topic("preprod.a", 2, 1, "")]), ["", ""]);
    let assignments =
        [0, 1].map(|partition_index| CreatableReplicaAssignment { partition_index, broker_ids: vec![1, 2] });
    let manual = CreatableTopic { assignments: assignments.into(), ..topic("prod.a", -1, -1, "") };
    assert_says(site.create(manual), "replication.factor is 2");
}

#[test]
fn config_is_compared_by_the_value_that_takes_effect() {
    for (rule, configs, expected) in [
        ("retention.ms=..1000", "", "config.retention.ms is 604800000, but must be at most 1000"),
        ("retention.ms=..9223372036854775807", "retention.ms=-1", "is -1 (unlimited)"),
        ("retention.ms=1000..", "retention.ms=-1", ""),
        ("retention.ms=-1", "", "but must be -1 (unlimited)"),
        ("retention.bytes=..1000", "retention.bytes=-7", "is -7 (unlimited)"),
        ("local.retention.ms=..1000", "retention.ms=1000", ""),
        ("local.retention.ms=..1000", "retention.ms=1001", "is 1001"),
        ("segment.bytes=2000000..", "internal.segment.bytes=100", "is 100,"),
        ("compression.zstd.level=-5..-1", "compression.zstd.level=-1", ""),
        ("min.cleanable.dirty.ratio=0.1..0.5", "", ""),
        ("min.cleanable.dirty.ratio=0.1..0.5", "min.cleanable.dirty.ratio=NaN", "is NaN"),
        ("cleanup.policy=delete|delete,compact", "cleanup.policy=compact,delete,compact", ""),
        (
            "cleanup.policy=delete|delete,compact",
            "cleanup.policy=compact",
            "must be delete or compact,delete",
        ),
        ("cleanup.policy=delete", "cleanup.policy=", "is empty"),
        (
            "unclean.leader.election.enable=False",
            "unclean.leader.election.enable=TRUE",
            "is true, but must be false",
        ),
    ] {
        assert_says(Site::with(&format!("p.config.{rule}")).create(topic("a", 1, 1, configs)), expected);
    }
}

#[test]
fn deleted_or_omitted_config_is_checked_with_the_brokers_default() {
    let mut site = Site::with("p.config.retention.ms=..1000");
    assert_eq!(site.alter(TOPIC, "old", "retention.ms=1000"), "");
    assert_says(site.alter(TOPIC, "old", "retention.ms"), "is 604800000");
    assert_eq!(
        site.replace(BROKER, "", "log.retention.ms=2000"),
        "",
        "defaults are not checked, and policies stay"
    );
    assert_says(site.replace(TOPIC, "old", "segment.ms=5"), "is 2000");
    assert_eq!(site.alter(BROKER, "", "log.retention.ms=500"), "");
    assert_eq!(site.replace(TOPIC, "old", "segment.ms=5"), "");
}

#[test]
fn older_topic_can_be_throttled_moved_and_repaired_key_by_key() {
    let mut site = Site::with(
        "p.name.pattern=new p.partitions=3..4 p.replication.factor=3 p.config.retention.ms=..9 p.config.cleanup.policy=delete",
    );
    assert_eq!(site.alter(TOPIC, "old", "leader.replication.throttled.replicas=*"), "");
    assert_eq!(site.replace(TOPIC, "old", "retention.ms=-1 cleanup.policy=compact,delete segment.ms=5"), "");
    assert_says(site.alter(TOPIC, "old", "retention.ms=10"), "is 10");
    assert_eq!(site.alter(TOPIC, "old", "retention.ms=9"), "");
    assert_says(site.grow(5), "partitions is 5");
    assert_eq!(site.grow(3), "");
    assert_eq!(site.reassign(Some(vec![2])), "");
    assert_says(site.reassign(Some(vec![1, 2])), "replication.factor is 2, but must be 3.");
    assert_eq!([site.reassign(Some(vec![1, 2, 3])), site.reassign(None), site.delete_by_id()], ["", "", ""]);
}

#[test]
fn deletion_stays_denied_after_a_failover_until_the_policy_changes() {
    let mut site = Site::with("p.delete=deny");
    site.0.fail_over(config());
    assert_says(site.delete_by_id(), "violates policy p: delete is deny");
    assert_eq!([site.set("p.delete=allow"), site.delete_by_id()], ["", ""]);
}

#[test]
fn only_the_brokers_topics_and_that_of_the_registry_are_exempt() {
    let mut site = Site::with("p.partitions=9");
    for name in [
        "__consumer_offsets",
        "__transaction_state",
        "__share_group_state",
        "__remote_log_metadata",
        "_schemas",
    ] {
        assert_eq!(site.create(topic(name, 1, 1, "")), "");
    }
    let static_broker = [("schema.registry.topic", "registry")].into_iter().collect();
    site.0.fail_over(ControllerConfig { static_broker, ..config() });
    for (name, expected) in [("registry", ""), ("_schemas", "partitions is 1"), ("__own", "partitions is 1")]
    {
        assert_says(site.create(topic(name, 1, 1, "")), expected);
    }
}

#[test]
fn invalid_policy_is_rejected_with_the_name_of_its_config() {
    let mut site = Site::with("");
    let invalid = "p=1 .delete=deny p/q.delete=deny p.partition=3 p.partitions= p.partitions=.. p.partitions=3..1 \
        p.partitions=1-3 p.partitions=-1 p.partitions=1.5 p.topics=( p.topics= p.topics='a' \
        p.delete=no p.config.retention=1 p.config.retention.ms=-1..9 p.config.retention.ms=1|2 \
        p.config.cleanup.policy=delete| p.config.compression.type=zip p.config.mirror.state=PAUSED \
        p.config.min.cleanable.dirty.ratio=0...5 p.name.pattern=((ab){999}){999} p.topics=a,b p.topics=/a/ \
        p.topics=a\\\\..*";
    for config in invalid.split(' ') {
        assert_says(site.set(config), &format!("topic.policies.{} ", config.split_once('=').unwrap().0));
    }
    assert_says(site.alter(BROKER, "1", &prefixed("p.delete=deny")), "applies to the whole cluster");
    assert_says(
        site.alter(BROKER, "", "topic.policy.p.delete=deny"),
        "is not of the form topic.policies.NAME.KEY",
    );
    assert_eq!(site.alter(BROKER, "", "topic.policy.of.a.plugin=1"), "");
}

#[test]
fn cluster_has_at_most_100_policies_which_can_check_the_largest_request() {
    let policies = Vec::from_iter(
        (0..100).map(|n| format!(r"p{n}.topics=team{n}\.[a-z0-9.-]{{1,200}} p{n}.partitions=2")),
    );
    let mut site = Site::with(&policies.join(" "));
    assert_says(site.set("more.delete=deny"), "at most 100");
    assert_eq!(site.set("p0.topics p0.partitions more.delete=deny"), "");
    let topics = (0..10_000).map(|n| topic(&format!("team99.orders-{n}"), 1, 1, "")).collect();
    assert_says(site.create_all(topics).pop().unwrap(), "policy p99: partitions is 1");
}

#[test]
fn expression_may_list_hundreds_of_topics() {
    let names = Vec::from_iter((0..300).map(|n| format!("payments-{n}"))).join("|");
    assert_says(Site::with(&format!("p.topics={names}|old p.delete=deny")).delete_by_id(), "delete is deny");
}

#[test]
fn invalid_stored_policy_fails_the_requests_for_its_topics_until_it_is_repaired() {
    let mut site = Site::with("p.topics=old.*");
    site.store(BROKER, "", &prefixed("p.delet=deny"));
    let cause = "topic.policies.p.delet is invalid: unknown key";
    for message in [site.delete_by_id(), site.grow(2), site.alter(TOPIC, "old", "segment.ms=5")] {
        assert_says(message, cause);
    }
    assert_eq!(site.alter(TOPIC, "old", "leader.replication.throttled.replicas=*"), "");
    assert_eq!([site.reassign(Some(vec![2])), site.create(topic("other", 1, 1, ""))], ["", ""]);

    site.store(BROKER, "", &prefixed("p.topics=("));
    assert_eq!(site.set("p.delet"), "");
    assert_says(site.create(topic("other", 1, 1, "")), "topic.policies.p.topics is invalid");
    assert_eq!([site.set("p.topics"), site.delete_by_id()], ["", ""]);
}

#[test]
fn stopping_mirror_may_keep_its_records_against_a_policy() {
    let mut site = Site::with("p.config.retention.bytes=..9");
    site.store(TOPIC, "old", "mirror.name=east mirror.state=STOPPING retention.bytes=5");
    assert_says(site.alter(TOPIC, "old", "retention.bytes=10 mirror.state=STOPPING->STOPPED"), "at most 9");
    assert_says(site.alter(TOPIC, "old", "retention.bytes=-1"), "unlimited");
    assert_eq!(site.alter(TOPIC, "old", "retention.bytes=-1 mirror.state=STOPPING->STOPPED"), "");
}

#[test]
fn mirror_may_keep_its_records_in_order_to_follow_a_delay() {
    let mut site = Site::with("p.config.retention.ms=..9");
    let delay = "delivery.delay.ms=20 message.timestamp.type=LogAppendTime retention.ms";
    site.store(TOPIC, "old", "mirror.name=east mirror.state=MIRRORING retention.ms=5 cleanup.policy=delete");
    assert_says(site.alter(TOPIC, "old", &format!("{delay}=-1")), "unlimited");
    site.store(TOPIC, "old", "mirror.status.unknown.configs=rejected");
    assert_says(site.alter(TOPIC, "old", &format!("{delay}=30")), "at most 9");
    assert_eq!(site.alter(TOPIC, "old", &format!("{delay}=-1")), "");
}
