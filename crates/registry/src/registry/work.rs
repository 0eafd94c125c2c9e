//! Runs the work of requests on other threads, each within one budget.
//!
//! Work is first tried with a small budget, which nearly all requests fit. Only the others wait for the threads with a
//! full budget, so they delay no ordinary request. The work of a request that has ended stops at its next charge.

use std::sync::Arc;

use ottla_http::Party;
use ottla_schemas::Budget;
use ottla_schemas::limits::budget_for;

use crate::call::Offload;
use crate::error::ApiError;

/// The limits of the first attempt: about 0.1 s.
pub const QUICK_STEPS_MAX: u64 = 5_000_000;
const QUICK_BYTES_MAX: usize = 16 << 20;
/// The threads of each attempt. One user or address has at most one of them.
const THREADS: usize = 2;

/// The threads on which requests parse and compare schemas.
pub struct Work {
    quick: Offload,
    full: Offload,
    schema_bytes_max: usize,
}

/// Cancels a budget when the future of its request is dropped.
struct CancelOnDrop(Arc<Budget>);

impl Drop for CancelOnDrop {
    fn drop(&mut self) {
        self.0.cancel();
    }
}

/// Returns the budget of a first attempt.
pub fn quick_budget() -> Budget {
    Budget::new(QUICK_STEPS_MAX, QUICK_BYTES_MAX)
}

impl Work {
    /// Sizes the budgets for schemas of up to this size.
    pub fn new(schema_bytes_max: usize) -> Self {
        Self { quick: Offload::new(THREADS), full: Offload::new(THREADS), schema_bytes_max }
    }

    /// Runs `work`, and again with a full budget if it has used up the small one.
    pub async fn run<T: Send + 'static>(
        &self,
        party: &Party,
        work: impl Fn(&Budget) -> Result<T, ApiError> + Send + Sync + 'static,
    ) -> Result<T, ApiError> {
        let work = Arc::new(work);
        let attempt = async |threads: &Offload, budget: Budget| {
            let guard = CancelOnDrop(Arc::new(budget));
            let (work, budget) = (work.clone(), guard.0.clone());
            let result = threads.run(party, move || work(&budget)).await;
            (result, guard.0.failure())
        };
        match attempt(&self.quick, quick_budget()).await {
            (result, None) => result,
            (_, Some(_)) => attempt(&self.full, budget_for(self.schema_bytes_max)).await.0,
        }
    }
}
