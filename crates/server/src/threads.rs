//! The threads that serve connections and run replica fetchers, each with its pool of receive buffers.
//!
//! # Shared state on the produce and fetch paths
//!
//! The counts come from the source. A *pass* reads the partitions of a fetch, in a session usually only the changed
//! ones. A fetch that finds data makes one pass, and a long poll at least two. Taking and dropping a reference counts
//! as two writes.
//!
//! All threads write these:
//!
//! | state | kind | writes |
//! |---|---|---|
//! | budget of frames | atomic, reference count | 2 each per produce request above 128 KiB |
//! | budget of responses (`net::unsent`) | atomic | none below 64 KiB unsent; 2 for a fetch with more from memory |
//! | budget of the tail cache | atomic | 1 when a log's tail grows or is freed |
//! | `read_gate` | semaphore, whose release takes a mutex | 1 per pass of a consumer, while some thread is blocked |
//! | first thread's timer wheel | mutex | 1 timer per partition and `timeout.ms` while replicas are awaited |
//! | transaction verifier | weak reference count | 2 per transactional produce request |
//! | quota meters | 16 mutexes per kind of quota | 1 per quota that applies |
//! | replication throttle | mutex | 1 or 2 per throttled partition of a fetch |
//! | unsynced files (`FileCache`) | mutex | 1 at a file's first write after a sync |
//! | open files (`FileCache`) | mutex | 1 when a file is opened |
//! | limit on cold reads (`page_in`) | semaphore | 1 permit per 2 MiB that miss the page cache |
//!
//! Only the shards of one request or session write these:
//!
//! | state | kind | writes |
//! |---|---|---|
//! | a produce request's ticket | counter, reference count | 1 and 2 per partition; then 1 notification |
//! | the received frame | reference count | a few per batch |
//! | a session's changed partitions | mutex | 1 per write (follower) or partition (consumer); about 4 per fetch |
//! | another thread's run queue | mutex, `eventfd` | 1 per wake-up of a connection on that thread |
//! | mimalloc | per-thread heaps | 1 atomic operation for each block that another thread frees |
//!
//! The rest is not written, or not shared across shards:
//!
//! - The partition table, fetch sessions, metadata image, ACLs and quota limits are behind `arc-swap`, whose load
//!   writes only a slot of its thread. There is one load per produced topic for the table, one per fetch for the
//!   sessions, one per topic for ACLs, and one per quota.
//! - Each thread has its own socket events, timers and buffer pools. A pool writes to the shared limit only when it
//!   grows or is trimmed.
//! - The stop signal, the kinds of quota and the slow-disk flag are read a few times per request, and rarely change.
//! - Metrics take 3 atomic additions per request in the thread's own stripe. They also take 3 per batch and 2 per
//!   fetched partition, on the partition's own cache line.
//! - Each connection has its own copy of the principal, the client id and the listener's name.
//! - A batch takes its shard's queue mutex once, and a drain twice more. Only that shard's partitions contend. For a
//!   partition's handle, tail, waiters and file, only its own producers and consumers do.

use std::sync::Arc;
use std::time::Duration;

use ottla_runtime::threads::{Seat, Threads};
use ottla_transport::BufferPool;

use crate::config::MemoryBudgets;
use crate::counters::Usage;

/// A pooled buffer is freed when it has not been used for one or two of these intervals.
const TRIM_INTERVAL: Duration = Duration::from_secs(5);

/// A set of threads with their pools.
pub struct NetworkThreads {
    pub threads: Arc<Threads>,
    /// One for each thread, and a last one for the quorum's connections.
    pools: Vec<Arc<BufferPool>>,
}

impl NetworkThreads {
    /// Must be called inside a runtime.
    pub fn new(threads: Arc<Threads>, budgets: &MemoryBudgets) -> Arc<Self> {
        let pools = BufferPool::group(threads.count() + 1, budgets.receive_buffers as usize);
        let new = Arc::new(Self { threads, pools });
        let weak = Arc::downgrade(&new);
        tokio::spawn(async move {
            while weak.upgrade().inspect(|it| it.pools.iter().for_each(|pool| pool.trim())).is_some() {
                tokio::time::sleep(TRIM_INTERVAL).await;
            }
        });
        new
    }

    /// Returns the set for the quorum's connections, which stay on the current runtime.
    pub fn for_quorum(&self) -> Arc<Self> {
        Arc::new(Self { threads: Threads::current(), pools: self.pools[self.threads.count()..].to_vec() })
    }

    /// Returns the pool of the thread that runs a task.
    pub fn pool(&self, seat: &Seat) -> &Arc<BufferPool> {
        &self.pools[seat.thread()]
    }

    /// Returns the bytes in all pools, and their limit.
    pub fn pool_usage(&self) -> Usage {
        BufferPool::usage(&self.pools)
    }
}
