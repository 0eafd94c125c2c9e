//! `ottla cluster preflight`, and the start of a node whose cluster it cannot join.

use std::fs;

use ottla_client::blocking::block_on;
use ottla_model::{LeaderEpoch, Millis, Offset};
use ottla_protocol::ApiKey;
use ottla_protocol::records::metadata::{FeatureLevelRecord, MetadataRecord};
use ottla_server::quorum::batches::metadata_batch;
use ottla_testing::{ErrorCode, Fault, TestCluster};
use serde_json::Value;

use crate::balancer::cluster;
use crate::commands::{broker, file, prints, run, stoppable_broker};
use crate::node::Home;
use crate::server_check::{PROPERTIES, contents, formatted};
use crate::{stderr, stdout};

/// Runs the command, checks its verdict, and returns `severity: subject: message` of each finding.
#[track_caller]
fn findings(at: &str, options: &str, is_ready: bool) -> Vec<String> {
    let output = run(at, format!("cluster preflight --output json {options}").trim_end());
    assert_eq!(output.status.code(), Some((!is_ready).into()), "{output:?}");
    let report: Value = serde_json::from_str(stdout(&output)).unwrap();
    assert_eq!(report["ready"], is_ready);
    let line = |finding: &Value| {
        assert!(!finding["remedy"].as_str().unwrap().is_empty());
        ["severity", "subject", "message"].map(|field| finding[field].as_str().unwrap()).join(": ")
    };
    report["findings"].as_array().unwrap().iter().map(line).collect()
}

#[track_caller]
fn assert_has(findings: &[String], start: &str, text: &str) {
    assert!(
        findings.iter().any(|it| it.starts_with(start) && it.contains(text)),
        "{start} {text}: {findings:#?}"
    );
}

#[test]
fn cluster_is_ready_until_a_replica_is_missing() {
    let (mut cluster, at) = cluster(3);
    prints(&at, "topics create orders --assignment 1:2:3 --config min.insync.replicas=2");
    prints(&at, "topics create tight --assignment 1:2 --config min.insync.replicas=2");
    prints(&at, "cluster health --wait");
    let found = findings(&at, "", true);
    assert_has(&found, "warning: topic tight", "writes with acks=all fail");
    assert_has(&found, "unchecked: broker 3", "key stores");
    assert!(!found.concat().contains("orders"), "{found:#?}");
    assert!(prints(&at, "cluster preflight").contains("\nready to migrate (blockers: 0"));

    block_on(cluster.broker(3).stop());
    assert_has(&findings(&at, "", false), "blocker: topic orders", "under-replicated without broker 3");
}

#[test]
fn cluster_is_not_ready_if_it_denies_a_request_or_cannot_be_reached() {
    let mut broker = stoppable_broker();
    let at = broker.bootstrap_servers();
    let _fault =
        broker.inject(Fault::on(ApiKey::DescribeConfigs).error(ErrorCode::ClusterAuthorizationFailed));
    assert_has(&findings(&at, "", false), "unchecked: broker 1", "CLUSTER_AUTHORIZATION_FAILED");
    block_on(broker.stop());
    assert_has(&findings(&at, "-X default.api.timeout.ms=300", false), "blocker: cluster", "cannot reach");
}

#[test]
fn copy_of_a_file_shows_all_plugins_and_no_secret_and_needs_no_key_store() {
    let broker = broker();
    let check = |extra: &str, is_ready| {
        let copy = file(&format!(
            "{PROPERTIES}listener.security.protocol.map=PLAINTEXT:SASL_SSL,CONTROLLER:PLAINTEXT\n\
             sasl.enabled.mechanisms=PLAIN\nsasl.mechanism.inter.broker.protocol=PLAIN\n\
             ssl.keystore.location=/absent.jks\nssl.keystore.password=hunter2\n{extra}"
        ));
        let found =
            findings(&broker.bootstrap_servers(), &format!("--config {}", copy.path().display()), is_ready);
        assert!(!found.concat().contains("hunter2"), "{found:#?}");
        found
    };
    assert_has(&check("", true), "unchecked: /", "cannot be read on this machine");
    let found = check(
        "hunter2continued\nauthorizer.class.name=com.example.Authorizer\nno.such=1\n\
         listener.name.plaintext.plain.sasl.jaas.config=com.example.Module required password=\"hunter2\";",
        false,
    );
    assert_has(&found, "blocker: /", "line 13: authorizer.class.name");
    assert_has(&found, "blocker: /", "com.example.Module");
    assert_has(&found, "warning: /", "no.such");

    let provider = "ssl.key.password=${p:/absent:key}\nconfig.providers=p\nconfig.providers.p.class=";
    let standard = "org.apache.kafka.common.config.provider.FileConfigProvider";
    assert_has(&check(&format!("{provider}{standard}"), true), "unchecked: /", "ssl.key.password");
    assert_has(&check(&format!("{provider}com.example.Vault"), false), "blocker: /", "com.example.Vault");
    assert_has(
        &findings(&broker.bootstrap_servers(), "--config /absent", false),
        "blocker: /absent",
        "cannot read",
    );
}

#[test]
fn piped_file_that_lacks_a_protection_of_the_running_broker_is_a_blocker() {
    let cluster = block_on(TestCluster::of(1, |_, it| it.property("max.connections.per.ip", 500)));
    let (copy, home) = (file(PROPERTIES), Home::new());
    let (at, path) = (cluster.bootstrap_servers(), copy.path().display());
    let output =
        home.shell(&format!("cat {path} | ottla cluster preflight -b {at} --config /dev/stdin")).output();
    let report = stdout(output.as_ref().unwrap());
    assert!(
        report.contains("blocker: /dev/stdin: the running broker has max.connections.per.ip"),
        "{report}"
    );
    assert!(report.contains("another value of listeners") && !report.contains("is not set"), "{report}");
}

#[test]
fn file_on_its_node_is_checked_with_its_key_store_and_directories() {
    let (broker, home) = (broker(), formatted());
    let own = file(&format!(
        "{PROPERTIES}log.dirs={0}/a,{0}/b\nlistener.security.protocol.map=PLAINTEXT:SSL,CONTROLLER:PLAINTEXT\n\
         ssl.keystore.location=/absent.jks\nssl.keystore.password=secret",
        home.path().display()
    ));
    let before = contents(home.path());
    let found = findings(&broker.bootstrap_servers(), &format!("--config {}", own.path().display()), false);
    assert_has(&found, "blocker: /", "/absent.jks");
    assert_has(&found, "blocker: /", "the directories belong to cluster");
    assert!(contents(home.path()) == before, "the check changed a file");
}

#[test]
fn node_names_the_release_and_changes_no_file_if_its_metadata_log_has_an_unsupported_level() {
    for (feature_level, needed) in [(6, "Apache Kafka 3.3 or later"), (99, "Apache Kafka 4.4 or earlier")] {
        let home = formatted();
        let level =
            MetadataRecord::from(FeatureLevelRecord { name: "metadata.version".into(), feature_level });
        let of_unknown_type = vec![1, 99, 0, 0].into();
        let batch = metadata_batch(
            Offset(0),
            LeaderEpoch(1),
            Millis(0),
            &[of_unknown_type, level.encode(0).unwrap()],
        );
        fs::write(home.path().join("a/__cluster_metadata-0/00000000000000000000.log"), batch).unwrap();
        let before = contents(home.path());
        for option in ["--check", ""] {
            let output = home.shell(&format!("ottla server {option} server.properties")).output().unwrap();
            assert!(output.status.code() == Some(1) && stderr(&output).contains(needed), "{output:?}");
        }
        assert!(contents(home.path()) == before, "the node changed a file");
    }
}
