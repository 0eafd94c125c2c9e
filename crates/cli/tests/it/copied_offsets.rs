//! `ottla groups reset --to-group` and `--from-file`.

use crate::commands::{file, json, prints, remarks};
use crate::remarks::with_topic;

fn committed(at: &str, group: &str) -> Vec<Option<i64>> {
    let described = json(at, &format!("groups describe {group}"));
    described[0]["partitions"].as_array().unwrap().iter().map(|it| it["committed_offset"].as_i64()).collect()
}

#[test]
fn offsets_are_copied_from_a_group_and_from_both_kinds_of_file() {
    let (_broker, at) = with_topic();
    prints(&at, "groups reset g t --to-offset 1 --yes");
    let saved = file(&prints(&at, "groups describe g --output json"));
    let export = "kafka-consumer-groups --bootstrap-server {bootstrap} --group g --all-topics --reset-offsets --to-current --export --dry-run";
    let exported = file(&prints(&at, export));
    for (group, source) in [
        ("a", "--to-group g".to_owned()),
        ("b", format!("--from-file {}", saved.path().display())),
        ("c", format!("--from-file {}", exported.path().display())),
    ] {
        prints(&at, &format!("groups reset {group} {source} --yes"));
        assert_eq!(committed(&at, group), [Some(1), Some(0)], "{source}");
    }
    prints(&at, "groups reset d t:0 --to-group g --yes");
    assert_eq!(committed(&at, "d"), [Some(1)]);
    remarks(&at, "groups reset e t --to-group d --yes", 0, "no offset to copy for 1 partition of t");
    remarks(&at, "groups reset e --to-group missing --yes", 1, "missing");
}

#[test]
fn invalid_file_names_its_line_and_changes_nothing() {
    let (_broker, at) = with_topic();
    prints(&at, "groups reset g t:0 --to-offset 1 --yes");
    let described = |row: &str| {
        format!(
            "[{{\"group\": \"g\", \"partitions\": [\r{{\"topic\": \"t\", \"partition\": 0, \"committed_offset\": 2}},\r\n{row}]}}]"
        )
    };
    for (text, error) in [
        ("t,0,2\nt,1,x\n", "line 2: `t,1,x` is not"),
        ("t,0,2\n\nt,9,0\n", "line 3: partition t-9 does not exist"),
        ("t,0,2\nt,0,0\n", "line 2: an earlier line"),
        ("t,0,2\nt,1,-1\n", "line 2: the offset -1 is negative"),
        ("a,t,0,2\nb,t,0,2\n", "2 groups, but not of g"),
        ("", "has no offsets"),
        (&format!("{}\n{}", described("{}"), "done"), "line 4: "),
        (
            r#"{"group": "a", "partitions": [{"topic": "t", "partition": 0, "committed_offset": 2}]}
               {"group": "g", "partitions": []}"#,
            "no offsets of group g",
        ),
        (&described(r#"{"topic": "t", "partition": 1}"#), "line 3: expected an object with `topic`"),
        (&described(r#"{"topic": "u", "partition": 1, "committed_offset": 0}"#), "line 3: partition u-1"),
        (&described("{,}"), "line 3: "),
    ] {
        let file = file(text);
        remarks(&at, &format!("groups reset g --from-file {} --yes", file.path().display()), 2, error);
    }
    let wider = file("t,0,2\nt,9,0\n");
    remarks(&at, &format!("groups reset g t --from-file {} --yes", wider.path().display()), 2, "line 2");
    assert_eq!(committed(&at, "g"), [Some(1)]);
}

#[test]
fn output_of_a_reset_is_accepted_as_a_file() {
    let (_broker, at) = with_topic();
    let plan = prints(&at, "groups reset g t --to-offset 1 --dry-run --output json");
    for (group, text) in [("g", plan.clone()), ("other", format!("\u{feff}{}", plan.replace('\n', " \r\n")))]
    {
        let saved = file(&text);
        prints(&at, &format!("groups reset {group} --from-file {} --yes", saved.path().display()));
        assert_eq!(committed(&at, group), [Some(1), Some(0)]);
    }
}
