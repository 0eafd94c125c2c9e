//! `ottla mirrors` and the sync loop, between real nodes.

mod deletions;
mod failover;
mod offsets;
mod tiers;

use std::io::{Read, Write};
use std::net::{TcpListener, TcpStream};
use std::process::{Output, Stdio};

use ottla_client::admin::Committed;
use ottla_client::blocking::block_on;
use ottla_client::{Admin, ClientConfig, Producer, Record};
use ottla_model::{LeaderEpoch, Offset, TopicPartition};
use ottla_poll::{until, until_eq};
use ottla_testing::TestBroker;
use ottla_timers::Timer;
use rustix::process::Signal;
use serde_json::{Value, json};

use crate::commands::{broker, file, json, prints, produce, remarks, run, stoppable_broker, with_notes};
use crate::node::{Home, Node};
use crate::registry::{call, register};
use crate::{stderr, stdout};

const ON_DEMAND: &str = "mirror.metadata.refresh.interval.ms=3600000";
const SHARE_GROUPS: [&str; 3] = [
    "group.share.heartbeat.interval.ms=100",
    "group.share.min.heartbeat.interval.ms=100",
    "share.coordinator.state.topic.num.partitions=1",
];

/// A node of the real binary, because only that has the sync loop.
struct Site {
    node: Node,
    at: String,
    registry: String,
    http: String,
    home: Home,
}

impl Site {
    /// Starts a node that syncs only when a command requests it, or a state changes.
    fn start() -> Self {
        Self::with(&[ON_DEMAND])
    }

    fn with(overrides: &[&str]) -> Self {
        Self::launch(Home::new(), &["--ephemeral"], overrides)
    }

    /// As [`Self::start`], for a node that keeps its data.
    fn durable() -> Self {
        Self::launch(Home::new(), &["--data", "data"], &[ON_DEMAND])
    }

    /// Kills the node, and starts it again on other ports.
    fn restart(mut self, while_stopped: impl FnOnce()) -> Self {
        self.node.stop(Signal::KILL);
        while_stopped();
        Self::launch(self.home, &["--data", "data"], &[ON_DEMAND])
    }

    fn launch(home: Home, storage: &[&str], overrides: &[&str]) -> Self {
        let mut arguments = [storage, &["--port", "0"]].concat();
        arguments.extend(SHARE_GROUPS.iter().chain(overrides).flat_map(|it| ["--override", it]));
        let mut node = home.dev(&arguments);
        node.wait_for("the console is at ");
        let url = |service: &str| {
            let (_, rest) = node.log.split_once(service).unwrap_or_else(|| panic!("{}", node.log));
            rest.split_whitespace().next().unwrap().to_owned()
        };
        let (registry, http) = (url("the schema registry is at "), url("the console is at "));
        Self { at: node.address().to_owned(), node, registry, http, home }
    }

    /// Creates the mirror `m`.
    fn mirror(&self, source: &str) {
        assert!(self.create("m", &format!("bootstrap.servers={source}")).status.success());
    }

    fn create(&self, name: &str, configs: &str) -> Output {
        let (file, words) = (file(configs), format!("mirrors create {name} --mirror-config"));
        with_notes(&self.at, &words).arg(file.path()).stdin(Stdio::null()).output().unwrap()
    }

    fn page(&self, path: &str) -> String {
        let host = self.http.trim_start_matches("http://").trim_end_matches('/');
        let (mut stream, mut page) = (TcpStream::connect(host).unwrap(), String::new());
        stream.write_all(format!("GET {path} HTTP/1.0\r\nHost: {host}\r\n\r\n").as_bytes()).unwrap();
        stream.read_to_string(&mut page).unwrap();
        page
    }

    /// Waits until these fields of the partitions of `m` have these values.
    #[track_caller]
    fn await_rows(&self, fields: &str, expected: Value) {
        until_eq(expected, || {
            let rows = json(&self.at, "mirrors describe m");
            let row = |row: &Value| fields.split(' ').map(|field| row[field].clone()).collect::<Value>();
            rows.as_array().unwrap().iter().map(row).collect()
        });
    }
}

fn admin(at: &str) -> Admin {
    Admin::new(&ClientConfig::new(at)).unwrap()
}

fn commit(at: &str, group: &str, offset: i64) {
    let committed =
        Committed { offset: Offset(offset), leader_epoch: LeaderEpoch(77), metadata: "note".into() };
    block_on(admin(at).commit_offsets(group, &[(TopicPartition::new("t", 0), committed)].into())).unwrap();
}

fn committed(at: &str, group: &str) -> Option<Committed> {
    block_on(admin(at).committed_offsets(group)).unwrap().remove(&TopicPartition::new("t", 0))
}

fn offset(at: &str, group: &str) -> Option<i64> {
    committed(at, group).map(|it| it.offset.0)
}

/// Runs a round of the sync loop.
fn sync(site: &Site) {
    prints(&site.at, "mirrors set m fetch.max.bytes=1000000");
}

/// Creates a topic with one partition and this many records.
fn fill(at: &str, topic: &str, count: usize) {
    prints(at, &format!("topics create {topic} -p 1"));
    produce(at, &format!("produce {topic}"), &"x\n".repeat(count));
}

fn delete_records(at: &str, before: i64) {
    block_on(admin(at).delete_records(&TopicPartition::new("t", 0), Some(Offset(before)))).unwrap();
}

fn records(at: &str) -> String {
    prints(at, "consume t:0 -e -o beginning").replace('\n', " ")
}

#[test]
fn mirror_follows_its_source_and_a_planned_stop_loses_nothing() {
    let (source, site) = (broker(), Site::with(&["mirror.metadata.refresh.interval.ms=200"]));
    let (from, to) = (&source.bootstrap_servers(), &site.at);
    prints(from, "topics create t -p 1 --config retention.ms=123456789");
    produce(from, "produce t", "a\nb\nc\n");
    commit(from, "g", 2);
    let t0 = TopicPartition::new("t", 0);
    block_on(admin(from).alter_share_offsets("workers", &[(t0.clone(), Offset(1))].into())).unwrap();
    assert!(site.create("m", &format!("bootstrap.servers={from}\ntopics.include=t,new-.*")).status.success());
    assert_eq!(json(to, "mirrors describe m"), json!([]));
    assert_eq!(prints(to, "mirrors start m"), "started topic t\n");
    let fields = "mirror topic partition source_offset destination_offset lag lag_seconds state error";
    site.await_rows(fields, json!([["m", "t", 0, 3, 3, 0, 0.0, "MIRRORING", null]]));
    // The source's leader epoch would stall a Java consumer.
    let expected = Committed { offset: Offset(2), leader_epoch: LeaderEpoch::NONE, metadata: "note".into() };
    until_eq(Some(expected), || committed(to, "g"));
    let share_start = || block_on(admin(to).share_offsets("workers")).ok()?.remove(&t0)?.ok()?.start;
    until_eq(Some(Offset(1)), share_start);
    assert!(prints(to, "configs describe topic t").contains("123456789"));
    assert!(!run(to, "produce t --value x").status.success());
    remarks(to, "mirrors delete m --yes", 1, "not stopped: t");

    let rules = include_str!("../../../../packaging/monitoring/alerts.yml");
    for name in regex::Regex::new(r"ottla_mirror_\w+").unwrap().find_iter(rules) {
        until(|| site.page("/metrics").contains(&format!("\n{}{{mirror=\"m\"", name.as_str())));
    }
    assert!(site.page("/mirrors").contains("1 mirroring"));
    assert!(site.page("/topics/t/partitions").contains("This mirror topic is read-only"));

    prints(to, "mirrors pause m t");
    site.await_rows("lag lag_seconds state", json!([[null, null, "PAUSED"]]));
    assert!(site.page("/mirror?name=m").contains("Unknown"));
    remarks(to, "mirrors stop m --yes", 1, "topic t is PAUSED");
    prints(to, "mirrors resume m");
    prints(from, "topics create new-1 -p 1");
    prints(from, "topics grow t --partitions 2");
    prints(from, "topics set t retention.ms=987654321");
    site.await_rows("topic partition lag", json!([["new-1", 0, 0], ["t", 0, 0], ["t", 1, 0]]));

    produce(from, "produce t --partition 0", "d\n");
    commit(from, "g", 4);
    remarks(to, "mirrors stop m", 2, "--yes");
    let stopped = json(to, "mirrors stop m --yes");
    assert_eq!((&stopped[1]["topic"], &stopped[1]["lag"]), (&json!("t"), &json!(0)));
    produce(to, "produce t --partition 0", "e\n");
    assert_eq!((records(to), offset(to, "g")), ("a b c d e ".into(), Some(4)));
    assert!(prints(to, "configs describe topic t").contains("987654321"));
    remarks(to, "mirrors start m t", 1, "need `start --truncate`: t");
    assert_eq!(prints(to, "mirrors delete m --yes"), "deleted mirror m\n");
    assert_eq!(json(to, "mirrors list"), json!([]));
    assert!(!prints(to, "configs describe topic t").contains("mirror."));
    assert!(!prints(to, "configs describe broker default").contains("mirrors."));
}

#[test]
fn failover_aborts_open_transactions_and_the_way_back_truncates_and_moves_groups() {
    let (old, new) = (Site::start(), Site::start());
    let (a, b) = (&old.at, &new.at);
    prints(a, "topics create t -p 1");
    produce(a, "produce t", "a\nb\n");
    let producer = Producer::new(&ClientConfig::new(a).with("transactional.id", "open").unwrap()).unwrap();
    block_on(producer.init_transactions()).unwrap();
    producer.begin_transaction().unwrap();
    block_on(async { producer.send(Record::to("t").value("open")).await.unwrap().await }).unwrap();
    commit(a, "g", 1);
    new.mirror(a);
    prints(b, "mirrors start m t");
    new.await_rows("destination_offset lag", json!([[3, 0]]));
    assert_eq!(json(b, "transactions find-hanging"), json!([]));
    remarks(b, "mirrors stop m --yes --timeout 1s", 1, "nothing was stopped");
    old.mirror(b);
    remarks(a, "mirrors start m t --truncate --yes", 1, "is a loop: t");

    // The source accepts connections, and never responds.
    old.node.signal(Signal::STOP);
    let output = with_notes(b, "mirrors stop m --force --yes --output json").output().unwrap();
    old.node.signal(Signal::CONT);
    let stopped: Value = serde_json::from_str(stdout(&output)).unwrap_or_else(|_| panic!("{output:?}"));
    assert_eq!(
        (&stopped[0]["lag"], &stopped[0]["aborted_transactions"][0]["first_offset"]),
        (&json!(0), &json!(2))
    );
    assert!(stderr(&output).contains("Kafka Streams"), "{output:?}");
    assert_eq!(offset(b, "g"), Some(1));
    produce(b, "produce t", "new\n");
    commit(b, "g", 2);

    block_on(producer.commit_transaction()).unwrap();
    produce(a, "produce t", "lost\nlost\nlost\n");
    commit(a, "g", 7);
    commit(a, "only-here", 7);
    let preview = remarks(a, "mirrors start m t --truncate", 2, "delete 4 offsets of t");
    assert_eq!(
        preview.lines().nth(1).unwrap().split_whitespace().collect::<Vec<_>>(),
        ["t", "0", "7", "3", "4"]
    );
    prints(a, "mirrors start m t --truncate --yes");
    assert_eq!((offset(a, "g"), offset(a, "only-here")), (Some(2), Some(3)));
    old.await_rows("destination_offset lag state", json!([[5, 0, "MIRRORING"]]));
    assert_eq!(prints(a, "consume t -e -o beginning -X isolation.level=read_committed"), "a\nb\nnew\n");
}

#[test]
fn recreated_source_keeps_the_local_records_until_an_operator_recovers() {
    let (source, site) = (broker(), Site::start());
    let (from, to) = (&source.bootstrap_servers(), &site.at);
    prints(from, "topics create t -p 1");
    produce(from, "produce t", "a\nb\nc\n");
    site.mirror(from);
    remarks(
        to,
        "mirrors start m t later",
        0,
        "does not have these topics, or denies DESCRIBE on them: later",
    );
    site.await_rows("lag", json!([[0]]));
    commit(to, "moved", 3);
    prints(to, "topics set t mirror.unclean.leader.election.enable=true");
    prints(from, "topics delete t --yes");
    site.await_rows("lag destination_offset", json!([[null, 3]]));
    remarks(to, "mirrors stop m --yes", 1, "--force");
    prints(from, "topics create t -p 1");
    produce(from, "produce t", "x\n");
    site.await_rows("lag state", json!([[null, "FAILED"]]));
    prints(to, "mirrors set m groups.exclude=none");
    assert_eq!(json(to, "mirrors describe m --failed")[0]["state"], "FAILED");
    assert!(site.page("/mirror?name=m").contains("In t-0: the topic was re-created"));
    assert_eq!(records(to), "a b c ");
    assert!(prints(to, "cluster health --timeout 60s").contains("mirror m has failed partitions"));

    assert!(prints(to, "mirrors recover m --yes").ends_with("recovered topic t\n"));
    site.await_rows("destination_offset lag state", json!([[1, 0, "MIRRORING"]]));
    assert_eq!((records(to), offset(to, "moved")), ("x ".into(), Some(0)));
    // A round that was planned for an earlier state changes nothing.
    prints(to, "mirrors pause m");
    remarks(to, "topics set t mirror.state=LOG_ALIGNMENT->MIRRORING", 1, "is PAUSED");
}

#[test]
fn create_checks_the_source_and_nothing_shows_a_credential() {
    let source = block_on(TestBroker::builder().authorizer().user("mirror", "hunter2").start());
    let authorizer = "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer";
    let provider = "config.providers.env.class=org.apache.kafka.common.config.provider.EnvVarConfigProvider";
    let allowed = "config.providers.env.param.allowlist.pattern=MIRROR_.*";
    let mut site =
        Site::with(&[authorizer, "super.users=User:ANONYMOUS", "config.providers=env", provider, allowed]);
    let (from, to) = (&source.bootstrap_servers(), &site.at.clone());
    let as_admin =
        |words: &str| prints(from, &format!("{words} -c {}", source.client_file("admin").display()));
    as_admin("topics create t -p 1");
    as_admin("produce t --value a");
    let login = std::fs::read_to_string(source.client_file("mirror")).unwrap();
    let mut seen = String::new();
    let mut create = |configs: String, code, remark: &str| {
        let output = site.create("m", &configs);
        assert_eq!(output.status.code(), Some(code), "{output:?}");
        assert!(stderr(&output).contains(remark), "{output:?}");
        assert_eq!(json(to, "mirrors list").as_array().unwrap().len(), usize::from(code == 0));
        seen += stderr(&output);
    };
    create(login.replace("hunter2", "hunter22"), 1, "cannot authenticate");
    create(login.replace("hunter2", "${env:HOME}"), 1, "allowlist");
    create(format!("bootstrap.servers={to}"), 1, "cluster id");
    create(format!("{login}\nsource.cluster.id=other"), 1, "source.cluster.id is other");
    create(login.clone(), 1, "lacks DESCRIBE and READ");
    as_admin("acls add mirror --operation describe --topic t");
    create(login.clone(), 1, "lacks READ on the topics t; DESCRIBE_CONFIGS");
    as_admin("acls add mirror --operation read --topic t");
    create(login, 0, "lacks DESCRIBE on the cluster");

    prints(to, "mirrors start m t");
    site.await_rows("destination_offset lag", json!([[1, 0]]));
    let described = prints(to, "mirrors describe m");
    assert!(
        described.contains("denies DescribeAcls") && described.contains("denies DescribeConfigs"),
        "{described}"
    );
    prints(to, "mirrors set m acls.exclude=User:mirror");
    as_admin("acls add mirror --operation describe --cluster");
    as_admin("acls add app --operation write --topic t");
    prints(to, "mirrors set m fetch.max.bytes=2000000");
    let acls = prints(to, "acls list");
    assert!(acls.contains("User:app") && !acls.contains("User:mirror"), "{acls}");
    as_admin("acls remove app --topic t --yes");
    prints(to, "mirrors set m fetch.max.bytes=1000000");
    assert!(
        prints(to, "mirrors describe m").contains("still in force: ALLOW User:app WRITE on Topic:LITERAL:t")
    );

    seen +=
        &["mirrors list --output json", "configs describe broker default"].map(|it| prints(to, it)).concat();
    seen += &site.page("/mirror?name=m");
    site.node.stop(Signal::TERM);
    assert!(!site.node.log.contains("is ignored"), "{}", site.node.log);
    assert!(!seen.contains("hunter2") && !site.node.log.contains("hunter2"), "{seen}{}", site.node.log);
}

#[test]
fn health_has_a_note_while_a_mirrors_source_is_down_and_stays_healthy() {
    let (mut source, site) = (stoppable_broker(), Site::start());
    prints(&source.bootstrap_servers(), "topics create t -p 1");
    site.mirror(&source.bootstrap_servers());
    prints(&site.at, "mirrors start m t");
    let has_note = || {
        prints(&site.at, "cluster health --timeout 60s")
            .contains("mirror m has partitions that do not advance (t-0: ")
    };
    until(|| !has_note());
    block_on(source.kill());
    until(has_note);
    block_on(source.restart());
    until(|| !has_note());
}

#[test]
fn silent_source_delays_no_other_mirror() {
    let (source, site, silent) = (broker(), Site::start(), TcpListener::bind("127.0.0.1:0").unwrap());
    let (from, to) = (&source.bootstrap_servers(), &site.at);
    let configs = format!("bootstrap.servers={} mirrors.a.topics.include=.*", silent.local_addr().unwrap());
    prints(to, &format!("configs set broker default mirrors.a.{configs}"));
    let _first_connection = silent.accept().unwrap();
    prints(from, "topics create t -p 1");
    site.mirror(from);
    assert_eq!(prints(to, "mirrors start m t"), "started topic t\n");
}

#[test]
fn mirrored_schemas_are_read_only_until_the_stop_and_reloaded_after_a_truncation() {
    let _timer = Timer::RegistryTakeover.set_ms(0);
    let (old, new) = (Site::start(), Site::start());
    let subjects = || call(&new.registry, "GET /subjects", "application/json", &Value::Null).unwrap().1;
    // Both logs have the same length, so only the leader epoch shows the truncation.
    assert_eq!(
        (register(&old.registry, "a").unwrap().0, register(&new.registry, "b").unwrap().0),
        (200, 200)
    );
    new.mirror(&old.at);
    prints(&new.at, "mirrors start m _schemas --truncate --yes");
    until_eq(json!(["a"]), subjects);
    let (status, error) = register(&new.registry, "c").unwrap();
    assert_eq!((status, &error["error_code"]), (422, &json!(42205)), "{error}");
    assert_eq!(register(&new.registry, "a").unwrap().1["id"], 1);
    prints(&new.at, "mirrors stop m --force --yes");
    assert_eq!(register(&new.registry, "c").unwrap().1["id"], 2);
}

#[test]
fn events_name_the_creation_start_and_stop_and_nothing_shows_the_status() {
    let (source, mut site) = (broker(), Site::start());
    let (from, to) = (&source.bootstrap_servers(), &site.at.clone());
    prints(from, "topics create t -p 1 --config cleanup.policy=compact");
    site.mirror(from);
    prints(to, "mirrors start m t absent");
    let mut seen =
        prints(to, "configs describe broker default") + &prints(to, "configs describe broker 1 --all");
    prints(to, "mirrors stop m --yes");
    seen += &prints(to, "configs describe topic t");
    prints(to, "mirrors delete m --yes");
    let events = json(to, "cluster events");
    let own =
        events.as_array().unwrap().iter().filter(|it| it["kind"].as_str().unwrap().starts_with("mirror_"));
    let expected = [
        "mirror m was created",
        "mirror m was started for topic t",
        "mirror m was stopped for topic t",
        "mirror m was deleted",
    ];
    assert_eq!(own.map(|it| it["message"].as_str().unwrap()).collect::<Vec<_>>(), expected);
    site.node.stop(Signal::TERM);
    seen += &(events.to_string() + &site.node.log);
    assert!(site.node.log.contains("SET mirrors.m.topics.include") && !seen.contains("status."), "{seen}");
}

#[test]
fn writes_to_the_source_after_the_stop_are_reported_unless_they_come_from_this_cluster() {
    const LATE: &str =
        "the source has been written to since the stop, and those records are not copied: 2 offsets in t\n";
    let (source, site) = (Site::start(), Site::with(&["mirror.metadata.refresh.interval.ms=50"]));
    let (from, to) = (&source.at, &site.at);
    ["t", "back"].iter().for_each(|topic| fill(from, topic, 3));
    site.mirror(from);
    prints(to, "mirrors start m t back");
    site.await_rows("lag", json!([[0], [0]]));
    prints(to, "mirrors stop m --force --yes");

    source.mirror(to);
    prints(from, "mirrors start m back --truncate --yes");
    produce(to, "produce back", "new\n");
    source.await_rows("destination_offset", json!([[4]]));
    produce(from, "produce t", "late\nlate\n");
    until(|| prints(to, "mirrors describe m").contains(LATE));
    assert!(prints(to, "cluster health --timeout 60s").contains("written to since the stop"));
    drop(source);
    remarks(to, "mirrors delete m --yes", 0, LATE);
}
