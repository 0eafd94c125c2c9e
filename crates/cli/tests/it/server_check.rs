//! `ottla server --check`.

use std::collections::BTreeMap;
use std::fs;
use std::net::TcpListener;
use std::path::{Path, PathBuf};
use std::process::Output;

use crate::node::{Home, Node};
use crate::{stderr, stdout};

pub const PROPERTIES: &str = "node.id=1\nprocess.roles=broker,controller\ncontroller.listener.names=CONTROLLER\n\
    listeners=PLAINTEXT://127.0.0.1:0,CONTROLLER://127.0.0.1:0\ncontroller.quorum.bootstrap.servers=127.0.0.1:1\n\
    log.dirs=a,b\n";

fn unformatted() -> Home {
    let home = Home::new();
    fs::write(home.path().join("server.properties"), PROPERTIES).unwrap();
    home
}

pub fn formatted() -> Home {
    let (home, format) = (unformatted(), "ottla format --cluster-id $(ottla random-uuid) --standalone");
    assert!(home.shell(&format!("{format} --config server.properties")).output().unwrap().status.success());
    home
}

fn check(home: &Home, overrides: &[&str]) -> Output {
    let overrides: String = overrides.iter().map(|line| format!(" --override '{line}'")).collect();
    home.shell(&format!("ottla server --check server.properties{overrides}")).output().unwrap()
}

#[track_caller]
fn assert_reports(output: &Output, causes: &[&str]) {
    assert_eq!((output.status.code(), stdout(output)), (Some(1), ""), "{output:?}");
    for cause in causes {
        assert!(stderr(output).contains(cause), "{cause:?} in {}", stderr(output));
    }
}

/// Returns every path below `directory`, with the contents of the files.
pub fn contents(directory: &Path) -> BTreeMap<PathBuf, Option<Vec<u8>>> {
    let mut all = BTreeMap::new();
    for path in directory.read_dir().unwrap().map(|entry| entry.unwrap().path()) {
        if path.is_dir() {
            all.extend(contents(&path));
        }
        all.insert(path.clone(), fs::read(path).ok());
    }
    all
}

#[test]
fn valid_file_passes_without_a_write_or_a_port_and_while_the_node_runs() {
    let (home, taken) = (formatted(), TcpListener::bind("127.0.0.1:0").unwrap());
    let listeners = format!("listeners=PLAINTEXT://{},CONTROLLER://127.0.0.1:0", taken.local_addr().unwrap());
    let store = format!("remote.storage.url=file://{}/tier", home.path().display());
    let before = contents(home.path());
    let output = check(&home, &[&listeners, "remote.log.storage.system.enable=true", &store, "no.such=1"]);
    assert_eq!(stdout(&output), "found nothing that would stop node 1 from starting\n", "{output:?}");
    assert!(output.status.success() && stderr(&output).contains("no.such"), "{output:?}");
    assert!(contents(home.path()) == before, "the check changed a file");

    let mut node = Node::spawn(&mut home.shell("exec ottla server server.properties"));
    node.wait_for("(CONTROLLER)");
    assert!(check(&home, &[]).status.success());
    assert!(!node.has_ended());
}

#[test]
fn problems_of_all_kinds_are_reported_together() {
    let home = unformatted();
    let store = format!("remote.storage.url=file://{}/server.properties/tier", home.path().display());
    let output = check(
        &home,
        &[
            "listeners=PLAINTEXT://127.0.0.1:0,SSL://127.0.0.1:0,SASL_PLAINTEXT://127.0.0.1:0,CONTROLLER://127.0.0.1:0",
            "listener.security.protocol.map=PLAINTEXT:PLAINTEXT,SSL:SSL,\
             SASL_PLAINTEXT:SASL_PLAINTEXT,CONTROLLER:PLAINTEXT",
            "ssl.keystore.location=missing.jks",
            "ssl.keystore.password=secret",
            "sasl.enabled.mechanisms=PLAIN",
            "remote.log.storage.system.enable=true",
            &store,
        ],
    );
    let directories =
        ["a is not formatted", "b is not formatted", "hint: for a new cluster, run: ottla format"];
    assert_reports(&output, &directories);
    assert_reports(
        &output,
        &["missing.jks", "listener SASL_PLAINTEXT", "server.properties is not a directory"],
    );
    assert_eq!(contents(home.path()).len(), 1);
}

#[test]
fn invalid_configs_providers_and_protections_are_reported() {
    let home = formatted();
    assert_reports(
        &check(&home, &["num.partitions=many", "log.segment.bytes=x"]),
        &["many", "log.segment.bytes"],
    );
    assert_reports(&check(&home, &["balancer.retiring.brokers=one"]), &["'one' is not a broker id"]);
    assert_reports(&check(&home, &["authorizer.class.name=com.example.Other"]), &["com.example.Other"]);
    let provider = [
        "config.providers=file",
        "config.providers.file.class=org.apache.kafka.common.config.provider.FileConfigProvider",
        "num.partitions=${file:absent.properties:count}",
    ];
    assert_reports(&check(&home, &provider), &["absent.properties"]);
    assert_reports(&home.shell("ottla server --check absent").output().unwrap(), &["cannot read absent"]);
}

#[test]
fn directories_of_another_node_or_cluster_are_reported_as_by_a_start() {
    let (home, other) = (formatted(), formatted());
    assert_reports(&check(&home, &["node.id=2"]), &["a belongs to node 1", "b belongs to node 1"]);
    assert_reports(&check(&home, &["log.dirs=b,a"]), &["the metadata log is in"]);
    let foreign = format!("log.dirs=a,{}/b", other.path().display());
    let checked = check(&home, &[&foreign]);
    assert_reports(&checked, &["belongs to cluster"]);
    let started =
        home.shell(&format!("ottla server server.properties --override {foreign}")).output().unwrap();
    assert!(stderr(&started).ends_with(stderr(&checked)), "{started:?}");

    // The node starts without this directory.
    fs::write(home.path().join("b/meta.properties"), "version=x").unwrap();
    let output = check(&home, &[]);
    assert!(output.status.success() && stderr(&output).contains("b would be offline"), "{output:?}");
}

#[test]
fn start_that_formats_by_itself_passes_without_being_formatted() {
    let home = unformatted();
    assert!(home.shell("ottla server --check").output().unwrap().status.success());
    let from_env = "ottla server --check --from-env server.properties";
    assert_reports(&home.shell(from_env).output().unwrap(), &["without the voters"]);
    assert_eq!(contents(home.path()).len(), 1);
}

#[test]
fn certificate_without_the_advertised_host_gets_a_warning() {
    let home = formatted();
    let authority = ottla_tls::CertificateAuthority::generate("ca").unwrap();
    let identity = authority.issue("node", &["right.example"]).unwrap();
    fs::write(home.path().join("key.pem"), identity.key_store_pem().expose()).unwrap();
    fs::write(home.path().join("ca.pem"), authority.certificate_pem()).unwrap();
    let secured = [
        "listener.security.protocol.map=PLAINTEXT:SSL,CONTROLLER:PLAINTEXT",
        "inter.broker.listener.name=PLAINTEXT",
        "ssl.keystore.type=PEM",
        "ssl.keystore.location=key.pem",
        "ssl.truststore.type=PEM",
        "ssl.truststore.location=ca.pem",
    ];
    let warns = |more: &[&str]| {
        let output = check(&home, &[&secured, more].concat());
        assert!(output.status.success(), "{output:?}");
        stderr(&output).contains("the certificate is not valid for the advertised host")
    };
    let wrong = "advertised.listeners=PLAINTEXT://wrong.example:1";
    assert!(warns(&[wrong]));
    assert!(!warns(&["advertised.listeners=PLAINTEXT://right.example:1"]));
    assert!(!warns(&[wrong, "ssl.endpoint.identification.algorithm="]));
}
