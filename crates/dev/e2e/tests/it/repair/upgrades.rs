//! Another program runs on a broker's directory, and is killed just after retention and compaction. The listing that
//! this version has left there is then outdated, and must cause no report.

use std::fs;
use std::path::PathBuf;

use anyhow::{Result, ensure};
use ottla_e2e::cluster::batches;
use ottla_e2e::node::Implementation;
use ottla_e2e::{artifacts, scrub};
use serde_json::json;

use super::site::{Site, eventually};
use super::topic::{ALL, Topic};

/// Offsets from here on are in the active segment.
const ACTIVE: i64 = 180;

pub fn from_0_4() -> Result<()> {
    upgrade(Implementation::Ottla, Some(artifacts::release_0_4_binary()?))
}

pub fn from_apache() -> Result<()> {
    upgrade(Implementation::Apache, None)
}

/// Compaction removes the end of every segment.
fn key(offset: i64) -> i64 {
    if offset % 20 < 8 { offset } else { 999 }
}

fn upgrade(other: Implementation, binary: Option<PathBuf>) -> Result<()> {
    Site::run(&Site::shape(""), |site| {
        for end in ["stopped", "killed"] {
            let mut topics = Vec::from(create(site, &format!("{end}-before"))?);
            if end == "killed" {
                site.cluster.kill(&[1])?
            } else {
                site.stop(&[1])?
            }
            launch(site, other, binary.clone())?;
            topics.extend(create(site, &format!("{end}-after"))?);
            topics.iter_mut().try_for_each(|topic| topic.append(site, 25, key))?;
            let checkpoint = topics[0].log(site, 1).with_file_name("cleaner-offset-checkpoint");
            let before = fs::read(&checkpoint);
            shrink(site, &mut topics)?;
            site.cluster.kill(&[1])?;
            if end == "killed" {
                // The kill has come before the cleaner's checkpoint.
                fs::write(&checkpoint, before?)?;
            }
            launch(site, Implementation::Ottla, None)?;
            check(site, &topics)?;
        }
        Ok(())
    })
}

/// Creates half of each kind of topic.
fn create(site: &Site, prefix: &str) -> Result<[Topic; 4]> {
    let create = |policy: &str, replicas: &[i32]| {
        let mut topic = Topic::empty(site, &format!("{prefix}-{}-{policy}", replicas.len()), replicas)?;
        topic.append(site, 25, key).map(|()| topic)
    };
    Ok([create("delete", &[1])?, create("delete", ALL)?, create("compact", &[1])?, create("compact", ALL)?])
}

/// Starts broker 1, and waits until it leads all its partitions.
fn launch(site: &mut Site, implementation: Implementation, binary: Option<PathBuf>) -> Result<()> {
    site.cluster.node_mut(1).launcher.binary = binary;
    site.cluster.launch_as(&[1], implementation)?;
    site.cluster.await_in_sync()?;
    site.change("elect preferred --all")
}

/// Enables retention or compaction, and waits until broker 1 has applied it to every topic.
fn shrink(site: &Site, topics: &mut [Topic]) -> Result<()> {
    for topic in topics.iter_mut() {
        let configs = match topic.name.ends_with("compact") {
            true => "cleanup.policy=compact min.cleanable.dirty.ratio=0.01",
            false => "retention.bytes=60000",
        };
        site.change(&format!("topics set {} {configs} --yes", topic.name))?;
        topic.offsets.retain(|offset| match topic.name.ends_with("compact") {
            true => key(*offset) == *offset || *offset >= ACTIVE - 1,
            false => *offset >= ACTIVE - 40,
        });
    }
    topics.iter().try_for_each(|topic| {
        eventually(|| {
            let stored = batches(&topic.log(site, 1))?;
            let is_left = |base: i64| (base..base + 4).any(|offset| topic.offsets.contains(&offset));
            ensure!(stored.keys().all(|base| is_left(*base)), "{} has not shrunk", topic.name);
            Ok(())
        })
    })
}

fn check(site: &Site, topics: &[Topic]) -> Result<()> {
    site.ottla(0, "scrub run --all --wait")?;
    let status = site.json(0, "scrub status")?;
    ensure!(status["damage"] == json!([]) && status["kept_files"] == json!([]), "the scrub reports {status}");
    site.ottla(0, "cluster health")?;
    let log = site.node(1).logged();
    let report =
        log.lines().find(|line| [scrub::FINDING, "missing", "lost"].iter().any(|it| line.contains(it)));
    ensure!(report.is_none(), "broker 1 logs {report:?}");
    ensure!(site.metric(1, "damage_found_total")? == 0.0, "broker 1 counts a finding");
    topics.iter().try_for_each(|topic| eventually(|| topic.check_records(site)))
}
