//! The timers that a start waits for, on a clock that does not count the processor's time. The benchmark measures that.

use std::sync::Arc;
use std::time::Duration;

use ottla_model::Millis;
use ottla_runtime::clock::{self, Clock};
use ottla_runtime::random;
use tokio::time::Instant;

use crate::cluster::{Cluster, Voters};

/// The rounds of the scheduler per millisecond. They suffice for all work that waits for no timer.
const ROUNDS: usize = 1_000;

/// Follows the runtime's paused clock.
struct PausedClock(Millis, Instant);

impl Clock for PausedClock {
    fn now(&self) -> Millis {
        self.0 + self.1.elapsed().as_millis() as i64
    }
}

async fn time_to_start(nodes: usize, configs: &str) -> Duration {
    let began = Instant::now();
    clock::set_for_thread(Some(Arc::new(PausedClock(clock::now(), began))));
    random::set_for_thread(Some(1));
    // An idle runtime would skip to its next timer even if a socket has data.
    tokio::spawn(async {
        loop {
            for _ in 0..ROUNDS {
                tokio::task::yield_now().await;
            }
            tokio::time::advance(Duration::from_millis(1)).await;
        }
    });
    let _cluster = Cluster::start(nodes, Voters::Dynamic, configs).await;
    began.elapsed()
}

#[tokio::test(start_paused = true)]
async fn single_node_starts_without_waiting_for_a_timer() {
    assert_eq!(time_to_start(1, "").await, Duration::ZERO);
}

/// The timeouts are those of `TestCluster`.
#[tokio::test(start_paused = true)]
async fn three_nodes_wait_for_little_more_than_their_election() {
    let configs =
        "controller.quorum.election.timeout.ms={node}0\ncontroller.quorum.election.backoff.max.ms=10\n";
    let time = time_to_start(3, configs).await;
    assert!(time < Duration::from_millis(100), "{time:?}");
}
