//! Damage under running brokers, and each activity that finds it.

use std::fs;

use anyhow::{Result, ensure};
use ottla_e2e::cluster::batches;
use ottla_e2e::process;
use ottla_e2e::scrub::FINDING;
use ottla_model::{NodeId, TopicPartition};

use super::damage::{self, Fault};
use super::site::{CONTROLLER, Site, eventually, rows, run};
use super::topic::{ALL, MIDDLE, Topic};

pub fn brokers() -> Result<()> {
    Site::run(&Site::shape(""), |site| {
        site.case("intact", pass_finds_nothing_in_intact_logs);
        for fault in [Fault::Bit, Fault::Sector, Fault::BaseOffset, Fault::Length, Fault::Epoch] {
            site.case(&format!("{fault:?}"), |site, name| fetch_and_pass_find(site, name, fault));
        }
        site.case("everywhere", replicas_with_different_damage_repair_each_other);
        site.case("indexes", pass_rebuilds_wrong_indexes);
        site.case("timestamp", search_by_timestamp_waits_for_the_repair);
        site.case("follower", |site, name| new_follower_finds(site, name, MIDDLE, Fault::Bit));
        site.case("moved", |site, name| new_follower_finds(site, name, 96, Fault::BaseOffset));
        site.prints(0, "cluster health --timeout 20s", "healthy")?;
        site.case("metadata", |site, _| controller_reports_its_metadata_log(site));
        Ok(())
    })
}

fn pass_finds_nothing_in_intact_logs(site: &mut Site, name: &str) -> Result<()> {
    let topic = Topic::filled(site, name, ALL)?;
    site.prints(0, &format!("scrub run {name}:0 --wait"), "scrubbed 3 replicas")?;
    let bytes: usize = topic.batches.values().map(Vec::len).sum();
    for &id in ALL {
        ensure!(
            site.metric(id, "bytes_total")? >= bytes as f64,
            "broker {id} has not read its whole replica"
        );
    }
    let status = site.json(0, "scrub run --all --wait")?;
    ensure!(rows(&status["directories"], &["broker", "bytes_left"])? == ["1 0", "2 0", "3 0"], "{status}");
    ensure!(status["directories"][0]["oldest_pass"].is_string(), "{status}");
    ensure!(ALL.iter().all(|id| !site.node(*id).logged().contains(FINDING)), "a broker reports damage");
    site.prints(1, "scrub run missing", "does not exist")?;
    site.prints(2, &format!("scrub accept-loss {name} --yes"), "expected one partition")?;
    site.prints(1, &format!("scrub accept-loss {name}:0 --force --yes"), "nothing was changed")
}

/// A consumer finds the damage of the leader. A pass finds that of a follower, which is in the active segment.
fn fetch_and_pass_find(site: &Site, name: &str, fault: Fault) -> Result<()> {
    let mut topic = Topic::filled(site, name, ALL)?;
    site.counting(1, "batch", "replica", || {
        damage::batch(&topic.log(site, 1), MIDDLE, fault)?;
        topic.check_records(site)?;
        topic.await_batches(site)
    })?;
    let (logged, file) = (site.node(1).logged(), format!("{name}-0/00000000000000000040.log"));
    ensure!(logged.lines().any(|it| it.contains(FINDING) && it.contains(&file)), "no finding names {file}");
    site.counting(2, "batch", "replica", || {
        damage::batch(&topic.log(site, 2), 88, fault)?;
        topic.scrub(site, 0)
    })?;
    ensure!(batches(&topic.log(site, 2))? == topic.batches, "--wait has returned before the repair");
    topic.append(site, 1, |offset| offset)?;
    topic.await_repair(site)
}

/// Each of three batches in one segment is intact on only one replica.
fn replicas_with_different_damage_repair_each_other(site: &mut Site, name: &str) -> Result<()> {
    let topic = Topic::filled(site, name, ALL)?;
    let before = site.cluster.partition(name, 0)?;
    for (ids, offset) in [([1, 2], 44), ([2, 3], 48), ([1, 3], 52)] {
        topic.corrupt(site, &ids, offset)?;
    }
    topic.scrub(site, 0)?;
    ensure!(site.cluster.partition(name, 0)? == before, "the leader or the ISR has changed");
    topic.await_repair(site)
}

fn pass_rebuilds_wrong_indexes(site: &mut Site, name: &str) -> Result<()> {
    let topic = Topic::transactional(site, name, ALL)?;
    // This writes the indexes.
    topic.scrub(site, 0)?;
    for (extension, position) in [("index", 7), ("timeindex", 3), ("txnindex", 6)] {
        let path = damage::segment_of(&topic.log(site, 1), 0)?.with_extension(extension);
        let original = fs::read(&path)?;
        site.counting(1, "index", "local", || {
            damage::flip(&path, position).and_then(|()| topic.scrub(site, 0))
        })?;
        ensure!(fs::read(&path)? == original, "the rebuilt .{extension} differs from the original");
    }
    topic.await_repair(site)
}

fn search_by_timestamp_waits_for_the_repair(site: &mut Site, name: &str) -> Result<()> {
    let topic = Topic::filled(site, name, ALL)?;
    topic.corrupt(site, &[1], 0)?;
    let mut kcat = process::bound("kcat");
    kcat.args(["-Q", "-t", &format!("{name}:0:1"), "-b", &site.node(1).bootstrap()]);
    let found = run(kcat, 0)?.stdout;
    ensure!(found.contains("offset 0"), "{found}");
    topic.await_repair(site)
}

/// The follower makes the leader verify recent batches.
fn new_follower_finds(site: &Site, name: &str, offset: i64, fault: Fault) -> Result<()> {
    site.change("configs set broker default log.fetch.verify.age.ms=3600000")?;
    let mut topic = Topic::filled(site, name, &[1, 2])?;
    damage::batch(&topic.log(site, 1), offset, fault)?;
    damage::batch(&topic.log(site, 1), 68, Fault::Epoch)?;
    site.counting(1, "batch", "replica", || topic.add_replica(site, 3))?;
    topic.await_repair(site)
}

fn controller_reports_its_metadata_log(site: &Site) -> Result<()> {
    let option = format!("--bootstrap-controller {}", site.node(CONTROLLER).controller());
    let run = format!("scrub run --all --wait {option}");
    site.ottla(0, &run)?;
    damage::batch(&site.node(CONTROLLER).log_of("__cluster_metadata-0"), 0, Fault::Bit)?;
    let damage = rows(&site.json(1, &run)?["damage"], &["broker", "topic", "first_offset", "state"])?;
    ensure!(damage == ["4 __cluster_metadata 0 waiting"], "{damage:?}");
    site.prints(
        1,
        &format!("cluster health --timeout 20s {option}"),
        "the metadata log of controller 4 is damaged",
    )
}

/// Passes start without a request, a slow one is reported, and a requested one outlasts a restart.
pub fn schedule() -> Result<()> {
    Site::run(&Site::shape(""), |site| {
        let topic = Topic::filled(site, "scheduled", ALL)?;
        topic.scrub(site, 0)?;
        topic.corrupt(site, &[2], MIDDLE)?;
        site.change("configs set broker default log.scrub.interval.ms=500")?;
        topic.await_repair(site)?;

        site.change("configs set broker default log.scrub.bytes.per.second=5000")?;
        eventually(|| site.prints(0, "cluster health", "overdue"))?;
        eventually(|| {
            ensure!(site.metric(1, "overdue_seconds")? > 0.0, "no pass is overdue");
            Ok(())
        })?;

        site.change("configs delete broker default log.scrub.interval.ms --yes")?;
        let topic = Topic::filled(site, "requested", ALL)?;
        site.prints(0, "scrub run requested", "requested a scrub of 3 replicas")?;
        site.stop(&[3])?;
        topic.corrupt(site, &[3], 68)?;
        site.change("configs delete broker default log.scrub.bytes.per.second --yes")?;
        site.launch(&[3])?;
        topic.await_repair(site)
    })
}

pub fn move_and_tier() -> Result<()> {
    let store = tempfile::tempdir()?;
    let configs = format!(
        "log.dirs={{home}}/data,{{home}}/more\nremote.log.storage.system.enable=true\nremote.storage.url=file://{}\n\
         remote.log.manager.task.interval.ms=200\nrlmm.config.remote.log.metadata.topic.num.partitions=1\n\
         log.fetch.verify.age.ms=-1",
        store.path().display()
    );
    Site::run(&Site::shape(&configs), |site| {
        site.case("move", move_resumes_after_the_repair);
        site.case("upload", upload_resumes_after_the_repair);
        site.case("tier", only_replica_is_repaired_from_the_tier);
        Ok(())
    })
}

fn move_resumes_after_the_repair(site: &mut Site, name: &str) -> Result<()> {
    let (topic, node) = (Topic::filled(site, name, ALL)?, site.node(2));
    let target = if topic.log(site, 2).starts_with(node.data()) { node.second() } else { node.data() };
    topic.corrupt(site, &[2], MIDDLE)?;
    site.counting(2, "batch", "replica", || {
        let paths = [(TopicPartition::new(name, 0), target.display().to_string())].into();
        Ok(site
            .admin()?
            .alter_replica_log_dirs(NodeId(2), &paths)?
            .into_values()
            .collect::<Result<(), _>>()?)
    })?;
    eventually(|| {
        ensure!(topic.log(site, 2).starts_with(&target), "the replica has not moved");
        Ok(())
    })?;
    topic.await_repair(site)
}

fn upload_resumes_after_the_repair(site: &mut Site, name: &str) -> Result<()> {
    let topic = Topic::filled(site, name, ALL)?;
    topic.corrupt(site, &[1], MIDDLE)?;
    let enable = format!("topics set {name} remote.storage.enable=true local.retention.bytes=1 --yes");
    site.counting(1, "batch", "replica", || site.change(&enable))?;
    eventually(|| {
        ensure!(!batches(&topic.log(site, 1))?.contains_key(&MIDDLE), "the segment is still local");
        Ok(())
    })?;
    topic.check_records(site)
}

fn only_replica_is_repaired_from_the_tier(site: &mut Site, name: &str) -> Result<()> {
    let topic = Topic::filled(site, name, &[1])?;
    site.change(&format!("topics set {name} remote.storage.enable=true"))?;
    let closed: usize = topic.batches.range(..80).map(|(_, batch)| batch.len()).sum();
    eventually(|| {
        let partition = &site.json(0, &format!("topics describe {name}"))?[0]["partitions"][0];
        ensure!(partition["remote_bytes"].as_u64() >= Some(closed as u64), "not uploaded: {partition}");
        Ok(())
    })?;
    topic.corrupt(site, &[1], MIDDLE)?;
    site.counting(1, "batch", "tier", || topic.scrub(site, 0))?;
    topic.await_repair(site)
}
