//! Browsing, searching, the live tail, producing, exporting and copying.

use std::time::Duration;

use ottla_client::{Header, Producer, Record};
use ottla_model::Millis;
use serde_json::Value;

use crate::browser::{Browser, World};

const START_MS: i64 = 1_700_000_000_000;

/// Writes 240 records to three partitions of very different sizes, a second apart. Returns their places in that order.
async fn uneven(world: &World) -> Vec<(i32, i64)> {
    world.topic("t", 4).await;
    let (mut ends, mut places) = ([0; 3], Vec::new());
    for number in 0..240 {
        let partition = if number < 70 {
            0
        } else if number % 9 == 0 {
            1
        } else {
            2
        };
        let (key, value) =
            (format!("key-{number}"), format!("{}{:300}", if number % 3 == 0 { "Fizz" } else { "" }, ""));
        let record = Record::to("t")
            .partition(partition)
            .key(&key)
            .value(&value)
            .timestamp(Millis(START_MS + number * 1000));
        drop(world.producer.send(record).await.unwrap());
        places.push((partition, ends[partition as usize]));
        ends[partition as usize] += 1;
    }
    world.producer.flush().await.unwrap();
    places
}

/// Returns the records of all pages from `url` on, and the number of pages.
pub async fn all_pages(browser: &mut Browser, url: &str) -> (Vec<(i32, i64)>, usize) {
    let (mut next, mut records, mut pages) = (Some(url.to_owned()), Vec::new(), 0);
    while let Some(url) = next {
        let page = browser.get(&url).await;
        records.extend(page.shows(200, "").records());
        next = ["Older", "Newer", "Continue"].into_iter().find_map(|label| page.link(label));
        pages += 1;
        assert!(pages < 200, "paging does not advance: {url}");
    }
    (records, pages)
}

#[tokio::test]
async fn pages_cover_every_record_once_and_in_order_in_both_directions() {
    let world = World::start().await;
    let (places, mut browser) = (uneven(&world).await, world.console(|_| {}));
    let reversed = |places: &[(i32, i64)]| places.iter().rev().copied().collect::<Vec<_>>();
    let fizz: Vec<_> = places.iter().step_by(3).copied().collect();
    let of_one: Vec<_> =
        places.iter().filter(|(partition, offset)| *partition == 2 && *offset >= 100).copied().collect();
    for (query, expected, pages) in [
        ("", reversed(&places), 5),
        ("from=oldest", places.clone(), 5),
        ("q=fIZZ", reversed(&fizz), 2),
        ("q=fizz&in=value&from=oldest", fizz.clone(), 2),
        ("q=fizz&in=key", vec![], 1),
        ("from=time&at=2023-11-14T22:16:40Z", places[200..].to_vec(), 1),
        ("from=offset&at=100&partition=2", of_one, 2),
        ("from=offset&at=9999", vec![], 1),
    ] {
        assert_eq!(
            all_pages(&mut browser, &format!("/topics/t?{query}")).await,
            (expected, pages),
            "{query}"
        );
    }
    for (query, cause) in [
        ("partition=4", "has 4 partitions"),
        ("from=time&at=noon", "is not a time"),
        ("cursor=x", "incomplete"),
    ] {
        browser.get(&format!("/topics/t?{query}")).await.shows(400, cause);
    }
}

#[tokio::test]
async fn exact_filters_and_columns_apply_to_pages_exports_and_the_tail() {
    let world = World::start().await;
    world.topic("t", 1).await;
    for number in 0..120 {
        let status = if number % 2 == 0 { "FAILED" } else { "<b>" };
        // The fields are beyond the bytes that a list copies.
        let value = format!(r#"{{"pad": "{:9000}", "status": "{status}", "o": {{"n": {number}}}}}"#, "");
        let (key, headers) = (
            format!("ord-{number}"),
            [Header::new("tens", if number % 10 == 0 { &b"y"[..] } else { b"yy" })],
        );
        drop(
            world
                .producer
                .send(Record { headers: &headers, ..Record::to("t").key(&key).value(&value) })
                .await,
        );
    }
    world.send(Record::to("t").value(&"[".repeat(500_000))).await;
    let mut browser = world.console(|_| {});
    for (query, offsets) in [
        ("key=ord-7", vec![7]),
        ("key=ORD-7", vec![]),
        ("header=tens%3Dy&where=o.n%3C30", vec![0, 10, 20]),
        ("where=status%3DFAILED", (0..120).step_by(2).collect()),
        ("where=o.n+%3E+9+%26%26+o.n%3C%3D12&q=failed", vec![10, 12]),
    ] {
        let (found, _) = all_pages(&mut browser, &format!("/topics/t?from=oldest&{query}")).await;
        assert_eq!(Vec::from_iter(found.into_iter().map(|(_, offset)| offset)), offsets, "{query}");
    }
    for (query, cause) in [
        ("where=status", "expected a field"),
        ("header=tens", "expected NAME=VALUE"),
        ("fields=a,b,c,d,e,f,g,h,i", "at most 8"),
    ] {
        browser.get(&format!("/topics/t?{query}")).await.shows(400, cause);
    }
    let page = browser.get("/topics/t?key=ord-7&fields=o.n,+status,%3Ci%3E").await;
    page.shows(200, "Key o.n status <i> Size").shows(200, "ord-7 o.n 7 status <b> <i> –");
    assert!(!page.html.contains("<b>") && !page.html.contains("<i>"));
    let export = page.link("Export").unwrap();
    assert_eq!(browser.get(&export).await.attribute(r#"name="key" value"#), "ord-7");
    assert_eq!(browser.get(&format!("{export}&file=jsonl")).await.html.lines().count(), 1);

    let tail = browser.get(&page.link("Live tail").unwrap()).await.attribute("data-tail");
    let mut events = browser.events(&tail).await.unwrap();
    for key in ["ord-78", "ord-7"] {
        world.send(Record::to("t").key(key).value(r#"{"status":"NEW"}"#)).await;
    }
    let (_, rows) = events.until(|text| text.contains("<details")).await;
    assert!(
        crate::browser::text(&rows).contains("ord-7 o.n – status NEW") && !rows.contains("ord-78"),
        "{rows}"
    );
}

#[tokio::test]
async fn search_that_reaches_its_limit_continues_without_losing_records() {
    let world = World::start().await;
    let mut fizz: Vec<_> = uneven(&world).await.into_iter().step_by(3).collect();
    fizz.sort_unstable();
    let mut browser = world.console(|config| config.limits.scan_bytes_max = 1);
    browser.get("/topics/t?q=nothing").await.shows(200, "stopped at the limit");
    for query in ["q=fizz", "q=fizz&from=oldest"] {
        let (mut found, _) = all_pages(&mut browser, &format!("/topics/t?{query}")).await;
        found.sort_unstable();
        assert_eq!(found, fizz, "{query}");
    }
}

#[tokio::test]
async fn aborted_and_open_transactions_are_shown_only_on_request() {
    let world = World::start().await;
    world.topic("t", 1).await;
    let producer =
        Producer::new(&world.client.clone().with("transactional.id", "a/../<b>").unwrap()).unwrap();
    producer.init_transactions().await.unwrap();
    for outcome in ["commit", "abort", "open"] {
        producer.begin_transaction().unwrap();
        producer.send(Record::to("t").value(outcome)).await.unwrap().await.unwrap();
        match outcome {
            "commit" => producer.commit_transaction().await.unwrap(),
            "abort" => producer.abort_transaction().await.unwrap(),
            _ => {}
        }
    }
    let mut browser = world.console(|_| {});
    assert_eq!(browser.get("/topics/t").await.records(), [(0, 0)]);
    assert_eq!(
        browser.get("/topics/t?uncommitted=yes&from=oldest").await.records(),
        [(0, 0), (0, 2), (0, 4)]
    );
    browser.get("/topics/t/record?partition=0&at=1").await.shows(404, "no readable record at offset 1");

    world.send(Record::to("t").value("not transactional")).await;
    let note = "2 newer records wait for transaction a/../<b>, open for ";
    for path in ["/topics/t", "/topics/t?q=open&from=oldest", "/topics/t/export"] {
        let page = browser.get(path).await;
        browser.get(&page.shows(200, note).link("Show the transaction").unwrap()).await.shows(200, "Ongoing");
        assert!(!browser.get(&page.link("Include uncommitted").unwrap()).await.text().contains("wait for"));
    }
    browser.fill("/topics/t/copy", &[("target", "t")]).await.shows(200, note);
    browser.events("/topics/t/tail").await.unwrap().until(|status| status.contains(note)).await;

    let list = browser.get("/transactions?show=open").await;
    let page = browser.get(&list.link("a/../&#60;b&#62;").unwrap()).await;
    assert_eq!(page.shows(200, "Ongoing").rows(), ["t 0"]);
    browser.fill(&page.link("Abort").unwrap(), &[]).await.shows(200, "Fenced the producer");
    assert!(producer.commit_transaction().await.is_err());
    browser.get("/transaction/abort?id=typo").await.shows(404, "TRANSACTIONAL_ID_NOT_FOUND");
}

#[tokio::test]
async fn produced_markup_stays_text_in_every_view() {
    let world = World::start().await;
    world.topic("t", 1).await;
    let mut browser = world.console(|_| {});
    let (markup, json) = ("<script>alert(1)</script>", "{\"<img src=x>\":\r\n\"</pre><script>\"}");
    browser
        .fill("/topics/t/produce", &[("key", markup), ("value", json), ("headers", &format!("<i>={markup}"))])
        .await;
    for format in ["", "json", "text", "hex"] {
        for path in ["/topics/t?q=%3Ci%3E%3D%3Cscript&in=header", "/topics/t/record?partition=0&at=0"] {
            let page = browser.get(&format!("{path}&format={format}")).await;
            let main = page.shows(200, "<script>alert(1)").html.split_once("<main").unwrap().1;
            assert!(!["<script", "<img", "<i>"].iter().any(|tag| main.contains(tag)), "{main}");
        }
    }
    let file = browser.get("/topics/t/record?partition=0&at=0&download=value").await;
    assert_eq!(
        (&*file.html, file.header("content-type")),
        (&*json.replace('\r', ""), "application/octet-stream")
    );
    assert_eq!(file.header("content-disposition"), "attachment; filename=\"t-0-0.bin\"");

    browser
        .fill("/topics/t/produce", &[("value", "00 ff"), ("encoding", "hex")])
        .await
        .shows(200, "Value hex · 2 B");
    browser.fill("/topics/t/produce", &[("key", "k"), ("tombstone", "yes")]).await.shows(200, "Value null");
    browser
        .fill("/topics/t/produce", &[("value", "0"), ("encoding", "hex")])
        .await
        .shows(400, "not valid hex");
    browser.fill("/topics/t/produce", &[("partition", "1")]).await.shows(400, "has no partition 1");
    let large = browser.fill("/topics/t/produce", &[("value", &"x".repeat(500_000))]).await;
    assert!(large.shows(200, "488 KiB · only the beginning is shown").html.len() < 50_000);
}

#[tokio::test]
async fn export_neutralises_formulas_in_csv_and_keeps_every_byte_in_json() {
    let world = World::start().await;
    world.topic("t", 1).await;
    let headers = [Header::new("@h", b"1")];
    world
        .send(Record::to("t").key(" =1+1").value(b"\xff").headers(&headers).timestamp(Millis(START_MS)))
        .await;
    world.send(Record::to("t").value("a;=b,\"c\"\n").timestamp(Millis(START_MS))).await;
    let mut browser = world.console(|config| config.limits.transfer_bytes_max = 10_000);
    let csv = browser.get("/topics/t/export?file=csv").await.html;
    let expected = r#""0","0","2023-11-14T22:13:20.000Z","' =1+1","base64:/w==","'@h=1"
"0","1","2023-11-14T22:13:20.000Z","","a;=b,""c""
",""
"#;
    assert_eq!(csv.split_once('\n').unwrap().1, expected);
    let line: Value =
        serde_json::from_str(&browser.get("/topics/t/export?file=jsonl&from=oldest&count=1").await.html)
            .unwrap();
    assert_eq!((&line["key"], &line["value_base64"]), (&" =1+1".into(), &"/w==".into()));

    browser.get("/topics/t/export?file=csv&count=100001").await.shows(400, "from 1 to 100,000");
    world.send(Record::to("t").value(&[0; 10_000])).await;
    for origin in ["", "oldest"] {
        browser
            .get(&format!("/topics/t/export?file=csv&from={origin}"))
            .await
            .shows(422, "Select fewer records");
    }
}

#[tokio::test]
async fn copy_sends_the_reviewed_records_to_an_existing_topic() {
    let world = World::start().await;
    uneven(&world).await;
    world.topic("small", 1).await;
    let mut browser = world.console(|_| {});
    let fields = |target| [("target", target), ("q", "fizz"), ("count", "2")];
    browser.fill("/topics/t/copy", &fields("typo")).await.shows(404, "topic typo does not exist");
    browser
        .fill("/topics/t/copy", &[("target", "small"), ("same-partitions", "yes")])
        .await
        .shows(400, "has no partition");
    let review = browser.fill("/topics/t/copy", &fields("small")).await;
    world.send(Record::to("t").partition(2).value("fizz, too late")).await;
    browser.submit(&review, &[]).await.shows(200, "Copied 2 records from t.");
    browser.submit(&review, &[]).await.shows(409, "This copy was already submitted");
    let copied = browser.get("/topics/small/export?file=jsonl").await.html;
    let lines = copied.lines().map(|line| serde_json::from_str::<Value>(line).unwrap());
    let copied: Vec<_> =
        lines.map(|line| (line["key"].clone(), line["timestamp"].as_i64().unwrap() - START_MS)).collect();
    assert_eq!(copied, [("key-234".into(), 234_000), ("key-237".into(), 237_000)]);
}

#[tokio::test]
async fn live_tail_continues_after_its_page_and_keeps_to_its_limits() {
    let world = World::start().await;
    world.topic("t", 2).await;
    world.send(Record::to("t").value("match on the page")).await;
    let mut browser =
        world.console(|config| (config.limits.tails_max, config.limits.read_bytes_max) = (1, 100_000));
    let url = browser
        .get("/topics/t?live=yes&q=match")
        .await
        .shows(200, "match on the page")
        .attribute("data-tail");
    world.send(Record::to("t").value("other")).await;
    world.send(Record::to("t").value("match\n\nevent: end <b>")).await;
    let mut events = browser.events(&url).await.unwrap();
    assert_eq!(browser.events(&url).await.err(), Some(429));
    let (name, html) = events.until(|html| html.contains("match")).await;
    assert_eq!((&*name, html.matches("<details").count()), ("rows", 1));
    assert!(html.contains("event: end &#60;b&#62;"), "{html}");

    for _ in 0..300 {
        drop(world.producer.send(Record::to("t").value("match")).await.unwrap());
    }
    world.producer.flush().await.unwrap();
    let (_, status) = events.until(|text| text.starts_with("302 new records read")).await;
    assert!(status.ends_with("not shown because they arrived too fast"), "{status}");

    world.send(Record::to("t").value(&[0; 100_000])).await;
    assert_eq!(events.until(|text| text.contains("limit")).await.0, "end");
    assert_eq!(events.next().await, None);
    drop(events);
    assert!(browser.events(&url).await.is_ok());
    let mut brief = world.console(|config| config.limits.stream_lifetime = Duration::ZERO);
    assert_eq!(
        brief.events(&url).await.unwrap().next().await.unwrap().1,
        "The live tail has reached its time limit."
    );
}
