//! A steady load for two minutes, well below the disk's rate, while segments roll and retention deletes them.
//!
//! Records of 64 KiB arrive on a fixed schedule, one per request, with `acks=all`, and a consumer reads at the end of
//! the log. Each partition fills five segments, and keeps one. The warm-up writes to the same topic.

use anyhow::{Result, ensure};
use ottla_record::Codec;

use crate::bench::Bench;
use crate::cell::{BROKERS, Cell, KAFKA_AND_OTTLA};
use crate::cluster::Cluster;
use crate::connection::{Connection, EARLIEST, Topic};
use crate::payload::{self, Size};
use crate::produce::Load;
use crate::report::Target;
use crate::warm_up::Jvms;
use crate::{first_record, launch, repeat, sync, tail_consumer};

const SECONDS: f64 = 120.0;
/// The duration of one run of the warm-up.
const WARM_UP_SECONDS: f64 = 5.0;
const RETENTION_CHECK_SECONDS: f64 = 5.0;
const RECORD_BYTES: usize = 64 << 10;
const SEGMENTS: f64 = 5.0;
/// The lowest value of `segment.bytes`.
const SEGMENT_BYTES_MIN: usize = 1 << 20;
/// Per connection. With many more, the load would be slow to read responses while it catches up after a stall.
const IN_FLIGHT: usize = 64;
const DISK_MIB: usize = 10 << 10;

#[derive(Clone, Copy)]
struct Steady {
    /// Every partition has a replica on each node.
    nodes: usize,
    partitions: i32,
    mib_per_second: f64,
    /// Whether records are synced before they are acknowledged.
    is_synced: bool,
}

pub fn cells() -> Vec<Cell> {
    let usual = Steady { nodes: 1, partitions: 10, mib_per_second: 125.0, is_synced: false };
    let cells = [
        ("steady-10p", BROKERS, usual),
        ("steady-1000p", BROKERS, Steady { partitions: 1000, ..usual }),
        ("steady-fsync", BROKERS, Steady { mib_per_second: 20.0, is_synced: true, ..usual }),
        ("rf3-steady", KAFKA_AND_OTTLA, Steady { nodes: 3, partitions: 12, mib_per_second: 40.0, ..usual }),
    ];
    let cell = |(name, subjects, steady): (_, _, Steady)| Cell {
        disk_mib: DISK_MIB,
        ..Cell::alone(name, subjects, move |bench| steady.measure(bench))
    };
    cells.map(cell).into()
}

impl Steady {
    fn measure(self, bench: &Bench<'_>) -> Result<()> {
        let options = bench.options;
        let mut cluster = self.start(bench)?;
        let written_bytes = self.bytes_per_second() * options.seconds(SECONDS).as_secs_f64();
        let segment_bytes = (written_bytes / f64::from(self.partitions) / SEGMENTS) as usize;
        let limit = segment_bytes.max(SEGMENT_BYTES_MIN).to_string();
        let mut configs = vec![("segment.bytes", limit.as_str()), ("retention.bytes", limit.as_str())];
        configs.extend(if self.is_synced { sync::topic_configs(bench) } else { &[] });
        let topic = first_record::new_topic(&mut cluster, self.partitions, &configs)?;

        let batch = payload::build_with_values(1, RECORD_BYTES, Codec::None);
        let load = Load {
            batch,
            in_flight: IN_FLIGHT,
            ..Load::new(Size::Usual, self.partitions, Codec::None, options)
        };
        let rate = self.bytes_per_second() / RECORD_BYTES as f64;
        let run = |seconds| tail_consumer::run(&cluster, &topic, &load.paced(rate, options.seconds(seconds)));
        run(WARM_UP_SECONDS)?;
        Jvms::ALL.warm_up(options, || run(WARM_UP_SECONDS))?;
        let starts = log_starts(&cluster, &topic)?;
        let (acks, reads) = repeat::once(bench, || run(SECONDS))?;
        // A shortened run may not fill enough segments.
        if segment_bytes >= SEGMENT_BYTES_MIN {
            let has_deleted =
                log_starts(&cluster, &topic)?.iter().zip(starts).all(|(now, before)| *now > before);
            ensure!(has_deleted, "retention has not deleted a segment of every partition");
        }

        bench.note("", "s/GiB", Target::None, acks.cpu_per_gib());
        let counts = bench.counts_latency(&acks);
        let ms = |us: f64| if counts { us / 1e3 } else { f64::NAN };
        let target = |ms| if self.is_synced { Target::OfKafka(1.0) } else { Target::Value(ms) };
        bench.note("ack p50", "ms", Target::None, ms(acks.latency.p50));
        bench.note("ack p99", "ms", target(2.0), ms(acks.latency.p99));
        bench.note("ack p99.9", "ms", target(10.0), ms(acks.latency.p999));
        bench.note_with_timeline(
            &bench.name("ack max"),
            "ms",
            Target::None,
            ms(acks.latency.max),
            acks.timeline,
        );
        bench.note("consumer p99", "ms", Target::None, ms(reads.p99));
        Ok(())
    }

    fn bytes_per_second(self) -> f64 {
        self.mib_per_second * f64::from(1 << 20)
    }

    fn start(self, bench: &Bench<'_>) -> Result<Cluster> {
        let interval_ms = bench.options.seconds(RETENTION_CHECK_SECONDS).as_millis().max(1);
        let configs = format!("log.retention.check.interval.ms={interval_ms}\n");
        Cluster::of(match self.nodes {
            1 => vec![launch::single(bench, &configs)?],
            nodes => launch::cluster_with(bench, &vec![configs; nodes])?,
        })
    }
}

/// Returns the log start offset of each partition, in the order of [`Cluster::leaders`].
fn log_starts(cluster: &Cluster, topic: &Topic) -> Result<Vec<i64>> {
    let mut starts = Vec::new();
    for (node, led) in cluster.leaders(topic)? {
        starts.extend(Connection::open(node.address)?.offsets(topic, &led, EARLIEST)?);
    }
    Ok(starts)
}
