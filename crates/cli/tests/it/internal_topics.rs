//! The list of remote segments and the registry's topic, which brokers do not mark as internal.

use ottla_client::blocking::block_on;
use ottla_testing::TestBroker;
use tempfile::TempDir;

use crate::commands::{json, prints, remarks};

const METADATA: &str = "__remote_log_metadata";

/// Starts a broker with the topic `t`, the metadata topic, `_schemas`, and `registry` as the registry's topic.
fn broker() -> (TestBroker, String, TempDir) {
    let store = tempfile::tempdir().unwrap();
    let builder = TestBroker::builder()
        .property("remote.log.storage.system.enable", true)
        .property("remote.storage.url", format!("file://{}", store.path().display()))
        .property("rlmm.config.remote.log.metadata.topic.num.partitions", 1)
        .property("remote.log.manager.task.interval.ms", 50)
        .property("schema.registry.topic", "registry");
    let broker = block_on(builder.start());
    let bootstrap = broker.bootstrap_servers();
    prints(&bootstrap, "topics create t _schemas registry -p 1");
    prints(&bootstrap, &format!("topics create {METADATA} -p 1 --config retention.ms=-1 --if-not-exists"));
    (broker, bootstrap, store)
}

#[test]
fn patterns_skip_them_but_kafkas_scripts_do_not() {
    let (_broker, bootstrap, _store) = broker();
    let listed = json(&bootstrap, "topics list --exclude-internal");
    assert_eq!(listed.as_array().unwrap().iter().map(|it| &it["topic"]).collect::<Vec<_>>(), ["t"]);
    for command in ["list", "describe"] {
        let topics = json(&bootstrap, &format!("topics {command}"));
        let flags: Vec<_> = topics.as_array().unwrap().iter().map(|it| &it["internal"]).collect();
        assert_eq!(flags, [true, true, true, false], "{topics}");
    }
    remarks(&bootstrap, "records delete * --before end", 2, "delete all records of 1 partition of t: ");
    assert_eq!(prints(&bootstrap, "topics delete * --yes"), "deleted t\n");
    remarks(&bootstrap, "topics delete __remote* --yes", 2, "no topic matches");
    let script = prints(&bootstrap, "kafka-topics --bootstrap-server {bootstrap} --list --exclude-internal");
    assert_eq!(script, format!("{METADATA}\n_schemas\nregistry\n"));
}

#[test]
fn deletion_by_name_says_what_is_lost() {
    let (_broker, bootstrap, _store) = broker();
    for (topic, loss) in
        [("registry", "loses all schemas"), (METADATA, "loses the list of all remote segments")]
    {
        let warning = format!("warning: {topic} is an internal topic: deleting it {loss}");
        remarks(&bootstrap, &format!("topics delete {topic}"), 2, &warning);
        remarks(&bootstrap, &format!("topics delete {topic} --yes"), 0, &warning);
    }
}

#[test]
fn metadata_topic_keeps_its_records_while_a_topic_is_tiered() {
    let (_broker, bootstrap, _store) = broker();
    prints(&bootstrap, "topics set t remote.storage.enable=true internal.segment.bytes=100 --yes");
    for value in ["a", "b"] {
        prints(&bootstrap, &format!("produce t --value {value}"));
    }
    // Waits for the record of the first copy.
    prints(&bootstrap, &format!("consume {METADATA} -o beginning -n 1 -f %o"));
    for words in [
        format!("records delete {METADATA} --before end --yes"),
        format!("topics delete {METADATA} --yes"),
        format!("topics grow {METADATA} -p 2"),
        format!("topics set {METADATA} retention.ms=1000 --yes"),
        "configs set broker default log.cleanup.policy=compact --yes".to_owned(),
    ] {
        remarks(&bootstrap, &words, 1, "in the object store could not be read");
    }
    assert_eq!(
        json(&bootstrap, &format!("records delete {METADATA} --before 0 --yes"))[0]["log_start_offset"],
        0
    );
    prints(&bootstrap, "topics delete t --yes");
    assert_eq!(
        json(&bootstrap, &format!("records delete {METADATA} --before 1 --yes"))[0]["log_start_offset"],
        1
    );
}
