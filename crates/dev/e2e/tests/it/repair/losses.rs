//! Damage that no source can repair, for a while or for good.

use std::fs;
use std::path::Path;

use anyhow::{Context, Result, ensure};
use ottla_e2e::artifacts;
use ottla_e2e::cluster::batches;
use serde_json::Value;

use super::site::{Site, TIMEOUT, eventually, rows};
use super::topic::{MIDDLE, Topic};

const CORRUPT_MESSAGE: i16 = 2;

pub fn waiting_and_lost() -> Result<()> {
    Site::run(&Site::shape(""), |site| {
        site.case("lost", lost_offsets_block_consumers_until_they_are_given_up);
        site.case("end", loss_of_the_last_batch_keeps_the_log_end);
        site.case("markers", lost_markers_are_written_again);
        site.case("waiting", repair_waits_for_a_stopped_replica_unless_it_is_forced);
        Ok(())
    })
}

/// Checks that a fetch ends before the batch at [`MIDDLE`], has only `error` inside it, and works after it.
fn check_fetches(site: &Site, topic: &Topic, error: i16) -> Result<()> {
    let mut connection = site.node(1).connect(TIMEOUT)?;
    let before = connection.fetch(&topic.name, 0, 44)?;
    ensure!(
        before == (0, topic.batches[&44].clone()),
        "before the range: error {}, {} bytes",
        before.0,
        before.1.len()
    );
    let inside = connection.fetch(&topic.name, 0, MIDDLE + 1)?;
    ensure!(inside == (error, Vec::new()), "inside the range: error {}, {} bytes", inside.0, inside.1.len());
    let (error, after) = connection.fetch(&topic.name, 0, 56)?;
    ensure!(after.starts_with(&topic.batches[&56]), "after the range: error {error}, {} bytes", after.len());
    Ok(())
}

fn check_health(site: &Site, status: &str, damaged: u64, problem: &str) -> Result<()> {
    let health = site.json(i32::from(status != "healthy"), "cluster health --timeout 20s")?;
    let is_named = health["problems"].to_string().contains(problem);
    ensure!(health["status"] == status && health["damaged_replicas"] == damaged && is_named, "{health}");
    Ok(())
}

/// Checks that the manual's table has exactly the fields of `object` in the row with this label.
fn check_fields(label: &str, object: &Value) -> Result<()> {
    let page = fs::read_to_string(artifacts::crate_dir().join("../../../docs/operations/scrub.md"))?;
    let row = page
        .lines()
        .find_map(|line| line.strip_prefix(&format!("| {label} | ")))
        .context("find the fields")?;
    let promised: Vec<_> = row.split('`').skip(1).step_by(2).collect();
    let printed = object.as_object().context("expected an object")?;
    let agree = promised.len() == printed.len() && promised.iter().all(|name| printed.contains_key(*name));
    ensure!(agree, "the manual has {promised:?} for {object}");
    Ok(())
}

/// The leader's range is longer than the lost one, and its rest must come from the follower.
fn lost_offsets_block_consumers_until_they_are_given_up(site: &mut Site, name: &str) -> Result<()> {
    let mut topic = Topic::filled(site, name, &[1, 2])?;
    topic.corrupt(site, &[1, 2], MIDDLE)?;
    topic.corrupt(site, &[1], 52)?;
    let damaged = batches(&topic.log(site, 1))?;
    site.prints(1, &format!("scrub run {name} --wait"), "damage remains in 2 replicas")?;
    site.await_damage(name, &["1 48 51 batch lost []", "2 48 51 batch lost []"])?;
    let status = site.json(0, "scrub status")?;
    check_fields("`status`, an object", &status)?;
    check_fields("Each of `directories`", &status["directories"][0])?;
    check_fields("Each of `damage`", &status["damage"][0])?;
    check_health(site, "unavailable", 2, "lost-0 has lost offsets 48 to 51 on brokers 1,2")?;
    ensure!(site.metric(1, "damaged_ranges{state=\"lost\"")? == 1.0, "the metric lacks the lost range");
    check_fetches(site, &topic, CORRUPT_MESSAGE)?;

    site.prints(2, &format!("scrub accept-loss {name}:0"), "give up offsets 48 to 51 of lost-0")?;
    ensure!(batches(&topic.log(site, 1))? == damaged, "the log has changed without a confirmation");
    let losses = site.json(0, &format!("scrub accept-loss {name}:0 --yes"))?;
    check_fields("`accept-loss`, an array", &losses[0])?;
    let kept = topic.log(site, 1).join("00000000000000000048.damaged");
    ensure!(rows(&losses, &["first_offset", "last_offset"])?.iter().all(|it| it == "48 51"), "{losses}");
    ensure!(losses[0]["kept_file"].as_str().map(Path::new) == Some(&kept), "{losses}");
    ensure!(fs::read(&kept)?.starts_with(&damaged[&MIDDLE]), "the kept file lacks the damaged bytes");
    topic.forget(site, 48..=51)?;
    topic.add_replica(site, 3)?;
    topic.await_repair(site)?;
    check_health(site, "healthy", 0, "[]")?;
    ensure!(site.metric(1, "damaged_ranges")? == 0.0, "the metric still has a range");

    site.ottla(0, &format!("records delete {name} --before 60 --yes"))?;
    eventually(|| {
        ensure!(!kept.exists(), "the kept file outlasts its offsets");
        Ok(())
    })
}

fn loss_of_the_last_batch_keeps_the_log_end(site: &mut Site, name: &str) -> Result<()> {
    let mut topic = Topic::filled(site, name, &[1])?;
    topic.corrupt(site, &[1], 96)?;
    topic.scrub(site, 1)?;
    site.ottla(0, &format!("scrub accept-loss {name}:0 --yes"))?;
    topic.forget(site, 96..=99)?;
    topic.check_records(site)?;
    topic.append(site, 1, |offset| offset)?;
    topic.await_repair(site)
}

/// Offset 9 is an abort marker, and 14 a commit marker. A new leader knows the outcomes only from the batches.
fn lost_markers_are_written_again(site: &mut Site, name: &str) -> Result<()> {
    let mut topic = Topic::transactional(site, name, &[1])?;
    [9, 13, 14].into_iter().try_for_each(|offset| topic.corrupt(site, &[1], offset))?;
    topic.scrub(site, 1)?;
    site.await_damage(name, &["1 9 9 batch lost []", "1 13 14 batch lost []"])?;
    site.ottla(0, &format!("scrub accept-loss {name}:0 --yes"))?;
    topic.forget(site, 9..=9)?;
    topic.forget(site, 13..=14)?;
    topic.add_replica(site, 3)?;
    topic.await_repair(site)?;
    site.node(1).connect(TIMEOUT)?.reassign(name, 0, &[3])?;
    site.cluster.leader_among(name, 0, |leader| leader == 3)?;
    topic.check_records(site)
}

fn repair_waits_for_a_stopped_replica_unless_it_is_forced(site: &mut Site, name: &str) -> Result<()> {
    let (mut topic, mut forced) =
        (Topic::filled(site, name, &[1, 2])?, Topic::filled(site, "forced", &[1, 2])?);
    site.stop(&[2])?;
    site.await_applied()?;
    site.prints(1, &format!("scrub run {name} --wait"), "the replicas on broker 2 is unknown")?;
    topic.corrupt(site, &[1], MIDDLE)?;
    topic.scrub(site, 1)?;
    site.await_damage(name, &["1 48 51 batch waiting [2]"])?;
    site.await_damage("forced", &[])?;
    check_health(site, "degraded", 1, "offsets 48 to 51, and its repair is waiting for broker 2")?;
    ensure!(site.metric(1, "damaged_ranges{state=\"waiting\"")? == 1.0, "the metric lacks the waiting range");
    check_fetches(site, &topic, 0)?;
    topic.append(site, 1, |offset| offset)?;
    site.prints(1, &format!("scrub accept-loss {name}:0 --yes"), "--force")?;

    forced.corrupt(site, &[1], MIDDLE)?;
    forced.scrub(site, 1)?;
    site.prints(0, "scrub accept-loss forced:0 --force --yes", "00000000000000000048.damaged")?;
    forced.forget(site, 48..=51)?;
    forced.check_records(site)?;

    site.launch(&[2])?;
    topic.await_repair(site)
}
