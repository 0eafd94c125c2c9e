//! Connections between nodes whose listeners are all secured.

use ottla_model::NodeId;
use ottla_poll::until_async;

use super::*;
use crate::cluster::{Cluster, Voters};
use crate::configs::{BROKER, set};
use crate::exactly_once;

/// Returns the configs of a node with SASL for clients, client certificates between brokers, and SCRAM over TLS between
/// controllers. The client listener is named PLAINTEXT for the fixtures of other tests.
fn configs(authority: &Authority, password: &str) -> String {
    format!(
        "listeners=PLAINTEXT://127.0.0.1:{{client}},INTERNAL://127.0.0.1:0,CONTROLLER://127.0.0.1:{{controller}}\n\
         listener.security.protocol.map=PLAINTEXT:SASL_PLAINTEXT,INTERNAL:SASL_SSL,CONTROLLER:SASL_SSL\n\
         inter.broker.listener.name=INTERNAL\nlistener.name.internal.ssl.client.auth=required\n\
         sasl.enabled.mechanisms=PLAIN\nsasl.mechanism.inter.broker.protocol=PLAIN\n\
         listener.name.plaintext.plain.sasl.jaas.config={users}\nlistener.name.internal.plain.sasl.jaas.config={users}\n\
         listener.name.controller.sasl.enabled.mechanisms=SCRAM-SHA-256\nsasl.mechanism.controller.protocol=SCRAM-SHA-256\n\
         listener.name.controller.scram-sha-256.sasl.jaas.config={SCRAM_MODULE} username=\"carol\" password=\"{password}\";\n\
         controller.quorum.fetch.timeout.ms=3000\n{}{}",
        authority.identity("node"),
        authority.trust(),
        users = plain_users(),
    )
}

/// The controllers check logins against the credentials of `ottla format`, and after a restart against their logs.
#[tokio::test(flavor = "multi_thread")]
async fn secured_cluster_replicates_commits_transactions_and_restarts() {
    let authority = Authority::new();
    // Short sessions make the quorum and the replica fetchers re-authenticate.
    let lifetimes = "listener.name.internal.connections.max.reauth.ms=1500\n\
                     listener.name.controller.connections.max.reauth.ms=1500\n";
    let extra = exactly_once::configs(3) + &configs(&authority, "carol-secret") + lifetimes;
    let mut cluster = Cluster::start_with(3, Voters::Dynamic, with_scram_user(), &extra).await;
    exactly_once::create_topics(&cluster).await;
    exactly_once::commit_and_abort(&cluster).await;

    let image = cluster.node(1).node.metadata().image();
    let broker = image.cluster.broker(NodeId(2)).unwrap();
    let protocols = ["PLAINTEXT", "INTERNAL"].map(|name| broker.listener(name).unwrap().security_protocol);
    assert_eq!(protocols, [2, 3]);
    let controller =
        until_async(async || cluster.node(1).node.image().cluster.controller(NodeId(2)).cloned()).await;
    assert_eq!(controller.listeners.iter().map(|it| it.security_protocol).collect::<Vec<_>>(), [3]);

    for node in 1..=3 {
        cluster.stop(node).await;
    }
    // The last node has stopped without a quorum, so its next process must wait for the end of its session.
    cluster.extra += "broker.session.timeout.ms=1000\n";
    cluster.launch_all().await;
    assert_eq!(cluster.running().count(), 3);
    for node in 1..=3 {
        cluster.stop(node).await;
    }
}

#[tokio::test]
async fn rejected_node_logs_the_cause() {
    let (log, authority) = (Log::capture(), Authority::new());
    let extra = configs(&authority, "guessed-secret");
    let start = Cluster::start_with(2, Voters::Static, with_scram_user(), &extra);
    tokio::select! {
        _ = start => panic!("the cluster started with a wrong password"),
        () = log.expect("cannot authenticate to another node") => {}
    }
    assert!(log.count("invalid credentials with SASL mechanism SCRAM-SHA-256") > 0, "{}", log.text());
    assert!(
        log.count("authentication failed: SCRAM-SHA-256") > 0 && !log.text().contains("-secret"),
        "{}",
        log.text()
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn outbound_connections_follow_the_dynamic_key_store() {
    let (authority, principals) = (Authority::new(), "ssl.client.auth=required\nssl.allow.dn.changes=true\n");
    let extra =
        authority.identity("node") + &authority.trust() + principals + "inter.broker.listener.name=SECURE\n";
    let secured = Secured::start("SSL", &extra).await;
    let network = secured.node.running.node.security().to_brokers();
    let address = NodeAddress { host: "127.0.0.1".into(), port: secured.address().port() };
    let principal = async || {
        let mut client =
            NodeClient::connect(&network, &address, "test", Duration::from_secs(60)).await.unwrap();
        client.call(&MetadataRequest::default()).await.unwrap();
        secured.last_principal().0
    };
    assert_eq!(principal().await, "User:CN=node");
    let path = authority.issue("dynamic.pem", "renamed", &["127.0.0.1"]);
    let name = "listener.name.secure.ssl.keystore.location";
    assert_eq!(set(&mut secured.node.client().await, BROKER, "1", name, path.to_str().unwrap()).await.0, 0);
    assert_eq!(principal().await, "User:CN=renamed");
    authority.issue("dynamic.pem", "replaced", &["127.0.0.1"]);
    assert_eq!(principal().await, "User:CN=replaced");
    secured.node.running.stop().await;
}
