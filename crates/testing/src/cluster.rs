//! A cluster of test brokers, each of which is both broker and controller.

use std::time::Duration;

use futures_util::future::try_join_all;
use ottla_server::storage::{self, InitialController, Quorum};

#[cfg(doc)]
use crate::TestClock;
use crate::broker::{TestBroker, TestBrokerBuilder};
use crate::ports::HeldPort;
use crate::security::Files;

/// The step by which time advances. It is well below the shortest timeout between nodes, which is two seconds.
const STEP: Duration = Duration::from_millis(250);

/// A cluster of [`TestBroker`]s, each of which is both broker and controller. Dropping it kills them all.
#[derive(Debug)]
pub struct TestCluster {
    /// The brokers, ordered by node id. Ids start at 1.
    pub brokers: Vec<TestBroker>,
}

impl TestCluster {
    /// Starts a cluster of three in-memory brokers. See [`Self::of`].
    pub async fn start() -> Self {
        Self::of(3, |_, broker| broker).await
    }

    /// Starts a cluster of `size` brokers and waits until each is ready and lists all others in its metadata.
    /// `configure` receives each node id and can customize that broker.
    ///
    /// Brokers with TLS or SASL need the same security options, and share their certificates and passwords.
    ///
    /// The default replication factor, also of the internal topics, is `size`, up to a maximum of 3.
    ///
    /// A killed broker is fenced when its session expires, unless `configure` sets `broker.fast.failover.enable`.
    ///
    /// # Panics
    /// Panics if a broker fails to start.
    pub async fn of(size: usize, configure: impl Fn(i32, TestBrokerBuilder) -> TestBrokerBuilder) -> Self {
        let cluster_id = storage::random_id().to_string();
        let held: Vec<_> = (0..size).map(|_| HeldPort::new()).collect();
        let controllers: Vec<_> = (1..)
            .zip(&held)
            .map(|(id, held)| InitialController {
                id: ottla_model::NodeId(id),
                host: "127.0.0.1".to_owned(),
                port: held.port,
                directory: storage::random_id(),
            })
            .collect();
        let bootstrap: Vec<_> = held.iter().map(|held| format!("127.0.0.1:{}", held.port)).collect();
        let (factor, files) = (size.min(3), Files::default());
        let starting: Vec<_> = (1..)
            .zip(&held)
            .map(|(id, held)| {
                let builder = TestBroker::builder()
                    .property("controller.quorum.bootstrap.servers", bootstrap.join(","))
                    // Stagger the election timeouts to avoid split votes.
                    .property("controller.quorum.election.timeout.ms", id * 10)
                    .property("controller.quorum.election.backoff.max.ms", 10)
                    // A test decides with the clock when a killed broker is fenced.
                    .property("broker.fast.failover.enable", false)
                    .property("offsets.topic.replication.factor", factor)
                    .property("transaction.state.log.replication.factor", factor)
                    .property("transaction.state.log.min.isr", factor / 2 + 1)
                    .property("default.replication.factor", factor)
                    .share(&files)
                    .member(id, held.port, &cluster_id, Quorum::Initial(controllers.clone()));
                configure(id, builder)
                    .begin()
                    .unwrap_or_else(|error| panic!("failed to start broker {id}: {error}"))
            })
            .collect();
        // Without the broker that has failed, the others could only time out.
        let started = try_join_all(starting.into_iter().map(|(broker, started)| started.finish(broker)))
            .await
            .unwrap_or_else(|error| panic!("failed to start a broker of the cluster: {error}"));
        let (brokers, views): (Vec<_>, Vec<_>) = started.into_iter().unzip();
        // A ready broker has replayed its own unfencing, so the newest image has that of every broker.
        if let Some(newest) = views.iter().map(|view| view.peek().provenance.offset).max() {
            for view in views {
                view.wait_for(newest).await;
            }
        }
        Self { brokers }
    }

    /// Returns the value for a client's `bootstrap.servers`, listing all brokers.
    pub fn bootstrap_servers(&self) -> String {
        let addresses: Vec<_> = self.brokers.iter().map(TestBroker::bootstrap_servers).collect();
        addresses.join(",")
    }

    /// Returns the broker with this node id.
    ///
    /// # Panics
    /// Panics if there is no such broker.
    pub fn broker(&mut self, node_id: i32) -> &mut TestBroker {
        let found = self.brokers.iter_mut().find(|broker| broker.node_id() == node_id);
        found.unwrap_or_else(|| panic!("the cluster has no broker with node id {node_id}"))
    }

    /// Advances the clocks and timers of all brokers together.
    ///
    /// Time advances in steps of 250 ms, between which the brokers exchange heartbeats, so running brokers are not
    /// fenced however large `time` is. Advancing by an hour takes seconds. To skip weeks, use [`TestClock::advance`].
    pub async fn advance(&self, time: Duration) {
        let mut left = time;
        while !left.is_zero() {
            let step = left.min(STEP);
            let advancing: Vec<_> = self.brokers.iter().map(|broker| broker.begin_to_advance(step)).collect();
            for advanced in advancing {
                // An error means that the broker has stopped.
                let _ = advanced.await;
            }
            left -= step;
        }
    }
}
