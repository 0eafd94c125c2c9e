//! `kafka_run.sh`, its probes, and the provider of Secrets.

use std::fs;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::process::Command;

use base64::prelude::{BASE64_STANDARD, Engine};
use ottla_poll::until_eq;
use ottla_tls::{CertificateAuthority, ClientTls, Identity, TlsSettings};
use rustix::process::Signal;
use serde_json::{Value, json};

use super::api_server::{ApiServer, TOKEN};
use crate::commands::{prints, produce};
use crate::node::{Home, Node, replace};
use crate::stderr;

const CONFIG: &str = "custom-config/server.config";

/// The files, Secrets and ports of node 0.
struct Pod {
    api: ApiServer,
    home: Home,
    identity: Identity,
    probes: SocketAddr,
    state: SocketAddr,
    metrics: SocketAddr,
    clients: String,
}

impl Pod {
    fn new() -> Self {
        let [probes, state, metrics, clients, controller] = ottla_ports::free_ports().unwrap();
        let (api, home) = (ApiServer::start(), Home::new());
        let identity = api.authority.issue("node", &["127.0.0.1"]).unwrap();
        let (encode, former) =
            (|text: &str| BASE64_STANDARD.encode(text), CertificateAuthority::generate("old").unwrap());
        let own = json!({"node.key": encode(identity.key_pem.expose()), "node.crt": encode(&identity.certificate_pem)});
        let trusted = json!({
            "ca-old.crt": encode(former.certificate_pem().trim()),
            "ca.crt": encode(api.authority.certificate_pem()),
            "ca.p12": BASE64_STANDARD.encode([0xff, 0]),
        });
        for (path, data) in
            [("secrets/node", own), ("secrets/ca", trusted), ("configmaps/site", json!({"zone": "a"}))]
        {
            api.state().objects.insert(path.into(), json!({"data": data}));
        }
        let (root, ssl) = (home.path().display(), "listener.name.controlplane-9090.ssl");
        let config = format!(
            "node.id=0\nprocess.roles=broker,controller\ncontroller.listener.names=CONTROLPLANE-9090\n\
             controller.quorum.voters=0@{controller}\nlisteners=PLAINTEXT://{clients},CONTROLPLANE-9090://{controller}\n\
             listener.security.protocol.map=PLAINTEXT:PLAINTEXT,CONTROLPLANE-9090:SSL\n\
             log.dirs={root}/data-0/kafka-log0,{root}/data-1/kafka-log0\nmetadata.log.dir={root}/data-0/kafka-log0\n\
             config.providers=secrets,maps\nbroker.rack=${{maps:site:zone}}\n\
             config.providers.secrets.class=io.strimzi.kafka.KubernetesSecretConfigProvider\n\
             config.providers.maps.class=io.strimzi.kafka.KubernetesConfigMapConfigProvider\n\
             {ssl}.client.auth=required\n{ssl}.keystore.key=${{secrets:data/node:node.key}}\n\
             {ssl}.keystore.certificate.chain=${{secrets:data/node:node.crt}}\n\
             {ssl}.truststore.certificates=${{secrets:data/ca:*.crt}}\n\
             prometheus.metrics.reporter.listener=http://{metrics}\n"
        );
        let pod = Self { api, home, identity, probes, state, metrics, clients: clients.to_string() };
        fs::create_dir(pod.path("custom-config")).unwrap();
        pod.write(CONFIG, &config);
        pod.write("custom-config/cluster.id", "-Bz4bTzOSm2pHzSsPgJDpA");
        pod.write("custom-config/metadata.version", "4.3-IV0\n");
        pod.write("custom-config/log4j2.properties", "rootLogger.level = INFO");
        pod
    }

    fn path(&self, name: &str) -> PathBuf {
        self.home.path().join(name)
    }

    fn write(&self, name: &str, text: &str) {
        fs::write(self.path(name), text).unwrap();
    }

    fn script(&self, words: &str) -> Command {
        let mut command = self.api.command(words);
        command.env("KAFKA_HOME", self.home.path()).env("OTTLA_PROBE_PORT", self.probes.port().to_string());
        command
    }

    fn run(&self) -> Command {
        self.script(&format!("kafka_run.sh --state-port {}", self.state.port()))
    }

    /// Returns whether the liveness probe passes, and the readiness probe.
    fn probe(&self) -> [bool; 2] {
        ["kafka_liveness.sh", "kafka_readiness.sh"]
            .map(|name| self.script(name).output().unwrap().status.success())
    }

    /// Sends a GET, with a client certificate if there is one.
    fn get(&self, url: &str, identity: Option<&Identity>) -> Result<String, ureq::Error> {
        let settings = TlsSettings::parse(&|name| match name {
            "ssl.ca.pem" => Some(self.api.authority.certificate_pem().to_owned()),
            "ssl.key.pem" => Some(identity?.key_pem.expose().to_owned()),
            "ssl.certificate.pem" => Some(identity?.certificate_pem.clone()),
            _ => None,
        });
        let (config, tls) =
            (ureq::Agent::config_builder().proxy(None), ClientTls::load(settings.unwrap()).unwrap());
        ottla_tls::https::agent(config.build(), Some(tls)).get(url).call()?.into_body().read_to_string()
    }

    fn broker_state(&self, identity: Option<&Identity>) -> Option<Value> {
        serde_json::from_str(&self.get(&format!("https://{}/v1/broker-state/", self.state), identity).ok()?)
            .ok()
    }

    #[track_caller]
    fn await_state(&self, expected: &Value) {
        until_eq(Some(expected.clone()), || self.broker_state(Some(&self.identity)));
    }

    #[track_caller]
    fn assert_start_fails(&self, cause: &str) {
        let output = self.run().output().unwrap();
        assert!(
            output.status.code() == Some(1) && stderr(&output).contains(cause),
            "{cause}: {}",
            stderr(&output)
        );
        self.assert_no_secret(stderr(&output));
    }

    fn assert_no_secret(&self, log: &str) {
        let key = self.identity.key_pem.expose();
        for secret in [TOKEN, key.lines().nth(2).unwrap(), &BASE64_STANDARD.encode(key)[..40]] {
            assert!(!log.contains(secret), "{log}");
        }
    }
}

#[test]
fn node_outlasts_an_outage_of_the_api_and_serves_probes_state_and_metrics() {
    let pod = Pod::new();
    pod.write("custom-config/log4j2.properties", "rootLogger.level = TRACE");
    pod.api.state().failures = vec![("GET secrets", 503); 100];
    assert_eq!(pod.probe(), [false, false]);
    let mut node = Node::spawn(pod.run().env("KAFKA_JMX_EXPORTER_ENABLED", "true"));
    node.wait_for("cannot read secrets/node yet");
    assert_eq!(pod.probe(), [true, false]);
    pod.api.state().failures.clear();
    node.wait_for("(CONTROLPLANE-9090)");
    assert_eq!(pod.probe(), [true, true]);
    assert_eq!(pod.broker_state(Some(&pod.identity)), Some(json!({"brokerState": 3})));
    let foreign = CertificateAuthority::generate("ca").unwrap().issue("node", &[]).unwrap();
    assert_eq!([pod.broker_state(None), pod.broker_state(Some(&foreign))], [None, None]);
    assert!(pod.get(&format!("http://{}/metrics", pod.metrics), None).unwrap().contains("\nottla_ready 1"));
    assert!(matches!(
        pod.get(&format!("http://{}/topics", pod.metrics), None),
        Err(ureq::Error::StatusCode(404))
    ));
    assert_eq!(crate::commands::json(&pod.clients, "cluster brokers")[0]["rack"], "a");
    assert!(node.stop(Signal::TERM).success() && node.log.contains("DEBUG"), "{}", node.log);
    pod.assert_no_secret(&node.log);
    assert_eq!(pod.api.state().requests, ["GET configmaps/site", "GET secrets/node", "GET secrets/ca"]);
}

#[test]
fn controller_without_a_quorum_is_ready_unless_it_is_a_broker_too() {
    let (pod, [absent]) = (Pod::new(), ottla_ports::free_ports().unwrap());
    replace(&pod.path(CONFIG), "voters=", &format!("voters=1@{absent},"));
    let mut node = Node::spawn(&mut pod.run());
    node.wait_for("formatted");
    assert_eq!(
        (pod.probe(), pod.broker_state(Some(&pod.identity))),
        ([true, false], Some(json!({"brokerState": 1})))
    );
    drop(node);
    replace(&pod.path(CONFIG), "broker,controller", "controller");
    replace(&pod.path(CONFIG), &format!("PLAINTEXT://{},", pod.clients), "");
    let _node = Node::spawn(&mut pod.run());
    pod.await_state(&json!({"brokerState": 3}));
    assert_eq!(pod.probe(), [true, true]);
    assert!(pod.get(&format!("http://{}/metrics", pod.metrics), None).is_err());
}

#[test]
fn restart_keeps_the_vote_and_the_metadata_log_and_reports_the_recovery() {
    let pod = Pod::new();
    let mut node = Node::spawn(&mut pod.run());
    node.wait_for("(CONTROLPLANE-9090)");
    produce(&pod.clients, "produce orders --create", "kept\n");
    assert_eq!(prints(&pod.clients, "consume orders -n 1"), "kept\n");
    node.stop(Signal::KILL);

    let vote = || fs::read(pod.path("data-0/kafka-log0/__cluster_metadata-0/quorum-state")).unwrap();
    let (before, config) = (vote(), fs::read_to_string(pod.path(CONFIG)).unwrap());
    for moved in
        [config.replace("data-0/kafka-log0\n", "data-1/kafka-log0\n"), config.replace("data-0", "data-2")]
    {
        pod.write(CONFIG, &moved);
        pod.assert_start_fails("put `kraftMetadata: shared` back");
    }
    assert!(vote() == before && !pod.path("data-2").exists());

    // Opening a pipe blocks the recovery of this log.
    pod.write(CONFIG, &config);
    let block = "cd data-*/*/orders-0 && rm -f partition.metadata && mkfifo partition.metadata";
    assert!(pod.home.shell(block).status().unwrap().success());
    let _node = Node::spawn(&mut pod.run());
    let remaining = json!({"remainingLogsToRecover": 1, "remainingSegmentsToRecover": 0});
    pod.await_state(&json!({"brokerState": 2, "recoveryState": remaining}));
    assert_eq!(pod.probe(), [true, false]);
}

#[test]
fn missing_file_denied_secret_and_unknown_layout_stop_the_start_before_formatting() {
    let pod = Pod::new();
    for name in ["server.config", "cluster.id", "metadata.version"] {
        let path = pod.path("custom-config").join(name);
        fs::rename(&path, pod.path("aside")).unwrap();
        pod.assert_start_fails(&format!("cannot read {}", path.display()));
        fs::write(&path, "\n").unwrap();
        pod.assert_start_fails(&format!("{name} is empty"));
        fs::rename(pod.path("aside"), path).unwrap();
    }
    for (name, cause) in
        [("voters", "voters is an unknown file"), ("agent.config", "unknown property tokenIssuer")]
    {
        pod.write(&format!("custom-config/{name}"), "namespace=data\ntokenIssuer=a");
        pod.assert_start_fails(cause);
        fs::remove_file(pod.path("custom-config").join(name)).unwrap();
    }
    for (reference, cause) in [
        ("other/ca:*.crt", "cannot read the Secret other/ca: Forbidden"),
        ("data/absent:*.crt", "cannot read the Secret data/absent: Not Found"),
        ("data/ca:*.pem", "the Secret data/ca has no key *.pem"),
        ("data/../ca:*.crt", "names no Secret"),
    ] {
        replace(&pod.path(CONFIG), "data/ca:*.crt", reference);
        pod.assert_start_fails(cause);
        replace(&pod.path(CONFIG), reference, "data/ca:*.crt");
    }
    let authority = pod.api.account.path().join("ca.crt");
    fs::write(&authority, CertificateAuthority::generate("other").unwrap().certificate_pem()).unwrap();
    pod.assert_start_fails("the Kubernetes API server at https://127.0.0.1");
    fs::remove_file(authority).unwrap();
    pod.assert_start_fails("ca.crt of the pod's service account");
    assert!(!pod.path("data-0").exists());
}
