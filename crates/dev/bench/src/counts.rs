//! `--counts`: the nodes' instructions, system calls and allocations per record, which hardly vary between runs.
//!
//! The nodes run under [`callgrind`], and receive requests with the shapes of the [`crate::application`] cells in
//! [`lock_step`]. Each figure is the difference between two runs, so the cost of beginning and ending a run cancels out.

mod callgrind;
mod clients;
mod lock_step;
mod profile;

use anyhow::Result;

use self::callgrind::Callgrind;
use self::lock_step::{Consumers, LockStep};
use self::profile::Counts;
use crate::application::{Application, FAN_OUT, PLAIN, REPLICATED};
use crate::bench::Bench;
use crate::cell::{Cell, OTTLA};
use crate::first_record;
use crate::report::Target;

/// Enough Produce requests for each partition to hold the last five batches of every producer.
const WARM_UP_STEPS: usize = 200;
const SHORT_STEPS: usize = 48;
/// The steps that the long run has in addition.
const FURTHER_STEPS: usize = 288;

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

const SHAPES: [Shape; 3] = [
    Shape { application: PLAIN, width: 12, wide: Some(48), instructions: Target::OfBaseline(0.35) },
    Shape { application: FAN_OUT, width: 12, wide: None, instructions: Target::None },
    Shape { application: REPLICATED, width: 3, wide: None, instructions: Target::OfBaseline(0.5) },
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
    let topic = first_record::new_topic(&mut cluster, application.partitions, &[])?;
    let mut load = LockStep::connect(&cluster, &topic, application)?;
    load.run(WARM_UP_STEPS, width, Consumers::Waiting)?;
    callgrind.instrument()?;
    let (short_steps, further_steps) =
        (bench.options.amount(SHORT_STEPS), bench.options.amount(FURTHER_STEPS));
    let mut run = |steps, width, consumers| load.run(steps, width, consumers).and_then(|()| callgrind.dump());
    // Valgrind translates all code again, which is slow enough for timers to expire.
    run(short_steps / 4, width, Consumers::Waiting)?;
    let short = run(short_steps, width, Consumers::Waiting)?.counts;
    let long = run(short_steps + further_steps, width, Consumers::Waiting)?;
    for file in long.keep(bench)? {
        eprintln!("  profile of {} records: {}", (short_steps + further_steps) * width, file.display());
    }
    let Counts { instructions, system_calls, allocations } = (long.counts - short).per(further_steps * width);
    bench.note("instructions", "per record", shape.instructions, instructions);
    bench.note("system calls", "per record", Target::None, system_calls);
    bench.note("allocations", "per record", Target::None, allocations.unwrap_or(f64::NAN));
    if allocations.is_none() {
        eprintln!("  allocations are missing, because {} has no symbols", bench.ottla.display());
    }

    let Some(wide) = shape.wide.filter(|_| allocations.is_some()) else { return Ok(()) };
    // Reused buffers grow during the first wide requests.
    run(short_steps / 4, wide, Consumers::Waiting)?;
    let both = run(short_steps, wide, Consumers::Waiting)?.counts - short;
    let narrow = run(short_steps, width, Consumers::Paused)?.counts;
    let produce = run(short_steps, wide, Consumers::Paused)?.counts - narrow;
    for (api, counts) in [("Produce", produce), ("Fetch", both - produce)] {
        let allocations = counts.per(short_steps * (wide - width)).allocations.unwrap_or(f64::NAN);
        bench.note(&format!("{api} allocations"), "per further partition", Target::Value(0.1), allocations);
    }
    Ok(())
}
