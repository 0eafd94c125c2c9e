//! A share group whose delivery state is known exactly.

use anyhow::{Context, Result};
use ottla_client::Acknowledgement::{Accept, Reject, Release};

use crate::share_groups::consumer::ShareClient;
use crate::share_groups::queue::Queue;
use crate::transactions::observer::Observer;

pub const TOPIC: &str = "probe";

/// A topic of five records, and a share group that exists only during [`DeliveryProbe::across`].
pub struct DeliveryProbe<'a> {
    observer: &'a Observer,
    queue: Queue<'a>,
}

impl<'a> DeliveryProbe<'a> {
    pub fn create(observer: &'a Observer, replicas: &[i32]) -> Result<DeliveryProbe<'a>> {
        let queue = Queue::create(observer, TOPIC, &[replicas])?;
        queue.produce(0..5)?;
        Ok(DeliveryProbe { observer, queue })
    }

    /// Checks that the lag, the completed records and the delivery counts of a new group survive `change`. The group's
    /// state is initialized before the change and deleted after it.
    pub fn across(&self, change: impl FnOnce() -> Result<()>) -> Result<()> {
        self.acknowledge_some().context("the probe before the change")?;
        change()?;
        self.accept_the_rest().context("the probe after the change")
    }

    fn acknowledge_some(&self) -> Result<()> {
        let mut consumer = ShareClient::ottla(self.observer.bootstrap()).subscribe(TOPIC, &[])?;
        consumer.receive(&[(0, 1), (1, 1), (2, 1), (3, 1), (4, 1)])?;
        consumer.acknowledge(&[Accept, Release, Accept, Reject, Release])?;
        consumer.close()?;
        self.queue.await_lag(&[2])
    }

    fn accept_the_rest(&self) -> Result<()> {
        self.queue.await_lag(&[2])?;
        let mut consumer = ShareClient::ottla(self.observer.bootstrap()).subscribe(TOPIC, &[])?;
        consumer.accept_all(&[(1, 2), (4, 2)])?;
        consumer.close()?;
        self.queue.await_lag(&[0])?;
        Ok(self.observer.admin.delete_group(TOPIC)?)
    }
}
