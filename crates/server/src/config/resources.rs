//! Divides the machine among the parts of a node: the number of its threads and all of its memory budgets.
//!
//! Most memory is left to the page cache and to state that has no budget, such as metadata, offsets and producers. The
//! budgets are upper bounds, not allocations. `docs/limits.md` describes them for operators.

use ottla_metadata::broker_key;
use ottla_metadata::configs::Layers;
use ottla_runtime::threads::Placement;

use super::values::Values;

pub const MIB: u64 = 1 << 20;
/// The memory that a node assumes if it knows no limit, as in tests and in the simulator.
const DEFAULT_MEMORY_BYTES: u64 = 4096 * MIB;
/// Budgets are not reduced below those for this much memory.
const MEMORY_BYTES_MIN: u64 = 64 * MIB;

/// The configs that size the threads and the memory budgets.
#[derive(Clone, Copy, Debug)]
pub struct ResourceConfig {
    /// `memory.limit.bytes`. If it is not set, `ottla server` fills in the limit of the process.
    pub memory_bytes: Option<u64>,
    /// `queued.max.request.bytes`, if it is positive.
    pub frames_bytes: Option<u64>,
    /// `remote.storage.cache.bytes`
    pub remote_cache_bytes: Option<u64>,
    /// `num.request.threads`
    pub request_threads: Option<usize>,
    /// `test.move.connections`
    pub moves_connections: bool,
    /// `num.io.threads`: the most small, and the most large, offloaded requests that run at once.
    pub offloaded_threads: usize,
}

/// The memory that each part of a node may hold, in bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MemoryBudgets {
    /// Large request frames, from their first bytes until they have been handled.
    pub frames: u64,
    /// The decoded form of large requests, and their responses while they are built. Per kind of listener.
    pub decoded: u64,
    /// Responses that their clients have not read yet. Per kind of listener.
    pub responses: u64,
    /// The fetch sessions of consumers. Those of followers have a second budget of this size.
    pub fetch_sessions: u64,
    /// Unused receive buffers that are kept for reuse.
    pub receive_buffers: u64,
    /// Recently appended batches that are kept in memory.
    pub tail_cache: u64,
    /// The key maps of the log cleaner, unless `log.cleaner.dedupe.buffer.size` is set.
    pub cleaner: u64,
    /// Chunks and indexes of remote segments.
    pub remote_cache: u64,
}

impl ResourceConfig {
    pub(super) fn read(values: &Values<'_>) -> Self {
        Self {
            memory_bytes: values.positive(broker_key!("memory.limit.bytes")),
            frames_bytes: values.positive(broker_key!("queued.max.request.bytes")),
            remote_cache_bytes: values.positive(broker_key!("remote.storage.cache.bytes")),
            moves_connections: values.get(broker_key!("test.move.connections")),
            request_threads: values.get(broker_key!("num.request.threads")).map(|count| count as usize),
            offloaded_threads: values.get(broker_key!("num.io.threads")).max(1) as usize,
        }
    }

    /// Returns the number of threads that serve connections on a machine with this many processors, and how they share
    /// the connections.
    ///
    /// `num.network.threads` does not apply: these threads also do the work of Apache Kafka's I/O threads, and its
    /// usual value of 3 would leave most of a server idle.
    pub fn request_threads(&self, processors: usize) -> (usize, Placement) {
        match self.request_threads {
            exact if self.moves_connections => (exact.unwrap_or(processors.max(2)), Placement::Moving),
            Some(exact) => (exact, Placement::InTurn),
            None => (processors, Placement::ByLoad),
        }
    }

    /// Returns the memory that the budgets are derived from.
    pub fn memory_bytes(&self) -> u64 {
        self.memory_bytes.unwrap_or(DEFAULT_MEMORY_BYTES).max(MEMORY_BYTES_MIN)
    }

    /// Returns `log.cleaner.dedupe.buffer.size` if any of `layers` sets it, and otherwise the derived budget.
    pub fn cleaner_bytes(&self, layers: &Layers) -> u64 {
        layers
            .get_if_set(broker_key!("log.cleaner.dedupe.buffer.size"))
            .map_or(self.budgets().cleaner, |bytes| bytes.max(0) as u64)
    }

    /// Returns the limit for the transactional ids of the cluster. It is taken from the memory that the budgets leave.
    pub fn transactional_ids_bytes(&self) -> usize {
        usize::try_from(self.memory_bytes() / 8).unwrap_or(usize::MAX)
    }

    /// Returns the limit for each of five tables: the stored share-partitions of the cluster, those that a broker has
    /// loaded, the spans of their waiting records, their decoded batches, and the partitions of its share sessions. It
    /// is taken from the memory that the budgets leave.
    pub fn share_partitions_bytes(&self) -> usize {
        self.transactional_ids_bytes() / 2
    }

    /// Returns the limit for the consumer, share and streams groups of a broker. It is taken from the memory that the
    /// budgets leave.
    pub fn groups_bytes(&self) -> usize {
        self.transactional_ids_bytes()
    }

    /// Returns the unsynced data of all logs at which they are synced early, so that recovery takes about a second.
    ///
    /// Appends can stall while a large sync saturates the disk. Linux starts its own write-back at a tenth of the
    /// memory, so a burst that it would absorb is not disturbed.
    pub fn dirty_bytes_max(&self) -> u64 {
        (self.memory_bytes() / 10).clamp(1024 * MIB, 4096 * MIB)
    }

    pub fn budgets(&self) -> MemoryBudgets {
        let part = |divisor: u64, mib_max: u64| (self.memory_bytes() / divisor).min(mib_max * MIB);
        MemoryBudgets {
            frames: self.frames_bytes.unwrap_or(part(8, 256)),
            decoded: part(8, 1024),
            responses: part(8, 1024),
            fetch_sessions: part(16, 2048),
            receive_buffers: part(64, 1024),
            tail_cache: part(128, 1024),
            cleaner: part(8, 128),
            remote_cache: self.remote_cache_bytes.unwrap_or(part(32, 1024)),
        }
    }
}

impl MemoryBudgets {
    /// Returns the lines that a node logs at its start.
    pub fn summary(&self) -> [String; 2] {
        let [frames, decoded, responses, sessions] =
            [self.frames, self.decoded, self.responses, self.fetch_sessions].map(|bytes| bytes.div_ceil(MIB));
        let [buffers, tail, cleaner, remote] =
            [self.receive_buffers, self.tail_cache, self.cleaner, self.remote_cache]
                .map(|bytes| bytes.div_ceil(MIB));
        [
            format!(
                "request budgets in MiB: frames {frames}, decoded {decoded}, responses {responses}, \
                 fetch sessions {sessions}"
            ),
            format!(
                "other budgets in MiB: receive buffers {buffers}, tail cache {tail}, log cleaner {cleaner}, \
                 remote cache {remote}"
            ),
        ]
    }
}
