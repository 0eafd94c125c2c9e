//! The controller mutation quota (KIP-599), as one request sees it. The caller owns the token bucket.

use ottla_model::ErrorCode;

use crate::Rejection;

/// The partitions that a request may create or delete, and those that it has. The default admits everything.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct MutationBudget {
    /// The bucket's balance before the request, or `None` if no topic is to be rejected.
    pub balance: Option<f64>,
    /// The partitions of the admitted topics. As in Apache Kafka, a request that only validates also uses them.
    pub used: u64,
    /// Whether a topic was rejected.
    pub is_exceeded: bool,
}

impl MutationBudget {
    /// Admits a topic unless the balance is negative. The balance may be negative afterwards, so that a topic with more
    /// partitions than the bucket holds can still be created.
    pub(crate) fn spend(&mut self, partitions: usize) -> Result<(), Rejection> {
        if self.balance.is_some_and(|balance| balance < self.used as f64) {
            self.is_exceeded = true;
            return Err(Rejection::of(ErrorCode::ThrottlingQuotaExceeded));
        }
        self.used += partitions as u64;
        Ok(())
    }
}
