//! `ottla iceberg` with a directory as its catalog. The black-box tests have other readers, buckets and REST.

mod stops;

use std::fs;
use std::path::PathBuf;
use std::process::{Command, Output};

use ottla_poll::until;
use ottla_schemas::container::Container;
use ottla_tables::{Manifest, TableMetadata};
use parquet::file::reader::SerializedFileReader;
use parquet::record::Field;
use rustix::process::Signal;
use serde_json::{Value, json};

use crate::commands::{json, prints, produce};
use crate::node::{Home, Node, replace};
use crate::{stderr, stdout};

/// A node with a registry, and a directory for tables.
struct Lake {
    node: Node,
    home: Home,
    address: String,
    registry: String,
    configs: String,
}

impl Lake {
    fn start(configs: &str) -> Self {
        let ([broker, registry], home) = (ottla_ports::free_ports().unwrap(), Home::new());
        let (address, registry) = (broker.to_string(), format!("http://{registry}"));
        let node = Self::start_node(&home, &address, &registry, "data");
        prints(&address, "topics create orders -p 1");
        Self { node, home, address, registry, configs: configs.to_owned() }
    }

    fn start_node(home: &Home, address: &str, registry: &str, data: &str) -> Node {
        let (port, listener) =
            (address.rsplit(':').next().unwrap(), format!("schema.registry.listener={registry}"));
        let mut node = home.dev(&["--port", port, "--data", data, "--override", &listener]);
        node.wait_for("the schema registry is at");
        node
    }

    fn restart_node(&mut self, data: &str) {
        self.node = Self::start_node(&self.home, &self.address, &self.registry, data);
    }

    fn send(&self, topic: &str, values: &str) {
        produce(&self.address, &format!("produce {topic}"), &values.replace(' ', "\n"));
    }

    fn command(&self, words: &str) -> Command {
        let (Self { address, registry, configs, .. }, home) = (self, self.home.path());
        let text = format!(
            "bootstrap.servers={address}\nschema.registry.url={registry}\nremote.storage.url=file://{}/lake\n\
             iceberg.topics=.*\niceberg.metrics.listener=127.0.0.1:0\n{configs}",
            home.display()
        );
        fs::write(home.join("FILE"), text).unwrap();
        self.home.shell(&format!("exec ottla iceberg {words}"))
    }

    #[track_caller]
    fn expect(&self, words: &str, code: i32, remark: &str) -> Output {
        let output = self.command(words).output().unwrap();
        assert!(output.status.code() == Some(code) && stderr(&output).contains(remark), "{output:?}");
        output
    }

    #[track_caller]
    fn copy(&self, code: i32, remark: &str) {
        self.expect("run FILE --until-end", code, remark);
    }

    fn follow(&self) -> Node {
        Node::spawn(&mut self.command("run FILE"))
    }

    /// Returns the first object that a command prints, which must have the fields of the reference.
    fn first_row(&self, words: &str, code: i32) -> Value {
        let rows: Value = stdout(&self.expect(&format!("{words} --output json"), code, "")).parse().unwrap();
        let fields =
            Vec::from_iter(rows[0].as_object().unwrap().keys().map(|it| format!("`{it}`"))).join(" ");
        assert!(
            include_str!("../../../../docs/operations/iceberg-reference.md")
                .contains(&format!("| {fields} |"))
        );
        rows[0].clone()
    }

    fn path(&self, path: &str) -> PathBuf {
        self.home.path().join("lake/kafka").join(path)
    }

    fn metadata_file(&self, table: &str) -> PathBuf {
        let version = fs::read_to_string(self.path(table).join("metadata/version-hint.text")).unwrap();
        self.path(table).join(format!("metadata/v{version}.metadata.json"))
    }

    fn metadata(&self, table: &str) -> TableMetadata {
        TableMetadata::parse(fs::read_to_string(self.metadata_file(table)).unwrap().parse().unwrap()).unwrap()
    }

    /// Returns the values of a column in the current snapshot that are not null, sorted.
    fn column(&self, table: &str, name: &str) -> String {
        let path = |url: &str| PathBuf::from(url.strip_prefix("file://").unwrap());
        let read = |url: &str| fs::read(path(url)).unwrap();
        let (metadata, mut files) = (self.metadata(table), Vec::new());
        let snapshot = metadata.current_snapshot().unwrap();
        for manifest in Manifest::read_list(&read(&snapshot.manifest_list), snapshot).unwrap() {
            let listed = Container::read(&read(&manifest.path), 1 << 24).unwrap().for_each(|entry, _| {
                files.push(path(str::from_utf8(entry.field(2).field(100).bytes().unwrap()).unwrap()));
                Ok(())
            });
            listed.unwrap();
        }
        let rows =
            files.into_iter().flat_map(|it| SerializedFileReader::new(fs::File::open(it).unwrap()).unwrap());
        let cells =
            rows.flat_map(|it| it.unwrap().into_columns()).filter(|it| it.0 == name && it.1 != Field::Null);
        let mut values = Vec::from_iter(cells.map(|(_, cell)| match cell {
            Field::Bytes(bytes) => bytes.data().escape_ascii().to_string(),
            other => other.to_string(),
        }));
        values.sort();
        values.join(" ")
    }

    /// Changes the table `orders` as another engine would.
    fn edit(&self, change: impl FnOnce(&mut Value)) {
        let (file, mut json) = (self.metadata_file("orders"), self.metadata("orders").json().clone());
        change(&mut json);
        let next = file.with_extension("next");
        fs::write(&next, json.to_string()).unwrap();
        fs::rename(next, file).unwrap();
    }

    /// Like [`Self::edit`], but adds a version, and keeps the former one in the metadata log.
    fn commit(&self, change: impl FnOnce(&mut Value)) {
        let (former, hint) = (self.metadata_file("orders"), self.path("orders/metadata/version-hint.text"));
        let (mut json, next) = (
            self.metadata("orders").json().clone(),
            fs::read_to_string(&hint).unwrap().parse::<u32>().unwrap() + 1,
        );
        let entry = json!({"timestamp-ms": json["last-updated-ms"], "metadata-file": format!("file://{}", former.display())});
        json["metadata-log"].as_array_mut().unwrap().push(entry);
        change(&mut json);
        fs::write(former.with_file_name(format!("v{next}.metadata.json")), json.to_string()).unwrap();
        fs::write(hint, next.to_string()).unwrap();
    }

    /// Adds a snapshot of another engine with the same rows, and then expires all others.
    fn compact_and_expire(&self) {
        for _ in 0..2 {
            self.commit(|json| {
                let (id, number) =
                    (json["current-snapshot-id"].clone(), json["last-sequence-number"].as_i64().unwrap() + 1);
                let all = json["snapshots"].as_array_mut().unwrap();
                let (mut added, index) =
                    (all.iter().find(|it| it["snapshot-id"] == id).unwrap().clone(), all.len());
                (added["snapshot-id"], added["parent-snapshot-id"]) = (number.into(), id);
                (added["sequence-number"], added["summary"]) =
                    (number.into(), json!({"operation": "replace"}));
                all.push(added);
                json["last-sequence-number"] = number.into();
                set_main(json, index);
            });
        }
        self.commit(|json| {
            expire_all_but(json, json["snapshots"].as_array().unwrap().len() - 1);
            json["snapshots"][0]["parent-snapshot-id"].take();
        });
    }

    fn copy_each(&self, batches: &[&str]) {
        for values in batches {
            self.send("orders", values);
            self.copy(0, "committed");
        }
    }

    /// Checks that the table is stopped, and runs the repair that `status` names.
    #[track_caller]
    fn repair(&self) {
        self.copy(1, "ottla iceberg repair FILE orders");
        self.expect("status FILE", 1, "`ottla iceberg repair FILE orders`");
        self.expect("repair FILE orders --yes", 0, "corrected the offsets");
        self.expect("status FILE", 0, "");
    }

    fn values(&self) -> String {
        self.column("orders", "kafka_value")
    }
}

fn metrics(writer: &Node) -> ureq::RequestBuilder<ureq::typestate::WithoutBody> {
    ureq::get(writer.log.split_whitespace().find(|it| it.ends_with("/metrics")).unwrap())
        .config()
        .proxy(None)
        .build()
}

#[test]
fn runs_continue_at_the_tables_offsets_and_expire_no_data() {
    let lake = Lake::start("iceberg.snapshot.retention.ms=0");
    lake.send("orders", "a b");
    lake.expect("status FILE", 0, "does not exist or is not mounted");
    lake.copy(0, "committed");
    // Neither the group nor the hint is the position.
    prints(&lake.address, "groups reset ottla-iceberg orders --to-earliest --yes");
    fs::write(lake.path("orders/metadata/version-hint.text"), "1").unwrap();
    lake.copy(0, "");
    assert_eq!(lake.values(), "a b");
    lake.send("orders --transactional-id t", "c");
    lake.send("orders --transactional-id t", "");
    let status = lake.first_row("status FILE", 0);
    assert_eq!(
        json!(["table", "next_offset", "end_offset", "lag"].map(|it| &status[it])),
        json!(["kafka.orders", 2, 4, 2])
    );
    lake.copy(0, "");
    assert_eq!((lake.values(), lake.metadata("orders").snapshots.len()), ("a b c".into(), 1));
    assert_eq!(json(&lake.address, "groups describe ottla-iceberg")[0]["partitions"][0]["lag"], 0);
    let count = |folder, part| {
        lake.path(folder).read_dir().unwrap().filter(|it| format!("{it:?}").contains(part)).count()
    };
    assert_eq!([count("", ""), count("orders/data", ""), count("orders/metadata", "/snap-")], [1, 2, 1]);
}

#[test]
fn invalid_records_are_kept_dropped_or_stop_their_table_and_sigterm_commits() {
    let mut lake = Lake::start(
        "iceberg.mode=value_schema_id_prefix\niceberg.topic.drop.invalid.record.action=drop\n\
         iceberg.topic.stop.invalid.record.action=stop\niceberg.topic.stop.partition.spec=(value)",
    );
    produce(&lake.address, &format!("schemas register n - --registry {}", lake.registry), "\"int\"");
    let mut writer = lake.follow();
    for (topic, remark) in
        [("orders", "is kept"), ("drop", "is dropped"), ("stop", "offset 1 of partition 0 is invalid")]
    {
        lake.send(
            &format!("{topic} --create -p 0 -X linger.ms=1000"),
            "\0\0\0\0\x01\x02 bad \0\0\0\0\x01\x04",
        );
        writer.wait_for(remark);
    }
    assert!(writer.stop(Signal::TERM).success(), "{}", writer.log);
    assert_eq!(["orders", "drop", "stop"].map(|it| lake.column(it, "value")), ["1 2", "1 2", "1"]);
    assert_eq!(["orders", "drop"].map(|it| lake.column(it, "kafka_value")), ["bad", ""]);
    assert!(lake.column("orders", "kafka_error").contains("no schema id"));
    lake.copy(1, "the table of stop has stopped");

    lake.configs = "iceberg.topics=stop".into();
    lake.copy(0, "leave the table's other columns null");
    lake.copy(0, "keeps its partitioning");
    lake.configs = "iceberg.topics=orders\niceberg.mode=value_schema_latest".into();
    for schema in ["\"int\"", "\"long\""] {
        produce(
            &lake.address,
            &format!("schemas register orders-value - --registry {}", lake.registry),
            schema,
        );
    }
    lake.send("orders", "\x02");
    lake.copy(1, "orders-value has several versions");
}

#[test]
fn other_topic_or_cluster_stops_the_table_until_it_is_adopted() {
    let mut lake = Lake::start("iceberg.target.lag.ms=1000");
    lake.send("orders", "a b");
    let mut writer = lake.follow();
    writer.wait_for("committed");
    prints(&lake.address, "topics delete orders --yes");
    lake.send("orders --create -p 0", "c d e");
    assert!(writer.end().code() == Some(1) && writer.log.contains("topic id is now"), "{}", writer.log);
    assert_eq!(lake.first_row("status FILE", 1)["lag"], Value::Null);
    lake.expect("adopt FILE orders --to-earliest", 2, "pass --yes");
    assert_eq!(lake.first_row("adopt FILE orders --to-earliest --yes", 0)["old_offset"], 2);
    lake.copy(0, "");
    assert_eq!((lake.values(), lake.metadata("orders").snapshots.len()), ("a b c d e".into(), 3));

    lake.node.stop(Signal::KILL);
    lake.restart_node("standby");
    lake.send("orders --create -p 0", "c d");
    lake.copy(1, "cluster id is now");
    lake.expect("adopt FILE orders --yes", 1, "past the log end");
    lake.send("orders -p 0", "e f");
    lake.expect("adopt FILE orders --yes", 0, "adopted");
    lake.copy(0, "");
    assert_eq!(lake.values(), "a b c d e f");
    replace(&lake.metadata_file("orders"), r#"{\"0\":4"#, r#"{\"0\":9"#);
    lake.copy(1, "next offset 9 is past the log end 4");
}

#[test]
fn writer_continues_past_deleted_records_an_outage_and_new_partitions() {
    let mut lake = Lake::start("iceberg.target.lag.ms=1000");
    lake.send("orders", "a");
    lake.copy(0, "");
    lake.send("orders", "lost lost b");
    prints(&lake.address, "records delete orders:0 --before 3 --yes");
    lake.expect("status FILE", 0, "2 offsets were deleted");
    let mut writer = lake.follow();
    writer.wait_for("skipped 2 offsets");
    writer.wait_for("records=1");
    let page = metrics(&writer).call().unwrap().body_mut().read_to_string().unwrap();
    assert!(page.contains("ottla_iceberg_skipped_offsets_total{topic=\"orders\"} 2\n"), "{page}");
    assert!(matches!(
        metrics(&writer).header("host", "other.example").call(),
        Err(ureq::Error::StatusCode(403))
    ));
    lake.node.stop(Signal::TERM);
    lake.restart_node("data");
    prints(&lake.address, "topics grow orders -p 2");
    lake.send("orders -p 1", "c");
    writer.wait_for("records=1");
    assert!(writer.stop(Signal::TERM).success());
    assert_eq!(lake.values(), "a b c");
    assert_eq!(lake.first_row("status FILE", 0)["skipped_offsets"], 2);
    for rule in include_str!("../../../../packaging/monitoring/alerts.yml")
        .split(|it: char| it != '_' && !it.is_alphabetic())
    {
        assert!(!rule.starts_with("ottla_iceberg_") || page.contains(&format!("# TYPE {rule} ")), "{rule}");
    }
}

#[test]
fn log_that_was_truncated_and_has_grown_again_stops_the_table() {
    let mut lake = Lake::start("");
    lake.send("orders", "a");
    let segment = lake.home.path().join("data/orders-0/00000000000000000000.log");
    let first = fs::read(&segment).unwrap();
    lake.send("orders", "b");
    lake.copy(0, "");
    lake.node.stop(Signal::KILL);
    fs::write(&segment, first).unwrap();
    // A checkpoint of the longer log would prove the loss, and the node would reject writes.
    let forget = "cd data && rm -f .ottla-checks .ottla-sum.* re*-offset-checkpoint";
    assert!(lake.home.shell(forget).status().unwrap().success());
    lake.restart_node("data");
    lake.send("orders", "c d");
    let cause = "was truncated below the table's next offset 2";
    lake.copy(1, cause);
    // The leader epochs no longer show the truncation.
    prints(&lake.address, "records delete orders --before 2 --yes");
    lake.copy(1, cause);
    lake.expect("repair FILE orders --yes", 1, cause);
    assert_eq!(lake.values(), "a b");
    lake.expect("adopt FILE orders --yes", 0, "new records before these offsets are skipped");
    lake.copy(0, "");
    assert_eq!(lake.values(), "a b d");
}

#[test]
fn two_writers_with_a_small_buffer_copy_more_topics_than_can_read_at_once() {
    let lake = Lake::start("iceberg.buffer.bytes=20000\niceberg.target.lag.ms=1000");
    let values = Vec::from_iter((100..300).map(|n| n.to_string())).join(" ");
    let topics = Vec::from_iter((0..12).map(|n| format!("t{n}")));
    topics.iter().for_each(|topic| lake.send(&format!("{topic} --create"), &values));
    let [mut follower, mut backfill] =
        ["run FILE", "run FILE --until-end"].map(|it| lake.command(it)).map(|mut it| Node::spawn(&mut it));
    follower.wait_for("copying to");
    assert!(
        backfill.end().success() && follower.stop(Signal::TERM).success(),
        "{}{}",
        backfill.log,
        follower.log
    );
    topics.iter().for_each(|topic| assert_eq!(lake.column(topic, "kafka_value"), values));
}

#[test]
fn table_of_another_topic_or_with_lost_files_is_not_written() {
    let mut lake = Lake::start("");
    lake.send("orders", "a");
    lake.copy(0, "");
    lake.send("Orders --create", "other");
    lake.send("orders", "b");
    lake.copy(1, "belongs to the topic orders");
    lake.expect("adopt FILE Orders --to-earliest --yes", 1, "collides");
    assert_eq!(lake.values(), "a b");

    lake.configs = "iceberg.topics=orders".into();
    lake.send("orders", "c");
    fs::remove_file(&lake.metadata("orders").current_snapshot().unwrap().manifest_list["file://".len()..])
        .unwrap();
    lake.copy(1, ".avro: it does not exist");
    lake.expect("status FILE", 1, ".avro: it does not exist");
    replace(&lake.metadata_file("orders"), "ottla.offsets", "other");
    lake.copy(1, "no property ottla.offsets");
    assert!(
        lake.home
            .shell("cp -r lake/kafka lake/copy && rm lake/kafka/orders/metadata/v*")
            .status()
            .unwrap()
            .success()
    );
    lake.copy(1, "no v<N>.metadata.json");
    lake.configs += "\niceberg.namespace=copy";
    lake.copy(1, "moved or copied");
    lake.configs += "\niceberg.other=1";
    lake.copy(2, "unknown config iceberg.other");
}

#[test]
fn topic_that_the_acls_hide_is_an_error_and_the_group_is_optional() {
    let home = Home::new();
    let mut node = home.dev(&["--port", "0", "--authorizer", "--user", "alice", "--security-dir", "users"]);
    node.wait_for("client configs are in");
    let script = r#"set -e; export OTTLA_CLIENT_CONFIG=users/client.properties
        for topic in open hidden; do ottla produce $topic --create --value a; done
        ottla acls add alice --consumer --topic open --group other >&2
        { cat users/client-alice.properties; echo 'iceberg.topics=open|hidden'; echo "remote.storage.url=file://$PWD/lake"; } > FILE
        ottla iceberg run FILE --until-end || echo $?
        ottla iceberg status FILE >&2 || echo $?"#;
    let output = home.shell(script).env("OTTLA_BOOTSTRAP", node.address()).output().unwrap();
    assert_eq!(stdout(&output), "1\n1\n", "{output:?}");
    for remark in ["error: hidden is not copied", "grant this user READ", "records=1", "only shows the lag"] {
        assert!(stderr(&output).contains(remark), "{output:?}");
    }
}

#[test]
fn until_end_waits_for_the_records_of_a_delayed_topic() {
    let lake = Lake::start("");
    prints(
        &lake.address,
        "topics set orders delivery.delay.ms=1h message.timestamp.type=LogAppendTime --yes",
    );
    lake.send("orders", "a b");
    lake.send("plain --create", "c");
    let mut writer = Node::spawn(&mut lake.command("run FILE --until-end"));
    writer.wait_for("committed");
    let status = lake.first_row("status FILE", 0);
    assert_eq!((&status["topic"], &status["lag"]), (&json!("orders"), &json!(2)));
    prints(&lake.address, "topics set orders delivery.delay.ms=1 --yes");
    writer.wait_for("records=2");
    assert_eq!(lake.values(), "a b");
}

fn set_main(json: &mut Value, index: usize) {
    let id = json["snapshots"][index]["snapshot-id"].clone();
    (json["current-snapshot-id"], json["refs"]["main"]["snapshot-id"]) = (id.clone(), id);
}

/// Leaves only the snapshot at `index`, as one of another engine.
fn expire_all_but(json: &mut Value, index: usize) {
    set_main(json, index);
    json["snapshots"] = json!([json["snapshots"][index]]);
    json["snapshots"][0]["summary"] = json!({"operation": "replace", "total-data-files": "99"});
}

#[test]
fn rollback_stops_the_table_until_the_repair_has_copied_the_missing_records_once() {
    let lake = Lake::start("");
    lake.copy_each(&["a", "b c"]);
    lake.edit(|json| set_main(json, 0));
    lake.send("orders", "d");
    lake.repair();
    assert_eq!(lake.values(), "a b c");
    lake.copy(0, "records=1");

    // Without a snapshot of the writer, the rows show where the table ends.
    lake.edit(|json| expire_all_but(json, 0));
    lake.repair();
    assert_eq!(lake.values(), "a b c d");
}

#[test]
fn repair_of_an_intact_table_reports_no_correction() {
    let lake = Lake::start("");
    lake.copy_each(&["a", "b"]);
    let output = lake.expect("repair FILE orders --yes", 0, "found nothing to correct");
    assert!(!stderr(&output).contains("corrected"), "{output:?}");
    assert_eq!(lake.values(), "a b");
}

#[test]
fn repair_names_and_keeps_the_rolled_back_snapshot_with_rows_that_the_topic_has_deleted() {
    let mut lake = Lake::start("");
    lake.copy_each(&["a", "b c"]);
    let id = lake.metadata("orders").current_snapshot().unwrap().id;
    prints(&lake.address, "records delete orders --before 2 --yes");
    lake.edit(|json| set_main(json, 0));
    lake.configs = "iceberg.snapshot.retention.ms=0".into();
    lake.expect("repair FILE orders --yes", 0, &format!("only in the rolled-back snapshot {id}"));
    assert_eq!((lake.values(), lake.metadata("orders").snapshots.contains_key(&id)), ("a c".into(), true));
}

#[test]
fn adoption_of_another_id_does_not_accept_a_rollback() {
    let lake = Lake::start("");
    lake.copy_each(&["a", "b c"]);
    prints(&lake.address, "topics delete orders --yes");
    lake.send("orders --create -p 0", "a b c d");
    lake.edit(|json| set_main(json, 0));
    lake.expect("status FILE", 1, "ottla iceberg repair");
    lake.expect("adopt FILE orders --yes", 1, "ottla iceberg repair");
    lake.expect("repair FILE orders --yes", 1, "ottla iceberg adopt");
    lake.expect("adopt FILE orders --yes", 0, "adopted");
    lake.copy(0, "");
    assert_eq!(lake.values(), "a b c d");
}

/// Returns a table with the rows `a b c`, whose topic has been replaced by a copy that ends at `a`. `change` edits the
/// table, and gets the properties that it had after `a`.
fn lake_ahead_of_a_copy(change: impl FnOnce(&mut Value, Value)) -> Lake {
    let lake = Lake::start("");
    lake.copy_each(&["a"]);
    let old = lake.metadata("orders").json()["properties"].clone();
    lake.copy_each(&["b c"]);
    lake.edit(|json| change(json, old));
    prints(&lake.address, "topics delete orders --yes");
    lake.send("orders --create -p 0", "a");
    lake
}

/// Checks that the table is adopted only once the copy has reached its rows, and then gets each record once.
#[track_caller]
fn assert_rows_past_the_log_end_count(lake: &Lake) {
    lake.expect("adopt FILE orders --yes", 1, "ottla iceberg repair");
    lake.expect("repair FILE orders --yes", 1, "ottla iceberg adopt");
    lake.expect("adopt FILE orders --yes", 1, "past the log end");
    lake.send("orders -p 0", "b c d");
    lake.expect("adopt FILE orders --yes", 0, "adopted");
    lake.copy(0, "");
    assert_eq!(lake.values(), "a b c d");
}

#[test]
fn rows_that_another_engine_has_added_count_also_past_the_end_of_a_lagging_copy() {
    assert_rows_past_the_log_end_count(&lake_ahead_of_a_copy(|json, _| {
        json["snapshots"][1]["summary"] = json!({"operation": "append"});
    }));
}

#[test]
fn rows_without_a_history_count_also_past_the_end_of_a_lagging_copy() {
    assert_rows_past_the_log_end_count(&lake_ahead_of_a_copy(|json, old| {
        json["properties"] = old;
        expire_all_but(json, 1);
        json["snapshots"][0]["parent-snapshot-id"].take();
        json["metadata-log"] = json!([]);
    }));
}

#[test]
fn restored_properties_stop_the_table_but_the_expiry_of_all_own_snapshots_does_not() {
    let lake = Lake::start("");
    lake.copy_each(&["a"]);
    let old = lake.metadata("orders").json()["properties"].clone();
    lake.copy_each(&["b"]);
    lake.edit(|json| json["properties"] = old.clone());
    lake.expect("adopt FILE orders --yes", 1, "ottla iceberg repair");
    lake.repair();
    lake.edit(|json| expire_all_but(json, 2));
    lake.copy_each(&["c"]);
    lake.edit(|json| expire_all_but(json, 1));
    lake.edit(|json| json["properties"] = old);
    lake.repair();
    lake.copy_each(&["d"]);
    assert_eq!(lake.values(), "a b c d");
}

#[test]
fn rollback_is_found_in_earlier_versions_after_its_snapshots_have_expired() {
    let lake = Lake::start("");
    lake.copy_each(&["a"]);
    lake.compact_and_expire();
    lake.copy_each(&["b", "c d"]);
    lake.commit(|json| set_main(json, 1));
    lake.compact_and_expire();
    lake.repair();
    assert_eq!(lake.values(), "a b c d");
}

#[test]
fn finding_of_a_rollback_that_was_undone_does_not_stop_the_table() {
    let lake = Lake::start("");
    lake.copy_each(&["a", "b"]);
    lake.commit(|json| set_main(json, 0));
    lake.copy(1, "ottla iceberg repair");
    lake.commit(|json| set_main(json, 1));
    lake.compact_and_expire();
    lake.expect("status FILE", 0, "");
    lake.copy(0, "");
    lake.edit(|json| json["metadata-log"] = json!([]));
    lake.expect("status FILE", 0, "cannot rule out a rollback");
}

#[test]
fn rollback_of_an_adoption_cannot_be_adopted_because_it_would_copy_all_records_again() {
    let lake = Lake::start("");
    lake.copy_each(&["a b"]);
    lake.expect("adopt FILE orders --to-earliest --yes", 0, "");
    lake.commit(|json| set_main(json, 0));
    lake.expect("adopt FILE orders --yes", 1, "ottla iceberg repair");
    lake.repair();
    assert_eq!(lake.values(), "a b");
}

#[test]
fn repair_trusts_no_row_of_a_table_that_may_have_restarted() {
    let lake = Lake::start("");
    lake.copy_each(&["a", "b c"]);
    // Another engine has added the second commit's file again, in a table that version 0.4.0 has created.
    lake.edit(|json| {
        json["snapshots"][1]["summary"] = json!({"operation": "append"});
        json["properties"]["ottla.offsets"] = json["properties"]["ottla.offsets"]
            .as_str()
            .unwrap()
            .replace(r#""restarted":false"#, r#""restarted":null"#)
            .into();
    });
    lake.expect("repair FILE orders --yes", 1, "rows of an earlier log");
}

#[test]
fn restored_properties_of_version_0_4_are_found_in_earlier_versions() {
    let lake = Lake::start("");
    // That version has neither offsets in a summary nor a snapshot in the property.
    let downgrade = |json: &mut Value| {
        for snapshot in json["snapshots"].as_array_mut().unwrap() {
            snapshot["summary"].as_object_mut().unwrap().remove("ottla.offsets");
        }
        let mut offsets: Value = json["properties"]["ottla.offsets"].as_str().unwrap().parse().unwrap();
        offsets.as_object_mut().unwrap().retain(|name, _| !["snapshot_id", "restarted"].contains(&&**name));
        json["properties"]["ottla.offsets"] = offsets.to_string().into();
    };
    lake.copy_each(&["a"]);
    lake.edit(downgrade);
    let old = lake.metadata("orders").json()["properties"].clone();
    lake.copy_each(&["b c"]);
    lake.edit(downgrade);
    lake.commit(|json| json["properties"] = old);
    lake.repair();
    lake.copy_each(&["d"]);
    assert_eq!(lake.values(), "a b c d");
}

#[test]
fn repair_rejects_rows_with_a_gap_and_an_unreadable_version_is_not_taken_for_a_deleted_one() {
    let lake = Lake::start("");
    lake.copy_each(&["a", "b", "c"]);
    let list = |json: &Value, index: usize| {
        json["snapshots"][index]["manifest-list"].as_str().unwrap()[7..].to_owned()
    };
    // The third commit's file is added to the first snapshot again.
    lake.commit(|json| {
        let table = TableMetadata::parse(json.clone()).unwrap();
        let (path, snapshot) = (list(json, 2), table.current_snapshot().unwrap());
        let mut manifests = Manifest::read_list(&fs::read(&path).unwrap(), snapshot).unwrap();
        manifests.remove(1);
        fs::write(path, Manifest::write_list(&manifests, &table, snapshot.id)).unwrap();
        json["snapshots"][2]["summary"] = json!({"operation": "append"});
        json["snapshots"][2]["parent-snapshot-id"] = json["snapshots"][0]["snapshot-id"].clone();
    });
    lake.expect("repair FILE orders --yes", 1, "1 to 2 of partition 0 do not have one row each");

    lake.compact_and_expire();
    let log = lake.metadata("orders").json()["metadata-log"].clone();
    let earlier = &log.as_array().unwrap().last().unwrap()["metadata-file"].as_str().unwrap()[7..];
    fs::remove_file(earlier).unwrap();
    std::os::unix::fs::symlink(earlier, earlier).unwrap();
    lake.expect("status FILE", 1, "");
}

#[test]
fn buffered_rows_are_read_again_if_the_table_no_longer_fits_them() {
    let lake = Lake::start("iceberg.buffer.bytes=1024");
    lake.copy_each(&["a"]);
    let data = || Vec::from_iter(lake.path("orders/data").read_dir().unwrap().map(|it| it.unwrap().path()));
    let bucket = json!({"name": "b", "transform": "bucket[4]", "source-id": 2, "field-id": 1001});
    for (value, change) in [("b", "spec"), ("c", "column"), ("d", "file")] {
        let (before, mut writer) = (data(), lake.follow());
        lake.send("orders", &value.repeat(2000));
        let is_new = |it: &PathBuf| !before.contains(it) && it.extension().is_some_and(|it| it == "parquet");
        until(|| data().iter().any(is_new));
        match change {
            "spec" => lake.edit(|json| {
                (json["partition-specs"], json["default-spec-id"]) =
                    (json!([{"spec-id": 1, "fields": [bucket]}]), 1.into());
            }),
            "column" => lake.edit(|json| {
                (json["schemas"][0]["fields"][7]["id"], json["last-column-id"]) = (12.into(), 12.into())
            }),
            _ => data().into_iter().filter(is_new).for_each(|it| fs::remove_file(it).unwrap()),
        }
        assert!(
            writer.stop(Signal::TERM).success() && writer.log.contains("records again"),
            "{}",
            writer.log
        );
        lake.copy(0, "records=1");
    }
    assert_eq!(lake.column("orders", "kafka_offset"), "0 1 2 3");
}

#[test]
fn settings_of_the_table_are_followed_or_named_and_status_makes_the_checks_of_a_run() {
    let mut lake = Lake::start("iceberg.topics=orders|paymnets");
    lake.copy_each(&["first"]);
    lake.expect("status FILE", 0, "names the topic paymnets, which does not exist");
    lake.copy(0, "names the topic paymnets");
    lake.edit(|json| {
        json["properties"]["write.metadata.metrics.default"] = "none".into();
        json["properties"]["write.data.path"] = "/elsewhere".into();
    });
    lake.send("orders", "secret");
    lake.copy(0, "do not follow these settings of the table: write.data.path");
    let has = |text: &str| {
        lake.home.shell(&format!("grep -rq {text} lake/kafka/orders/metadata")).status().unwrap().success()
    };
    assert!(has("first") && !has("secret"));
    lake.edit(|json| drop(json["schemas"][0]["fields"].as_array_mut().unwrap().remove(4)));
    lake.configs.clear();
    lake.expect("status FILE", 1, "kafka_headers is missing");
}

#[test]
fn value_with_a_field_that_has_no_column_keeps_its_bytes_and_a_time_can_be_a_long() {
    let lake = Lake::start("iceberg.mode=value_schema_latest\niceberg.topic.long.time.type=long");
    let time = r#"{"type": "int", "logicalType": "time-millis"}"#;
    let object = r#"{"type": "object", "properties": {"id": {"type": "integer"}}}"#;
    for (topic, schema, value) in [
        ("orders-value --type json", object, r#"{"id":1} {"id":2,"city":3}"#),
        ("long-value", time, "\x02"),
        ("time-value", time, "\x02"),
    ] {
        produce(&lake.address, &format!("schemas register {topic} - --registry {}", lake.registry), schema);
        lake.send(&format!("{} --create", topic.split('-').next().unwrap()), value);
    }
    let output = lake.expect("run FILE --until-end", 0, "its bytes are kept in kafka_value");
    assert_eq!(stderr(&output).matches("Spark cannot read").count(), 1);
    assert_eq!((&*lake.column("orders", "id"), &*lake.values()), ("1 2", r#"{\"id\":2,\"city\":3}"#));
    assert_eq!(lake.column("long", "value"), "1000");
}

#[test]
fn repair_copies_no_record_whose_file_is_back_and_does_not_guess_among_two_logs() {
    let lake = Lake::start("");
    lake.copy_each(&["a", "b"]);
    lake.edit(|json| json["snapshots"][1]["summary"] = json!({"operation": "append"}));
    lake.repair();
    assert_eq!(lake.values(), "a b");
    lake.expect("adopt FILE orders --to-earliest --yes", 0, "");
    lake.edit(|json| expire_all_but(json, 1));
    lake.expect("repair FILE orders --yes", 1, "rows of an earlier log");
}
