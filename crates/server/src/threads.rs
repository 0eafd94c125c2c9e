//! The threads that serve connections and run replica fetchers, each with its pool of receive buffers.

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
