//! Damage to the files of a stopped broker. It then starts first, so that it leads and its damage could spread.

use std::fs;
use std::path::Path;

use anyhow::{Context, Result, ensure};
use ottla_e2e::artifacts;
use ottla_e2e::cluster::{self, batches, eventually_within};
use ottla_e2e::scrub::FINDING;
use ottla_model::{Offset, TopicPartition};

use super::damage::{self, Fault};
use super::site::{Site, TIMEOUT, eventually};
use super::topic::{ALL, MIDDLE, Topic};

/// The name of a case, how its topic is created, and the damage to the replica on broker 1.
type Case = (&'static str, fn(&Site, &str, &[i32]) -> Result<Topic>, fn(&Path) -> Result<()>);

/// The broker corrects these without a source, before it serves.
const LOCAL: [Case; 4] = [
    ("no-txnindex", Topic::transactional, |log| damage::remove_all(log, "txnindex")),
    ("wrong-txnindex", Topic::transactional, damage::transaction_index),
    ("log-start", Topic::filled, |log| {
        Ok(fs::write(log.with_file_name("log-start-offset-checkpoint"), "0\n1\nlog-start 0 70\n")?)
    }),
    ("topic-id", Topic::filled, |log| {
        Ok(fs::write(log.join("partition.metadata"), "version: 0\ntopic_id: adlO3IE4TquI0hX2pNi26g")?)
    }),
];

const FROM_REPLICAS: [Case; 6] = [
    ("first-segment", Topic::filled, |log| damage::remove_segment(log, 0)),
    ("middle-segment", Topic::filled, |log| damage::remove_segment(log, MIDDLE)),
    ("short-segment", Topic::filled, |log| {
        Ok(fs::File::options().write(true).open(damage::segment_of(log, MIDDLE)?)?.set_len(12_000)?)
    }),
    ("last-offset", Topic::filled, |log| damage::batch(log, 96, Fault::BaseOffset)),
    ("producer-state", Topic::transactional, |log| {
        // The broker replays the batches from offset 25 on, where the first snapshot is.
        artifacts::sorted(log, "snapshot")?.iter().skip(1).try_for_each(fs::remove_file)?;
        damage::batch(log, 29, Fault::Bit)
    }),
    ("txnindex-and-marker", Topic::transactional, |log| {
        damage::remove_all(log, "txnindex")?;
        damage::batch(log, 9, Fault::Bit)
    }),
];

pub fn clean() -> Result<()> {
    Site::run(&Site::shape("log.fetch.verify.age.ms=300000"), |site| {
        let cases = || LOCAL.iter().chain(&FROM_REPLICAS);
        let topics = cases().map(|(name, create, _)| create(site, name, ALL)).collect::<Result<Vec<_>>>()?;
        let (old, mut alone) = (Topic::filled(site, "old", ALL)?, Topic::filled(site, "gap", &[1])?);
        site.stop(&[3, 2, 1])?;
        cases().zip(&topics).try_for_each(|((.., damage), topic)| damage(&topic.log(site, 1)))?;
        old.corrupt(site, &[1], MIDDLE)?;
        damage::remove_segment(&alone.log(site, 1), MIDDLE)?;

        site.launch(&[1])?;
        for topic in &topics[..LOCAL.len()] {
            site.case(&topic.name, |site, name| {
                topic.check_records(site)?;
                let is_finding = |line: &str| line.contains(FINDING) && line.contains(&format!("{name}-0"));
                ensure!(site.node(1).logged().lines().any(is_finding), "the broker logs no finding");
                Ok(())
            });
        }
        site.case("first-segment", |site, name| site.await_damage(name, &["1 0 19 gap waiting [2,3]"]));
        site.launch(&[2, 3])?;
        for topic in &topics {
            site.case(&topic.name, |site, _| topic.await_repair(site));
        }
        // The new process has not verified these bytes, however recently they were written.
        site.case("old", |site, _| old.check_records(site).and_then(|()| old.await_batches(site)));
        site.await_damage("gap", &["1 40 59 gap lost []"])?;
        site.ottla(0, "scrub accept-loss gap:0 --yes")?;
        alone.forget(site, 40..=59)?;
        site.case("gap", |site, _| alone.await_repair(site));
        site.cluster.await_in_sync()
    })
}

/// The broker withdraws its clean shutdown, so that the other replicas do not truncate their logs to its end.
pub fn last_segment() -> Result<()> {
    Site::run(&Site::shape(""), |site| {
        let topic = Topic::filled(site, "last-segment", ALL)?;
        site.stop(&[3, 2, 1])?;
        damage::remove_segment(&topic.log(site, 1), 99)?;
        site.launch(&[1])?;
        site.launch(&[2, 3])?;
        site.cluster.await_in_sync()?;
        topic.await_repair(site)
    })
}

/// Recovery reads a segment whose index is missing from its start, and must not truncate below the recovery point.
pub fn crash() -> Result<()> {
    Site::run(&Site::shape(""), |site| {
        let (shared, mut alone) = (Topic::filled(site, "shared", ALL)?, Topic::filled(site, "alone", &[1])?);
        site.ottla(0, "scrub run --all --wait")?;
        eventually_within(cluster::TIMEOUT, || {
            let points = fs::read_to_string(site.node(1).data().join("recovery-point-offset-checkpoint"))?;
            ensure!(points.matches(" 0 100\n").count() == 2, "the recovery points are {points}");
            Ok(())
        })?;
        site.cluster.kill(&[1])?;
        for topic in [&shared, &alone] {
            topic.corrupt(site, &[1], 88)?;
            fs::remove_file(damage::segment_of(&topic.log(site, 1), 88)?.with_extension("index"))?;
        }
        site.launch(&[1])?;
        shared.await_repair(site)?;
        site.await_damage("alone", &["1 88 91 batch lost []"])?;
        alone.append(site, 1, |offset| offset)?;
        site.ottla(0, "scrub accept-loss alone:0 --yes")?;
        alone.forget(site, 88..=91)?;
        alone.await_repair(site)
    })
}

/// After an unclean shutdown of all eligible replicas, the health check names the broker that has not reported its log.
pub fn election() -> Result<()> {
    Site::run(&Site::shape(""), |site| {
        let topic = Topic::filled(site, "t", ALL)?;
        site.stop(&[3, 2, 1])?;
        [1, 2]
            .iter()
            .try_for_each(|id| fs::remove_file(site.node(*id).data().join(".kafka_cleanshutdown")))?;
        site.launch(&[1, 2])?;
        eventually(|| site.prints(1, "cluster health", "the best log for t-0 waits for broker 3;"))?;
        site.launch(&[3])?;
        site.ottla(0, "cluster health --wait 20s")?;
        topic.check_records(site)
    })
}

/// The group coordinator finds damage in `__consumer_offsets`, and loads after the repair or the accepted loss.
pub fn coordinator() -> Result<()> {
    const NAME: &str = "__consumer_offsets";
    Site::run(&Site::shape("offsets.topic.num.partitions=1"), |site| {
        Topic::empty(site, "read", ALL)?;
        let (mut topic, read) = (Topic::empty(site, NAME, ALL)?, TopicPartition::new("read", 0));
        site.change(&format!("topics set {NAME} cleanup.policy=compact --yes"))?;
        let admin = site.admin()?;
        for group in 0..20 {
            admin.commit_offsets(&format!("g{group}"), &[(read.clone(), Offset(group).into())].into())?;
        }
        topic.batches = batches(&topic.log(site, 1))?;
        ensure!(topic.batches.len() == 20, "expected one batch for each commit");
        let tenth = *topic.batches.keys().nth(10).context("find a commit")?;
        let restart = |site: &mut Site, ids: &[i32], fault| {
            site.cluster.await_in_sync()?;
            site.stop(&[3, 2, 1])?;
            ids.iter().try_for_each(|id| damage::batch(&topic.log(site, *id), tenth, fault))?;
            site.launch(&[1])?;
            site.node(1).connect(TIMEOUT)?.await_leader(NAME, 0)?;
            site.launch(&[2, 3])
        };
        let check_commits = |site: &Site, lost: Option<i64>| {
            let admin = site.admin()?;
            (0..20).try_for_each(|group| {
                let found = admin.committed_offsets(&format!("g{group}"))?.get(&read).map(|it| it.offset.0);
                ensure!(found == (Some(group) != lost).then_some(group), "g{group} has the offset {found:?}");
                Ok(())
            })
        };
        for fault in [Fault::Bit, Fault::Sector, Fault::BaseOffset, Fault::Epoch] {
            site.case(&format!("{fault:?}"), |site, _| {
                restart(site, &[1], fault)?;
                check_commits(site, None)?;
                topic.await_batches(site)
            });
        }
        restart(site, ALL, Fault::Bit)?;
        let lost = [1, 2, 3].map(|id| format!("{id} {tenth} {tenth} batch lost []"));
        site.await_damage(NAME, &lost.each_ref().map(String::as_str))?;
        site.ottla(0, &format!("scrub accept-loss {NAME}:0 --yes"))?;
        check_commits(site, Some(10))
    })
}
