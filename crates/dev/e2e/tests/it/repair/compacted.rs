//! Damage in topics with `cleanup.policy=compact`.

use anyhow::{Result, ensure};
use ottla_e2e::cluster::batches;

use super::damage::{self, Fault};
use super::site::{Site, eventually};
use super::topic::{ALL, MIDDLE, Topic};

pub fn topics() -> Result<()> {
    Site::run(&Site::shape(""), |site| {
        site.case("cleaner", cleaner_reports_damage_and_resumes_after_the_repair);
        site.case("compacted", compacted_range_is_repaired);
        site.case("unique", replicas_without_duplicates_repair_each_other);
        site.case("lost", loss_in_a_compacted_range_warns_of_deleted_keys);
        Ok(())
    })
}

/// Creates a topic like [`Topic::filled`], in which all odd offsets have the same key.
fn with_duplicates(site: &Site, name: &str, replicas: &[i32]) -> Result<Topic> {
    let mut topic = Topic::empty(site, name, replicas)?;
    topic.append(site, 25, |offset| if offset % 2 == 0 { offset } else { 1 })?;
    Ok(topic)
}

/// Waits until all replicas have compacted their closed segments, which end at offset 79.
fn compact(site: &Site, topic: &mut Topic) -> Result<()> {
    site.change(&format!(
        "topics set {} cleanup.policy=compact min.cleanable.dirty.ratio=0 --yes",
        topic.name
    ))?;
    topic.offsets.retain(|offset| offset % 2 == 0 || *offset >= 79);
    topic.batches = eventually(|| {
        let found = batches(&topic.log(site, topic.replicas[0]))?;
        let has_shrunk =
            |(at, batch): (&i64, &Vec<u8>)| found.get(at).is_some_and(|it| it.len() < batch.len());
        ensure!(topic.batches.range(..80).all(has_shrunk), "the leader has not compacted its log");
        Ok(found)
    })?;
    topic.await_batches(site)
}

/// The other replicas compact the range meanwhile, so they may no longer have the same batch.
fn cleaner_reports_damage_and_resumes_after_the_repair(site: &mut Site, name: &str) -> Result<()> {
    let mut topic = with_duplicates(site, name, ALL)?;
    topic.corrupt(site, &[2], MIDDLE)?;
    site.counting(2, "batch", "replica", || compact(site, &mut topic))?;
    topic.await_repair(site)
}

/// A flipped bit leaves the checksum that identifies the batch. A zeroed header does not.
fn compacted_range_is_repaired(site: &mut Site, name: &str) -> Result<()> {
    let mut topic = with_duplicates(site, name, ALL)?;
    compact(site, &mut topic)?;
    for fault in [Fault::Bit, Fault::Sector] {
        damage::batch(&topic.log(site, 1), MIDDLE, fault)?;
        site.counting(1, "batch", "replica", || topic.check_records(site))?;
        topic.await_repair(site)?;
    }
    Ok(())
}

/// No replica has an intact prefix, and the checksums are gone.
fn replicas_without_duplicates_repair_each_other(site: &mut Site, name: &str) -> Result<()> {
    let topic = Topic::filled(site, name, ALL)?;
    site.change(&format!("topics set {name} cleanup.policy=compact min.cleanable.dirty.ratio=0 --yes"))?;
    for (id, offset) in [(1, 44), (2, 56), (3, 68)] {
        eventually(|| {
            let cleaned = std::fs::read_to_string(site.node(id).data().join("cleaner-offset-checkpoint"))?;
            ensure!(cleaned.contains(&format!("{name} 0 80")), "broker {id} has not compacted its log");
            Ok(())
        })?;
        damage::batch(&topic.log(site, id), offset, Fault::Sector)?;
    }
    topic.scrub(site, 0)?;
    topic.await_repair(site)
}

fn loss_in_a_compacted_range_warns_of_deleted_keys(site: &mut Site, name: &str) -> Result<()> {
    let mut topic = with_duplicates(site, name, &[1])?;
    compact(site, &mut topic)?;
    topic.corrupt(site, &[1], MIDDLE)?;
    topic.scrub(site, 1)?;
    site.prints(2, &format!("scrub accept-loss {name}:0"), "deleted keys can return if")?;
    site.prints(0, &format!("scrub accept-loss {name}:0 --yes"), "deleted keys can return in")?;
    topic.offsets.retain(|offset| !(48..=51).contains(offset));
    topic.scrub(site, 0)?;
    topic.check_records(site)
}
