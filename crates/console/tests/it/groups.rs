//! Groups of every type: members, lag, its history, offset resets and deletion.

use std::time::Duration;

use ottla_admin::{pause, units};
use ottla_client::admin::NewTopic;
use ottla_client::protocol::api::streams_group_heartbeat::{
    StreamsGroupHeartbeatRequest, Subtopology, Topology,
};
use ottla_client::{Consumer, CoordinatorKey, Record, ShareConsumer, Target};
use ottla_model::{Millis, Offset, TopicPartition};
use ottla_testing::{ApiKey, ErrorCode, Fault, TestBroker};

use crate::browser::{World, text};

/// Starts a broker with ten records in the only partition of `t`.
async fn world() -> World {
    let builder = TestBroker::builder()
        .property("group.initial.rebalance.delay.ms", 0)
        .property("group.streams.initial.rebalance.delay.ms", 0)
        .property("group.share.min.heartbeat.interval.ms", 50)
        .property("group.share.heartbeat.interval.ms", 50);
    let world = World::of(builder).await;
    world.topic("t", 1).await;
    for _ in 0..10 {
        world.send(Record::to("t").value("v")).await;
    }
    world
}

async fn commit(world: &World, group: &str, offset: i64) {
    world
        .admin
        .commit_offsets(group, &[(TopicPartition::new("t", 0), Offset(offset).into())].into())
        .await
        .unwrap();
}

/// Returns a member of the group `g` that has read all records of `t`, and has committed none.
async fn member_at_the_end(world: &World) -> Consumer {
    let member = [("group.id", "g"), ("enable.auto.commit", "false"), ("heartbeat.interval.ms", "50")];
    let config = member.iter().fold(world.client.clone(), |it, (name, value)| it.with(name, value).unwrap());
    let mut consumer = Consumer::new(&config).unwrap();
    consumer.subscribe(["t"]).unwrap();
    while consumer.next().await.unwrap().iter().all(|record| record.offset() != Offset(9)) {}
    consumer
}

/// Checks the cells of each row up to its times, which vary.
#[track_caller]
fn check_starts(rows: &[String], starts: &[&str]) {
    let is_expected =
        rows.len() == starts.len() && rows.iter().zip(starts).all(|(row, start)| row.starts_with(start));
    assert!(is_expected, "{rows:?} do not start with {starts:?}");
}

#[tokio::test]
async fn late_group_shows_its_time_lag_and_cause_and_is_not_green() {
    let world = world().await;
    let old = Millis(world.broker.clock().now().0 - 3 * 3_600_000);
    world.send(Record::to("t").value("old").timestamp(old)).await;
    for (group, offset) in [("done", 11), ("left", 10), ("stuck", 10)] {
        commit(&world, group, offset).await;
    }
    world.broker.advance(Duration::from_secs(300)).await;
    let config = world.client.clone().with("group.id", "stuck").unwrap();
    let mut consumer = Consumer::new(&config.with("enable.auto.commit", false).unwrap()).unwrap();
    consumer.subscribe(["t"]).unwrap();
    consumer.next().await.unwrap();

    let mut browser = world.console(|_| {});
    let list = browser.get("/groups").await;
    let starts = [
        "done Classic Empty t 0 0 0 s ",
        "left Classic Empty No members t 0 1 3 h",
        "stuck Classic Stable Stuck t 1 1 3 h",
    ];
    check_starts(&list.rows(), &starts);
    assert!(list.html.contains(r#"<span class="badge neutral">Stable"#), "{}", list.html);
    assert!(list.rows().iter().all(|row| row.ends_with(" now") || row.ends_with(" ago")));
    assert!(browser.get("/groups?sort=-time+lag").await.rows()[2].starts_with("done "));
    let page = browser.get("/group?id=stuck").await;
    page.shows(200, "t-0 has not moved for 5 min").shows(200, "Time lag 3 h");
    check_starts(&page.rows(), &["t Stuck 0 "]);
    browser.get("/group/members?id=stuck").await.shows(200, "Stable Stuck");
}

#[tokio::test]
async fn groups_of_every_type_are_listed_with_members_and_lag() {
    let world = world().await;
    let config = |group: &str| {
        world.client.clone().with("group.id", group).unwrap().with("client.id", "<app>").unwrap()
    };
    let mut consumers = Vec::new();
    for protocol in ["classic", "consumer"] {
        commit(&world, protocol, 4).await;
        let config = config(protocol)
            .with("group.protocol", protocol)
            .unwrap()
            .with("enable.auto.commit", false)
            .unwrap();
        let mut consumer = Consumer::new(&config).unwrap();
        consumer.subscribe(["t"]).unwrap();
        consumer.next().await.unwrap();
        consumers.push(consumer);
    }
    world
        .admin
        .alter_share_offsets("share", &[(TopicPartition::new("t", 0), Offset(7))].into())
        .await
        .unwrap();
    let mut worker = ShareConsumer::new(&config("share")).unwrap();
    worker.subscribe(["t"]).unwrap();
    assert!(!worker.poll(Duration::from_secs(200)).await.unwrap().is_empty());
    let subtopology =
        Subtopology { subtopology_id: "0".into(), source_topics: vec!["t".into()], ..Default::default() };
    let join = StreamsGroupHeartbeatRequest {
        group_id: "streams".into(),
        member_id: "thread".into(),
        rebalance_timeout_ms: 60_000,
        topology: Some(Topology { epoch: 0, subtopologies: vec![subtopology] }),
        active_tasks: Some(Vec::new()),
        standby_tasks: Some(Vec::new()),
        warmup_tasks: Some(Vec::new()),
        process_id: Some("process".into()),
        ..Default::default()
    };
    let coordinator = Target::Coordinator(CoordinatorKey::Group("streams".into()));
    assert_eq!(world.admin.client().call(coordinator, join).await.unwrap().error_code, 0);

    let mut browser = world.console(|_| {});
    let rows = browser.get("/groups").await.rows();
    check_starts(
        &rows[..3],
        &["classic Classic Stable t 1 6 ", "consumer Consumer Stable t 1 6 ", "share Share Stable t 1 3 – –"],
    );
    assert!(rows[3].starts_with("streams Streams "), "{rows:?}");
    for (group, row) in [("classic", "4 10 6"), ("consumer", "4 10 6"), ("share", "7 10 3")] {
        let rows = browser.get(&format!("/group?id={group}")).await.rows();
        check_starts(&rows, &[&format!("t 0 <app> 127.0.0.1 {row} ")]);
        browser.get(&format!("/group/members?id={group}")).await.shows(200, "127.0.0.1 t: 0 1");
    }
    browser.get("/group/members?id=streams").await.shows(200, "Active tasks").shows(200, "thread");
    browser.fill("/group/reset?id=classic", &[("to", "earliest")]).await.shows(200, "Pause and reset");
    browser.fill("/group/reset?id=share", &[("to", "earliest")]).await.shows(400, "stop its members first");
    browser.fill("/group/delete?id=consumer", &[]).await.shows(400, "NON_EMPTY_GROUP");
}

#[tokio::test]
async fn reset_commits_the_reviewed_offsets_for_a_group_with_any_name() {
    let (world, name) = (world().await, "../a b&c=<i>?");
    commit(&world, name, 4).await;
    world
        .admin
        .alter_share_offsets("share", &[(TopicPartition::new("t", 0), Offset(7))].into())
        .await
        .unwrap();
    let mut browser = world.console(|_| {});
    let list = browser.get("/groups").await;
    let page = browser.get(&list.link("../a b&#38;c=&#60;i&#62;?").unwrap()).await;
    let reset = page.shows(200, name).link("Reset offsets").unwrap();
    for (to, at, row) in [
        ("earliest", "", "t 0 4 0 -4"),
        ("shift", "2", "t 0 4 6 +2"),
        ("offset", "99", "t 0 4 10 Limited to the log +6"),
    ] {
        assert_eq!(browser.fill(&reset, &[("to", to), ("at", at)]).await.rows(), [row]);
    }
    browser.fill(&reset, &[("to", "time")]).await.shows(400, "Time is required.");
    let review = browser.fill(&reset, &[("to", "latest"), ("topic", "t")]).await;
    world.send(Record::to("t").value("after the review")).await;
    check_starts(&browser.submit(&review, &[]).await.rows(), &["t 0 – 10 11 1 "]);
    assert_eq!(
        browser.confirm("/group/reset?id=share", &[("to", "time"), ("at", "-1h")]).await.rows(),
        ["t 0 – 0 11 11 – –"]
    );
    assert!(browser.get("/groups?sort=-lag").await.rows()[0].starts_with("share "));

    for url in [page.link("Delete offsets").unwrap(), "/group/delete-offsets?id=share".to_owned()] {
        browser.confirm(&url, &[("topic", "t")]).await.shows(200, "No offsets");
        browser.fill(&url, &[("topic", "t")]).await.shows(400, "has no offset in topic t");
    }
    assert_eq!(browser.fill(&page.link("Delete group").unwrap(), &[]).await.rows().len(), 1);
    browser.get(&reset).await.shows(404, "does not exist");
}

#[tokio::test]
async fn running_group_is_reset_with_one_form_and_keeps_only_its_other_pauses() {
    let world = world().await;
    world.topic("u", 1).await;
    commit(&world, "g", 4).await;
    let mut browser = world.console(|_| {});
    browser.fill("/group/pause?id=g", &[("topic", "u")]).await.shows(200, "Paused.");
    let mut consumer = member_at_the_end(&world).await;
    let pauses = async || {
        let entries = pause::entries(&world.admin, "g").await.unwrap();
        Vec::from_iter(entries.iter().map(ToString::to_string))
    };

    let review = browser.fill("/group/reset?id=g", &[("topic", "t"), ("to", "shift"), ("at", "-3")]).await;
    assert_eq!(review.shows(200, "The group is running").rows(), ["t 0 4 1 -3"]);
    assert_eq!(pauses().await, ["u"]);
    // The group commits after the review, as a running one does.
    consumer.commit().await.unwrap();
    let (page, records) = tokio::join!(browser.submit(&review, &[]), consumer.next());
    page.shows(200, "Reset the offsets of 1 partition.");
    assert_eq!(records.unwrap().iter().next().unwrap().offset(), Offset(1));
    assert_eq!(pauses().await, ["u"]);
}

#[tokio::test]
async fn pause_of_a_partition_with_records_and_no_offset_needs_a_start() {
    let world = world().await;
    commit(&world, "g", 4).await;
    world.topic("u", 1).await;
    world.send(Record::to("u").value("v")).await;
    let mut browser = world.console(|_| {});
    browser
        .fill("/group/pause?id=g", &[("topic", "u")])
        .await
        .shows(400, "no committed offset in 1 partition");
    assert_eq!(pause::entries(&world.admin, "g").await.unwrap(), []);
    browser.fill("/group/pause?id=g", &[("topic", "u"), ("start", "latest")]).await.shows(200, "Paused.");
    let offsets = world.admin.committed_offsets("g").await.unwrap();
    assert_eq!(offsets[&TopicPartition::new("u", 0)].offset, Offset(1));
}

#[tokio::test]
async fn reset_of_a_running_group_that_fails_removes_its_pause() {
    let world = world().await;
    commit(&world, "g", 4).await;
    let mut consumer = member_at_the_end(&world).await;

    let mut browser = world.console(|_| {});
    let review = browser.fill("/group/reset?id=g", &[("to", "earliest")]).await;
    review.shows(200, "Pause and reset");
    let _fault =
        world.broker.inject(Fault::on(ApiKey::OffsetCommit).error(ErrorCode::GroupAuthorizationFailed));
    let (page, records) = tokio::join!(browser.submit(&review, &[]), consumer.next());
    page.shows(403, "Not permitted");
    assert_eq!(records.unwrap().iter().next().unwrap().offset(), Offset(4));
    assert_eq!(pause::entries(&world.admin, "g").await.unwrap(), []);
}

#[tokio::test]
async fn charts_follow_the_lag_and_the_throughput() {
    let world = world().await;
    commit(&world, "g", 4).await;
    let mut browser = world.console(|config| {
        (config.limits.sample_interval, config.limits.streams_max) = (Duration::from_millis(10), 4)
    });
    let url = browser.get("/group?id=g").await.attribute("data-live");
    let (mut samples, mut other) = (browser.events(&url).await.unwrap(), browser.events(&url).await.unwrap());
    assert_eq!(browser.events(&url).await.err(), Some(429), "one visitor has half of the streams");
    other.until(|html| text(html) == "The cluster is healthy").await;
    let mut reload_until = async |url: &str, is_expected: &dyn Fn(&str) -> bool| {
        while !is_expected(&browser.get(url).await.html) {
            samples.next().await.expect("the chart did not change before the stream ended");
        }
    };
    reload_until("/group?id=g", &|html| text(html).contains("Lag 6 records")).await;
    world.send(Record::to("t").value("v")).await;
    let has_both = |html: &str| text(html).contains("Lag 7 records") && html.contains("<title>6 records at ");
    reload_until("/group?id=g", &has_both).await;
    let produce = async {
        loop {
            world.send(Record::to("t").value("v")).await;
        }
    };
    let has_rate = |html: &str, unit| {
        html.split("<title>")
            .skip(1)
            .any(|it| !it.starts_with("0 ") && it.split('<').next().unwrap().contains(unit))
    };
    let has_rates = |html: &str| has_rate(html, " records/s") && has_rate(html, " per second");
    tokio::select! {
        () = produce => {}
        () = reload_until("/", &has_rates) => {}
    }
}

#[tokio::test]
async fn page_of_a_group_shows_one_lag_between_samples() {
    let world = world().await;
    let mut browser = world.console(|_| {});
    for (offset, lag) in [(4, 6), (7, 3)] {
        commit(&world, "g", offset).await;
        let page = browser.get("/group?id=g").await;
        page.shows(200, &format!("Lag {lag} Time lag")).shows(200, &format!("Lag {lag} records"));
    }
}

#[tokio::test]
async fn incomplete_sample_leaves_a_gap_instead_of_a_lower_figure() {
    for (api, code, figures) in [
        (ApiKey::ListOffsets, ErrorCode::NotLeaderOrFollower, "Records in –"),
        (ApiKey::OffsetFetch, ErrorCode::NotCoordinator, "Records in 0"),
    ] {
        let world = world().await;
        commit(&world, "g", 4).await;
        let mut browser = world.console(|config| config.limits.sample_interval = Duration::from_millis(10));
        let mut samples = browser.events("/live").await.unwrap();
        samples.next().await;
        browser.get("/").await.shows(200, "Lag of all groups 6 records");
        let _fault = world.broker.inject(Fault::on(api).error(code));
        // The first two events may belong to samples that began before the fault.
        for _ in 0..3 {
            samples.next().await;
        }
        browser.get("/").await.shows(200, "Lag of all groups –").shows(200, figures);
    }
}

#[tokio::test]
async fn waiting_records_appear_on_the_pages_of_their_share_group_and_topic() {
    let world = world().await;
    let append_time = ("message.timestamp.type", "LogAppendTime");
    let topics = [
        ("delayed", &[("delivery.delay.ms", "600000"), append_time][..]),
        ("jobs", &[("delivery.mode", "scheduled")]),
    ];
    for (name, configs) in topics {
        let configs = configs.iter().map(|(name, value)| (name.to_string(), value.to_string())).collect();
        world
            .admin
            .create_topic(&NewTopic { name: name.into(), configs, ..Default::default() })
            .await
            .unwrap();
    }
    let due = Millis((world.broker.clock().now().0 + 600_000) / 1000 * 1000);
    world.send(Record::to("jobs").value("later").timestamp(due)).await;
    world.send(Record::to("jobs").value("now")).await;
    world
        .admin
        .alter_share_offsets("g", &[(TopicPartition::new("jobs", 0), Offset::ZERO)].into())
        .await
        .unwrap();
    let mut worker = ShareConsumer::new(&world.client.clone().with("group.id", "g").unwrap()).unwrap();
    worker.subscribe(["jobs"]).unwrap();
    assert_eq!(worker.poll(Duration::from_secs(200)).await.unwrap().len(), 1);

    let (mut browser, due) = (world.console(|_| {}), units::time(due.0));
    let rows = browser.get("/group?id=g").await.shows(200, "Next due").rows();
    assert!(rows[0].ends_with(&format!(" 1 {due}")), "{rows:?}");
    let records = browser.get("/topics/jobs").await;
    records.shows(200, "Scheduled delivery").shows(200, &format!("Not due until {} UTC", &due[..19]));
    assert_eq!((records.records().len(), records.text().matches("Not due").count()), (2, 1));
    browser.get("/topics/delayed/partitions").await.shows(200, "Delivery delay 10 min");
}

#[tokio::test]
async fn reset_of_a_running_group_neither_skips_nor_repeats_what_its_review_has_not_shown() {
    let world = world().await;
    commit(&world, "g", 4).await;
    let mut browser = world.console(|_| {});
    let mut consumer = member_at_the_end(&world).await;
    let forward = browser.fill("/group/reset?id=g", &[("to", "shift"), ("at", "1")]).await;
    consumer.commit().await.unwrap();
    let latest = browser.fill("/group/reset?id=g", &[("to", "latest")]).await;
    browser.fill("/group/pause?id=g", &[]).await.shows(200, "Paused.");
    let steps = async {
        browser.submit(&forward, &[]).await.shows(200, "Reset the offsets of 1 partition.");
        let review = browser.fill("/group/reset?id=g", &[("to", "latest")]).await;
        assert_eq!(review.rows(), ["t 0 10 10 0"], "the group had passed the reviewed offset 5");
        // Another operator rewinds the group.
        commit(&world, "g", 0).await;
        browser.submit(&latest, &[]).await.shows(400, "moved from offset 10 to 0");
    };
    tokio::select! {
        () = steps => {}
        records = consumer.next() => panic!("the paused member has read {records:?}"),
    }
}
