//! One library's share consumers on a broker in this process, because only such a broker has a clock to move.

use std::time::Duration;

use anyhow::{Result, ensure};
use ottla_client::Acknowledgement::Release;
use ottla_client::blocking::block_on;
use ottla_client::{Client, Target};
use ottla_protocol::api::describe_delivery::DescribeDeliveryRequest;
use ottla_testing::TestBroker;

use super::{SCHEDULED, configure_topic, first_deliveries, schedule};
use crate::share_groups::PROPERTIES;
use crate::share_groups::consumer::{ShareClient, ShareConsumer};
use crate::share_groups::queue::Queue;
use crate::transactions::observer::{Observer, eventually};

const MINUTE: i64 = 60_000;
/// The timeouts that a step of the clock must not reach.
const TIMEOUTS: [&str; 4] = [
    "group.share.session.timeout.ms",
    "group.share.max.session.timeout.ms",
    "connections.max.idle.ms",
    "broker.session.timeout.ms",
];

struct Site {
    broker: TestBroker,
    observer: Observer,
    client: ShareClient,
}

pub fn run(client: fn(&str) -> Result<ShareClient>) -> Result<()> {
    let properties = PROPERTIES.lines().filter_map(|line| line.split_once('='));
    let properties = properties.chain(TIMEOUTS.map(|name| (name, "86400000")));
    let broker = block_on(
        properties.fold(TestBroker::builder(), |it, (name, value)| it.property(name, value)).start(),
    );
    let bootstrap = broker.bootstrap_servers();
    let site = Site { broker, observer: Observer::new(&bootstrap)?, client: client(&bootstrap)? };
    site.failures()?;
    site.schedules()
}

impl Site {
    fn advance(&self, minutes: u64) {
        block_on(self.broker.advance(Duration::from_secs(60 * minutes)));
    }

    /// Polls, and must get nothing, until the leader reports this many waiting records and this blockage.
    fn await_waiting(
        &self,
        queue: &Queue<'_>,
        consumer: &mut dyn ShareConsumer,
        expected: (i64, bool),
    ) -> Result<()> {
        let (client, mut early) = (Client::new(self.observer.config())?, Vec::new());
        let request =
            DescribeDeliveryRequest { group_id: Some(queue.name.into()), topics: vec![queue.name.into()] };
        eventually(|| {
            early.extend(consumer.poll(Duration::from_millis(400))?);
            let row = block_on(client.call_private(Target::Any, request.clone()))?
                .topics
                .remove(0)
                .partitions
                .remove(0);
            ensure!(
                !early.is_empty() || (row.waiting_records, row.is_blocked) == expected,
                "{row:?} is not {expected:?}"
            );
            Ok(())
        })?;
        ensure!(early.is_empty(), "{:?} is early", early[0]);
        Ok(())
    }

    /// One record fails by a release, an expired lock and the end of a session, and then becomes a dead letter.
    fn failures(&self) -> Result<()> {
        let queue = Queue::create(&self.observer, "retries", &[&[1]])?;
        queue.enable_dead_letters(&[1])?;
        queue.configure("share.redelivery.backoff.ms", "1200000")?;
        queue.configure("share.redelivery.backoff.max.ms", "3600000")?;
        queue.configure("share.delivery.count.limit", "4")?;
        let receive_after = |consumer: &mut dyn ShareConsumer, minutes: u64, count: i16| {
            for step in [minutes - 5, 5] {
                self.await_waiting(&queue, consumer, (1, false))?;
                self.advance(step);
            }
            consumer.receive(&[(0, count)])
        };
        queue.produce(0..1)?;
        let mut stalled = self.client.subscribe(queue.name, &[])?;
        stalled.receive(&[(0, 1)])?;
        stalled.acknowledge(&[Release])?;
        queue.produce(1..100_001)?;
        stalled.accept_all(&first_deliveries(1..100_001))?;
        receive_after(&mut *stalled, 20, 2)?;

        self.advance(1);
        let mut closing = self.client.subscribe(queue.name, &[])?;
        // Once the lock has expired, `stalled` must go. The Java client may still be fetching in the background.
        self.await_waiting(&queue, &mut *closing, (1, false))?;
        stalled.close()?;
        receive_after(&mut *closing, 40, 3)?;
        closing.close()?;

        let mut last = self.client.subscribe(queue.name, &[])?;
        receive_after(&mut *last, 60, 4)?;
        last.acknowledge(&[Release])?;
        queue.await_lag(&[0])?;
        ensure!(queue.dead_letters()?.len() == 1, "the dead letters are {:?}", queue.dead_letters());
        last.close()
    }

    /// One batch has three times. Then 20,000 separate times block the partition.
    fn schedules(&self) -> Result<()> {
        let queue = Queue::create(&self.observer, "scheduled", &[&[1]])?;
        configure_topic(&self.observer, queue.name, SCHEDULED)?;
        let mut consumer = self.client.subscribe(queue.name, &[])?;
        schedule(&queue, [30, 10, 20, 10].map(|minutes| self.broker.clock().now() + minutes * MINUTE))?;
        for (waiting, due) in [(4, &[1, 3][..]), (2, &[2]), (1, &[0])] {
            self.await_waiting(&queue, &mut *consumer, (waiting, false))?;
            self.advance(10);
            consumer.accept_all(&first_deliveries(due.iter().copied()))?;
        }

        let now = self.broker.clock().now();
        schedule(&queue, (0..20_000).map(|step| now + 10 * MINUTE + step * 100).chain([now]))?;
        self.await_waiting(&queue, &mut *consumer, (10_000, true))?;
        self.advance(45);
        consumer.accept_all(&first_deliveries(4..20_005))?;
        queue.await_lag(&[0])?;
        consumer.close()
    }
}
