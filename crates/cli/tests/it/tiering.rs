//! `ottla dev --tiered`, and what the commands, the console and the metrics show about tiered storage.

use std::fs;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::path::PathBuf;

use ottla_admin::scrub::TierListing;
use ottla_client::blocking::block_on;
use ottla_client::{Admin, ClientConfig};
use ottla_model::NodeId;
use ottla_poll::until;
use rustix::process::Signal;
use serde_json::{Value, json};

use crate::commands::{self, prints, run};
use crate::node::{Home, Node};
use crate::{stderr, stdout};

const HEALTH: &str = "cluster health --timeout 60s";
const KEY_ID: &str = "AKIAWRONGKEY00000001";
const SECRET: &str = "wrong-secret-0123456789";

/// A node of `ottla dev --tiered`, with its log in a file.
struct Dev {
    node: Node,
    bootstrap: String,
    log: PathBuf,
}

impl Dev {
    fn start(home: &Home, options: &str) -> Self {
        let script = format!("exec ottla dev --tiered --port 0 --ready-file ready {options} 2> log");
        let (mut node, log) =
            (Node::spawn(home.shell(&script).env("NO_PROXY", "*")), home.path().join("log"));
        let bootstrap = until(|| {
            assert!(!node.has_ended(), "{}", fs::read_to_string(&log).unwrap());
            fs::read_to_string(home.path().join("ready")).ok()
        });
        Self { node, bootstrap: bootstrap.trim().to_owned(), log }
    }

    fn log(&self) -> String {
        String::from_utf8_lossy(&fs::read(&self.log).unwrap()).into_owned()
    }

    /// Returns the text of the log between `start` and `end`.
    fn logged(&self, start: &str, end: char) -> String {
        let log = self.log();
        let (_, rest) = log.split_once(start).unwrap_or_else(|| panic!("no {start:?} in:\n{log}"));
        rest.split([end, '\n']).next().unwrap().to_owned()
    }

    /// Runs the command that the node suggests, and sends one record to the new topic `events`.
    fn follow_hint(&self) {
        prints(&self.bootstrap, &self.logged("run `ottla ", '`'));
        prints(&self.bootstrap, "produce events --value hello");
    }

    /// Describes `events` until its partition is as expected.
    fn partition(&self, is_expected: impl Fn(&Value) -> bool) -> Value {
        let describe =
            || commands::json(&self.bootstrap, "topics describe events")[0]["partitions"][0].take();
        until(|| Some(describe()).filter(&is_expected))
    }

    /// Returns the output of a health check that finds a problem, once it has this text.
    fn unhealthy(&self, options: &str, text: &str) -> String {
        let output = until(|| {
            Some(run(&self.bootstrap, &format!("{HEALTH}{options}"))).filter(|it| stdout(it).contains(text))
        });
        assert_eq!(output.status.code(), Some(1), "{}", stdout(&output));
        stdout(&output).to_owned()
    }

    fn get(&self, path: &str) -> String {
        let address = self.logged("serving HTTP at http://", ' ');
        let address = address.trim_end_matches(|c: char| !c.is_ascii_digit());
        let (mut stream, mut response) = (TcpStream::connect(address).unwrap(), String::new());
        write!(stream, "GET {path} HTTP/1.0\r\nHost: {address}\r\n\r\n").unwrap();
        stream.read_to_string(&mut response).unwrap();
        response
    }
}

/// Starts a server that rejects every request, and quotes its headers and the secret as S3 quotes a key id.
fn rejecting_store() -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap();
    std::thread::spawn(move || {
        for mut stream in listener.incoming().flatten() {
            let mut reader = BufReader::new(&stream);
            let lines = reader.by_ref().lines().map_while(Result::ok);
            let head: Vec<_> = lines.take_while(|line| !line.is_empty()).collect();
            let length = head.iter().find_map(|line| line.strip_prefix("content-length: ")?.parse().ok());
            let _ = reader.read_exact(&mut vec![0; length.unwrap_or(0)]);
            let body =
                format!("<Error><Code>InvalidAccessKeyId</Code><Message>{head:?} {SECRET}</Message></Error>");
            let status = "HTTP/1.1 403 Forbidden\r\nconnection: close";
            let _ = write!(stream, "{status}\r\ncontent-length: {}\r\n\r\n{body}", body.len());
        }
    });
    address
}

#[test]
fn hint_of_a_tiered_node_leads_to_a_record_in_the_store_and_health_shows_its_loss() {
    let home = Home::new();
    let store = home.path().join("my #1-tier");
    let mut dev = Dev::start(&home, "--data 'my #1'");
    dev.follow_hint();
    let partition = dev.partition(|it| it["local_start"] == 1);
    let figures =
        ["beginning", "last_tiered", "local_bytes", "copy_lag_segments", "copy_lag_bytes", "tier_problem"];
    assert_eq!(json!(figures.map(|name| &partition[name])), json!([0, 0, 0, 0, 0, null]));
    let text = prints(&dev.bootstrap, "topics describe events");
    let words = text.split_whitespace().collect::<Vec<_>>().join(" ");
    assert!(words.ends_with(&format!("TIER PROBLEM 0 1 0 0 {} 0 0 -", partition["remote_bytes"])), "{text}");
    assert_eq!(prints(&dev.bootstrap, "consume events -e"), "hello\n");

    prints(&dev.bootstrap, "topics create plain");
    assert_eq!(prints(&dev.bootstrap, "topics describe plain").lines().count(), 3);
    assert_eq!(
        commands::json(&dev.bootstrap, "topics describe plain")[0]["partitions"][0].get("local_start"),
        None
    );
    assert!(prints(&dev.bootstrap, HEALTH).contains("my #1-tier, available to 1 of 1 brokers\n"));
    assert!(
        !prints(&dev.bootstrap, "kafka-broker-api-versions --bootstrap-server {bootstrap}").contains("20002")
    );
    assert!(dev.node.stop(Signal::TERM).success());

    let topic =
        store.read_dir().unwrap().map(|entry| entry.unwrap().path()).find(|path| path.is_dir()).unwrap();
    let objects = topic.join("0").read_dir().unwrap().map(|entry| entry.unwrap().path());
    let log = objects.into_iter().find(|path| path.extension().is_some_and(|it| it == "log")).unwrap();
    assert_eq!(partition["remote_bytes"], log.metadata().unwrap().len());
    fs::remove_file(log).unwrap();
    let dev = Dev::start(&home, "--data 'my #1'");
    dev.partition(|it| it["last_tiered"] == 0);
    let mut consumer = commands::command(&dev.bootstrap, "consume events -e").spawn().unwrap();
    let report = dev.unhealthy("", "problem      records cannot be read from the tier: the object events-");
    assert!(
        report.starts_with("status       unavailable\n") && report.contains(".log is missing"),
        "{report}"
    );
    let _ = consumer.kill();
    consumer.wait().unwrap();
}

#[test]
fn requested_listing_counts_the_offsets_that_the_store_has_lost_since_the_start() {
    let home = Home::new();
    let dev = Dev::start(&home, "--data data");
    dev.follow_hint();
    dev.partition(|it| it["local_start"] == 1);
    let admin = Admin::new(&ClientConfig::new(&dev.bootstrap)).unwrap();
    let list = || {
        block_on(admin.metadata()).unwrap();
        block_on(TierListing::start(admin.client(), NodeId(1))).unwrap();
        until(|| {
            Some(block_on(TierListing::fetch(admin.client(), NodeId(1))).unwrap())
                .filter(|it| it.pending == 0)
        })
    };
    assert_eq!(list(), TierListing { pending: 0, failed: 0, missing_offsets: 0 });
    assert!(home.shell("rm data-tier/events-*/0/*.log").status().unwrap().success());
    assert_eq!(list(), TierListing { pending: 0, failed: 0, missing_offsets: 1 });
    dev.unhealthy("", "the store lacks 1 segment");
    assert!(dev.get("/health/ready?in-sync=true").contains("200 OK"));
}

#[test]
fn wrong_key_is_reported_with_its_cause_and_appears_in_no_output() {
    let (home, endpoint) = (Home::new(), rejecting_store());
    let configs = [
        "url=s3://bucket/prefix",
        &format!("endpoint=http://{endpoint}"),
        &format!("option.aws_access_key_id={KEY_ID}"),
        &format!("option.aws_secret_access_key={SECRET}"),
    ];
    let overrides = configs.map(|config| format!("--override remote.storage.{config}")).join(" ");
    let mut dev = Dev::start(&home, &format!("--log-level debug {overrides}"));
    dev.follow_hint();
    let partition = dev.partition(|it| it["copy_lag_segments"] == 1 && it["tier_problem"].is_string());
    assert_eq!(json!([partition["remote_bytes"], partition["last_tiered"]]), json!([0, null]));

    let report = dev.unhealthy(" --output json", "InvalidAccessKeyId");
    let parsed: Value = serde_json::from_str(&report).unwrap();
    assert_eq!(
        json!([parsed["status"], parsed["stores"][0]["location"]]),
        json!(["degraded", "s3://bucket/prefix"])
    );
    let mut outputs = vec![
        report,
        dev.unhealthy(
            "",
            "problem      the object store s3://bucket/prefix is unavailable to broker 1: cannot write",
        ),
        partition.to_string(),
        prints(&dev.bootstrap, "topics describe events"),
        dev.get("/"),
        dev.get("/topics/events/partitions"),
        dev.log(),
    ];
    for output in &outputs {
        assert!(output.contains("status 403 Forbidden, InvalidAccessKeyId"), "{output}");
    }
    let metrics = dev.get("/metrics");
    assert!(metrics.contains("\nottla_tier_store_available 0\n"), "{metrics}");
    let configs =
        run(&dev.bootstrap, "kafka-configs --bootstrap-server {bootstrap} --describe --all --broker 1");
    assert!(configs.status.success(), "{}", stderr(&configs));
    assert!(dev.node.stop(Signal::TERM).success());
    outputs.extend([metrics, stdout(&configs).to_owned(), dev.log()]);
    for line in outputs.iter().flat_map(|output| output.lines()) {
        assert!(![KEY_ID, SECRET, "Signature="].iter().any(|secret| line.contains(secret)), "{line}");
    }
}
