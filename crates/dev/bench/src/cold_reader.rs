//! A live producer's latency while a consumer reads, at full speed, data that is not in the page cache.
//!
//! The data is evicted with `fadvise` before each pass.

use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;

use anyhow::{Result, ensure};
use ottla_record::Codec;

use crate::bench::Bench;
use crate::cell::{BROKERS, Cell};
use crate::cluster::Cluster;
use crate::fetch::Fetches;
use crate::load::{Run, joined};
use crate::payload::Size;
use crate::produce::Load;
use crate::repeat::{least, most, settle};
use crate::report::Target;
use crate::{disk, first_record};

/// The live producer's batches of 16 KiB per second.
const RATE: f64 = 1000.0;
const SECONDS: f64 = 3.0;

pub fn cell() -> Cell {
    Cell::shared("cold-reader", BROKERS, 1, measure)
}

fn measure(bench: &Bench<'_>, cluster: &mut Cluster) -> Result<()> {
    let options = bench.options;
    let stored = Load::new(Size::Large, 10, Codec::None, options);
    let (_, cold_topic) = stored.fill(cluster)?;
    let fetches = Fetches::new(cluster, &cold_topic, &stored)?;
    let paths = cluster.paths_of(&cold_topic);
    ensure!(!paths.is_empty(), "no file in the data directory is named after topic {}", cold_topic.name);
    let evict = || paths.iter().try_for_each(|path| disk::evict(path));
    let live = Load::new(Size::Usual, 1, Codec::None, options).paced(RATE, options.seconds(SECONDS));
    let live_topic = first_record::new_topic(cluster, 1, &[])?;
    let (shared, node) = (&*cluster, cluster.nodes[0].processes()?);
    // Reads the cold topic repeatedly until the producer is done.
    let read = |is_done: &AtomicBool| {
        let (before, mut passes) = (node.disk_read_bytes()?, Vec::new());
        while passes.is_empty() || !is_done.load(Ordering::Relaxed) {
            passes.push(fetches.run(shared, 0)?);
            evict()?;
        }
        let fetched: usize = passes.iter().map(|pass| pass.bytes).sum();
        let read = node.disk_read_bytes()?.saturating_sub(before) as usize;
        ensure!(
            read >= fetched / 2,
            "only {read} of {fetched} fetched bytes came from the disk; is --dir on tmpfs?"
        );
        Ok(most(&passes, Run::mib_per_second))
    };
    evict()?;
    let p99_ms = |run: Run| if bench.counts_latency(&run) { run.p99_ms() } else { f64::INFINITY };
    let run = |_| {
        let (alone, is_done) = (live.append(shared, &live_topic)?, AtomicBool::new(false));
        thread::scope(|scope| {
            let reader = scope.spawn(|| read(&is_done));
            let beside = live.append(shared, &live_topic);
            is_done.store(true, Ordering::Relaxed);
            Ok((p99_ms(alone), p99_ms(beside?), joined(reader)?))
        })
    };
    let runs = settle(bench, run, |run| run.1)?;
    let (alone, beside) = (least(&runs, |run| run.0), least(&runs, |run| run.1));
    bench.note("produce p99", "ms", Target::None, beside);
    bench.note("produce p99 alone", "ms", Target::None, alone);
    bench.note("produce p99 by alone", "ratio", Target::Value(5.0), beside / alone);
    bench.note("fetch rate", "MiB/s", Target::AtLeastOfKafka(1.0), most(&runs, |run| run.2));
    cluster.delete(&cold_topic)?;
    cluster.delete(&live_topic)
}
