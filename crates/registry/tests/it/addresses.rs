//! ACLs with a host, in a cluster whose first broker hosts the services.

use std::net::IpAddr;
use std::sync::{Arc, OnceLock};

use ottla_admin::login::{CallerAddresses, MECHANISMS};
use ottla_client::admin::{AclBinding, NewTopic, Operation, PatternType, PermissionType, ResourceType};
use ottla_client::{Client, Target};
use ottla_model::{ErrorCode, NodeId};
use ottla_poll::until_async;
use ottla_protocol::api::caller_address::CallerAddressRequest;
use ottla_protocol::api::create_topics::{CreatableTopic, CreateTopicsRequest};
use ottla_testing::{Service, ServiceContext, TestCluster};

use super::access::as_user;
use super::*;

const NODE: [u8; 4] = [127, 0, 0, 1];
const ALLOWED: [u8; 4] = [127, 0, 0, 7];
const DENIED: [u8; 4] = [127, 0, 0, 9];

type Present = Arc<dyn Fn(IpAddr) -> Option<CallerAddressRequest> + Send + Sync>;

/// Starts a cluster with the topic `t`, of which each broker leads a partition. Bob may do anything with topics, except
/// from [`DENIED`]. Ann may only from [`ALLOWED`], and Ned only from the nodes' own address.
async fn start_cluster() -> (TestCluster, Present) {
    let slot = Arc::new(OnceLock::<Present>::new());
    let mut cluster = TestCluster::of(3, |id, broker| {
        let slot = slot.clone();
        let service = Service::new("host", move |ServiceContext { cluster, stop, .. }| {
            if id == 1 {
                slot.get_or_init(|| Arc::new(move |address| cluster.present_caller(address)));
            }
            Ok(stop.received())
        });
        broker.user("bob", "b").user("ann", "a").user("ned", "n").authorizer().service(service)
    })
    .await;
    let (admin, present) = (admin(cluster.broker(1)), slot.get().unwrap().clone());
    assert!(present(ALLOWED.into()).is_none(), "no ACL names a host yet");
    let topic = NewTopic { name: "t".into(), partitions: Some(3), ..NewTopic::default() };
    admin.create_topic(&topic).await.unwrap();
    let acls = [
        ("bob", "*", PermissionType::Allow),
        ("bob", "127.0.0.9", PermissionType::Deny),
        ("ann", "127.0.0.7", PermissionType::Allow),
        ("ned", "127.0.0.1", PermissionType::Allow),
    ];
    let acls = acls.map(|(user, host, permission_type)| AclBinding {
        resource_type: ResourceType::Topic,
        resource_name: "*".into(),
        pattern_type: PatternType::Literal,
        principal: format!("User:{user}").into(),
        host: host.into(),
        operation: Operation::All,
        permission_type,
    });
    admin.create_acls(&acls).await.unwrap().into_iter().for_each(Result::unwrap);
    for id in 1..=3 {
        let request = ottla_protocol::api::describe_acls::DescribeAclsRequest {
            resource_type_filter: ResourceType::Any.id(),
            resource_name_filter: None,
            pattern_type_filter: PatternType::Any.id(),
            principal_filter: None,
            host_filter: None,
            operation: Operation::Any.id(),
            permission_type: PermissionType::Any.id(),
        };
        let describe = || admin.client().call(Target::Node(NodeId(id)), request.clone());
        until_async(async || {
            describe().await.is_ok_and(|it| it.resources.iter().any(|it| it.acls.len() == acls.len()))
        })
        .await;
    }
    (cluster, present)
}

#[tokio::test]
async fn proxy_and_registry_apply_acls_to_the_callers_address_at_every_broker() {
    let (mut cluster, present) = start_cluster().await;
    let access = AccessConfig {
        identity: Identity::Login(MECHANISMS.into()),
        addresses: CallerAddresses::new(move |address| present(address)),
        ..local(client_config(cluster.broker(1)))
    };
    let registry = start_with(access.clone());
    let proxy =
        Api::new(ottla_registry::proxy(access)).with("content-type", "application/vnd.kafka.json.v2+json");
    let records =
        json!({ "records": Vec::from_iter((0..3).map(|it| json!({ "value": 1, "partition": it }))) });
    for (login, address, is_allowed) in [
        ("bob:b", ALLOWED, true),
        ("bob:b", DENIED, false),
        ("ann:a", ALLOWED, true),
        ("ann:a", NODE, false),
        ("ned:n", NODE, true),
        ("ned:n", ALLOWED, false),
    ] {
        let [proxy, registry] = [&proxy, &registry]
            .map(|api| as_user(api, login).at(address).with("x-forwarded-for", "127.0.0.7"));
        let (status, body) = proxy.send("POST /topics/t", &records).await;
        let written = body["offsets"].as_array().into_iter().flatten().filter(|it| it["offset"].is_i64());
        assert_eq!(written.count(), if is_allowed { 3 } else { 0 }, "{login} {address:?}: {body}");
        let mut statuses =
            vec![status, registry.send("PUT /config/t-value", r#"{"compatibility":"FULL"}"#).await.0];
        for partition in 0..3 {
            statuses.push(proxy.send(&format!("GET /topics/t/partitions/{partition}/records"), "").await.0);
        }
        assert_eq!(statuses, [if is_allowed { 200 } else { 403 }; 5], "{login} {address:?}");
    }
}

#[tokio::test]
async fn forwarded_request_has_the_callers_address_and_only_a_node_can_prove_one() {
    let (mut cluster, present) = start_cluster().await;
    let ann = ClientConfig::from_pairs(cluster.broker(1).client_configs_of("ann")).unwrap();
    let create = async |client: &Client, id| {
        let topic = CreatableTopic {
            name: "u".into(),
            num_partitions: 1,
            replication_factor: 1,
            ..Default::default()
        };
        let request = CreateTopicsRequest { topics: vec![topic], validate_only: true, ..Default::default() };
        ErrorCode::from_code(
            client.call(Target::Node(NodeId(id)), request).await.unwrap().topics[0].error_code,
        )
    };
    let (own, allowed) = (present(DENIED.into()).unwrap(), present(ALLOWED.into()).unwrap());
    let (direct, served) =
        (Client::new(&ann).unwrap(), Client::new(&ann.for_caller(Some(allowed.clone()))).unwrap());
    tokio::try_join!(direct.updated_metadata(), served.updated_metadata()).unwrap();
    for id in 1..=3 {
        assert_eq!(create(&served, id).await, Some(ErrorCode::None));
        for (request, expected) in [
            (CallerAddressRequest { proof: own.proof.clone(), ..allowed.clone() }, true),
            (CallerAddressRequest { proof: Bytes::new(), ..allowed.clone() }, true),
            (CallerAddressRequest { node_id: 2, ..allowed.clone() }, true),
            (CallerAddressRequest { node_id: 99, ..allowed.clone() }, true),
            (CallerAddressRequest { validate_only: true, ..allowed.clone() }, id != 1),
        ] {
            let response = direct.call_private(Target::Node(NodeId(id)), request.clone()).await.unwrap();
            assert_eq!(response.error_code != 0, expected, "{id}: {request:?}");
        }
        assert_eq!(create(&direct, id).await, Some(ErrorCode::TopicAuthorizationFailed));
    }
}

#[tokio::test]
async fn request_fails_if_the_broker_cannot_apply_the_callers_address() {
    let broker = TestBroker::start().await;
    let access = AccessConfig {
        addresses: CallerAddresses::new(|_| Some(CallerAddressRequest::default())),
        ..local(client_config(&broker).with("default.api.timeout.ms", 1500).unwrap())
    };
    let message = Api::new(ottla_registry::proxy(access)).fails(50002, "GET /topics", "").await;
    assert!(message.contains("the broker cannot apply them to the caller"), "{message}");
}
