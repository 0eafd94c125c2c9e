//! Measures what metrics cost: produce CPU with and without an HTTP listener, a scrape of 10,000 partitions, and the
//! memory of an idle node that is scraped. Only Ottla is measured.

use std::net::SocketAddr;
use std::path::Path;
use std::time::Duration;

use anyhow::{Result, ensure};
use ottla_e2e::prometheus;
use ottla_protocol::api::offset_commit::{
    OffsetCommitRequest, OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use ottla_record::Codec;

use crate::payload::Size;
use crate::report::{Report, Target};
use crate::subject::{Implementation, Subject, free_ports};
use crate::throughput::{self, Load};
use crate::{Options, cells, topic_changes};

pub const CELLS: [&str; 3] = ["metrics-produce", "metrics-scrape", "metrics-idle"];

const PARTITIONS: usize = 10_000;
const SCRAPES: usize = 12;

pub fn run(home: &Path, ottla: &Path, options: &Options, report: &mut Report) -> Result<()> {
    let mut note =
        |name: &str, unit, target, value| report.note(Implementation::Ottla, name, unit, target, value);
    let start = |name: &str, has_listener: bool| -> Result<(Subject, SocketAddr)> {
        let (ports, [http, _]) = (free_ports()?, free_ports()?);
        let configs = if has_listener { format!("http.listener={http}\n") } else { String::new() };
        let mut subject =
            Subject::standalone(Implementation::Ottla, home.join(name), ottla, ports, &configs, &[])?;
        subject.start_ready()?;
        Ok((subject, http))
    };
    if options.wants(CELLS[0]) {
        let mut subjects = [start("metrics-off", false)?.0, start("metrics-on", true)?.0];
        for size in [Size::OneRecord, Size::Usual] {
            let load = Load { size, partitions: 100, codec: Codec::None };
            let [without, with] = produce_cpu(&mut subjects, load, options)?;
            let name = format!("produce-{} cpu, with / without metrics", load.name());
            note(&name, "ratio", Target::Value(1.02), with / without);
        }
    }
    if options.wants(CELLS[1]) {
        let (mut subject, http) = start(CELLS[1], true)?;
        fill(&mut subject)?;
        let scrapes = options.amount(SCRAPES);
        let page = scrape(http)?;
        let lags = page.matches("\nkafka_consumergroup_lag{").count();
        ensure!(lags == PARTITIONS, "the page has the lag of {lags} partitions");
        let cpu = subject.cpu_during(|| (0..scrapes).try_for_each(|_| scrape(http).map(drop)))?;
        let name = "scrape of 10,000 partitions with lag";
        note(name, "ms cpu", Target::Value(100.0), cpu.as_secs_f64() * 1e3 / scrapes as f64);
        note(&format!("{name}, size"), "MiB", Target::None, page.len() as f64 / f64::from(1 << 20));
    }
    if options.wants(CELLS[2]) {
        let (subject, http) = start(CELLS[2], true)?;
        for _ in 0..options.amount(SCRAPES) {
            scrape(http)?;
            // tidy: thread::sleep, because scrapes come at intervals.
            std::thread::sleep(Duration::from_secs(1));
        }
        note("memory idle, scraped", "MiB", Target::Value(20.0), subject.memory_mib("VmRSS")?);
    }
    Ok(())
}

fn scrape(http: SocketAddr) -> Result<String> {
    let (status, page) = prometheus::get(http, "/metrics")?;
    ensure!(status == 200, "a scrape has status {status}: {page}");
    Ok(page)
}

/// Returns the least CPU time of each subject. They take turns, so that a change in the machine's speed affects both.
fn produce_cpu(subjects: &mut [Subject; 2], load: Load, options: &Options) -> Result<[f64; 2]> {
    let mut least = [f64::MAX; 2];
    for round in 0..options.amount(4) * options.runs {
        for (subject, least) in subjects.iter_mut().zip(&mut least) {
            let (run, produced) =
                throughput::produce(subject, load, &format!("{}-{round}", load.name()), options)?;
            *least = least.min(run.cpu.as_secs_f64());
            cells::delete(subject, &produced.topic)?;
        }
    }
    Ok(least)
}

/// Creates topics of one partition, which is the most expensive shape, and commits an offset for each.
fn fill(subject: &mut Subject) -> Result<()> {
    let mut connection = subject.connect()?;
    topic_changes::fill(&mut connection, 0, PARTITIONS)?;
    ottla_e2e::wire::await_coordinators(subject.address)?;
    let topic = |number| OffsetCommitRequestTopic {
        name: topic_changes::topic_name(number).as_str().into(),
        partitions: vec![OffsetCommitRequestPartition::default()],
        ..OffsetCommitRequestTopic::default()
    };
    for first in (0..PARTITIONS).step_by(100) {
        let (group_id, topics) =
            (format!("group-{first}").as_str().into(), (first..first + 100).map(topic).collect());
        let request = OffsetCommitRequest { group_id, topics, ..OffsetCommitRequest::default() };
        for topic in connection.call(&request, 8)?.topics {
            ensure!(
                topic.partitions[0].error_code == 0,
                "commit {}: {}",
                topic.name,
                topic.partitions[0].error_code
            );
        }
    }
    Ok(())
}
