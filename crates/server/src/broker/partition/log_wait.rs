//! Lets a request wait for a partition that this broker is about to lead.
//!
//! Clients see an image before the reconciler has created its logs. A client that writes as soon as Metadata names the
//! leader would get NOT_LEADER_OR_FOLLOWER from that leader, which simple clients do not retry.

use std::time::Duration;

use ottla_timers::Timer;
use tokio::time::{Instant, timeout_at};

use super::registry::{Partitions, TopicRef};

/// How long one request waits for all of its partitions.
const WAIT_MAX: Duration = Duration::from_secs(5);

/// The waits of one request.
pub struct LogWait<'a> {
    partitions: &'a Partitions,
    /// Set by the first wait.
    deadline: Option<Instant>,
}

impl<'a> LogWait<'a> {
    pub fn new(partitions: &'a Partitions) -> Self {
        Self { partitions, deadline: None }
    }

    /// Waits while the partition [is pending](Partitions::is_pending), or until the request's time is over.
    pub async fn ready(&mut self, topic: TopicRef<'_>, partition: i32) {
        loop {
            // Register before the check, so that a table published in between is not missed.
            let published = self.partitions.published.notified();
            if !self.partitions.is_pending(topic, partition) {
                return;
            }
            let now = Instant::now();
            let deadline = *self.deadline.get_or_insert(now + Timer::LogCreation.or(WAIT_MAX));
            if now >= deadline || Box::pin(timeout_at(deadline, published)).await.is_err() {
                return;
            }
        }
    }
}
