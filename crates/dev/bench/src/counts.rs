//! `--counts`: the nodes' instructions, cache misses, system calls and allocations per record. They hardly vary.
//!
//! The nodes run under [`callgrind`], and receive requests with the shapes of the [`crate::application`] cells in
//! [`lock_step`]. The benchmark sends those itself: idempotent Produce version 13 with `acks=all`, and Fetch version 18
//! in incremental sessions, but no heartbeats or offset commits.
//!
//! | cell | a Produce request has one record for each of | fetch sessions |
//! |---|---|---|
//! | `java-100p` | 12 of 100 partitions | 4 of 25 partitions |
//! | `java-24p-lz4` | 12 of 24 partitions | 8 of 12 partitions |
//! | `rf3-java-48p` | 3 of a leader's 16 partitions | 2 on each leader |
//!
//! After a warm-up, each figure is the difference between a long and a short run, so the fixed cost of a run cancels
//! out. With one node, the short run is stretched to the duration of the long one, so that periodic work does too. The
//! counts of three nodes include that work, and followers fetch on their own schedule. The profile of the long run is
//! kept for each node.
//!
//! - Instructions are those in user space. Valgrind has no AVX-512, so the checksum may use others than in production.
//! - First-level misses are those of the simulated caches for code and data. The kernel's work does not evict from
//!   them.
//! - System calls are callgrind's `sysCount` without `clock_gettime`, which is one only under valgrind.
//! - Allocations are the calls that allocate or reallocate in mimalloc or the C library. A stripped binary has no
//!   count.
//! - Syncs, in the two fsync cells, are the calls of `fdatasync` and `fsync` per Produce request and replica.
//! - The allocations per further partition, in `java-100p`, are the difference between steps of 48 and of 12
//!   partitions. Those of Produce are measured without fetches, and those of Fetch are what the consumers add.

mod callgrind;
mod clients;
mod lock_step;
mod profile;

use std::time::Instant;

use anyhow::{Result, ensure};

use self::callgrind::Callgrind;
use self::lock_step::{Consumers, LockStep};
use self::profile::Counts;
use crate::application::{Application, FAN_OUT, PLAIN, REPLICATED, REPLICATED_SYNCED, SYNCED};
use crate::bench::Bench;
use crate::cell::{Cell, OTTLA};
use crate::first_record;
use crate::repeat::least;
use crate::report::Target;

/// Enough Produce requests for each partition to hold the last five batches of every producer.
const WARM_UP_STEPS: usize = 200;
const SHORT_STEPS: usize = 48;
/// The steps that the long run has in addition.
const FURTHER_STEPS: usize = 288;
/// The number and the length of the runs for each figure of [`note_further_partition`].
const SAMPLES: usize = 6;
const SAMPLE_STEPS: usize = 8;
/// The same for [`note_syncs`].
const SYNC_SAMPLES: usize = 3;
const SYNC_STEPS: usize = 144;

/// The requests of an application.
#[derive(Clone, Copy)]
struct Shape {
    application: Application,
    /// The partitions in a Produce request, with one record each. This is about the number of records that a Java
    /// producer collects for one leader during its `linger.ms` of 5.
    width: usize,
    /// The larger width with which the cost of a further partition is measured.
    wide: Option<usize>,
    instructions: Target,
}

const SHAPES: [Shape; 5] = [
    Shape { application: PLAIN, width: 12, wide: Some(48), instructions: Target::OfBaseline(0.35) },
    Shape { application: FAN_OUT, width: 12, wide: None, instructions: Target::None },
    Shape { application: REPLICATED, width: 3, wide: None, instructions: Target::OfBaseline(0.5) },
    Shape { application: SYNCED, width: 12, wide: None, instructions: Target::None },
    Shape { application: REPLICATED_SYNCED, width: 3, wide: None, instructions: Target::None },
];

/// Returns a cell for each shape, with the name of the application's cell.
pub fn cells() -> Vec<Cell> {
    let cell = |shape: Shape| Cell {
        disk_mib: 64,
        ..Cell::alone(&shape.application.cell().name, OTTLA, move |bench| measure(shape, bench))
    };
    SHAPES.map(cell).into()
}

fn measure(shape: Shape, bench: &Bench<'_>) -> Result<()> {
    let Shape { application, width, .. } = shape;
    let (mut cluster, mut callgrind) = Callgrind::start(bench, application.nodes)?;
    let topic =
        first_record::new_topic(&mut cluster, application.partitions, application.topic_configs(bench))?;
    let mut load = LockStep::connect(&cluster, &topic, application)?;
    load.run(WARM_UP_STEPS, width, Consumers::Waiting)?;
    callgrind.instrument()?;
    let (short_steps, further_steps) =
        (bench.options.amount(SHORT_STEPS), bench.options.amount(FURTHER_STEPS));
    // Valgrind translates all code again, which would lengthen the first run.
    load.run(SAMPLE_STEPS, width, Consumers::Waiting)?;
    callgrind.dump()?;
    let begun = Instant::now();
    load.run(short_steps + further_steps, width, Consumers::Waiting)?;
    let (duration, long) = (begun.elapsed(), callgrind.dump()?);
    if application.nodes == 1 {
        // The node's periodic work cancels out in runs of equal duration.
        load.run_for(duration, short_steps, width)?;
    } else {
        // Pauses would change the cost of a step, because the followers' fetches have timers.
        load.run(short_steps, width, Consumers::Waiting)?;
    }
    let short = callgrind.dump()?.counts;
    for file in long.keep(bench)? {
        eprintln!("  profile of {} records: {}", (short_steps + further_steps) * width, file.display());
    }
    let Counts { instructions, misses: [of_code, of_data], system_calls, allocations, .. } =
        (long.counts - short).per(further_steps * width);
    bench.note("instructions", "per record", shape.instructions, instructions);
    bench.note("first-level misses", "per record", Target::None, of_code + of_data);
    bench.note("first-level misses for code", "per record", Target::None, of_code);
    bench.note("system calls", "per record", Target::None, system_calls);
    bench.note("allocations", "per record", Target::None, allocations.unwrap_or(f64::NAN));
    if application.is_synced {
        note_syncs(bench, &mut load, &mut callgrind, shape)?;
    }
    if allocations.is_none() {
        eprintln!("  allocations are missing, because {} has no symbols", bench.ottla.display());
    } else if let Some(wide) = shape.wide {
        note_further_partition(bench, &mut load, &mut callgrind, [width, wide])?;
    }
    Ok(())
}

/// Notes the syncs of each replica for one Produce request.
///
/// The checkpoint of all logs every 30 s would dominate a run, so this is the lowest count of several.
fn note_syncs(bench: &Bench<'_>, load: &mut LockStep, callgrind: &mut Callgrind, shape: Shape) -> Result<()> {
    let sample = |_| load.run(SYNC_STEPS, shape.width, Consumers::Waiting).and_then(|()| callgrind.dump());
    let samples = (0..SYNC_SAMPLES).map(sample).collect::<Result<Vec<_>>>()?;
    let each = least(&samples, |dump| dump.counts.syncs) / (SYNC_STEPS * shape.application.nodes) as f64;
    ensure!(
        each > 0.0,
        "the profile has no call of fdatasync; {} may be static and stripped",
        bench.ottla.display()
    );
    bench.note("syncs", "per request and replica", Target::Value(1.2), each);
    Ok(())
}

/// Notes the allocations for a further partition in a Produce, and those that the consumers' fetches add.
///
/// One pass of log maintenance in a run would exceed the target. Periodic work and the growth of reused buffers only
/// add allocations, so the lowest count of several brief runs excludes them.
fn note_further_partition(
    bench: &Bench<'_>,
    load: &mut LockStep,
    callgrind: &mut Callgrind,
    [narrow, wide]: [usize; 2],
) -> Result<()> {
    let mut fewest = |width, consumers| {
        let sample = |_| load.run(SAMPLE_STEPS, width, consumers).and_then(|()| callgrind.dump());
        let samples = (0..SAMPLES).map(sample).collect::<Result<Vec<_>>>()?;
        anyhow::Ok(least(&samples, |dump| dump.counts.allocations.unwrap_or(f64::NAN)))
    };
    let both = fewest(wide, Consumers::Waiting)? - fewest(narrow, Consumers::Waiting)?;
    let produce = fewest(wide, Consumers::Paused)? - fewest(narrow, Consumers::Paused)?;
    for (api, allocations) in [("Produce", produce), ("Fetch", both - produce)] {
        let each = allocations / (SAMPLE_STEPS * (wide - narrow)) as f64;
        bench.note(&format!("{api} allocations"), "per further partition", Target::Value(0.1), each);
    }
    Ok(())
}
