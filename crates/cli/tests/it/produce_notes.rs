//! `ottla produce` notes input that it probably divides into other records than the user expects.

use std::fs;

use crate::commands::{broker, prints};
use crate::node::Home;
use crate::stderr;

const INDENTED: &str = "\n{\n  \"id\": 1\n}\n";
const LINES: &str = "{\"id\":1}\n{\"id\":2}\n";
const PRINTED: &str =
    "{\"topic\":\"a\",\"partition\":0,\"offset\":0,\"timestamp_type\":\"create\",\"value\":\"v\"}\n";

/// Runs `ottla produce t WORDS` on a file, both as it is and as Windows saves it. Checks the number of records, and
/// that there is exactly one note with the expected text, or none.
fn check(cases: &[(&str, &str, &str, usize, Option<&str>)]) {
    let broker = broker();
    let bootstrap = broker.bootstrap_servers();
    let home = Home::new();
    prints(&bootstrap, "topics create t -p 1");
    for (name, clean, words, records, expected) in cases {
        for content in [(*clean).to_owned(), format!("\u{feff}{}", clean.replace('\n', "  \r\n"))] {
            fs::write(home.path().join(name), &content).unwrap();
            let mut command = home.shell(&format!("ottla produce t --output json {words}"));
            let output = command.env("OTTLA_BOOTSTRAP", &bootstrap).output().unwrap();
            assert!(output.status.success(), "{words}: {output:?}");
            assert_eq!(crate::stdout(&output).lines().count(), *records, "{words}: {content:?}");
            // A busy machine adds notes about waiting.
            let notes = Vec::from_iter(stderr(&output).lines().filter(|line| line.contains(" become")));
            let is_expected = match expected {
                Some(text) => notes.len() == 1 && notes[0].starts_with("note: ") && notes[0].contains(text),
                None => notes.is_empty(),
            };
            assert!(is_expected, "{words}: {content:?}: {notes:?}");
        }
    }
}

#[test]
fn document_that_is_split_into_lines_gets_a_note() {
    check(&[
        ("order.json", INDENTED, "< order.json", 4, Some("`ottla produce t FILE` sends a file whole")),
        (
            "order.json",
            "[{\"id\": 1,\n\"n\": 2}]\n",
            "-l order.json",
            2,
            Some("`ottla produce t order.json`"),
        ),
        ("order.xml", "<?xml version=\"1.0\"?>\n<order/>\n", "< order.xml", 2, Some("sends a file whole")),
        ("records", PRINTED, "< records", 1, Some("--json sends the keys")),
        ("records", "{\"key\":\"k\",\"value\":{\"id\":1}}\n", "--json < records", 1, None),
        ("orders", LINES, "< orders", 2, None),
        ("log", "[INFO] started\n{\n", "< log", 2, None),
        ("order.json", INDENTED, "-D ';' < order.json", 1, None),
    ]);
}

#[test]
fn file_of_several_records_that_is_sent_whole_gets_one_note() {
    check(&[
        ("orders.jsonl", LINES, "orders.jsonl", 1, Some("`ottla produce t -l orders.jsonl` sends")),
        ("orders.json", LINES, "orders.json orders.json", 2, Some("-l orders.json`")),
        ("orders.CSV", "1,a\n2,b\n", "orders.CSV", 1, Some("-l orders.CSV`")),
        ("records", &PRINTED.repeat(2), "records", 1, Some("-l records --json`")),
        ("order.json", INDENTED, "order.json", 1, None),
        ("order.jsonl", "{\"id\":1}\n\n", "order.jsonl", 1, None),
        ("letter.txt", "Dear Alice,\nthank you.\n", "letter.txt", 1, None),
    ]);
}
