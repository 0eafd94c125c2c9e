//! The data directories of released versions, in `testdata/released`, must still open and serve everything.

use std::fs::{self, File};
use std::path::Path;
use std::process::Output;

use flate2::read::GzDecoder;
use ottla_poll::until;
use ottla_timers::Timer;
use ottla_zk_client::{Client, Config};
use rustix::process::Signal;
use serde_json::{Map, Value, json};
use sha2::{Digest, Sha256};

use crate::node::{Home, Node, replace};
use crate::registry::call;
use crate::{ottla, stderr, stdout};

/// The end offsets of the remote segments of the two partitions of `cold` in `43a12a8`.
const TIER_ENDS: [i64; 2] = [10_877, 10_863];
const REGISTRY_LINE: &str = "the schema registry is at ";

#[test]
fn data_of_c0a9feb_is_served_and_accepts_writes_across_restarts() {
    let (home, expected) = unpack("c0a9feb");
    check_node(&home, expected, "durable", state);
}

#[test]
fn data_of_4fcc79d_is_served_and_accepts_writes_across_restarts() {
    let (home, mut expected) = unpack("4fcc79d");
    expected.as_object_mut().unwrap().remove("znodes");
    check_node(&home, expected, "jobs", state_with_security_and_transactions);
}

/// Slow because it reads and hashes all tiered records three times.
#[test]
fn data_of_43a12a8_is_served_with_its_tier_and_schemas_and_accepts_writes_across_restarts() {
    let (home, expected) = unpack_tiered("43a12a8");
    check_node(&home, expected, "jobs", |node| {
        assert_healthy(node);
        let mut state = state_with_security_and_transactions(node);
        state["schemas"] = schemas(node);
        state
    });
}

#[test]
fn data_of_79aac3f_is_served_with_the_records_that_only_its_journal_has() {
    let (home, mut expected) = unpack_tiered("79aac3f");
    expected.as_object_mut().unwrap().remove("schemas").unwrap();
    let mut node = start(&home);
    assert_eq!(state_with_security_and_transactions(&node), expected, "{}", node.log);
    assert!(node.stop(Signal::TERM).success() && !node.log.contains("found damage"), "{}", node.log);
}

#[test]
fn node_of_79aac3f_is_healthy_and_has_its_schemas() {
    let (home, expected) = unpack_tiered("79aac3f");
    let mut node = start(&home);
    assert_healthy(&node);
    assert_eq!(schemas(&node), expected["schemas"]);
    assert_eq!(run(&node, &["scrub", "status"])[0]["kept_files"], json!([]));
    assert!(node.stop(Signal::TERM).success() && !node.log.contains("found damage"), "{}", node.log);
}

#[test]
fn iceberg_table_of_79aac3f_is_continued() {
    const FOLDER: &str = "ottla-lake-000000";
    let (home, _) = unpack_tiered("79aac3f");
    let (node, lake) =
        (start(&home), tempfile::Builder::new().prefix("ottla-lake-").tempdir_in("/tmp").unwrap());
    let archive =
        Path::new(env!("CARGO_MANIFEST_DIR")).join("../../testdata/released/79aac3f-iceberg.tar.gz");
    tar::Archive::new(GzDecoder::new(File::open(archive).unwrap())).unpack(lake.path()).unwrap();
    // The files have absolute paths, whose length must stay.
    let (own, metadata) =
        (lake.path().file_name().unwrap().as_encoded_bytes(), lake.path().join("lake/kafka/jobs/metadata"));
    for path in metadata.read_dir().unwrap().map(|it| it.unwrap().path()) {
        let mut bytes = fs::read(&path).unwrap();
        for at in (0..bytes.len()).rev() {
            if bytes[at..].starts_with(FOLDER.as_bytes()) {
                bytes[at..at + FOLDER.len()].copy_from_slice(own);
            }
        }
        fs::write(path, bytes).unwrap();
    }
    let (address, folder) = (node.address(), lake.path().display());
    let script = format!(
        "set -e; printf '%s\\n' bootstrap.servers={address} iceberg.topics=jobs remote.storage.url=file://{folder}/lake \
         iceberg.snapshot.retention.ms=-1 > FILE
         ottla produce jobs -b {address} --value one --value two; ottla iceberg status FILE; ottla iceberg run FILE --until-end"
    );
    let output = home.shell(&script).output().unwrap();
    assert!(output.status.success() && stderr(&output).contains("records=1 "), "{output:?}");
    let table: Value = fs::read_to_string(metadata.join("v4.metadata.json")).unwrap().parse().unwrap();
    assert_eq!(table["snapshots"][2]["summary"]["total-records"], "32");
}

#[test]
fn node_of_43a12a8_continues_its_tier_and_its_backup() {
    let (home, expected) = unpack_tiered("43a12a8");
    let mut node = start(&home);
    run(&node, &["topics", "create", "later", "--partitions", "1"]);
    // Each of these records closes the segment before it.
    let value = home.path().join("value");
    fs::write(&value, "v".repeat(600_000)).unwrap();
    for _ in 0..2 {
        run(&node, &["produce", "cold", "--partition", "0", value.to_str().unwrap()]);
    }
    let end = expected["topics"]["cold"]["offsets"][0][2].as_i64().unwrap() + 1;
    // The backup gets the new topic and the new segments.
    until(|| {
        let output = restore(&home, "--dry-run");
        let report: Value = serde_json::from_slice(&output.stdout).unwrap_or_else(|_| panic!("{output:?}"));
        let ends = columns(items(&report["partitions"]), &["topic", "partition", "end"]);
        [json!(["cold", 0, end]), json!(["later", 0, 0])].iter().all(|it| items(&ends).contains(it))
    });
    until(|| run(&node, &["topics", "describe", "cold"])[0][0]["partitions"][0]["local_start"] == end);
    let (new, old): (Vec<_>, Vec<_>) =
        records(&node, "cold").into_iter().partition(|it| it["value"].as_str().unwrap().len() == 600_000);
    assert_eq!((new.len(), json!(digest(&old))), (2, expected["topics"]["cold"]["sha256"].clone()));
    assert_healthy(&node);
    assert!(node.stop(Signal::TERM).success() && !node.log.contains("ERROR"), "{}", node.log);
}

/// Slow because it starts three nodes, and reads all tiered records before and after the restore.
#[test]
fn backup_of_43a12a8_restores_a_node_with_the_tiered_records() {
    let _timer = Timer::HeartbeatSilence.set_ms(0);
    let (original, expected) = unpack_tiered("43a12a8");
    let mut tiered = records(&start(&original), "cold");
    assert_eq!(digest(&tiered), expected["topics"]["cold"]["sha256"]);

    let (home, _) = unpack_tiered("43a12a8");
    fs::remove_dir_all(home.path().join("data")).unwrap();
    let (file, forever, nothing) =
        (home.path().join("server.properties"), "log.retention.ms=-1", "log.retention.bytes=0");
    replace(&file, forever, nothing);
    let refused = restore(&home, "");
    assert!(
        stderr(&refused).contains("deletes 2 of its 2 segments") && !refused.status.success(),
        "{refused:?}"
    );
    replace(&file, nothing, forever);
    let output = restore(&home, "");
    assert!(output.status.success(), "{}", stderr(&output));

    let mut node = start(&home);
    assert_healthy(&node);
    tiered
        .retain(|it| it["offset"].as_i64().unwrap() < TIER_ENDS[it["partition"].as_u64().unwrap() as usize]);
    assert_eq!(digest(&records(&node, "cold")), digest(&tiered));
    assert_eq!(schemas(&node), expected["schemas"]);
    for subject in ["acls", "users", "quotas"] {
        assert_eq!(run(&node, &[subject, "list"])[0], expected[subject]);
    }
    until(|| {
        let mut names = fs::read_dir(home.path().join("tier")).unwrap().map(|it| it.unwrap().file_name());
        names.any(|name| name.to_string_lossy().ends_with(".AAAAAAAAAAAAAAAAAAAAAA"))
    });
    assert!(node.stop(Signal::TERM).success() && !node.log.contains("ERROR"), "{}", node.log);

    // The old disks come back, without a marker that could have been revoked.
    let ((old, _), store) =
        (unpack_tiered("43a12a8"), |home: &Home| format!("{}/tier", home.path().display()));
    replace(&old.path().join("server.properties"), &store(&old), &store(&home));
    start(&old).wait_for("has taken it over");
}

#[test]
fn znodes_of_4fcc79d_are_served_and_accept_writes_across_restarts() {
    check_znodes("4fcc79d");
}

#[test]
fn znodes_of_43a12a8_are_served_and_accept_writes_across_restarts() {
    check_znodes("43a12a8");
}

fn check_znodes(commit: &str) {
    let (home, mut expected) = unpack(commit);
    let expected = &mut expected["znodes"];
    // A socket that is bound without listening keeps the port from other tests, but not from the server.
    let held = tokio::net::TcpSocket::new_v4().unwrap();
    held.set_reuseaddr(true).and_then(|()| held.bind(([127, 0, 0, 1], 0).into())).unwrap();
    let address = held.local_addr().unwrap();
    replace(&home.path().join("zoo.cfg"), "23595", &address.port().to_string());
    for (round, signal) in [Signal::KILL, Signal::TERM, Signal::TERM].into_iter().enumerate() {
        let mut server = Node::spawn(&mut home.shell("exec ottla zookeeper zoo.cfg"));
        server.wait_for(&address.to_string());
        let mut session = Client::connect(&Config::new(&address.to_string()).unwrap()).unwrap();
        let mut znodes = json!({});
        for path in session.descendants("/app").unwrap().into_iter().filter(|path| path != "/app") {
            znodes[&path] = String::from_utf8(session.get(&path).unwrap().data).unwrap().into();
        }
        assert_eq!(znodes, *expected, "{}", server.log);
        expected[session.create(&format!("/app/new-{round}"), b"new", 0).unwrap()] = "new".into();
        drop(session);
        assert_eq!(server.stop(signal).success(), signal == Signal::TERM, "{}", server.log);
    }
}

/// Unpacks the archive of a commit, and returns it with its `state.json`.
fn unpack(commit: &str) -> (Home, Value) {
    let home = Home::new();
    let archive =
        Path::new(env!("CARGO_MANIFEST_DIR")).join(format!("../../testdata/released/{commit}.tar.gz"));
    tar::Archive::new(GzDecoder::new(File::open(archive).unwrap())).unpack(home.path()).unwrap();
    let state = serde_json::from_slice(&fs::read(home.path().join("state.json")).unwrap()).unwrap();
    (home, state)
}

/// Unpacks an archive, and gives its node its store and a free port for the registry. The state has no znodes.
fn unpack_tiered(commit: &str) -> (Home, Value) {
    let (home, mut state) = unpack(commit);
    let lines = format!("127.0.0.1:0\nremote.storage.url=file://{}/tier", home.path().display());
    replace(&home.path().join("server.properties"), "127.0.0.1:23596", &lines);
    state.as_object_mut().unwrap().remove("znodes");
    (home, state)
}

/// Restores the node from the store in `tier`.
fn restore(home: &Home, options: &str) -> Output {
    let store = home.path().join("tier");
    let script = format!(
        "ottla restore --from 'file://{}' -c server.properties -s --output json {options}",
        store.display()
    );
    home.shell(&script).output().unwrap()
}

fn assert_healthy(node: &Node) {
    let output = ottla(["cluster", "health", "--wait", "60s", "-b", node.address()]);
    assert!(output.status.success(), "{}{}", stdout(&output), stderr(&output));
}

/// Returns the version, the id and the text of each schema in the node's registry, by subject.
fn schemas(node: &Node) -> Value {
    let url = node.log.split_once(REGISTRY_LINE).unwrap().1.lines().next().unwrap();
    let list = || call(url, "GET /schemas", "application/json", &Value::Null).unwrap();
    until(|| list().0 != 503);
    let mut subjects = Map::new();
    for schema in items(&list().1) {
        let versions = subjects.entry(schema["subject"].as_str().unwrap()).or_insert(json!([]));
        versions.as_array_mut().unwrap().push(json!([schema["version"], schema["id"], schema["schema"]]));
    }
    subjects.into()
}

/// Compares a node's state with `expected`, writes to `topic`, and compares again after a crash and a clean restart.
fn check_node(home: &Home, mut expected: Value, topic: &str, state: fn(&Node) -> Value) {
    let mut node = start(home);
    assert_eq!(state(&node), expected, "{}", node.log);

    let value = home.path().join("value");
    fs::write(&value, "new").unwrap();
    run(&node, &["produce", topic, value.to_str().unwrap()]);
    let records = records(&node, topic);
    let (new, old) = records.split_last().unwrap();
    let written = &mut expected["topics"][topic];
    assert_eq!((&new["offset"], &new["value"]), (&written["offsets"][0][2], &json!("new")));
    assert_eq!(digest(old), written["sha256"]);
    written["offsets"][0][2] = json!(new["offset"].as_i64().unwrap() + 1);
    written["records"] = json!(old.len() + 1);
    written["sha256"] = json!(digest(&records));

    for (signal, is_clean) in [(Signal::KILL, false), (Signal::TERM, true)] {
        assert_eq!(node.stop(signal).success(), is_clean, "{}", node.log);
        assert!(!node.log.contains("ERROR"), "{}", node.log);
        node = start(home);
        assert_eq!(state(&node), expected, "after {signal:?}: {}", node.log);
    }
}

/// Starts a node from the archive's `server.properties`, but on free ports.
fn start(home: &Home) -> Node {
    let mut command = crate::process(&crate::node_binary());
    command.current_dir(home.path()).env_remove("OTTLA_LOG").args(["server", "server.properties"]);
    for config in [
        "listeners=PLAINTEXT://127.0.0.1:0,CONTROLLER://127.0.0.1:0",
        "advertised.listeners=PLAINTEXT://127.0.0.1:0",
        "controller.quorum.bootstrap.servers=127.0.0.1:0",
    ] {
        command.args(["--override", config]);
    }
    let mut node = Node::spawn(&mut command);
    node.wait_for("(CONTROLLER)");
    let config = fs::read_to_string(home.path().join("server.properties")).unwrap();
    if config.contains("schema.registry.listener") && !node.log.contains(REGISTRY_LINE) {
        node.wait_for(REGISTRY_LINE);
    }
    node
}

/// Runs a command that must succeed, and returns the JSON values that it prints.
fn run(node: &Node, arguments: &[&str]) -> Vec<Value> {
    let output = ottla([arguments, &["-b", node.address(), "--output", "json"]].concat());
    assert!(output.status.success(), "{arguments:?}: {}", stderr(&output));
    serde_json::Deserializer::from_str(stdout(&output)).into_iter().map(Result::unwrap).collect()
}

/// Reads from the node everything that `state.json` lists, in the same form.
fn state(node: &Node) -> Value {
    let query = |arguments: &[&str]| run(node, arguments).remove(0);
    let of_topic = |topic: &Value| {
        let name = topic["topic"].as_str().unwrap();
        let records = records(node, name);
        let state = json!({
            "id": topic["topic_id"],
            "configs": topic["configs"],
            "offsets": columns(items(&query(&["offsets", name])), &["partition", "beginning", "end"]),
            "records": records.len(),
            "sha256": digest(&records),
        });
        (name.to_owned(), state)
    };
    let described = query(&["topics", "describe"]);
    let topics: Map<_, _> = std::thread::scope(|scope| {
        let topics = items(&described).iter().filter(|topic| topic["internal"] == false);
        let readers = Vec::from_iter(topics.map(|topic| scope.spawn(|| of_topic(topic))));
        readers.into_iter().map(|reader| reader.join().unwrap()).collect()
    });
    let mut groups = Map::new();
    for group in items(&query(&["groups", "describe"])) {
        let offsets = columns(items(&group["partitions"]), &["topic", "partition", "committed_offset"]);
        groups.insert(group["group"].as_str().unwrap().into(), offsets);
    }
    json!({
        "cluster": query(&["cluster", "id"]),
        "broker defaults": columns(items(&query(&["configs", "describe", "broker", "default"])), &["name", "value"]),
        "groups": groups,
        "topics": topics,
    })
}

fn state_with_security_and_transactions(node: &Node) -> Value {
    let mut state = state(node);
    for subject in ["acls", "users", "quotas"] {
        state[subject] = run(node, &[subject, "list"]).remove(0);
    }
    let transactions = run(node, &["transactions", "list"]).remove(0);
    state["transactions"] = columns(items(&transactions), &["transactional_id", "producer_id", "state"]);
    state["read committed"] =
        run(node, &["consume", "orders", "--until-end", "--read-committed"]).len().into();
    state
}

fn records(node: &Node, topic: &str) -> Vec<Value> {
    let mut records = run(node, &["consume", topic, "--until-end"]);
    records.sort_by_key(|record| (record["partition"].as_i64(), record["offset"].as_i64()));
    records
}

fn items(array: &Value) -> &[Value] {
    array.as_array().unwrap()
}

/// Converts each object to an array of the named fields.
fn columns(objects: &[Value], names: &[&str]) -> Value {
    objects.iter().map(|object| names.iter().map(|name| object[name].clone()).collect::<Value>()).collect()
}

/// Computes `sha256` as the README beside the archives defines it.
fn digest(records: &[Value]) -> String {
    let rows = columns(records, &["partition", "offset", "timestamp", "key", "value", "headers"]);
    Sha256::digest(canonical(&rows)).iter().map(|byte| format!("{byte:02x}")).collect()
}

fn canonical(value: &Value) -> String {
    match value {
        Value::Array(values) => format!("[{}]", values.iter().map(canonical).collect::<Vec<_>>().join(", ")),
        Value::Object(fields) => {
            let fields = fields.iter().map(|(name, value)| format!("{name:?}: {}", canonical(value)));
            format!("{{{}}}", fields.collect::<Vec<_>>().join(", "))
        }
        scalar => {
            let escape = |unit: u16| match u8::try_from(unit) {
                Ok(byte) if byte.is_ascii() => char::from(byte).to_string(),
                _ => format!("\\u{unit:04x}"),
            };
            let text = serde_json::to_string(scalar).unwrap();
            if text.is_ascii() { text } else { text.encode_utf16().map(escape).collect() }
        }
    }
}
