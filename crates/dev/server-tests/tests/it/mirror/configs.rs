//! The rules for the configs of mirrors and their topics, the rights that they need, and the private API.

use ottla_model::ErrorCode;
use ottla_poll::until_async;
use ottla_protocol::api::alter_configs::{AlterConfigsRequest, AlterConfigsResource};
use ottla_protocol::api::api_versions::{ApiVersionsRequest, ApiVersionsResponse};
use ottla_protocol::api::create_acls::{AclCreation, CreateAclsRequest};
use ottla_protocol::api::create_partitions::{CreatePartitionsRequest, CreatePartitionsTopic};
use ottla_protocol::api::describe_configs::{DescribeConfigsRequest, DescribeConfigsResource};
use ottla_protocol::api::mirrors::{MirrorPartitionCount, MirrorsRequest};
use ottla_protocol::{Decoder, PrivateKey, RequestHeader, Segment, encode_response};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpListener;

use super::{ALIGNING, MIRRORING, Pair, Site};
use crate::authorization::AUTHORIZER;
use crate::cluster::{Cluster, Voters};
use crate::node::TestNode;
use crate::replication::Peer;
use crate::requests::transactions::error;

const DENIED: ErrorCode = ErrorCode::ClusterAuthorizationFailed;

#[track_caller]
fn assert_invalid<T: std::fmt::Debug>(result: Result<T, (ErrorCode, String)>, text: &str) {
    let (code, message) = result.unwrap_err();
    assert!(code == ErrorCode::InvalidConfig && message.contains(text), "{code}: {message}");
}

fn extension(count: i32) -> MirrorsRequest {
    MirrorsRequest {
        add_partitions: vec![MirrorPartitionCount { topic: "t".into(), count }],
        ..Default::default()
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn controller_rejects_changes_that_could_mix_records_of_two_logs() {
    let Pair { destination: site, nodes: _nodes, .. } = Pair::start("").await;
    assert_invalid(site.create(&MIRRORING[..1]).await, "must be set together");
    assert_invalid(site.create(&[("mirror.name", "other"), MIRRORING[1]]).await, "other does not exist");
    assert_invalid(site.create(&[MIRRORING[0], ("mirror.state", "PAUSED")]).await, "not in PAUSED");
    assert_invalid(site.create(&[("mirror.source.topic.id", "?")]).await, "not a topic id");
    assert_invalid(
        site.configure_mirror(&[("source.cluster.id", &site.cluster_id)]).await,
        "id of this cluster",
    );
    assert_invalid(site.configure_mirror(&[("fetch.max.bytes", "0")]).await, "must be a number");
    assert_invalid(site.alter((4, "1"), &[("mirrors.m.a", "b")]).await, "whole cluster");
    assert_invalid(site.alter((4, ""), &[("mirrors.a b.c", "d")]).await, "not of the form");

    site.create(&[]).await.unwrap();
    assert_invalid(site.configure(&MIRRORING).await, "starts in LOG_ALIGNMENT");
    assert_eq!(site.enter("LOG_ALIGNMENT").await.leader_epoch, 1);
    assert_invalid(site.configure(&[("mirror.state", "STOPPED")]).await, "from LOG_ALIGNMENT to STOPPED");
    let (leaving, deletion) =
        ([("mirror.name", ""), ("mirror.state", "")], [("bootstrap.servers", ""), ("source.cluster.id", "")]);
    assert_invalid(site.configure(&leaving).await, "must be stopped");
    assert_invalid(site.configure(&[("mirror.name", "other")]).await, "must be stopped");
    assert_invalid(site.configure_mirror(&deletion).await, "cannot be deleted");
    assert_invalid(site.configure_mirror(&[("source.cluster.id", "other")]).await, "cannot change");
    site.configure(&[("retention.ms", "5"), ALIGNING[1]]).await.unwrap();
    assert_eq!(site.stop().await.leader_epoch, 2);
    assert_invalid(site.configure(&MIRRORING).await, "starts in LOG_ALIGNMENT");

    let is_advertised = async || {
        let keys = site.send(&ApiVersionsRequest::default(), 0).await.api_keys;
        keys.iter().any(|api| api.api_key == PrivateKey::Mirrors as i16)
    };
    assert!(is_advertised().await);
    site.configure_mirror(&[("status.synced", "1")]).await.unwrap();
    site.configure_mirror(&deletion).await.unwrap();
    site.configure(&leaving).await.unwrap();
    assert!(!is_advertised().await);
    assert_eq!(site.describe().await, Default::default());
}

#[tokio::test(flavor = "multi_thread")]
async fn configs_of_mirrors_survive_the_legacy_api_and_their_secrets_are_not_described() {
    let pair = Pair::start("").await;
    let site = &pair.destination;
    pair.mirror(&[]).await;
    site.configure_mirror(&[("ssl.key.password", "hunter2"), ("topics.include", "t")]).await.unwrap();
    let resource = |(resource_type, name): (i8, &str)| AlterConfigsResource {
        resource_type,
        resource_name: name.into(),
        configs: vec![ottla_protocol::api::alter_configs::AlterableConfig {
            name: "min.insync.replicas".into(),
            value: Some("1".into()),
        }],
    };
    let request =
        AlterConfigsRequest { resources: [(2, "t"), (4, "")].map(resource).into(), validate_only: false };
    assert!(site.send(&request, 2).await.responses.iter().all(|it| it.error_code == 0));

    let described = site.describe().await;
    assert_eq!(described.topics[0].state.as_deref(), Some("MIRRORING"));
    let configs: Vec<_> =
        described.mirrors[0].configs.iter().map(|it| (&*it.key, it.value.as_deref())).collect();
    assert_eq!(configs[2..], [("ssl.key.password", None), ("topics.include", Some("t"))]);
    let resource = |name: &str| DescribeConfigsResource {
        resource_type: 4,
        resource_name: name.into(),
        configuration_keys: None,
    };
    let request = DescribeConfigsRequest {
        resources: ["", "1"].map(resource).into(),
        include_synonyms: true,
        ..Default::default()
    };
    let text = format!("{:?}", site.send(&request, 4).await);
    assert!(text.contains("mirrors.m.ssl.key.password") && !text.contains("hunter2"));
}

#[tokio::test(flavor = "multi_thread")]
async fn only_the_private_api_extends_a_mirror_topic_through_any_broker() {
    let timeouts = "controller.quorum.fetch.timeout.ms=10000\nbroker.session.timeout.ms=30000\n";
    let cluster = Cluster::start(2, Voters::Static, timeouts).await;
    let sites = [1, 2].map(|node| Site::of(cluster.node(node)));
    sites[0].configure_mirror(&[("bootstrap.servers", &sites[0].address.to_string())]).await.unwrap();
    sites[0].create(&[]).await.unwrap();
    let added =
        async |site: &Site, count| error(site.call(extension(count)).await.added_partitions[0].error_code);
    assert_eq!(added(&sites[0], 2).await, ErrorCode::PolicyViolation);
    sites[0].configure(&ALIGNING).await.unwrap();
    for (site, count) in sites.iter().zip([2, 3]) {
        let topics = vec![CreatePartitionsTopic { name: "t".into(), count, assignments: None }];
        let manual = site.send(&CreatePartitionsRequest { topics, ..Default::default() }, 3).await;
        assert_eq!(error(manual.results[0].error_code), ErrorCode::PolicyViolation);
        assert_eq!([added(site, count).await, added(site, 1).await], [ErrorCode::None; 2]);
        until_async(async || site.describe().await.topics.pop().filter(|it| it.partition_count == count))
            .await;
    }
}

/// Allows everything on the cluster but ALTER, and waits until that is in force at `site`.
async fn deny_alter(site: &Site) {
    let acl = |(operation, permission_type)| AclCreation {
        resource_type: 4,
        resource_name: "kafka-cluster".into(),
        resource_pattern_type: 3,
        principal: "User:ANONYMOUS".into(),
        host: "*".into(),
        operation,
        permission_type,
    };
    let created = site.send(&CreateAclsRequest { creations: [(2, 3), (7, 2)].map(acl).into() }, 3).await;
    assert!(created.results.iter().all(|it| it.error_code == 0));
    until_async(async || (error(site.call(extension(2)).await.error_code) == DENIED).then_some(())).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn changes_of_mirrors_need_alter_on_the_cluster() {
    let extra = format!("{AUTHORIZER}allow.everyone.if.no.acl.found=true\n");
    let Pair { destination: site, nodes: _nodes, .. } = Pair::start(&extra).await;
    deny_alter(&site).await;
    assert_eq!(site.create(&MIRRORING).await.unwrap_err().0, DENIED);
    site.create(&[]).await.unwrap();
    site.configure(&[("retention.ms", "5")]).await.unwrap();
    assert_eq!(site.configure(&ALIGNING).await.unwrap_err().0, DENIED);
    site.alter((4, ""), &[("log.retention.ms", "5")]).await.unwrap();
    assert_eq!(site.configure_mirror(&[("bootstrap.servers", "")]).await.unwrap_err().0, DENIED);
    let preview = site.call(MirrorsRequest { preview_alignment: true, ..Default::default() }).await;
    assert_eq!(error(preview.error_code), DENIED);
    assert_eq!(site.describe().await.mirrors.len(), 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn mirror_is_not_created_while_a_broker_is_not_ottla() {
    let (node, listener) = (TestNode::start("").await, TcpListener::bind("127.0.0.1:0").await.unwrap());
    let _peer = Peer::register(&node, 2, listener.local_addr().unwrap().port()).await;
    until_async(async || node.running.node.image().cluster.alive_brokers().nth(1).map(drop)).await;
    let site = Site::of(&node.running);
    let configs = [("bootstrap.servers", &*site.address.to_string())];
    let apache_kafka = async {
        let (mut stream, _) = listener.accept().await.unwrap();
        let mut frame = vec![0; stream.read_i32().await.unwrap() as usize];
        stream.read_exact(&mut frame).await.unwrap();
        let (key, header) = RequestHeader::decode_frame(&mut Decoder::new(frame.into())).unwrap();
        let (version, response) = (header.request_api_version, ApiVersionsResponse::default());
        for segment in encode_response(key, version, header.correlation_id, &response).unwrap() {
            let Segment::Bytes(bytes) = segment else { panic!("unexpected file segment in a response") };
            stream.write_all(&bytes).await.unwrap();
        }
    };
    let (created, ()) = tokio::join!(site.configure_mirror(&configs), apache_kafka);
    assert_invalid(created, "Broker 2 is not an Ottla broker");
}
