//! What the commands delete, and what they refuse or show first.

use ottla_client::blocking::block_on;
use ottla_poll::until_eq;
use ottla_testing::TestBroker;
use serde_json::json;

use super::{Site, delete_records, fill, records, sync};
use crate::commands::{broker, json, prints, produce, remarks};

fn words(line: &str) -> String {
    line.split_whitespace().collect::<Vec<_>>().join(" ")
}

#[test]
fn preview_has_the_offsets_below_the_sources_start_and_the_configs_that_change() {
    let (old, new) = (Site::start(), Site::start());
    let (a, b) = (&old.at, &new.at);
    fill(a, "t", 1000);
    new.mirror(a);
    prints(b, "mirrors start m t");
    new.await_rows("lag", json!([[0]]));
    prints(b, "mirrors stop m --force --yes");
    delete_records(b, 900);
    prints(b, "topics set t retention.ms=3600000");
    produce(a, "produce t", "lost\nlost\n");
    produce(b, "produce t", &"new\n".repeat(5));
    old.mirror(b);
    let question = "delete 902 offsets of t (900 of them below the source's log start), change retention.ms";
    let preview: Vec<_> =
        remarks(a, "mirrors start m t --truncate", 2, question).lines().map(words).collect();
    assert_eq!([&preview[1], &preview[3]], ["t 0 1002 1000 902 0 900", "t retention.ms 604800000 3600000"]);
    prints(a, "mirrors start m t --truncate --yes");
    until_eq(105, || prints(a, "consume t -e -o beginning").lines().count());
}

#[test]
fn topic_whose_configs_are_denied_keeps_its_records_after_the_stop() {
    let source = block_on(TestBroker::builder().authorizer().user("mirror", "secret").start());
    let site = Site::with(&["log.retention.ms=1", "log.cleanup.policy=compact,delete"]);
    let (from, to) = (&source.bootstrap_servers(), &site.at);
    let as_admin =
        |words: &str| prints(from, &format!("{words} -c {}", source.client_file("admin").display()));
    as_admin("topics create t -p 1");
    as_admin("acls add mirror --operation read --topic t");
    assert!(
        site.create("m", &std::fs::read_to_string(source.client_file("mirror")).unwrap()).status.success()
    );
    prints(to, "mirrors start m t");
    remarks(to, "mirrors stop m --force", 2, "these topics keep all records");
    prints(to, "mirrors set m topic.properties.exclude=retention.*");
    remarks(
        to,
        "mirrors stop m --force",
        2,
        "has retention.bytes, retention.ms, so this cluster's values may delete",
    );
    prints(to, "mirrors stop m --force --yes");
    let configs = words(&prints(to, "configs describe topic t"));
    for config in ["cleanup.policy delete ", "retention.bytes -1 ", "retention.ms -1 "] {
        assert!(configs.contains(config), "{configs}");
    }
}

#[test]
fn stopped_topic_that_is_deleted_returns_only_with_a_start_that_names_it() {
    let (source, site) = (broker(), Site::start());
    let (from, to) = (&source.bootstrap_servers(), &site.at);
    fill(from, "t", 1);
    site.mirror(from);
    prints(to, "mirrors start m .*");
    prints(to, "mirrors stop m t --force --yes");
    prints(to, "topics delete t --yes");
    remarks(to, "mirrors start m .*", 0, "are copied again only if named: t");
    prints(to, "topics create t -p 1");
    produce(to, "produce t", "own\n");
    sync(&site);
    assert_eq!((records(to), json(to, "mirrors list")[0]["warnings"].clone()), ("own ".into(), json!([])));
    prints(to, "topics delete t --yes");
    assert_eq!(prints(to, "mirrors start m t"), "started topic t\n");
}

#[test]
fn planned_stop_refuses_while_a_selected_topic_is_not_copied() {
    let (source, site) = (broker(), Site::start());
    let (from, to) = (&source.bootstrap_servers(), &site.at);
    for topic in ["t", "u"] {
        fill(from, topic, 1);
    }
    prints(to, "topics create u -p 1");
    site.mirror(from);
    prints(to, "mirrors start m [tu]");
    remarks(to, "mirrors stop m --yes", 1, "topic u is not copied, because it already exists here");
    prints(to, "mirrors stop m t --yes");
    remarks(to, "mirrors stop m --yes", 1, "topic u is not copied");
    prints(to, "mirrors stop m --yes --accept-differences");
}

#[test]
fn topic_that_is_recreated_with_fewer_partitions_names_a_way_out_that_works() {
    let (source, site) = (broker(), Site::start());
    let (from, to) = (&source.bootstrap_servers(), &site.at);
    prints(from, "topics create t -p 2");
    site.mirror(from);
    prints(to, "mirrors start m t");
    prints(from, "topics delete t --yes");
    fill(from, "t", 1);
    site.await_rows("state", json!([["FAILED"], ["MIRRORING"]]));
    let described = prints(to, "mirrors describe m");
    assert!(described.contains("delete the topic here") && !described.contains("recover"), "{described}");
    remarks(to, "mirrors recover m --yes", 1, "delete the topics here to copy them again: t");
    prints(to, "topics delete t --yes");
    sync(&site);
    site.await_rows("destination_offset state", json!([[1, "MIRRORING"]]));
}
