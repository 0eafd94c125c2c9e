//! Measures what metrics cost: produce CPU with and without an HTTP listener, a scrape of 10,000 partitions, and the
//! memory of an idle node that is scraped. Only Ottla is measured.

use std::net::SocketAddr;
use std::time::Duration;

use anyhow::{Result, ensure};
use ottla_e2e::prometheus;
use ottla_protocol::api::offset_commit::{
    OffsetCommitRequest, OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use ottla_record::Codec;

use crate::bench::Bench;
use crate::cell::{Cell, OTTLA};
use crate::cluster::Cluster;
use crate::payload::Size;
use crate::produce::Load;
use crate::report::Target;
use crate::subject::{Subject, free_ports};
use crate::{launch, topic_changes};

const PARTITIONS: usize = 10_000;
const SCRAPES: usize = 12;

pub fn cells() -> Vec<Cell> {
    vec![
        Cell::alone("metrics-produce", OTTLA, produce),
        Cell::alone("metrics-scrape", OTTLA, scrape_cost),
        Cell::alone("metrics-idle", OTTLA, idle_memory),
    ]
}

/// Starts a node with an HTTP listener, and returns it with that address.
fn start(bench: &Bench<'_>) -> Result<(Cluster, SocketAddr)> {
    let [http, _] = free_ports()?;
    Ok((Cluster::of(vec![launch::single(bench, &format!("http.listener={http}\n"))?])?, http))
}

fn produce(bench: &Bench<'_>) -> Result<()> {
    let mut clusters = [Cluster::start(bench, 1)?, start(bench)?.0];
    for size in [Size::OneRecord, Size::Usual] {
        let (load, mut least) = (Load::new(size, 100, Codec::None, bench.options), [f64::MAX; 2]);
        // The nodes take turns, so that a change in the machine's speed affects both.
        for _ in 0..bench.options.amount(3) * bench.options.runs {
            for (cluster, least) in clusters.iter_mut().zip(&mut least) {
                *least = least.min(load.run(cluster)?.cpu.as_secs_f64());
            }
        }
        let name = format!("produce-{}-100p-none cpu, with / without metrics", size.name());
        bench.note_as(&name, "ratio", Target::Value(1.02), least[1] / least[0]);
    }
    Ok(())
}

fn scrape_cost(bench: &Bench<'_>) -> Result<()> {
    let (mut cluster, http) = start(bench)?;
    let (subject, scrapes) = (&mut cluster.nodes[0], bench.options.amount(SCRAPES));
    fill(subject)?;
    let page = scrape(http)?;
    let lags = page.matches("\nkafka_consumergroup_lag{").count();
    ensure!(lags == PARTITIONS, "the page has the lag of {lags} partitions");
    let cpu = subject.cpu_during(|| (0..scrapes).try_for_each(|_| scrape(http).map(drop)))?;
    let name = "scrape of 10,000 partitions with lag";
    bench.note_as(name, "ms cpu", Target::Value(100.0), cpu.as_secs_f64() * 1e3 / scrapes as f64);
    bench.note_as(&format!("{name}, size"), "MiB", Target::None, page.len() as f64 / f64::from(1 << 20));
    Ok(())
}

fn idle_memory(bench: &Bench<'_>) -> Result<()> {
    let (cluster, http) = start(bench)?;
    for _ in 0..bench.options.amount(SCRAPES) {
        scrape(http)?;
        // tidy: thread::sleep, because scrapes come at intervals.
        std::thread::sleep(Duration::from_secs(1));
    }
    bench.note_as("memory idle, scraped", "MiB", Target::Value(20.0), cluster.nodes[0].memory_mib("VmRSS")?);
    Ok(())
}

fn scrape(http: SocketAddr) -> Result<String> {
    let (status, page) = prometheus::get(http, "/metrics")?;
    ensure!(status == 200, "a scrape has status {status}: {page}");
    Ok(page)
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
