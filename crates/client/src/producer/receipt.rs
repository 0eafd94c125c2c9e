//! The delivery result of a record, as a future.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use crate::blocking::block_on;
use crate::error::Result;
use crate::record::RecordMetadata;
use crate::state::delivery::Delivery;

/// A future for the delivery result of one record, returned by [`Producer::send`](crate::Producer::send).
///
/// It resolves to the record's partition and offset, or to the error that prevented delivery:
/// [`TimedOut`](crate::Error::TimedOut) after `delivery.timeout.ms`, a broker's error, or
/// [`Closed`](crate::Error::Closed). Dropping a receipt does not cancel the send.
#[derive(Debug)]
pub struct Receipt {
    delivery: Arc<Delivery>,
    index: u32,
    /// The index of this receipt's waker in the delivery's waiter list.
    place: u32,
}

impl Receipt {
    pub(super) fn new(delivery: Arc<Delivery>, index: u32) -> Self {
        Self { delivery, index, place: 0 }
    }

    /// Blocks until the delivery result is known. Do not call this on an executor thread.
    pub fn wait(self) -> Result<RecordMetadata> {
        block_on(self)
    }
}

impl Future for Receipt {
    type Output = Result<RecordMetadata>;

    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        let Self { delivery, index, place } = self.get_mut();
        delivery.poll(*index, place, cx.waker())
    }
}
