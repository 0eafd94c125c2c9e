use std::collections::BTreeMap;

use ottla_client::model::TopicPartition;
use ottla_commands::internals::{InvalidRow, Plan, format, plan_file_parse as parse};

fn plan() -> Plan {
    Plan::from([(TopicPartition::new("t", 1), 5), (TopicPartition::new("t", 2), 6)])
}

#[test]
fn rows_are_read_as_people_and_spreadsheets_write_them() {
    for text in [
        "t,1,5\ng,t,2,6",
        "t,1,5\r\n\r\n  \r\nt,2,6\r\n",
        "t,1,5\rt,2,6\r",
        " \"t\" , 1,\"5\" \n \"g\", t ,2,6",
        "\"t,1,5\"\n\"g,t,2,6\"\n",
        "t,1,5,\n,,,\ng,t,2,6,,\n",
        "GROUP,TOPIC,PARTITION,NEW-OFFSET\ng,t,1,5\ng,t,2,6",
        "sep=;\ntopic;partition;offset\nt;1;5\n;;\nt;2;6",
        "t\t1\t5\nt\t2\t6",
    ] {
        assert_eq!(parse(text, Some("g")), Ok(BTreeMap::from([("g".to_owned(), plan())])), "{text:?}");
    }
}

#[test]
fn any_group_id_survives_export_and_import() {
    for group in ["a,b", "a\"b", "\"a\"", "a\"", "\"", " a ", "a\r\nb", "a\rb", "a;b", "", "sep=", "ü"] {
        let plans = [(group.to_owned(), plan()), ("other".to_owned(), plan())];
        assert_eq!(parse(&format(&plans, None), None), Ok(BTreeMap::from(plans)), "{group:?}");
    }
}

#[test]
fn invalid_row_is_reported_with_its_line() {
    for (text, only_group, line, row) in [
        ("t,1,5", None, 1, "t,1,5"),
        ("t,1,5\r\n\r\nt,1,x\r\n", Some("g"), 3, "t,1,x"),
        ("t;1;5\rt;2;1.000", Some("g"), 2, "t;2;1.000"),
        ("g,t,1,5\ng,t,2,\n", Some("g"), 2, "g,t,2,"),
        ("t,1,5\nDone", Some("g"), 2, "Done"),
    ] {
        assert_eq!(parse(text, only_group), Err(InvalidRow { line, text: row.to_owned() }), "{text:?}");
    }
}
