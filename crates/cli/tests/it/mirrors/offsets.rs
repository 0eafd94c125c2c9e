//! The offsets of groups in a planned switch, a failover and a failback.

use std::process::Child;

use ottla_client::admin::Committed;
use ottla_client::blocking::block_on;
use ottla_model::{ErrorCode, LeaderEpoch, Offset, TopicPartition};
use ottla_poll::{until, until_eq};
use ottla_protocol::ApiKey;
use ottla_testing::{Fault, TestBroker, TestCluster};
use ottla_timers::Timer;
use rustix::process::Signal;
use serde_json::json;

use super::{Site, admin, commit, delete_records, fill, offset, sync};
use crate::commands::{broker, command, json, prints, produce, remarks, terminate, with_notes};
use crate::node::Node;

/// Mirrors `t` with this many records, and copies the offset of `g`.
fn mirrored(from: &str, site: &Site, (count, committed): (usize, i64)) {
    fill(from, "t", count);
    commit(from, "g", committed);
    site.mirror(from);
    prints(&site.at, "mirrors start m t");
    site.await_rows("lag", json!([[0]]));
    sync(site);
    assert_eq!(offset(&site.at, "g"), Some(committed));
}

/// Starts a member of `g` that reads only an empty topic.
fn join(at: &str) -> Child {
    prints(at, "topics create empty -p 1");
    let member = command(at, "consume empty -g g").spawn().unwrap();
    until(|| block_on(admin(at).list_groups()).unwrap().iter().any(|it| it.state == "Stable"));
    member
}

/// Runs a planned stop, which must wait with this note and succeed after `remedy`.
fn stop_waits(at: &str, note: &str, remedy: impl FnOnce()) {
    let mut stop = Node::spawn(&mut with_notes(at, "mirrors stop m t --yes"));
    stop.wait_for(note);
    remedy();
    assert!(stop.end().success(), "{}", stop.log);
}

#[test]
fn planned_stop_waits_for_the_groups_of_a_coordinator_that_is_down() {
    let configure = |_, broker: ottla_testing::TestBrokerBuilder| {
        broker.property("offsets.topic.replication.factor", 1).property("offsets.topic.num.partitions", 3)
    };
    let (mut source, site) = (block_on(TestCluster::of(3, configure)), Site::start());
    let (from, to) = (&source.bootstrap_servers(), &site.at);
    mirrored(from, &site, (100, 10));
    let groups = ["a", "b", "c"];
    groups.iter().for_each(|group| commit(from, group, 90));
    block_on(source.broker(2).stop());
    stop_waits(to, "__consumer_offsets has no leader in 1 of 3 partitions", || {
        block_on(source.broker(2).restart())
    });
    assert_eq!(groups.map(|group| offset(to, group)), [Some(90); 3]);
}

#[test]
fn planned_stop_refuses_while_the_source_cannot_list_its_groups_unless_that_is_accepted() {
    let (source, site) = (broker(), Site::start());
    mirrored(&source.bootstrap_servers(), &site, (100, 10));
    commit(&source.bootstrap_servers(), "g", 90);
    source.inject(Fault::on(ApiKey::ListGroups).error(ErrorCode::UnknownServerError));
    let timer = Timer::MirrorObstacle.set_ms(0);
    remarks(&site.at, "mirrors stop m --yes", 1, "--accept-differences");
    drop(timer);
    remarks(
        &site.at,
        "mirrors stop m --yes --accept-differences",
        0,
        "cannot list all of the source's groups",
    );
    assert_eq!(offset(&site.at, "g"), Some(90), "a known group is read by name");
}

#[test]
fn planned_stop_needs_the_right_to_see_all_selected_groups() {
    let source = block_on(TestBroker::builder().authorizer().user("mirror", "secret").start());
    let (from, site) = (&source.bootstrap_servers(), Site::start());
    let as_admin =
        |words: &str| prints(from, &format!("{words} -c {}", source.client_file("admin").display()));
    as_admin("topics create t -p 1");
    as_admin("acls add mirror --operation read --topic t");
    as_admin("acls add mirror --operation describe --group g");
    assert!(
        site.create("m", &std::fs::read_to_string(source.client_file("mirror")).unwrap()).status.success()
    );
    prints(&site.at, "mirrors start m t");
    remarks(&site.at, "mirrors stop m --yes", 1, "groups that it does not list");
    as_admin("acls add mirror --operation describe --group *");
    as_admin("acls add mirror --operation describe --group hidden --deny");
    commit(&site.at, "hidden", 0);
    remarks(&site.at, "mirrors stop m --yes", 1, "so their offsets are not copied: hidden");
    prints(&site.at, "mirrors set m groups.include=g,hidden");
    remarks(&site.at, "mirrors stop m --yes", 1, "so their offsets are not copied: hidden");
    prints(&site.at, "mirrors set m groups.include=g");
    prints(&site.at, "mirrors stop m --yes");
}

#[test]
fn planned_stop_waits_for_a_group_that_has_members_for_another_topic() {
    let (source, site) = (broker(), Site::start());
    let (from, to) = (&source.bootstrap_servers(), &site.at);
    mirrored(from, &site, (100, 10));
    let member = join(to);
    commit(from, "g", 90);
    stop_waits(to, "group g has offset 10 instead of 90 in t-0", || {
        assert!(prints(to, "mirrors describe m").contains("g, which has members here"));
        terminate(member);
    });
    assert_eq!(offset(to, "g"), Some(90));
}

#[test]
fn copied_offset_follows_a_rewind_after_a_restart_and_that_of_local_consumers_stays() {
    let (source, site) = (broker(), Site::durable());
    let from = &source.bootstrap_servers();
    let (t0, workers) = (TopicPartition::new("t", 0), "workers");
    mirrored(from, &site, (100, 100));
    let set_start =
        |offset| block_on(admin(from).alter_share_offsets(workers, &[(t0.clone(), Offset(offset))].into()));
    set_start(70).unwrap();
    commit(from, "moved", 10);
    sync(&site);
    let own = Committed { offset: Offset(60), leader_epoch: LeaderEpoch::NONE, metadata: "note".into() };
    block_on(admin(&site.at).commit_offsets("moved", &[(t0.clone(), own)].into())).unwrap();
    let site = site.restart(|| {
        commit(from, "g", 20);
        set_start(30).unwrap();
    });

    let to = &site.at;
    prints(to, "mirrors stop m --yes");
    let start = block_on(admin(to).share_offsets(workers)).unwrap().remove(&t0).unwrap().unwrap().start;
    assert_eq!((offset(to, "g"), offset(to, "moved"), start), (Some(20), Some(60), Some(Offset(30))));
    let listed = json(to, "groups list").as_array().unwrap().len();
    assert!(listed == 3 && !site.page("/metrics").contains("receipts"), "{listed} groups");
}

#[test]
fn share_group_that_has_completed_all_records_gets_none_again() {
    let (source, site) = (broker(), Site::start());
    let (from, t0) = (&source.bootstrap_servers(), TopicPartition::new("t", 0));
    mirrored(from, &site, (100, 0));
    block_on(admin(from).alter_share_offsets("workers", &[(t0.clone(), Offset(0))].into())).unwrap();
    prints(from, "consume t --share --group workers -n 100");
    prints(&site.at, "mirrors stop m --yes");
    let copied = block_on(admin(&site.at).share_offsets("workers")).unwrap().remove(&t0).unwrap().unwrap();
    assert_eq!(copied.start, Some(Offset(100)));
}

#[test]
fn failover_of_a_paused_topic_copies_the_last_offsets_if_the_source_responds() {
    let (source, site) = (broker(), Site::start());
    mirrored(&source.bootstrap_servers(), &site, (100, 10));
    prints(&site.at, "mirrors pause m");
    commit(&source.bootstrap_servers(), "g", 90);
    prints(&site.at, "mirrors stop m --force --yes");
    assert_eq!(offset(&site.at, "g"), Some(90));
}

#[test]
fn failback_waits_for_members_past_the_cut_and_then_skips_nothing() {
    let (old, new) = (Site::start(), Site::start());
    let (a, b) = (&old.at, &new.at);
    mirrored(a, &new, (80, 70));
    prints(b, "mirrors stop m --force --yes");
    produce(a, "produce t", &"lost\n".repeat(20));
    produce(b, "produce t", &"new\n".repeat(30));
    commit(a, "g", 100);
    commit(b, "g", 85);
    let member = join(a);
    old.mirror(b);
    remarks(
        a,
        "mirrors start m t --truncate --yes",
        1,
        "have members, and offsets in records that would be deleted: g",
    );
    terminate(member);
    prints(a, "mirrors start m t --truncate --yes");
    prints(a, "mirrors stop m --yes");
    assert_eq!(offset(a, "g"), Some(85));
}

#[test]
fn failover_raises_offsets_to_the_log_start_also_once_the_members_have_left() {
    let _timer = Timer::MirrorOffsets.set_ms(500);
    let (mut source, site) = (Site::start(), Site::start());
    let (from, to) = (&source.at.clone(), &site.at);
    mirrored(from, &site, (200, 100));
    commit(to, "local", 5);
    let member = join(to);
    delete_records(from, 150);
    until_eq(50, || prints(to, "consume t -e -o beginning").lines().count());
    source.node.stop(Signal::KILL);
    remarks(to, "mirrors stop m --force --yes", 0, "g, which has members here");
    assert_eq!(offset(to, "local"), Some(150));
    terminate(member);
    prints(to, "configs set broker default mirror.metadata.refresh.interval.ms=200");
    until_eq(Some(150), || offset(to, "g"));
}

#[test]
fn share_group_that_moves_first_keeps_its_dead_letters_and_stop_names_its_missing_configs() {
    let (source, site) = (broker(), Site::start());
    let (from, to) = (&source.bootstrap_servers(), &site.at);
    mirrored(from, &site, (1, 0));
    prints(from, "topics create dlq.t -p 1 --config errors.deadletterqueue.group.enable=true");
    block_on(admin(from).alter_share_offsets("workers", &[(TopicPartition::new("t", 0), Offset(0))].into()))
        .unwrap();
    let dead_letters = "configs set group workers errors.deadletterqueue.topic.name=dlq.t";
    prints(from, &format!("{dead_letters} share.isolation.level=read_committed"));
    prints(to, "mirrors start m dlq.t");
    sync(&site);
    prints(to, dead_letters);
    prints(to, "consume t --share --group workers --ack reject -n 1");
    remarks(to, "mirrors stop m --yes", 0, "has in the source: share.isolation.level=read_committed\n");
    let member = command(to, "consume t --share --group workers").spawn().unwrap();
    until_eq(1, || prints(to, "consume dlq.t --until-end").lines().count());
    terminate(member);
}

#[test]
fn share_group_that_starts_before_a_sync_begins_at_its_offset_in_the_source() {
    let (source, site) = (broker(), Site::start());
    let (from, to) = (&source.bootstrap_servers(), &site.at);
    mirrored(from, &site, (5, 0));
    block_on(admin(from).alter_share_offsets("workers", &[(TopicPartition::new("t", 0), Offset(3))].into()))
        .unwrap();
    assert_eq!(json(to, "consume t --share --group workers -n 1")["offset"], 3);
    // A group that the source does not have follows its own config.
    prints(to, "configs set group new share.auto.offset.reset=earliest");
    assert_eq!(json(to, "consume t --share --group new -n 1")["offset"], 0);
}

#[test]
fn planned_stop_names_a_pause_that_the_destination_lacks() {
    let (source, site) = (broker(), Site::start());
    mirrored(&source.bootstrap_servers(), &site, (1, 0));
    prints(&source.bootstrap_servers(), "groups pause g t");
    remarks(
        &site.at,
        "mirrors stop m --yes",
        0,
        "group g lacks configs that it has in the source: paused.partitions=t",
    );
}
