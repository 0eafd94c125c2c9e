//! A snapshot from responses.

use ottla_balancer::{Rate, Rates, Snapshot};
use ottla_model::NodeId;
use ottla_protocol::api::describe_cluster::{DescribeClusterBroker, DescribeClusterResponse};
use ottla_protocol::api::describe_configs::{DescribeConfigsResourceResult, DescribeConfigsResult};

#[test]
fn cluster_wide_default_is_not_a_rate_of_a_broker() {
    let brokers = vec![DescribeClusterBroker { broker_id: 1, ..Default::default() }];
    let mut snapshot =
        Snapshot::new(&DescribeClusterResponse { brokers, ..Default::default() }, &Default::default());
    let config = |rate: Rate, config_source| DescribeConfigsResourceResult {
        name: rate.name().into(),
        value: Some("5".into()),
        config_source,
        ..Default::default()
    };
    let configs = vec![config(Rate::Leader, 2), config(Rate::Follower, 3)];
    let result =
        DescribeConfigsResult { resource_type: 4, resource_name: "1".into(), configs, ..Default::default() };
    snapshot.add_configs(&[DescribeConfigsResult { error_code: 31, ..result.clone() }]);
    assert_eq!(snapshot.brokers[&NodeId(1)].rates, None);
    snapshot.add_configs(&[result]);
    assert_eq!(snapshot.brokers[&NodeId(1)].rates, Some(Rates::from([(Rate::Leader, 5)])));
}
