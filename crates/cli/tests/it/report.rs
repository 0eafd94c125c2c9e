//! `ottla cluster report`, and the certificates in `ottla cluster health`.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::Read;
use std::path::Path;
use std::time::Duration;

use flate2::read::GzDecoder;
use ottla_admin::utc::Timestamp;
use ottla_client::blocking::block_on;
use ottla_poll::until;
use ottla_testing::{TestBroker, TestCluster};
use ottla_timers::Timer;
use rcgen::{CertificateParams, DnType, KeyPair};
use serde_json::{Value, json};

use crate::commands::{file, prints, run};
use crate::stdout;

/// The start of every planted secret.
const SECRET: &str = "hunter2";

/// The files of a report, by their path in its folder.
struct Report(BTreeMap<String, String>);

impl Report {
    fn of(bootstrap: &str, options: &str) -> Self {
        let archive = file("");
        prints(bootstrap, &format!("cluster report --to {}{options}", archive.path().display()));
        let mut archive = tar::Archive::new(GzDecoder::new(File::open(archive.path()).unwrap()));
        let files = archive.entries().unwrap().map(|entry| {
            let (mut entry, mut text) = (entry.unwrap(), String::new());
            entry.read_to_string(&mut text).unwrap();
            let path = entry.path().unwrap().display().to_string();
            (path.strip_prefix("ottla-report-").unwrap().split_once('/').unwrap().1.to_owned(), text)
        });
        Self(files.collect())
    }

    fn json(&self, path: &str) -> Value {
        serde_json::from_str(&self.0[path]).unwrap()
    }

    /// Returns the files that `errors` names.
    fn incomplete(&self) -> Vec<String> {
        let errors = self.json("manifest.json")["errors"].take();
        let errors = errors.as_array().unwrap().iter();
        errors.map(|error| error.as_str().unwrap().split(':').next().unwrap().to_owned()).collect()
    }

    fn containing(&self, text: &str) -> Vec<&str> {
        self.0.iter().filter(|(_, content)| content.contains(text)).map(|(path, _)| path.as_str()).collect()
    }
}

fn login(broker: &TestBroker, user: &str) -> String {
    format!(" -c {}", broker.client_file(user).display())
}

#[test]
fn report_has_every_file_and_no_planted_secret() {
    let provided = file(&format!("id={SECRET}-provided-id\nsecret={SECRET}-provided-secret\n"));
    let reference = |key: &str| format!("${{file:{}:{key}}}", provided.path().display());
    let inline_key = KeyPair::generate().unwrap().serialize_pem();
    let store = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let mut builder = TestBroker::builder().tls().user("alice", "hunter2-client").authorizer();
    for (name, value) in [
        ("listener.name.other.ssl.keystore.password", "hunter2-store"),
        ("listener.name.other.ssl.key.password", "hunter2-key"),
        ("listener.name.other.ssl.truststore.password", "hunter2-trust"),
        ("listener.name.other.ssl.keystore.key", &inline_key.replace('\n', " ")),
        (
            "listener.name.other.plain.sasl.jaas.config",
            "a.PlainLoginModule required user_a=\"hunter2-jaas\";",
        ),
        ("sasl.oauthbearer.client.credentials.client.secret", "hunter2-oauth"),
        ("sasl.oauthbearer.token.endpoint.url", "https://a:hunter2-url@127.0.0.1:1/token"),
        ("sasl.oauthbearer.jwks.endpoint.url", "https://127.0.0.1:1/keys?key=hunter2-query"),
        ("delegation.token.secret.key", "hunter2-token"),
        ("remote.storage.url", "s3://bucket"),
        ("remote.storage.endpoint", &format!("http://{}", store.local_addr().unwrap())),
        ("remote.storage.option.aws_access_key_id", "hunter2-access"),
        ("remote.storage.option.aws_secret_access_key", "hunter2-bucket"),
        ("config.providers", "file"),
        ("config.providers.file.class", "org.apache.kafka.common.config.provider.FileConfigProvider"),
        ("sasl.oauthbearer.client.credentials.client.id", &reference("id")),
        ("sasl.oauthbearer.assertion.private.key.passphrase", &reference("secret")),
        ("plugin.static", "hunter2-unknown"),
    ] {
        builder = builder.property(name, value);
    }
    let broker = block_on(builder.property("group.initial.rebalance.delay.ms", 0).start());
    let (bootstrap, admin, alice) =
        (broker.bootstrap_servers(), login(&broker, "admin"), login(&broker, "alice"));
    let password = file("hunter2-scram");
    for words in [
        &format!("users set bob --password-file {}", password.path().display()),
        "configs set broker 1 plugin.dynamic=hunter2-dynamic listener.name.third.ssl.key.password=hunter2-set",
        "configs set broker default mirrors.east.bootstrap.servers=127.0.0.1:1 mirrors.east.sasl.password=hunter2-mirror",
        "topics create orders --config retention.ms=123456789",
        "topics create payroll",
        "produce orders --key hunter2-record-key --value hunter2-record -H h=hunter2-header",
        "produce payroll --value hunter2-record",
        "consume orders --group billing -n 1",
        "consume payroll --group salaries -n 1",
        "acls add alice --cluster -o describe -o describe-configs",
        "acls add alice --topic orders --group billing -o describe",
    ] {
        prints(&bootstrap, &format!("{words}{admin}"));
    }

    let report = Report::of(&bootstrap, &admin);
    let files = "brokers.json configs/1.json events.json groups.json health.json manifest.json metrics/1.txt \
                 quorum.json topics.json";
    assert_eq!(Vec::from_iter(report.0.keys()), Vec::from_iter(files.split(' ')));
    assert_eq!(report.json("manifest.json")["errors"], json!([]));
    assert_eq!(report.json("manifest.json")["version"], env!("CARGO_PKG_VERSION"));
    assert_eq!(
        (report.json("health.json")["status"].take(), report.json("quorum.json")["leader"].take()),
        (json!("healthy"), json!(1))
    );
    assert_eq!(report.json("groups.json")[0]["lag_by_topic"], json!({"orders": 0}));
    assert_eq!(report.containing("123456789"), ["topics.json"]);
    assert_eq!(report.containing("payroll"), ["events.json", "groups.json", "metrics/1.txt", "topics.json"]);
    for name in ["plugin.static", "plugin.dynamic", "mirrors.east.sasl.password"] {
        assert!(report.0["configs/1.json"].contains(name), "{name}");
    }
    assert_eq!(report.containing("StandardAuthorizer"), ["configs/1.json"]);

    let limited = Report::of(&bootstrap, &alice);
    assert!(limited.0["metrics/1.txt"].contains(r#"consumergroup="billing",topic="orders""#));
    assert_eq!(limited.containing("payroll"), [""; 0]);
    // As in Apache Kafka, ListGroups names every group to a principal with DESCRIBE on the cluster.
    assert_eq!(limited.containing("salaries"), ["groups.json"]);
    for secret in [SECRET, "PRIVATE KEY", inline_key.lines().nth(2).unwrap(), "LoginModule"] {
        assert_eq!([report.containing(secret), limited.containing(secret)].concat(), [""; 0], "{secret}");
    }
}

#[test]
fn report_lists_what_stopped_brokers_and_a_lost_quorum_withhold() {
    let mut cluster = block_on(TestCluster::start());
    let bootstrap = cluster.broker(1).bootstrap_servers();
    prints(&bootstrap, "cluster health --wait --brokers 3");
    prints(&bootstrap, "topics create orders");
    let controllers = format!(" --bootstrap-controller {}", cluster.broker(1).controller_address());
    let report = Report::of(&bootstrap, &controllers);
    assert_eq!(report.incomplete(), ["brokers.json", "groups.json", "topics.json"]);

    for id in [2, 3] {
        block_on(cluster.broker(id).kill());
    }
    block_on(cluster.advance(Duration::from_secs(4)));
    let _timer = Timer::ReportHealth.set_ms(2000);
    until(|| stdout(&run(&bootstrap, "cluster health --timeout 1s")).contains("no active controller"));
    let report = Report::of(&bootstrap, "");
    let incomplete = report.incomplete();
    for path in ["quorum.json", "configs/2.json", "configs/3.json", "metrics/2.txt", "metrics/3.txt"] {
        assert!(incomplete.iter().any(|it| it == path) && !report.0.contains_key(path), "{incomplete:?}");
    }
    assert_eq!(report.json("health.json")["status"], "unavailable");
    assert_eq!(report.json("topics.json")[0]["topic"], "orders");
    assert!(
        report.0.contains_key("configs/1.json") && report.0.contains_key("metrics/1.txt"),
        "{incomplete:?}"
    );
}

/// Writes a key store whose certificate expires `days` from now, and returns that time.
fn issue(store: &Path, days: i64) -> String {
    let time = Timestamp(Timestamp::now().0 + days * 86_400_000).to_seconds();
    let date = &time[..10];
    let [month, day] = [&date[5..7], &date[8..]].map(|number| number.parse().unwrap());
    let mut params = CertificateParams::new(["127.0.0.1".to_owned()]).unwrap();
    params.distinguished_name.push(DnType::CommonName, "node");
    params.not_after = rcgen::date_time_ymd(date[..4].parse().unwrap(), month, day);
    let (key, next) = (KeyPair::generate().unwrap(), store.with_extension("next"));
    fs::write(&next, key.serialize_pem() + &params.self_signed(&key).unwrap().pem()).unwrap();
    fs::rename(next, store).unwrap();
    format!("{date}T00:00:00Z")
}

#[test]
fn health_lists_an_expiring_certificate_and_is_degraded_by_an_expired_one() {
    let home = crate::node::Home::new();
    let store = home.path().join("store.pem");
    let expired = issue(&store, -2);
    let overrides = [
        "listeners=PLAINTEXT://127.0.0.1:0,CONTROLLER://127.0.0.1:0,QUORUM2://127.0.0.1:0",
        "controller.listener.names=CONTROLLER,QUORUM2",
        "listener.security.protocol.map=PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT,QUORUM2:SSL",
        "ssl.keystore.type=PEM",
        "ssl.keystore.location=store.pem",
    ];
    let node = home.start(&overrides.map(|it| ["--override", it]).concat());
    let health = |certificates: Value| {
        until(|| {
            let output = run(node.address(), "cluster health --timeout 30s --output json");
            let health: Value = serde_json::from_str(stdout(&output)).unwrap();
            let verdict = (output.status.code().unwrap(), health["status"].as_str().unwrap().to_owned());
            (health["certificates"] == certificates).then_some(verdict).ok_or(health)
        })
    };
    let listed =
        |time: &str| json!([{"node": 1, "listener": "QUORUM2", "subject": "CN=node", "expiry_time": time}]);
    assert_eq!(health(listed(&expired)), (1, "degraded".into()));
    let soon = issue(&store, 3);
    assert_eq!(health(listed(&soon)), (0, "healthy".into()));
    let note = format!("certificate CN=node of listener QUORUM2 on node 1 expires at {soon}");
    assert!(prints(node.address(), "cluster health --timeout 30s").contains(&note));
    issue(&store, 40);
    assert_eq!(health(json!([])), (0, "healthy".into()));
}
