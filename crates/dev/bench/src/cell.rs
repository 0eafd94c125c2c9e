//! A benchmark cell: its name, its subjects and the function that measures it.

use anyhow::Result;

use crate::bench::Bench;
use crate::cluster::Cluster;
use crate::subject::Implementation::{self, Baseline, Kafka, Limit, Ottla, Peer};

pub const ALL: &[Implementation] = &[Kafka, Ottla, Baseline, Limit, Peer];
pub const BROKERS: &[Implementation] = &[Kafka, Ottla, Baseline, Peer];
/// For cells that need more control than a peer's start command gives.
pub const KAFKA_AND_OTTLA: &[Implementation] = &[Kafka, Ottla, Baseline];
pub const OTTLA: &[Implementation] = &[Ottla, Baseline];

/// The disk space that is enough for most cells.
const DISK_MIB: usize = 4 << 10;

pub struct Cell {
    pub name: String,
    pub subjects: Vec<Implementation>,
    /// The disk space that the cell needs at full scale.
    pub disk_mib: usize,
    pub measure: Measure,
}

type MeasureAlone = Box<dyn Fn(&Bench<'_>) -> Result<()>>;
type MeasureShared = Box<dyn Fn(&Bench<'_>, &mut Cluster) -> Result<()>>;

pub enum Measure {
    /// The cell starts its own nodes, and no others run.
    Alone(MeasureAlone),
    /// The cell receives this many running nodes. It deletes its topics or discards the nodes before it returns.
    Shared(usize, MeasureShared),
}

impl Cell {
    pub fn alone(
        name: &str,
        subjects: &[Implementation],
        measure: impl Fn(&Bench<'_>) -> Result<()> + 'static,
    ) -> Self {
        let measure = Measure::Alone(Box::new(measure));
        Self { name: name.to_owned(), subjects: subjects.to_vec(), disk_mib: DISK_MIB, measure }
    }

    /// Creates a cell for shared nodes. With several nodes, its name starts with `rf3-`, and it excludes the peer.
    pub fn shared(
        name: &str,
        subjects: &[Implementation],
        nodes: usize,
        measure: impl Fn(&Bench<'_>, &mut Cluster) -> Result<()> + 'static,
    ) -> Self {
        Self {
            name: if nodes == 1 { name.to_owned() } else { format!("rf{nodes}-{name}") },
            subjects: subjects.iter().copied().filter(|subject| nodes == 1 || *subject != Peer).collect(),
            disk_mib: DISK_MIB,
            measure: Measure::Shared(nodes, Box::new(measure)),
        }
    }
}
