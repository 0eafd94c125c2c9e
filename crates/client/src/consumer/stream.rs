//! A consumer as a stream of records.

use std::future::poll_fn;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use futures_core::Stream;
use tokio::task::coop::poll_proceed;

use super::shared::Shared;
use super::{Consumer, ConsumerRecord};
use crate::error::{Error, Result};

type NextPoll = Pin<Box<dyn Future<Output = (Box<Consumer>, Result<Option<ConsumerRecord>>)> + Send>>;

/// A [`Stream`] of individual records, created by [`Consumer::into_stream`]. Errors are yielded as items, and the
/// stream ends only after a [fatal](crate::Error::is_fatal) error.
///
/// The position advances as each record is yielded. An automatic commit includes a record only after the next one has
/// been requested, so an unprocessed record is read again after a restart. To commit at an exact point, use
/// [`Self::into_consumer`]. A stream that is not polled leaves its group after `max.poll.interval.ms`.
pub struct RecordStream {
    state: State,
    shared: Arc<Shared>,
    is_over: bool,
}

enum State {
    Idle(Box<Consumer>),
    Polling(NextPoll),
    /// A placeholder while `poll_record` switches between the other two states.
    Taken,
}

impl RecordStream {
    pub(super) fn new(consumer: Consumer) -> Self {
        Self { shared: Arc::clone(&consumer.shared), state: State::Idle(Box::new(consumer)), is_over: false }
    }

    /// Returns the next record or error, or `None` after a [fatal](crate::Error::is_fatal) error.
    ///
    /// # Cancel safety
    /// Dropping the future loses no records.
    pub async fn next(&mut self) -> Option<Result<ConsumerRecord>> {
        poll_fn(|context| Pin::new(&mut *self).poll_next(context)).await
    }

    /// Returns the consumer, positioned after the last record that the stream yielded. Waits for a rebalance callback
    /// in progress, but not for more records.
    pub async fn into_consumer(self) -> Consumer {
        match self.state {
            State::Idle(consumer) => *consumer,
            State::Polling(poll) => {
                self.shared.interrupt();
                let consumer = *poll.await.0;
                // Clear the flag, in case an error ended the poll before it was seen.
                self.shared.poll.is_interrupted();
                consumer
            }
            State::Taken => unreachable!("the stream is unusable after a panic during a poll"),
        }
    }

    fn poll_record(&mut self, cx: &mut Context<'_>) -> Poll<Result<ConsumerRecord>> {
        loop {
            let mut poll = match std::mem::replace(&mut self.state, State::Taken) {
                State::Polling(poll) => poll,
                State::Idle(mut consumer) => {
                    // Most records need no poll.
                    if let Some(taken) = consumer.take_record().transpose() {
                        self.state = State::Idle(consumer);
                        return Poll::Ready(taken);
                    }
                    Box::pin(async move {
                        let record = consumer.next_record().await;
                        (consumer, record)
                    })
                }
                State::Taken => unreachable!("the stream is unusable after a panic during a poll"),
            };
            let polled = poll.as_mut().poll(cx);
            if polled.is_pending() {
                self.state = State::Polling(poll);
            }
            let (consumer, record) = ready!(polled);
            self.state = State::Idle(consumer);
            if let Some(record) = record.transpose() {
                return Poll::Ready(record);
            }
        }
    }
}

impl std::fmt::Debug for RecordStream {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("RecordStream").field("client", &self.shared.client).finish_non_exhaustive()
    }
}

impl Stream for RecordStream {
    type Item = Result<ConsumerRecord>;

    fn poll_next(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        let stream = self.get_mut();
        if stream.is_over {
            return Poll::Ready(None);
        }
        // Cooperate with Tokio's scheduler, so that other tasks run even while records are always available.
        let budget = ready!(poll_proceed(cx));
        let next = ready!(stream.poll_record(cx));
        budget.made_progress();
        stream.is_over = next.as_ref().is_err_and(Error::is_fatal);
        Poll::Ready(Some(next))
    }
}
