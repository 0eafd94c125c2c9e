//! The form Produce, starting with a stored record.

use ottla_client::{Header, Record};
use ottla_console::Mode;
use serde_json::Value;

use crate::browser::{Browser, World};

/// Returns the exported record at an offset of partition 1, without its offset and its time.
async fn stored(browser: &mut Browser, offset: usize) -> Value {
    let url = format!("/topics/t/export?file=jsonl&partition=1&from=offset&at={offset}&count=1");
    let mut record: Value = browser.get(&url).await.html.parse().unwrap();
    record["offset"].take();
    record["timestamp"].take();
    record
}

#[tokio::test]
async fn unchanged_form_produces_the_same_bytes_in_the_same_partition() {
    let world = World::start().await;
    world.topic("t", 2).await;
    let mut browser = world.console(|_| {});
    let text = [Header::new("trace", b"a=<b>"), Header::new("trace", b"")];
    let binary = [Header::new("text", b" padded "), Header::new("attempt", b"\0\0\0\x01")];
    let base = || Record::to("t").partition(1);
    let cases = [
        (Record { headers: &text, ..base().key("\"><b>").value("\n</textarea><script>\n\tü ") }, ""),
        (Record { headers: &binary, ..base().value("text") }, ""),
        (base().key("gone"), ""),
        (base().value(""), ""),
        (base().key("k").value("a\r\nb"), "base64"),
        (base().key("two\nlines").value("v"), "base64"),
        (base().key(b"\0\0\0\x07").value(b"\xff"), "base64"),
    ];
    for (offset, (record, encoding)) in (0..).step_by(2).zip(cases) {
        world.send(record).await;
        let page = browser.get(&format!("/topics/t/record?partition=1&at={offset}")).await;
        let form = browser.get(&page.link("Produce again").unwrap()).await;
        assert_eq!(form.fields()["encoding"], encoding, "{offset}");
        assert!(
            ["<script>", "<b>", "not an exact copy"].iter().all(|it| !form.html.contains(it)),
            "{offset}"
        );
        browser.submit_as_shown(&form).await.shows(200, &format!("partition 1 at offset {}.", offset + 1));
        assert_eq!(stored(&mut browser, offset + 1).await, stored(&mut browser, offset).await);
    }
}

#[tokio::test]
async fn form_says_what_it_cannot_hold() {
    let world = World::start().await;
    world.topic("t", 1).await;
    let headers = [Header { key: "null", value: None }, Header::new("a=b", b"c"), Header::new("kept", b"1")];
    world.send(Record { headers: &headers, ..Record::to("t").key("").value("v") }).await;
    world.send(Record::to("t").value(&vec![b'x'; 300_000])).await;
    let mut browser = world.console(|_| {});
    let form = browser.get("/topics/t/produce?partition=0&at=0").await;
    form.shows(200, "has an empty key").shows(200, "leaves out 2 headers");
    assert_eq!(form.fields()["headers"], "kept=1\r\n");
    browser.get("/topics/t/produce?partition=0&at=1").await.shows(422, "up to 256 KiB");
    browser.get("/topics/t/produce?partition=0&at=2").await.shows(404, "no readable record");
}

#[tokio::test]
async fn read_only_console_has_no_link_and_a_hidden_record_stays_hidden() {
    let world = World::start().await;
    world.topic("t", 1).await;
    world.send(Record::to("t").value("salary-9000")).await;
    let list = world.console(|config| config.mode = Mode::ReadOnly).get("/topics/t").await;
    assert_eq!(list.shows(200, "salary-9000").link("Produce again"), None);
    let mut exposed = world.console(|config| config.address = [0, 0, 0, 0].into());
    let form = exposed.get("/topics/t/produce?partition=0&at=0").await;
    assert!(!form.shows(403, "Records are hidden").html.contains("salary-9000"));
}
