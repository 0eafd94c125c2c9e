//! Remote replication on three nodes in three racks, through a slow store: the time to an acknowledgement and the CPU
//! time, beside those of an ordinary topic. Only Ottla is measured.
//!
//! The times of uploads and downloads, and the share of the bytes that pass through the store, come from the metrics.

use std::net::SocketAddr;
use std::time::Duration;

use anyhow::{Result, ensure};
use ottla_e2e::prometheus;
use ottla_record::Codec;

use crate::bench::Bench;
use crate::cell::{Cell, OTTLA};
use crate::cluster::{Cluster, TOPIC_TIMEOUT};
use crate::load::Run;
use crate::payload::{self, Size};
use crate::produce::Load;
use crate::repeat::least;
use crate::report::Target;
use crate::store::Store;
use crate::subject::free_ports;
use crate::{first_record, launch, wait};

const NODES: usize = 3;
const STORE_DELAY: Duration = Duration::from_millis(300);
/// Smaller batches would queue in the client, because a broker reads at most 128 produce requests ahead.
const BATCH_BYTES: usize = 256 << 10;
/// The batches per second, which give each leader 8 MiB/s.
const RATE: f64 = 32.0 * NODES as f64;
const SECONDS: f64 = 15.0;
/// The length of the warm-up and of the shortest run. It spans several uploads.
const DURATION_MIN: Duration = Duration::from_secs(2);
/// The default of `remote.replication.interval.ms`, and what the target allows beyond it and the two transfers.
const INTERVAL_MS: f64 = 250.0;
const SLACK_MS: f64 = 50.0;
const SERIES: [&str; 6] = [
    "ottla_remote_replication_reference_bytes_total",
    "ottla_remote_replication_direct_bytes_total",
    r#"ottla_remote_replication_transfer_seconds_total{direction="upload""#,
    r#"ottla_remote_replication_transfers_total{direction="upload""#,
    r#"ottla_remote_replication_transfer_seconds_total{direction="download""#,
    r#"ottla_remote_replication_transfers_total{direction="download""#,
];

pub fn cell() -> Cell {
    Cell::alone("rf3-remote-replication-300ms", OTTLA, measure)
}

fn measure(bench: &Bench<'_>) -> Result<()> {
    let store = Store::start(bench, STORE_DELAY)?;
    let listeners = (0..NODES).map(|_| Ok(free_ports()?[0])).collect::<Result<Vec<_>>>()?;
    let configs = |(rack, http)| format!("{}broker.rack=zone-{rack}\nhttp.listener={http}\n", store.configs);
    let configs: Vec<String> = listeners.iter().enumerate().map(configs).collect();
    let mut cluster = Cluster::of(launch::cluster_with(bench, &configs)?)?;
    let load = Load {
        batch: payload::build_with_values(1, BATCH_BYTES, Codec::None),
        connections: NODES,
        // The rate does not depend on the latency.
        in_flight: 1024,
        ..Load::new(Size::Usual, NODES as i32, Codec::None, bench.options)
    };
    let warm_up = load.paced(RATE, DURATION_MIN);
    let load = load.paced(RATE, bench.options.seconds(SECONDS).max(DURATION_MIN));
    let (mut ordinary, mut remote, mut totals) = (Vec::new(), Vec::new(), [0.0; SERIES.len()]);
    for _ in 0..bench.options.runs.max(1) {
        let topic = first_record::new_topic(&mut cluster, load.partitions, &[])?;
        warm_up.append(&cluster, &topic)?;
        ordinary.push(load.append(&cluster, &topic)?);
        cluster.delete(&topic)?;

        let configs = [("remote.replication.enable", "true")];
        let topic = first_record::new_topic(&mut cluster, load.partitions, &configs)?;
        let referenced = sums(&listeners)?[0];
        wait::until("the leaders send references", TOPIC_TIMEOUT, || {
            warm_up.append(&cluster, &topic)?;
            Ok(sums(&listeners)?[0] > referenced)
        })?;
        let before = sums(&listeners)?;
        remote.push(load.append(&cluster, &topic)?);
        for ((total, after), before) in totals.iter_mut().zip(sums(&listeners)?).zip(before) {
            *total += after - before;
        }
        cluster.delete(&topic)?;
    }
    let [referenced, direct, upload_seconds, uploads, download_seconds, downloads] = totals;
    let share = referenced / (referenced + direct);
    ensure!(share > 0.5, "only {:.0} % of the bytes were sent by reference", 100.0 * share);
    let transfers_ms = 1e3 * (upload_seconds / uploads + download_seconds / downloads);
    let [p50, p50_without] = [&remote, &ordinary].map(|runs| least(runs, |run| run.latency.p50 / 1e3));
    bench.note("p50", "ms", Target::None, p50);
    bench.note("p50 without", "ms", Target::None, p50_without);
    bench.note("upload and download", "ms", Target::None, transfers_ms);
    bench.note(
        "p50 beyond these and the interval",
        "ms",
        Target::Value(SLACK_MS),
        p50 - transfers_ms - INTERVAL_MS,
    );
    let [cpu, cpu_without] = [&remote, &ordinary].map(|runs| least(runs, Run::cpu_per_gib));
    bench.note("", "s/GiB", Target::None, cpu);
    bench.note("cpu without", "s/GiB", Target::None, cpu_without);
    bench.note("cpu with by without", "ratio", Target::Value(1.3), cpu / cpu_without);
    bench.note("bytes by reference", "ratio", Target::AtLeast(0.95), share);
    Ok(())
}

/// Returns the sum of each of [`SERIES`] over the nodes.
fn sums(listeners: &[SocketAddr]) -> Result<[f64; SERIES.len()]> {
    listeners.iter().try_fold([0.0; SERIES.len()], |totals, http| {
        let sums = prometheus::sums(*http, SERIES)?;
        Ok(std::array::from_fn(|index| totals[index] + sums[index]))
    })
}
