//! Records that would take much memory to read, show or export.

use ottla_client::{Header, Producer, Record};

use crate::browser::World;
use crate::records::all_pages;

/// Writes `count` records with this value as one batch.
async fn send_batch(world: &World, topic: &str, codec: &str, count: usize, value: &[u8]) {
    let configs = [("compression.type", codec), ("batch.size", "1000000"), ("linger.ms", "60000")];
    let config =
        configs.into_iter().fold(world.client.clone(), |it, (name, value)| it.with(name, value).unwrap());
    let producer = Producer::new(&config).unwrap();
    for _ in 0..count {
        drop(producer.send(Record::to(topic).value(value)).await.unwrap());
    }
    producer.flush().await.unwrap();
}

#[tokio::test]
async fn oversized_batch_of_any_codec_becomes_one_note_between_its_neighbours() {
    let world = World::start().await;
    let mut browser = world.console(|config| config.limits.batch_bytes_max = 10_000);
    let note = "The batch at offsets 1 to 300 of partition 0 is too large";
    for codec in ["gzip", "snappy", "lz4", "zstd"] {
        world.topic(codec, 1).await;
        for (count, value) in [(1, &b"small before"[..]), (300, &[0; 100]), (1, b"small after")] {
            send_batch(&world, codec, codec, count, value).await;
        }
        for (query, offsets) in [("", [301, 0]), ("q=small", [301, 0]), ("from=oldest", [0, 301])] {
            let page = browser.get(&format!("/topics/{codec}?{query}")).await;
            assert_eq!(page.records(), offsets.map(|offset| (0, offset)), "{codec} {query}");
            assert_eq!(page.text().matches(note).count(), 1, "{}", page.text());
        }
        for path in ["record?partition=0&at=7", "export?file=csv", "export?file=jsonl&from=oldest&q=small"] {
            browser.get(&format!("/topics/{codec}/{path}")).await.shows(422, note);
        }
        browser.fill(&format!("/topics/{codec}/copy"), &[("target", codec)]).await.shows(422, note);
        browser.get(&format!("/topics/{codec}/export?file=csv&count=1")).await.shows(200, "small after");
        let mut tail = browser.events(&format!("/topics/{codec}/tail?cursor=0_0")).await.unwrap();
        tail.until(|html| html.contains(note)).await;
        tail.until(|status| status == "2 new records read").await;
    }
}

#[tokio::test]
async fn batches_of_more_records_than_are_copied_are_paged_and_exported_without_gaps() {
    let world = World::start().await;
    world.topic("t", 1).await;
    for _ in 0..2 {
        send_batch(&world, "t", "zstd", 130, b"").await;
    }
    let mut browser = world.console(|config| config.limits.transfer_bytes_max = 10_000);
    let mut places: Vec<_> = (0..260).map(|offset| (0, offset)).collect();
    for origin in ["oldest", ""] {
        assert_eq!(all_pages(&mut browser, &format!("/topics/t?from={origin}")).await.0, places);
        let export = |count| format!("/topics/t/export?file=jsonl&from={origin}&count={count}");
        assert_eq!(browser.get(&export(20)).await.html.lines().count(), 20);
        browser.get(&export(100)).await.shows(422, "Select fewer records");
        places.reverse();
    }
}

#[tokio::test]
async fn record_with_too_many_headers_is_cut_on_a_page_and_not_exported() {
    let world = World::start().await;
    world.topic("t", 1).await;
    world.send(Record::to("t").value("v").headers(&vec![Header::new("", b""); 10_001])).await;
    let mut browser = world.console(|_| {});
    browser.get("/topics/t").await.shows(200, "Headers only the beginning is shown");
    browser.get("/topics/t/export?file=jsonl").await.shows(422, "more than 10,000 headers");
}

#[tokio::test]
async fn large_responses_are_limited_until_they_have_been_sent() {
    let world = World::start().await;
    world.topic("t", 1).await;
    world.send(Record::to("t").value(&vec![0; 600_000])).await;
    let mut browser = world.console(|config| config.limits.unsent_bytes_max = 1 << 20);
    browser.get("/topics/t/export?file=jsonl").await.shows(422, "The file is larger than 1 MiB");
    let (page, file) = ("/topics/t/record?partition=0&at=0", "/topics/t/export?file=csv");
    let unread = browser.events(&format!("{page}&download=value")).await.unwrap();
    for (url, status) in [(page, 429), (file, 429), ("/topics/t", 200)] {
        assert_eq!(browser.get(url).await.status, status, "{url}");
    }
    drop(unread);
    assert_eq!(browser.get(file).await.status, 200);
}
