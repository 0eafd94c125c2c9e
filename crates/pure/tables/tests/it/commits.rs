//! Commits, manifests and expiry.

use std::collections::BTreeMap;
use std::sync::Arc;

use ottla_schemas::container::Container;
use ottla_tables::{
    Append, Commit, DataFile, Expiry, History, Manifest, ManifestWriter, Outcome, Source, excess_snapshots,
    expired_snapshots, unused_schemas,
};
use serde_json::{Value, json};

use crate::table::{LOCATION, Table, avro, fails, offsets};

type Files = BTreeMap<String, Vec<u8>>;

fn manifests(table: &Table, files: &Files, id: i64) -> Vec<Manifest> {
    table
        .metadata
        .snapshots
        .get(&id)
        .map_or(Vec::new(), |it| Manifest::read_list(&files[&it.manifest_list], it).unwrap())
}

/// Returns a table in which snapshot N adds a file of day N.
fn history(snapshots: i64) -> (Table, Files) {
    let (mut table, mut files) = (Table::new(), Files::new());
    for id in 1..=snapshots {
        table.buffers.push(&mut table.row(id * 86_400_000));
        let (partition, path) =
            (table.buffers.take_largest().unwrap().partition, format!("{LOCATION}/data/{id}.parquet"));
        let mut writer = ManifestWriter::new(Arc::clone(&table.layout), id);
        writer.add(&DataFile {
            path,
            partition,
            rows: 2,
            bytes: 9,
            columns: Vec::new(),
            split_offsets: vec![4],
        });
        let (manifest, file) = writer.finish(format!("{LOCATION}/metadata/ottla-{id}.avro"));
        files.insert(manifest.path.clone(), file);
        let append = &Append { snapshot_id: id, manifests: vec![manifest], bytes: 9 };
        let all = [append.manifests.clone(), manifests(&table, &files, id - 1)].concat();
        let manifest_list = &format!("{LOCATION}/metadata/snap-{id}.avro");
        files.insert(manifest_list.clone(), Manifest::write_list(&all, &table.metadata, id));
        table.commit(&Commit::Append { append, manifest_list, listed: &all, offsets: &offsets(id) });
    }
    (table, files)
}

#[test]
fn offsets_move_with_a_snapshot_in_one_fenced_commit_that_keeps_unknown_fields() {
    let mut table = history(1)
        .0
        .edited(|json| (json["future"], json["refs"]["main"]["max-ref-age-ms"]) = (1.into(), 2.into()))
        .unwrap();
    let commit = Commit::Append {
        append: &Append { snapshot_id: 9, ..Append::default() },
        manifest_list: "l",
        listed: &manifests(&table, &history(1).1, 1),
        offsets: &offsets(5),
    };
    let request = commit.request(&table.metadata, 0);
    assert_eq!(
        request["requirements"],
        json!([{"type": "assert-table-uuid", "uuid": "uuid"}, {"type": "assert-ref-snapshot-id", "ref": "main", "snapshot-id": 1},
            {"type": "assert-current-schema-id", "current-schema-id": 0}, {"type": "assert-default-spec-id", "default-spec-id": 0}])
    );
    let actions = Vec::from_iter(request["updates"].as_array().unwrap().iter().map(|it| &it["action"]));
    assert_eq!(actions, ["add-snapshot", "set-snapshot-ref", "set-properties"]);
    table.commit(&commit);
    let json = table.metadata.json();
    assert_eq!(
        (table.metadata.offsets(), &json["snapshots"][1]),
        (Ok(Some(offsets(5))), &request["updates"][0]["snapshot"])
    );
    assert_eq!([&json["future"], &json["refs"]["main"]["max-ref-age-ms"]], [1, 2]);
    assert_eq!(json["snapshots"][1]["summary"]["total-records"], "2");
}

fn outcome(
    base: &Table,
    current: &Table,
    sent: Option<&ottla_tables::Offsets>,
) -> ottla_tables::Result<Outcome> {
    let (of_base, history) = (History::of(&base.metadata)?, History::of(&current.metadata)?);
    Outcome::decide((&base.metadata, &of_base), (&current.metadata, &history), sent)
}

#[test]
fn only_the_stored_offsets_decide_what_a_commit_has_done() {
    let base = history(1).0;
    let decide = |current: &Table| outcome(&base, current, Some(&offsets(2)));
    assert_eq!(decide(&base.edited(|json| add_foreign(json, 7, 1)).unwrap()), Ok(Outcome::Pending));
    let restored =
        history(3).0.edited(|json| json["properties"] = base.metadata.json()["properties"].clone());
    fails(decide(&restored.unwrap()), "ottla iceberg repair FILE orders");
    assert_eq!(decide(&history(2).0), Ok(Outcome::Committed));
    assert_eq!(decide(&history(3).0), Ok(Outcome::Superseded(offsets(3))));
    fails(decide(&base.edited(|json| json["table-uuid"] = "other".into()).unwrap()), "replaced");
    fails(decide(&base.edited(|json| json["properties"] = json!({})).unwrap()), "removed");
    fails(decide(&base.edited(|json| json["properties"]["ottla.offsets"] = "{}".into()).unwrap()), "invalid");
    fails(base.edited(|json| json["snapshots"] = json!([])), "snapshot 1 of main is missing");
    assert_ne!(offsets(1).stamped(5), offsets(1).stamped(5).stamped(5));
}

#[test]
fn offsets_apply_only_to_their_topic() {
    let own = || offsets(0).source;
    fails(own().check(&Source { cluster_id: "new".into(), ..own() }), "cluster id is now new");
    fails(own().check(&Source { topic_id: None, ..own() }), "adopt");
    fails(own().check(&Source { topic: "Orders".into(), ..own() }), "collides");
    fails(offsets(5).check_end(0, 4), "past the log end");
    assert_eq!(Source { topic_id: None, ..own() }.check(&own()).and(offsets(5).check_end(0, 5)), Ok(()));
}

#[test]
fn hundred_manifests_merge_into_one_that_keeps_snapshots_and_sequence_numbers() {
    let (table, files) = history(100);
    assert_eq!(Manifest::take_mergeable(&mut manifests(&table, &files, 99), &table.layout), []);
    let mut writer = ManifestWriter::new(Arc::clone(&table.layout), 101);
    for small in Manifest::take_mergeable(&mut manifests(&table, &files, 100), &table.layout) {
        assert_eq!(writer.merge(&small, &files[&small.path]), Ok(true));
    }
    let ((merged, file), mut ids) = (writer.finish("merged".into()), (1..=100).rev());
    assert_eq!((merged.files, merged.rows), ([0, 100, 0], [0, 200, 0]));
    let checked = Container::read(&file, 1 << 20).unwrap().for_each(|entry, _| {
        let id = ids.next();
        assert_eq!([0, 1, 3, 4].map(|field| entry.field(field).integer()), [Some(0), id, id, id]);
        assert_eq!(entry.field(2).field(102).field(1000).integer(), id);
        Ok(())
    });
    assert_eq!((checked, ids.next()), (Ok(()), None));
    assert!(format!("{merged:?}").contains("lower: Some([1, 0, 0, 0]), upper: Some([100, 0, 0, 0])"));
}

#[test]
fn truncated_list_or_manifest_is_never_taken_for_a_shorter_one() {
    let (table, files) = history(1);
    let (snapshot, manifest) = (&table.metadata.snapshots[&1], &manifests(&table, &files, 1)[0]);
    let cuts =
        |path: &str| (1..300).map(|cut| files[path][..files[path].len() - cut].to_vec()).collect::<Vec<_>>();
    assert!(cuts(&snapshot.manifest_list).iter().all(|it| Manifest::read_list(it, snapshot).is_err()));
    assert!(
        cuts(&manifest.path)
            .iter()
            .all(|it| ManifestWriter::new(Arc::clone(&table.layout), 2).merge(manifest, it).is_err())
    );
}

#[test]
fn expiry_deletes_only_own_files_that_no_remaining_snapshot_uses() {
    let (old, files) = history(4);
    let mut table =
        old.edited(|json| json["refs"]["audit"] = json!({"type": "tag", "snapshot-id": 2})).unwrap();
    let shared = table.edited(|json| json["properties"]["gc.enabled"] = "false".into()).unwrap();
    assert_eq!(
        [expired_snapshots(&shared.metadata, 99, 0), expired_snapshots(&table.metadata, 3, 0)],
        [[].into(), [1].into()]
    );
    table.commit(&Commit::Expire(&expired_snapshots(&table.metadata, 99, 0)));
    assert_eq!(Vec::from_iter(table.metadata.snapshots.keys()), [&2, &4]);
    let unused = |retained: &[i64]| {
        let (mut expiry, mut listed) = (Expiry::default(), manifests(&old, &files, 4));
        listed[0].path = format!("{LOCATION}/data/file.avro");
        listed[1].path = format!("{LOCATION}_copy/metadata/other.avro");
        listed[2].path = format!("{LOCATION}/metadata/replaced.avro");
        listed[3].path = listed[3].path.replace("s3:", "s3a:");
        expiry.add_expired(&old.metadata.snapshots[&3], &listed);
        retained.iter().for_each(|id| {
            expiry.add_retained(&table.metadata.snapshots[id], &manifests(&table, &files, *id))
        });
        expiry.unused(&table.metadata)
    };
    fails(unused(&[4]), "snapshot 2 are unknown");
    assert_eq!(
        unused(&[2, 4]).unwrap(),
        ["replaced", "snap-3"].map(|it| format!("{LOCATION}/metadata/{it}.avro"))
    );
}

#[test]
fn expiry_honours_the_retention_of_the_table_and_of_a_branch() {
    let expired = |place: &str, name: &str, value: Value| {
        let table = history(6).0.edited(|json| json[place][name] = value).unwrap();
        Vec::from_iter(expired_snapshots(&table.metadata, 10, 0))
    };
    assert_eq!(expired("properties", "history.expire.min-snapshots-to-keep", "4".into()), [1, 2]);
    assert_eq!(expired("properties", "history.expire.max-snapshot-age-ms", "8".into()), [1]);
    assert_eq!(expired("properties", "history.expire.max-snapshot-age-ms", "7d".into()), [0; 0]);
    assert_eq!(
        expired("refs", "b", json!({"type": "branch", "snapshot-id": 3, "min-snapshots-to-keep": 2})),
        [1, 4, 5]
    );
    assert_eq!(
        expired("refs", "b", json!({"type": "branch", "snapshot-id": 3, "max-snapshot-age-ms": 9})),
        [4, 5]
    );
}

#[test]
fn excess_snapshots_are_the_oldest_own_ones_that_nothing_names_or_needs() {
    let excess = |bytes, edit: &dyn Fn(&mut Value)| {
        Vec::from_iter(excess_snapshots(&history(5).0.edited(edit).unwrap().metadata, bytes))
    };
    assert_eq!([0, 1, usize::MAX].map(|bytes| excess(bytes, &|_| {})), [vec![], vec![1], vec![1, 2, 3, 4]]);
    let tag = json!({"type": "tag", "snapshot-id": 2});
    assert_eq!(excess(usize::MAX, &|json| json["refs"]["audit"] = tag.clone()), [1, 3, 4]);
    assert_eq!(excess(usize::MAX, &|json| set_main(json, 3)), [1, 2]);
    assert_eq!(excess(usize::MAX, &|json| add_foreign(json, 9, 5)), [1, 2, 3, 4]);
    assert_eq!(excess(usize::MAX, &|json| json["snapshots"][0]["summary"] = json!({})), [2, 3, 4]);
    assert_eq!(excess(usize::MAX, &|json| json["properties"]["gc.enabled"] = "false".into()), [0; 0]);
}

#[test]
fn expiry_keeps_snapshots_that_were_rolled_back() {
    let table = history(4).0.edited(|json| set_main(json, 2)).unwrap();
    assert_eq!(expired_snapshots(&table.metadata, 99, 0), [1].into());
}

fn set_main(json: &mut Value, id: i64) {
    (json["current-snapshot-id"], json["refs"]["main"]["snapshot-id"]) = (id.into(), id.into());
}

/// Adds another tool's snapshot, which becomes the current one.
fn add_foreign(json: &mut Value, id: i64, parent: impl Into<Value>) {
    let number = json["last-sequence-number"].as_i64().unwrap() + 1;
    let snapshot = json!({
        "snapshot-id": id, "parent-snapshot-id": parent.into(), "sequence-number": number, "timestamp-ms": 9,
        "manifest-list": "l", "summary": {"operation": "append", "total-data-files": "7", "added-data-files": "7"},
    });
    json["snapshots"].as_array_mut().unwrap().push(snapshot);
    json["last-sequence-number"] = number.into();
    set_main(json, id);
}

#[test]
fn history_tells_rollbacks_and_replacements_from_expiry() {
    // Each case has other tools' snapshots with their parents, the current snapshot, and those that have expired.
    let ends_at = |next| History::EndsAt(offsets(next));
    for (foreign, current, expired, expected) in [
        (&[][..], 3, &[1, 2][..], History::Agrees),
        (&[(4, Some(3))], 4, &[], History::Agrees),
        (&[(4, Some(3))], 4, &[1, 2, 3], History::Unknown),
        (&[(4, Some(3)), (5, None)], 5, &[1, 2, 3, 4], History::Unknown),
        (&[(4, None)], 4, &[1, 2, 3], History::Behind),
        (&[(4, Some(3)), (5, Some(4))], 5, &[4], History::Unknown),
        (&[], 1, &[], ends_at(1)),
        (&[], 2, &[1, 3], ends_at(2)),
        (&[(4, Some(2))], 4, &[], ends_at(2)),
        (&[(4, Some(2))], 4, &[1, 2], History::Behind),
        (&[(4, Some(2))], 4, &[1, 2, 3], History::Behind),
        (&[(4, None)], 4, &[], History::Behind),
        (&[(4, Some(3)), (5, None)], 5, &[4], History::Unknown),
    ] {
        let table = history(3).0.edited(|json| {
            foreign.iter().for_each(|(id, parent)| add_foreign(json, *id, *parent));
            set_main(json, current);
            json["snapshots"]
                .as_array_mut()
                .unwrap()
                .retain(|it| !expired.iter().any(|id| it["snapshot-id"] == *id));
        });
        assert_eq!(History::of(&table.unwrap().metadata), Ok(expected), "{foreign:?} {current} {expired:?}");
    }
    let emptied =
        history(3).0.edited(|json| (json["refs"], json["current-snapshot-id"]) = (json!({}), json!(-1)));
    assert_eq!(History::of(&emptied.unwrap().metadata), Ok(History::Behind));
}

#[test]
fn only_a_count_of_this_writer_proves_a_list_incomplete() {
    let (table, files) = history(2);
    for (key, is_valid) in [("total-data-files", true), ("ottla.listed-files", false)] {
        let table = table.edited(|json| json["snapshots"][1]["summary"][key] = "3".into()).unwrap();
        let snapshot = table.metadata.current_snapshot().unwrap();
        assert_eq!(Manifest::read_list(&files[&snapshot.manifest_list], snapshot).is_ok(), is_valid);
    }
}

#[test]
fn schemas_are_removed_unless_they_are_current_or_those_of_a_snapshot() {
    let mut table = history(1).0;
    for name in ["a", "b", "c"] {
        table.add(&avro(json!({name: "int"})), &[0]).unwrap();
    }
    assert_eq!(unused_schemas(&table.edited(|json| add_foreign(json, 2, 1)).unwrap().metadata), [].into());
    table.commit(&Commit::RemoveSchemas(&unused_schemas(&table.metadata)));
    let ids = table.metadata.json()["schemas"].as_array().unwrap().iter().map(|it| it["schema-id"].clone());
    assert_eq!(Value::from_iter(ids), json!([0, 3]));
}

#[test]
fn finding_outlasts_its_snapshots_but_not_the_next_offsets_and_a_repair_holds_for_one_state() {
    let (mut table, ends_at) =
        (history(3).0.edited(|json| set_main(json, 1)).unwrap(), History::EndsAt(offsets(1)));
    table.commit(&Commit::Finding(&ends_at));
    let maintain = |json: &mut Value| {
        [7, 8].into_iter().for_each(|id| add_foreign(json, id, Value::Null));
        json["snapshots"].as_array_mut().unwrap().retain(|it| it["snapshot-id"] == 8);
    };
    let mut maintained = table.edited(maintain).unwrap();
    assert_eq!(History::of(&maintained.metadata), Ok(ends_at));
    fails(outcome(&table, &maintained, None), "run the command again");
    let append = &Append { snapshot_id: 6, ..Append::default() };
    maintained.commit(&Commit::Append { append, manifest_list: "l", listed: &[], offsets: &offsets(4) });
    let later = maintained.edited(|json| {
        json["snapshots"].as_array_mut().unwrap().clear();
        maintain(json);
    });
    assert_eq!(History::of(&later.unwrap().metadata), Ok(History::Unknown));
}
