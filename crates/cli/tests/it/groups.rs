//! `ottla groups`, `consume` and `configs` with consumer, share and streams groups.

use ottla_client::blocking::block_on;
use ottla_client::{Client, ClientConfig, CoordinatorKey, Target};
use ottla_protocol::api::streams_group_heartbeat::{
    StreamsGroupHeartbeatRequest, StreamsGroupHeartbeatRequestEndpoint, Subtopology, Topology,
};
use ottla_testing::TestBroker;
use serde_json::{Value, json};

use crate::commands::{self, prints, produce, remarks, start, terminate};

/// Starts a broker with the topic `t`, whose only partition has the records 0 to 4 in one batch.
fn broker() -> (TestBroker, String) {
    let configs = [
        ("group.share.heartbeat.interval.ms", 50),
        ("group.share.min.heartbeat.interval.ms", 50),
        ("group.share.assignment.interval.ms", 0),
        ("group.streams.initial.rebalance.delay.ms", 0),
        ("group.streams.assignment.interval.ms", 0),
        ("share.coordinator.state.topic.num.partitions", 1),
    ];
    let builder = configs.iter().fold(TestBroker::builder(), |it, (name, value)| it.property(name, value));
    let broker = block_on(builder.start());
    let bootstrap = broker.bootstrap_servers();
    prints(&bootstrap, "topics create t -p 1");
    produce(&bootstrap, "produce t -X linger.ms=60000", "0\n1\n2\n3\n4\n");
    (broker, bootstrap)
}

/// Returns the first object of a command's JSON output, or null.
fn first(bootstrap: &str, words: &str) -> Value {
    commands::json(bootstrap, words)[0].clone()
}

#[test]
fn share_consumer_acknowledges_exactly_the_records_that_it_prints() {
    let (_broker, bootstrap) = broker();
    prints(&bootstrap, "configs set group q share.auto.offset.reset=earliest share.delivery.count.limit=2");
    assert_eq!(first(&bootstrap, "configs describe group q")["source"], "DYNAMIC_GROUP_CONFIG");
    let lag = || first(&bootstrap, "groups describe q")["lag"].take();
    for (options, printed, left) in [
        ("-n 2", "0\n1\n", 3),
        ("-n 1 --ack release", "2\n", 3),
        ("-n 1 --ack reject", "2\n", 2),
        // These would have reached the delivery limit if the earlier commands had acquired them.
        ("-n 2", "3\n4\n", 0),
    ] {
        assert_eq!(prints(&bootstrap, &format!("consume t -g q --share {options}")), printed);
        assert_eq!(lag(), left, "{options}");
    }
}

#[test]
fn share_consumer_releases_the_records_that_it_cannot_write() {
    let (_broker, bootstrap) = broker();
    prints(&bootstrap, "groups reset q t --share --to-earliest --yes");
    remarks(&bootstrap, "consume t -g q --share -O /dev/full", 1, "No space left");
    assert_eq!(prints(&bootstrap, "consume t -g q --share -n 5"), "0\n1\n2\n3\n4\n");
}

#[test]
fn share_group_is_described_reset_and_deleted() {
    let (_broker, bootstrap) = broker();
    assert_eq!(first(&bootstrap, "groups reset q t --share --to-offset 4 --yes")["old_offset"], Value::Null);
    let reset = first(&bootstrap, "groups reset q --shift -1 --yes");
    assert_eq!(reset, json!({"topic": "t", "partition": 0, "old_offset": 4, "new_offset": 3}));
    let group = first(&bootstrap, "groups describe q");
    assert_eq!((&group["type"], &group["lag"]), (&json!("share"), &json!(2)));
    assert_eq!(group["partitions"][0]["committed_offset"], 3);

    let records = prints(
        &bootstrap,
        "kafka-console-consumer --bootstrap-server {bootstrap} --topic __consumer_offsets --partition 0 \
         --offset earliest --max-messages 1 --formatter ShareGroupMessageFormatter",
    );
    assert!(records.contains(r#""data":{"groupId":"q"}"#), "{records}");

    let (member, _out) = start(&bootstrap, "consume t -g q --share", "3\n");
    let group = first(&bootstrap, "groups describe q");
    assert_eq!(group["members"][0]["assignment"], json!(["t-0"]));
    assert_eq!(group["partitions"][0]["client_id"], "ottla");
    remarks(&bootstrap, "groups reset q --to-earliest --yes", 1, "group q is Stable");
    remarks(&bootstrap, "groups delete-offsets q t --yes", 1, "NON_EMPTY_GROUP");
    remarks(&bootstrap, "groups remove-members q --all --yes", 1, "members cannot be removed");
    assert!(terminate(member).status.success());
    assert_eq!(first(&bootstrap, "groups describe q")["lag"], 0);

    remarks(&bootstrap, "groups delete-offsets q t:0 --yes", 2, "name t without partitions");
    assert_eq!(prints(&bootstrap, "groups delete-offsets q t --yes"), "deleted t\n");
    assert_eq!(first(&bootstrap, "groups describe q")["partitions"], json!([]));
    assert_eq!(prints(&bootstrap, "groups delete q --yes"), "deleted q\n");
}

#[test]
fn options_and_groups_of_another_type_are_rejected() {
    let (_broker, bootstrap) = broker();
    prints(&bootstrap, "groups reset g t --to-earliest --yes");
    for (words, code, message) in [
        ("groups reset g t --share --to-earliest --dry-run", 2, "is a classic group"),
        ("groups list --type queue", 2, "expected classic, consumer, share or streams"),
        ("consume t --share", 2, "--group"),
        ("consume t -g q --ack reject", 2, "--share"),
        ("consume t:0 -g q --share", 2, "without partitions"),
        ("consume t -g q --share -o beginning", 2, "groups reset --share"),
        ("consume t -g q --share -e", 2, "use --count"),
        ("consume t -g q --share --read-committed", 2, "share.isolation.level"),
        ("consume missing -g q --share", 1, "topic missing does not exist"),
        ("consume t -g g --share", 1, "not a share group"),
    ] {
        remarks(&bootstrap, words, code, message);
    }
}

#[test]
fn static_member_of_a_consumer_group_is_removed_by_its_instance_id() {
    let (_broker, bootstrap) = broker();
    let consume = "consume t -g g -e -X group.protocol=consumer -X group.instance.id=one";
    assert_eq!(prints(&bootstrap, consume), "0\n1\n2\n3\n4\n");
    assert_eq!(first(&bootstrap, "groups list --type share,consumer")["group"], "g");
    assert_eq!(first(&bootstrap, "groups list --type classic"), Value::Null);
    remarks(&bootstrap, "groups reset g --to-earliest --yes", 1, "stop its members first");
    remarks(&bootstrap, "groups remove-members g one two --yes", 1, "group g has no member two");
    remarks(&bootstrap, "groups remove-members g one", 2, "pass --yes");
    assert_eq!(prints(&bootstrap, "groups remove-members g one --yes"), "removed one\n");
    assert_eq!(first(&bootstrap, "groups reset g --to-earliest --yes")["old_offset"], 5);
}

#[test]
fn streams_group_is_described_with_its_tasks_and_their_lag() {
    let (_broker, bootstrap) = broker();
    prints(&bootstrap, "topics create wide -p 2");
    prints(&bootstrap, "groups reset app t --to-offset 1 --yes");
    let source_topics = vec!["t".into(), "wide".into()];
    let subtopologies = vec![Subtopology { subtopology_id: "0".into(), source_topics, ..Default::default() }];
    let join = StreamsGroupHeartbeatRequest {
        group_id: "app".into(),
        member_id: "m".into(),
        rebalance_timeout_ms: 60_000,
        topology: Some(Topology { epoch: 0, subtopologies }),
        active_tasks: Some(Vec::new()),
        standby_tasks: Some(Vec::new()),
        warmup_tasks: Some(Vec::new()),
        process_id: Some("p".into()),
        user_endpoint: Some(StreamsGroupHeartbeatRequestEndpoint { host: "app.example".into(), port: 80 }),
        ..Default::default()
    };
    let client = Client::new(&ClientConfig::new(&bootstrap)).expect("a client");
    let joined = block_on(client.call(Target::Coordinator(CoordinatorKey::Group("app".into())), join));
    assert_eq!(joined.expect("a response").error_message, None);

    remarks(&bootstrap, "groups pause app", 1, "it is a streams group");
    remarks(&bootstrap, "groups reset app --to-latest --live --yes", 1, "it is a streams group");
    prints(&bootstrap, "configs set group app paused.partitions=*");
    let group = first(&bootstrap, "groups describe app");
    assert_eq!(group["partitions"][0]["paused"], false);
    assert_eq!(
        (&group["type"], &group["state"], &group["lag"]),
        (&json!("streams"), &json!("Stable"), &json!(4))
    );
    let member = &group["members"][0];
    assert_eq!(member["assignment"], json!(["t-0", "wide-0", "wide-1"]));
    assert_eq!((&member["active_tasks"], &member["standby_tasks"]), (&json!(["0_0", "0_1"]), &json!([])));
    assert_eq!((&member["process_id"], &member["endpoint"]), (&json!("p"), &json!("app.example:80")));
    assert_eq!(group["partitions"][0]["member_id"], "m");
}
