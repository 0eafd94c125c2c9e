//! Consumer groups (KIP-848) and share groups (KIP-932) on one node, with default configs.
//!
//! These cells have their own node, so that the internal topics do not change the memory and restart figures.

mod consumer;
mod offline_topics;
mod share;

use std::path::Path;

use anyhow::Result;
use ottla_protocol::api::find_coordinator::FindCoordinatorRequest;

use crate::Options;
use crate::cells::{least, settle};
use crate::connection::retry;
use crate::report::{Report, Target};
use crate::subject::{Implementation, Subject, free_ports};

pub const CELLS: [&str; 2] = [SHARE, CONSUMER];
const SHARE: &str = "groups-share";
const CONSUMER: &str = "groups-consumer";

const CONFIGS: &str =
    "share.coordinator.state.topic.replication.factor=1\nshare.coordinator.state.topic.min.isr=1\n";

const MEMBERS: usize = 1000;
const TOPICS: usize = 10;
const PARTITIONS_PER_TOPIC: usize = 1000;

pub fn run(
    implementation: Implementation,
    home: &Path,
    ottla: &Path,
    options: &Options,
    report: &mut Report,
) -> Result<()> {
    if implementation == Implementation::Limit || !CELLS.iter().any(|cell| options.wants(cell)) {
        return Ok(());
    }
    let (home, ports) = (home.join(format!("{}-groups", implementation.name())), free_ports()?);
    let mut subject = Subject::standalone(implementation, home, ottla, ports, CONFIGS, &[])?;
    subject.start_ready()?;
    let mut connection = subject.connect()?;
    let find = FindCoordinatorRequest { key: "any".into(), ..Default::default() };
    retry("FindCoordinator", || Ok((connection.call(&find, 3)?.error_code, ())))?;
    let mut note = |cell, figure, unit, target, value| {
        report.note(implementation, &format!("{cell} {figure}"), unit, target, value);
    };
    if options.wants(SHARE) {
        let queue = share::Queue::fill(&mut subject, options)?;
        let runs = settle(options, |n| queue.consume(&subject, n, options), |run| run.cpu_us)?;
        let wall_us = least(&runs, |run| run.wall_us);
        note(SHARE, "cpu", "us/rec", Target::OfKafka(0.25), least(&runs, |run| run.cpu_us));
        note(SHARE, "time", "us/rec", Target::OfKafka(0.5), wall_us);
        note(SHARE, "rate", "rec/s", Target::None, 1e6 / wall_us);
    }
    if options.wants(CONSUMER) {
        let topics = offline_topics::create(ports, TOPICS, options.amount(PARTITIONS_PER_TOPIC) as i32)?;
        let measure = |n| consumer::measure(&subject, &format!("run-{n}"), &topics, options.amount(MEMBERS));
        let runs = settle(options, measure, |run| run.start.cpu_ms + run.join.cpu_ms)?;
        note(CONSUMER, "start cpu", "ms", Target::OfKafka(0.25), least(&runs, |run| run.start.cpu_ms));
        note(CONSUMER, "start heartbeats", "", Target::None, least(&runs, |run| run.start.heartbeats));
        note(CONSUMER, "join cpu", "ms", Target::OfKafka(0.25), least(&runs, |run| run.join.cpu_ms));
        note(CONSUMER, "join heartbeats", "", Target::None, least(&runs, |run| run.join.heartbeats));
        note(CONSUMER, "stable heartbeat cpu", "us", Target::None, least(&runs, |run| run.stable_us));
    }
    Ok(())
}
