//! Addresses, config files and data files as people write and save them. The files are in `testdata/input`.

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::{Command, Output};
use std::time::Duration;

use ottla_client::blocking::block_on;
use ottla_client::metadata::Broker;
use ottla_client::{Client, ClientConfig};
use ottla_testing::TestBroker;
use rustix::process::Signal;

use crate::node::{Home, Node};
use crate::{stderr, stdout};

const CLUSTER_ID: &str = "6XNTQ4fEQAaDabDiSpW6Rw";
const RESET: &str = "kafka-consumer-groups {B} --reset-offsets --dry-run --export";

fn testdata(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("testdata/input").join(name)
}

/// A working directory for commands, and the address of their broker.
struct Shell {
    home: Home,
    bootstrap: String,
}

impl Shell {
    fn new() -> Self {
        Self { home: Home::new(), bootstrap: String::new() }
    }

    /// Starts a broker with the topics `empty`, of one partition, and `orders`, of two partitions with five records
    /// each.
    fn with_broker() -> (Self, TestBroker) {
        let broker = block_on(TestBroker::builder().property("group.initial.rebalance.delay.ms", 0).start());
        let shell = Self { bootstrap: broker.bootstrap_servers(), ..Self::new() };
        shell.write("five", "1\n2\n3\n4\n5\n");
        for words in [
            "topics create empty -p 1",
            "topics create orders -p 2",
            "produce orders -p 0 <five",
            "produce orders -p 1 <five",
        ] {
            shell.prints(words);
        }
        (shell, broker)
    }

    fn write(&self, name: &str, content: impl AsRef<[u8]>) {
        fs::write(self.home.path().join(name), content).expect("write a file");
    }

    /// Builds a command from words separated by spaces. `{B}` is `--bootstrap-server` with its value, `@name` is a file
    /// of the test data, and `<file` redirects stdin.
    fn command(&self, words: &str) -> Command {
        let mut command = crate::process(env!("CARGO_BIN_EXE_ottla"));
        command.current_dir(self.home.path()).env_remove("OTTLA_LOG").env("OTTLA_BOOTSTRAP", &self.bootstrap);
        command.envs([("GROUP", "billing"), ("PATIENCE", "20000"), ("ZONE", "a"), ("OTTLA_QUIET", "1")]);
        let path = |word: &str| word.strip_prefix('@').map_or_else(|| PathBuf::from(word), testdata);
        for word in words.split(' ') {
            match word.strip_prefix('<') {
                Some(file) => {
                    command.stdin(File::open(self.home.path().join(path(file))).expect("open a file"))
                }
                None if word == "{B}" => command.args(["--bootstrap-server", &self.bootstrap]),
                None => command.arg(path(word)),
            };
        }
        command
    }

    fn run(&self, words: &str) -> Output {
        self.command(words).output().expect("run a command")
    }

    /// Runs a command that must succeed, and returns its stdout.
    fn prints(&self, words: &str) -> String {
        let output = self.run(words);
        assert!(output.status.success(), "{words}: {}{}", stdout(&output), stderr(&output));
        stdout(&output).to_owned()
    }

    /// Runs a command that must fail, and returns its stdout and stderr.
    fn fails(&self, words: &str) -> String {
        let output = self.run(words);
        assert!(!output.status.success(), "{words}: {}", stdout(&output));
        [stdout(&output), stderr(&output)].concat()
    }

    /// Formats the directories of a node's file if necessary, and starts the node.
    fn start(&mut self, file: &str) -> Node {
        self.prints(&format!("format -g -t {CLUSTER_ID} -c {file}"));
        let mut node = Node::spawn(&mut self.command(&format!("server {file}")));
        node.wait_for("(CONTROLLER)");
        self.bootstrap = node.address().to_owned();
        node
    }

    /// Returns the only broker, as its metadata describes it.
    fn registered(&self) -> Broker {
        let client = Client::new(&ClientConfig::new(&self.bootstrap)).expect("create a client");
        let metadata =
            block_on(client.updated_metadata_within(Duration::from_secs(30))).expect("fetch metadata");
        metadata.brokers.values().next().expect("one broker").clone()
    }

    /// Writes the file `node.properties`: the plain node, plus `lines`, after `prefix`.
    fn write_node(&self, prefix: &str, lines: &str) {
        let plain = fs::read_to_string(testdata("server/plain.properties")).expect("read a file");
        self.write("node.properties", format!("{prefix}{plain}{lines}"));
    }

    fn exists(&self, name: &str) -> bool {
        self.home.path().join(name).exists()
    }
}

fn utf16(text: &str) -> Vec<u8> {
    format!("\u{feff}{text}").encode_utf16().flat_map(u16::to_le_bytes).collect()
}

#[test]
fn bootstrap_server_may_have_a_protocol_or_no_host() {
    let (shell, broker) = Shell::with_broker();
    for address in [format!("PLAINTEXT://{}", shell.bootstrap), format!(":{}", broker.address().port())] {
        assert_eq!(
            shell.prints(&format!("kafka-topics --list --bootstrap-server {address}")),
            "empty\norders\n"
        );
        assert!(shell.prints(&format!("topics list -b {address}")).contains("orders"));
    }
    let controller = format!("CONTROLLER://{}", broker.controller_address());
    assert!(shell.prints(&format!("cluster id --bootstrap-controller {controller}")).len() > 22);
    assert!(shell.fails("topics list -b ${HOST}:9092").contains("${HOST}:9092: must be host:port"));
}

#[test]
fn voters_and_listeners_follow_kafkas_address_grammar() {
    Shell::new().start("@server/voter-with-prefix.properties");
    let mut shell = Shell::new();
    let _node = shell.start("@server/ipv6-without-brackets.properties");
    assert_eq!(&*shell.registered().host, "::1");
    for (file, host) in [("host-not-filled-in", "${HOST_IP}"), ("host-after-a-blank", " 127.0.0.1")] {
        let error = shell.fails(&format!("server @server/{file}.properties"));
        assert!(error.contains(&format!("PLAINTEXT://{host}:0 is not a listener")), "{error}");
    }
}

#[test]
fn initial_controllers_follow_kafkas_address_grammar() {
    let shell = Shell::new();
    let format = |address: &str| format!("format -t {CLUSTER_ID} -I 1@{address}:{CLUSTER_ID}");
    assert!(shell.fails(&format("${HOST}:9093")).contains("${HOST}:9093"));
    shell.prints(&format("CONTROLLER://[::1]:9093"));
    let dump = shell.prints("dump --records ottla-data/__cluster_metadata-0");
    assert!(dump.contains("::1") && !dump.contains("://"), "{dump}");
}

#[test]
fn providers_work_in_client_files() {
    let (shell, _broker) = Shell::with_broker();
    let consume =
        "kafka-console-consumer {B} --topic orders --from-beginning --max-messages 1 --command-config";
    shell.prints(&format!("{consume} @client/group-from-environment.properties"));
    assert_eq!(shell.prints("kafka-consumer-groups {B} --list"), "billing\n");
    for words in ["kafka-topics {B} --list --command-config", "topics list -c"] {
        let words = format!("{words} @client/number-from-environment.properties");
        assert!(shell.prints(&words).contains("orders"));
        let unset = shell.command(&words).env_remove("PATIENCE").output().unwrap();
        let message = [stdout(&unset), stderr(&unset)].concat();
        assert!(!unset.status.success() && message.contains("PATIENCE is not set"), "{message}");
    }
}

#[test]
fn client_config_without_effect_stops_nothing_but_one_that_protects_does() {
    let (shell, _broker) = Shell::with_broker();
    shell.write("utf16.properties", utf16("security.protocol=SASL_SSL\r\n"));
    for words in ["kafka-topics {B} --list --command-config", "topics list -c"] {
        for file in ["canonical-names", "of-an-application"] {
            assert!(shell.prints(&format!("{words} @client/{file}.properties")).contains("orders"));
        }
        for file in ["@client/byte-order-mark.properties", "utf16.properties"] {
            // The file asks for SASL, whose default mechanism is not configured.
            let error = shell.fails(&format!("{words} {file}"));
            assert!(error.contains("GSSAPI"), "{error}");
        }
    }
}

#[test]
fn node_starts_with_unused_providers_and_obeys_the_allow_list() {
    let node = Shell::new().start("@server/unused-placeholder.properties");
    assert!(node.log.contains("ssl.keystore.password has no effect and is ignored"), "{}", node.log);
    let node = Shell::new().start("@server/provider-without-class.properties");
    assert!(!node.log.contains("WARN"), "{}", node.log);
    let mut shell = Shell::new();
    let node = shell.start("@server/variable-outside-allowlist.properties");
    assert_eq!(shell.registered().rack.as_deref(), Some("${env:ZONE}"));
    assert!(node.log.contains("ZONE does not match allowlist.pattern"), "{}", node.log);
}

#[test]
fn byte_order_mark_does_not_hide_the_first_config_of_a_node() {
    let mut shell = Shell::new();
    let node = shell.start("@server/byte-order-mark.properties");
    let configs = shell.prints("kafka-configs {B} --describe --all --broker 1");
    assert!(configs.contains(" log.retention.hours=8760 ") && !node.log.contains("WARN"), "{}", node.log);
}

#[test]
fn file_for_zookeeper_mode_is_explained() {
    let error = Shell::new().fails("server @server/zookeeper-era.properties");
    assert!(error.contains("line 4: zookeeper.connect: ZooKeeper mode was removed"), "{error}");
    assert!(error.contains("run `ottla migrate-zookeeper`"), "{error}");
}

/// The second byte of `à` is a no-break space in ISO 8859-1, which Java does not trim.
#[test]
fn node_file_is_iso_8859_1_unless_it_has_a_byte_order_mark() {
    for (mark, rack, directory) in [("", "zÃ¼rich", "cittÃ\u{a0}"), ("\u{feff}", "zürich", "città")] {
        let mut shell = Shell::new();
        shell.write_node(mark, "broker.rack=zürich\nlog.dirs=città\n");
        let node = shell.start("node.properties");
        assert_eq!(shell.registered().rack.as_deref(), Some(rack));
        assert!(shell.exists(&format!("{directory}/meta.properties")));
        assert_eq!(node.log.contains("zürich is read as zÃ¼rich"), mark.is_empty(), "{}", node.log);
    }
}

#[test]
fn directory_that_exists_only_under_its_utf8_name_is_used_with_a_warning() {
    let mut shell = Shell::new();
    let directories = "log.dirs=zürich\nmetadata.log.dir=città\n";
    shell.write_node("\u{feff}", directories);
    let mut node = shell.start("node.properties");
    shell.prints("topics create kept");
    assert!(node.stop(Signal::TERM).success());

    shell.write_node("", directories);
    let node = shell.start("node.properties");
    assert!(node.log.contains("using the existing directory zürich"), "{}", node.log);
    assert!(shell.prints("topics list").contains("kept") && !shell.exists("zÃ¼rich"));
    drop(node);

    // Once Apache Kafka's directory holds the data, an empty one with the UTF-8 name does not count.
    fs::rename(shell.home.path().join("zürich"), shell.home.path().join("zÃ¼rich")).unwrap();
    fs::create_dir(shell.home.path().join("zürich")).unwrap();
    assert!(shell.prints("info -c node.properties").contains("zÃ¼rich"));
}

#[test]
fn dynamic_config_without_effect_is_logged_when_set_and_at_each_start() {
    let mut shell = Shell::new();
    let mut node = shell.start("@server/plain.properties");
    shell.write("configs", utf16("metric.reporters=x.Reporter\r\n"));
    shell.prints("kafka-configs {B} --alter --broker 1 --add-config-file configs");
    assert!(node.stop(Signal::TERM).success());
    for log in [&node.log, &shell.start("@server/plain.properties").log] {
        assert_eq!(log.matches("broker 1: the dynamic config metric.reporters").count(), 1, "{log}");
    }
}

#[test]
fn reset_plan_is_read_as_people_save_it() {
    let (shell, _broker) = Shell::with_broker();
    for (groups, file, expected) in [
        ("reports", "byte-order-mark", "orders,0,3\norders,1,3\n\n"),
        ("reports", "comma-at-line-end", "orders,0,3\n\n"),
        (
            "eu,billing --group reports",
            "group-with-comma",
            "\"eu,billing\",orders,0,3\nreports,orders,0,2\n\n",
        ),
    ] {
        assert_eq!(
            shell.prints(&format!("{RESET} --group {groups} --from-file @files/{file}.csv")),
            expected
        );
    }
    let reset = format!("{RESET} --group a\"b --group \"c\"");
    let exported = shell.prints(&format!("{reset} --topic orders:0 --to-offset 2"));
    assert!(exported.contains("\"a\"\"b\",orders,0,2\n"), "{exported}");
    shell.write("plan.csv", &exported);
    assert_eq!(shell.prints(&format!("{reset} --from-file plan.csv")), exported);
}

#[test]
fn reassignment_plan_is_read_as_people_save_it() {
    let (shell, _broker) = Shell::with_broker();
    let verified = shell.prints(
        "kafka-reassign-partitions {B} --verify --reassignment-json-file @files/text-after-plan.json",
    );
    assert!(verified.contains("Reassignment of partition orders-0 is completed."), "{verified}");
    shell.write("utf16.json", utf16(&fs::read_to_string(testdata("files/text-after-plan.json")).unwrap()));
    for plan in ["@files/plan-without-version.json", "utf16.json", "- <utf16.json"] {
        assert!(shell.prints(&format!("reassign execute {plan}")).contains("orders-0"));
    }
    shell.write("topics.json", "\u{feff}{\"topics\":[{\"topic\":\"orders\"}]}\r\n$ ");
    let generate =
        "kafka-reassign-partitions {B} --generate --broker-list 1 --topics-to-move-json-file topics.json";
    assert!(shell.prints(generate).contains("\"topic\":\"orders\""));
}

#[test]
fn lines_lose_their_endings_but_delimited_records_and_files_keep_every_byte() {
    let (shell, _broker) = Shell::with_broker();
    shell.write("marked", "\u{feff}a\r\n");
    let mut seen = 0;
    for (words, expected) in [
        ("produce empty -K : --null= <@files/crlf-lines.txt", r#""alice" "two apples", "bob" null"#),
        ("produce empty -K : -D \\n <@files/crlf-lines.txt", r#""alice" "two apples\r", "bob" "\r""#),
        ("kafka-console-producer {B} --topic empty <@files/cr-lines.txt", r#"null "one", null "two""#),
        ("produce empty --lines @files/cr-lines.txt", r#"null "one", null "two""#),
        ("produce empty --json <@files/blank-last-line.jsonl", r#""alice" "two apples""#),
        ("produce empty <marked", r#"null "a""#),
        ("kafka-console-producer {B} --topic empty <marked", r#"null "a""#),
        ("produce empty -D \\n <marked", "null \"\u{feff}a\\r\""),
        ("produce empty marked", "null \"\u{feff}a\\r\\n\""),
    ] {
        shell.prints(words);
        let consumed = shell.prints("consume empty -e --output json");
        let records = consumed.lines().skip(seen).map(|line| {
            let record: serde_json::Value = serde_json::from_str(line).unwrap();
            format!("{} {}", record["key"], record["value"])
        });
        assert_eq!(records.collect::<Vec<_>>().join(", "), expected, "{words}");
        seen = consumed.lines().count();
    }
}
