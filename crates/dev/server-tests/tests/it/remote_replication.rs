//! Tests remote replication on three brokers: the routes of records, the size and deletion of objects, and the switch.

mod failures;
mod features;
mod store;
pub mod zones;

use std::sync::atomic::{AtomicBool, Ordering};

use ottla_model::{ErrorCode, Offset};
use ottla_poll::until_async;
use ottla_protocol::api::diagnose::DiagnoseRequest;
use ottla_record::Batch;
use ottla_replication::{DirectCause, ObjectName};
use ottla_runtime::clock;
use ottla_server::environment::Environment;

use self::store::{Behaviour, FaultyStore};
use self::zones::*;
use crate::configs::set;
use crate::metrics::{check_documented, scrape, value};
use crate::node::TestNode;
use crate::requests::{create, produce_batch};

#[tokio::test(flavor = "multi_thread")]
async fn followers_in_other_racks_get_only_references_and_the_same_bytes() {
    let zones = Zones::start("", &[("internal.segment.bytes", "5000")]).await;
    let direct = zones.broker(1).replication.routes.direct();
    let before = zones.by_reference(1);
    tokio::join!(zones.write(1, 0, 30), zones.write(1, 1, 30));
    assert_eq!(zones.by_reference(1) - before, replicated_bytes(60));
    assert_eq!(zones.broker(1).replication.routes.direct(), direct);
    zones.check_undisturbed().await;

    let prefix = format!("_wal/{}/1/", zones.broker(1).context.cluster_id);
    for key in zones.store.keys() {
        let name = ObjectName::parse(key.strip_prefix(&prefix).unwrap()).unwrap();
        assert!((0..600_000).contains(&(clock::now() - name.time)), "{key}");
    }
    let page = scrape(zones.cluster.node(1)).await;
    check_documented(&page);
    assert_eq!(value(&page, "ottla_remote_replication_reference_bytes_total"), zones.by_reference(1) as f64);
    assert_eq!(value(&page, "ottla_remote_replication_direct_bytes_total{cause=\"store_unavailable\"}"), 0.0);
    let uploads = value(&page, "ottla_remote_replication_transfers_total{direction=\"upload\"}");
    assert_eq!(uploads, zones.store.keys().len() as f64);
    let request = DiagnoseRequest { remote_replication: true, ..Default::default() };
    let response = crate::tiering_state::send(&mut zones.client(1).await, &request).await;
    assert_eq!(response.remote_replication.reference_bytes, zones.by_reference(1) as i64);
}

#[tokio::test(flavor = "multi_thread")]
async fn records_are_sent_directly_without_an_upload_where_references_do_not_help() {
    for (extra, cause) in [
        ("broker.rack=same\n", DirectCause::SameRack),
        ("remote.storage.url=file:///store-{node}\n", DirectCause::OtherStore),
        ("remote.replication.object.min.bytes=262144\n", DirectCause::SmallObject),
    ] {
        let zones = Zones::start_empty(extra).await;
        zones.create("t", &[(ENABLE, "true")]).await;
        until_async(async || {
            let before = zones.direct(1, cause);
            zones.write(1, 0, 3).await;
            zones.direct(1, cause) - before == replicated_bytes(3)
        })
        .await;
        assert_eq!((zones.by_reference(1), zones.store.writes.started()), (0, 0), "{cause:?}");
        zones.check_undisturbed().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn held_upload_delays_acks_1_but_no_other_topic_until_the_config_is_removed() {
    let zones = Zones::start("", &[]).await;
    zones.create("plain", &[]).await;
    let (mut client, mut other, end) = (zones.client(1).await, zones.client(1).await, zones.end(1, 0));
    for calls in [&zones.store.reads, &zones.store.writes] {
        let started = calls.started();
        calls.set(Behaviour::Hang);
        send(&mut client, &produce_batch(("t", 0), 1, batch(0, None))).await;
        until_async(async || calls.started() > started).await;
        for key in 0..5 {
            send(&mut other, &produce_batch(("plain", 0), -1, batch(key, None))).await;
            acknowledged(&mut other).await.unwrap();
        }
    }
    assert_eq!([2, 3].map(|node| zones.end(node, 0)), [end; 2]);
    let unread = client.stream().try_read(&mut [0]).map_err(|error| error.kind());
    assert_eq!(unread, Err(std::io::ErrorKind::WouldBlock), "acks=1 was acknowledged by the leader alone");
    zones.switch(false).await;
    assert_eq!(
        (acknowledged(&mut client).await, acknowledged(&mut client).await),
        (Ok(end.0), Ok(end.0 + 1))
    );
    zones.check_undisturbed().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn full_objects_are_uploaded_at_once_and_the_fetch_size_does_not_limit_extents() {
    let object_bytes = 20 * batch(0, None).len();
    let zones = Zones::start("replica.fetch.max.bytes=1500\n", &[]).await;
    for (name, value) in [("interval.ms", 600_000), ("object.max.bytes", object_bytes)] {
        let name = format!("remote.replication.{name}");
        assert_eq!(set(&mut zones.client(1).await, 4, "", &name, &value.to_string()).await.0, 0);
    }
    zones.set_timeout(1_000_000).await;
    let (known, reads) = (zones.store.keys(), zones.store.reads.started());
    zones.write(1, 0, 60).await;
    let new = zones.store.keys().into_iter().filter(|key| !known.contains(key));
    assert_eq!(
        Vec::from_iter(new.map(|key| zones.store.objects.object(&key).unwrap().len())),
        [object_bytes; 3]
    );
    assert_eq!(zones.store.reads.started() - reads, 2 * 3, "each follower reads each object once");
}

#[tokio::test(flavor = "multi_thread")]
async fn follower_downloads_the_next_object_while_it_waits_for_the_previous_one() {
    let zones = Zones::start("", &[]).await;
    let (mut client, reads) = (zones.client(1).await, zones.store.reads.started());
    zones.store.reads.set(Behaviour::Hang);
    for count in 1..=3 {
        send(&mut client, &produce_batch(("t", 0), -1, batch(0, None))).await;
        until_async(async || zones.store.reads.started() == reads + 2 * count).await;
    }
    zones.store.reads.set(Behaviour::Work);
    for _ in 0..3 {
        acknowledged(&mut client).await.unwrap();
    }
    assert_eq!(zones.store.reads.started(), reads + 6);
    zones.check_undisturbed().await;
}

/// Writes idempotent batches, five at a time, to the current leader until `is_done`. Returns their number.
async fn write_sequence(zones: &Zones, index: i32, is_done: &AtomicBool) -> i32 {
    let mut next = 0;
    while !is_done.load(Ordering::Relaxed) {
        until_async(async || {
            let Some(leader) = (1..=3).find(|node| zones.replica(*node, index).leadership().leads) else {
                return false;
            };
            let (mut client, mut is_written) = (zones.client(leader).await, true);
            for sequence in next..next + 5 {
                send(&mut client, &produce_batch(("t", index), -1, batch(0, Some(sequence)))).await;
            }
            for _ in 0..5 {
                match acknowledged(&mut client).await {
                    Ok(_) => {}
                    Err(error) if error.is_retriable() || !is_written => is_written = false,
                    Err(error) => panic!("{error}"),
                }
            }
            is_written
        })
        .await;
        next += 5;
    }
    next
}

async fn switch_under_load(configs: &[(&str, &str)]) {
    let (zones, is_done) = (Zones::start_empty("").await, AtomicBool::new(false));
    zones.create("t", configs).await;
    let operate = async {
        for leader in [2, 3, 1] {
            for is_enabled in [true, false, true] {
                zones.switch(is_enabled).await;
                let referenced = || (1..=3).map(|node| zones.by_reference(node)).sum::<u64>();
                let (end, before) = (zones.end(leader, 0), referenced());
                until_async(async || {
                    zones.end(leader, 0) > end + 10 && (!is_enabled || referenced() > before)
                })
                .await;
            }
            tokio::join!(zones.move_leaders(leader), zones.switch(leader == 3));
        }
        is_done.store(true, Ordering::Relaxed);
    };
    let (first, second, ()) =
        tokio::join!(write_sequence(&zones, 0, &is_done), write_sequence(&zones, 1, &is_done), operate);
    zones.check_identical().await;
    for (index, count) in [(0, first), (1, second)] {
        let log = zones.log(1, index);
        let sequences = log.iter().map(|bytes| Batch::parse(bytes).unwrap().header.base_sequence);
        assert_eq!(Vec::from_iter(sequences), Vec::from_iter(0..count));
    }
    let (writes, end) = (zones.store.writes.started(), zones.end(1, 0));
    zones.write(1, 0, 5).await;
    assert_eq!((zones.store.writes.started(), zones.end(1, 0)), (writes, end + 5), "the switch is off");
}

#[tokio::test(flavor = "multi_thread")]
async fn switching_under_load_and_during_leader_changes_loses_and_repeats_nothing() {
    switch_under_load(&[]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn switching_under_load_works_with_fsync() {
    switch_under_load(&[("acks.durability", "fsync")]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn broker_deletes_its_objects_after_their_retention() {
    let zones = Zones::start("", &[]).await;
    zones.move_leaders(2).await;
    zones.await_references(2).await;
    // Broker 1 would delete the objects of the others, and cannot.
    zones.store.objects.set_faults(|action, key| ottla_store::Fault {
        outcome: match action == "list" && !key.ends_with("/2/") {
            true => ottla_store::Outcome::Fail,
            false => ottla_store::Outcome::Succeed,
        },
        ..Default::default()
    });
    assert!(zones.store.keys().iter().any(|key| key.contains("/2/")));
    let retention = "remote.replication.object.retention.ms";
    assert_eq!(set(&mut zones.client(1).await, 4, "", retention, "300").await.0, 0);
    until_async(async || zones.store.keys().iter().all(|key| key.contains("/1/"))).await;
    zones.check_identical().await;
    assert!(zones.end(1, 0) > Offset::ZERO);
}

#[tokio::test(flavor = "multi_thread")]
async fn objects_of_a_broker_that_is_gone_are_deleted_although_no_topic_has_the_config() {
    let store = FaultyStore::new();
    let environment = Environment { store: Some(store.clone()), ..Environment::default() };
    let configs = "remote.storage.url=s3://bucket/cluster\nremote.storage.endpoint=http://127.0.0.1:1\n\
        remote.storage.option.aws_access_key_id=a\nremote.storage.option.aws_secret_access_key=b\n\
        remote.replication.object.retention.ms=500\n";
    let node = TestNode::start_in(environment, configs).await;
    let prefix = format!("cluster/_wal/{}", node.running.node.broker().context.cluster_id);
    let name = |ms| ObjectName { time: clock::now() + ms, id: 1 };
    let mut kept = vec![
        format!("{prefix}/9/{}", name(3_600_000)),
        format!("{prefix}/9/notes"),
        format!("{prefix}x/9/{}", name(-3_600_000)),
    ];
    kept.sort();
    for key in kept.iter().chain(&[format!("{prefix}/9/{}", name(0)), format!("{prefix}/1/{}", name(0))]) {
        store.objects.insert(key, "records");
    }
    until_async(async || store.keys().len() <= kept.len()).await;
    assert_eq!(store.keys(), kept);
}

#[tokio::test(flavor = "multi_thread")]
async fn broker_without_a_store_rejects_the_config_and_has_no_series() {
    let node = TestNode::start(crate::metrics::HTTP).await;
    let mut client = node.client().await;
    client.send(&create("t", 1), 7).await;
    let (code, message) = set(&mut client, 2, "t", ENABLE, "true").await;
    assert!(code == ErrorCode::InvalidConfig.code() && message.contains("remote.storage.url"), "{message}");
    assert!(node.running.node.broker().remote_replication.is_none());
    assert!(!scrape(&node.running).await.contains("remote_replication"));
}
