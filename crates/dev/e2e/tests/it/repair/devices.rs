//! Faults below the page cache: read errors, a full disk, and bytes that change only on the disk.

use std::fs::{self, File};
use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use ottla_e2e::cluster::Shape;
use ottla_e2e::disk::Disk;
use ottla_e2e::node::Node;
use ottla_e2e::tier::{self, Need};
use ottla_e2e::{artifacts, process};
use rustix::fs::{Advice, fadvise};
use rustix::process::Signal;

use super::damage;
use super::site::{self, Site, TIMEOUT, eventually};
use super::topic::{self, ALL, MIDDLE, Topic};

const READS: &str = "read,pread64,preadv,preadv2,sendfile";

pub fn read_errors() -> Result<()> {
    tier::require(Need::Root)?;
    Site::run(&Site::shape(""), |site| {
        site.case("pass", |site, name| unreadable(site, name, |topic| topic.scrub(site, 0)));
        site.case("fetch", |site, name| unreadable(site, name, |topic| topic.check_records(site)));
        // A fetch of recent bytes does not verify them first. Its failure may close the connection.
        site.change("configs set broker default log.fetch.verify.age.ms=3600000")?;
        site.case("recent", |site, name| {
            unreadable(site, name, |_| {
                site.node(1).connect(TIMEOUT).map(|mut it| drop(it.fetch(name, 0, 40)))
            })
        });
        site.case("offline", directory_goes_offline_with_16_unreadable_segments);
        Ok(())
    })
}

/// Makes every read of one of the leader's segments fail with EIO, until a repair has replaced the file.
fn unreadable(site: &Site, name: &str, find: impl FnOnce(&Topic) -> Result<()>) -> Result<()> {
    let (topic, node) = (Topic::filled(site, name, ALL)?, site.node(1));
    topic.scrub(site, 0)?;
    // strace selects calls by path, so the failing file needs one that its replacement will not have.
    let (segment, failing) = (damage::segment_of(&topic.log(site, 1), MIDDLE)?, node.home().join(name));
    fs::rename(&segment, &failing)?;
    std::os::unix::fs::symlink(&failing, &segment)?;
    with_read_errors(node, &[failing], || site.counting(1, "unreadable", "replica", || find(&topic)))?;
    ensure!(!segment.is_symlink(), "the failing file is still in use");
    ensure!(is_online(node), "the directory is offline");
    topic.await_repair(site)
}

fn directory_goes_offline_with_16_unreadable_segments(site: &mut Site, name: &str) -> Result<()> {
    let (mut topic, node) = (Topic::empty(site, name, &[3])?, site.node(3));
    topic.append(site, 5 * 17, |offset| offset)?;
    topic.scrub(site, 0)?;
    let segments = artifacts::sorted(&topic.log(site, 3), "log")?;
    with_read_errors(node, &segments[..15], || topic.scrub(site, 1))?;
    ensure!(is_online(node), "the directory is offline with 15 unreadable segments");
    with_read_errors(node, &segments[..16], || {
        site.ottla(0, &format!("scrub run {name}"))?;
        eventually(|| (!is_online(node)).then_some(()).context("the directory is still online"))
    })
}

/// A node exits when its only directory goes offline.
fn is_online(node: &Node) -> bool {
    let errors = node.connect(TIMEOUT).and_then(|mut it| it.log_dir_errors());
    errors.is_ok_and(|errors| errors.values().all(|error| *error == 0))
}

/// Runs `work` while the node's reads of these files fail with EIO.
fn with_read_errors(node: &Node, files: &[PathBuf], work: impl FnOnce() -> Result<()>) -> Result<()> {
    let (mut strace, log) = (process::bound("strace"), tempfile::NamedTempFile::new()?);
    strace.args([format!("--trace={READS}"), format!("--inject={READS}:error=EIO")]);
    strace.args(files.iter().map(|file| format!("--trace-path={}", file.display())));
    strace.args(["-f", "-p", &node.pid()?.to_string()]);
    let mut strace = process::spawn_logged(strace, log.path())?;
    let attached = eventually(|| {
        let output = fs::read_to_string(&log)?;
        ensure!(output.contains("attached"), "strace has not attached: {output}");
        Ok(())
    });
    let outcome = attached.and_then(|()| work());
    process::signal(strace.id(), Signal::TERM)?;
    // strace can hang while it detaches from a process that is exiting.
    if process::wait(&mut strace, Duration::from_secs(5))?.is_none() {
        strace.kill()?;
        strace.wait()?;
    }
    outcome
}

pub fn page_cache() -> Result<()> {
    Site::run(&Shape { disk: Disk::Loop(64), ..Site::shape("") }, |site| {
        site.case("device", pass_reads_the_disk_and_repairs_from_the_page_cache);
        site.case("mincore", pass_neither_fills_nor_evicts_the_page_cache);
        site.case("full", repair_waits_for_space);
        Ok(())
    })
}

fn pass_reads_the_disk_and_repairs_from_the_page_cache(site: &mut Site, name: &str) -> Result<()> {
    let topic = Topic::filled(site, name, &[1])?;
    topic.scrub(site, 0)?;
    let (image, value) = (site.node(1).disk()?.image(), topic::value(MIDDLE));
    let end_of_value = regex::bytes::Regex::new(&value[value.len() - 64..])?;
    let position = end_of_value.find(&fs::read(image)?).context("find the record on the disk")?.start();
    damage::flip(image, position)?;
    site.counting(1, "batch", "local", || topic.scrub(site, 0))?;
    evict(&artifacts::sorted(&topic.log(site, 1), "log")?)?;
    topic.await_repair(site)
}

fn pass_neither_fills_nor_evicts_the_page_cache(site: &mut Site, name: &str) -> Result<()> {
    let topic = Topic::filled(site, name, &[1])?;
    topic.scrub(site, 0)?;
    let segments = artifacts::sorted(&topic.log(site, 1), "log")?;
    evict(&segments[..2])?;
    let (before, read) = (resident_pages(&segments)?, site.metric(1, "bytes_total")?);
    ensure!(before.starts_with(&[0, 0]) && !before[2..].contains(&0), "the cached pages are {before:?}");
    topic.scrub(site, 0)?;
    let bytes: usize = topic.batches.values().map(Vec::len).sum();
    ensure!(site.metric(1, "bytes_total")? >= read + bytes as f64, "the pass has not read the whole replica");
    let after = resident_pages(&segments)?;
    ensure!(after == before, "the cached pages were {before:?}, and are {after:?}");
    Ok(())
}

fn repair_waits_for_space(site: &mut Site, name: &str) -> Result<()> {
    let topic = Topic::filled(site, name, ALL)?;
    topic.scrub(site, 0)?;
    topic.corrupt(site, &[2], MIDDLE)?;
    site.node(2).disk()?.fill()?;
    eventually(|| site.node(2).logged().contains("is full").then_some(()).context("the disk is not full"))?;
    topic.scrub(site, 1)?;
    site.await_damage(name, &["2 48 51 batch waiting []"])?;
    site.node(2).disk()?.free()?;
    topic.await_repair(site)
}

fn evict(files: &[PathBuf]) -> Result<()> {
    files.iter().try_for_each(|path| Ok(fadvise(File::open(path)?, 0, None, Advice::DontNeed)?))
}

/// Returns the number of cached pages of each file, as `mincore` reports them.
fn resident_pages(files: &[PathBuf]) -> Result<Vec<u64>> {
    let mut fincore = process::bound("fincore");
    fincore.args(["--noheadings", "--output", "PAGES"]).args(files);
    site::run(fincore, 0)?.stdout.split_whitespace().map(|count| Ok(count.parse()?)).collect()
}
