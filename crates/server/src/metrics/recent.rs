//! The recent growth of counters, for the series that Apache Kafka reports as rates or averages.

use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

/// A rate covers at least this time once the node has run for that long, however many scrapers there are.
const WINDOW_MIN: Duration = Duration::from_secs(10);

/// Earlier values of `N` counters.
pub struct Recent<const N: usize> {
    /// The older and the newer sample.
    samples: Mutex<[(Instant, [f64; N]); 2]>,
}

impl<const N: usize> Recent<N> {
    pub fn new(values: [f64; N]) -> Self {
        Self { samples: Mutex::new([(Instant::now(), values); 2]) }
    }

    /// Returns the growth of each counter per second since an earlier call.
    pub fn rates(&self, values: [f64; N]) -> [f64; N] {
        let (mut samples, now) = (self.samples.lock(), Instant::now());
        if now - samples[1].0 >= WINDOW_MIN {
            *samples = [samples[1], (now, values)];
        }
        let (since, earlier) = samples[0];
        let seconds = (now - since).as_secs_f64().max(0.001);
        std::array::from_fn(|at| (values[at] - earlier[at]).max(0.0) / seconds)
    }
}
