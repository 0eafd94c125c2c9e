//! The task that sends a transactional producer's requests to the transaction and group coordinators, and the state
//! that it shares with the application and the sender.
//!
//! The task runs on the client's thread, like the sender, and only the task ends a transaction. A transaction therefore
//! cannot end while the sender is between two awaits.

use std::pin::pin;
use std::sync::Arc;
use std::time::{Duration, Instant};

use ottla_model::{Backoff, ErrorCode, NodeId, ProducerEpoch, ProducerId};
use ottla_protocol::Str;
use parking_lot::Mutex;
use tokio::sync::Notify;

use super::Shared;
use crate::client::{CallOptions, Client, CoordinatorKey, Portable, Target, probe, random};
use crate::error::{Error, Result};
use crate::state::transaction::{ProducerIdAndEpoch, Protocol, Request, Transactions};

/// The first delay after CONCURRENT_TRANSACTIONS. The error usually lasts only until the markers of the previous
/// transaction are written, which takes far less than `retry.backoff.ms`.
const CONCURRENT_BACKOFF: Duration = Duration::from_millis(2);

/// The shared state of a producer with a `transactional.id`.
pub(super) struct Transactional {
    pub id: Str,
    /// Locked before [`Shared::outstanding`], and never while a partition's queue is locked.
    state: Mutex<Transactions>,
    /// Wakes the task.
    pub wake: Notify,
    /// Wakes the calls that wait for a result.
    pub settled: Notify,
    /// Held by the running transaction call.
    pub call: tokio::sync::Mutex<()>,
}

impl Transactional {
    pub fn new(id: Str, timeout_ms: i32) -> Self {
        let state = Mutex::new(Transactions::new(id.clone(), timeout_ms));
        Self { id, state, wake: Notify::new(), settled: Notify::new(), call: tokio::sync::Mutex::new(()) }
    }

    /// Reads or changes the state. Opens or shuts the gate for records accordingly, and wakes the waiting calls if
    /// their operation has completed.
    pub fn update<T>(&self, shared: &Shared, change: impl FnOnce(&mut Transactions) -> T) -> T {
        let mut state = self.state.lock();
        let was_busy = state.is_busy();
        let output = change(&mut state);
        shared.gate.set_transaction_open(state.is_open());
        let has_settled = was_busy && !state.is_busy();
        drop(state);
        if has_settled {
            self.settled.notify_waiters();
        }
        output
    }
}

/// Sends the requests of the state machine until the producer stops or has a fatal error.
pub(super) async fn run(shared: Arc<Shared>, client: Client) {
    let Some(transactional) = &shared.transactional else { return };
    let mut task = Task { shared: &shared, transactional, client, probed: None };
    let mut failures = 0;
    let mut waiting = None;
    loop {
        let mut drained = pin!(shared.drained.notified());
        drained.as_mut().enable();
        let (request, protocol, is_over) = transactional.update(&shared, |state| {
            // Read under the state's lock: once the gate is shut, no batch is added.
            let is_drained = shared.outstanding.lock().is_empty();
            (state.next_request(is_drained), state.protocol(), state.is_over())
        });
        let Some(request) = request else {
            if is_over {
                return;
            }
            (failures, waiting) = (0, None);
            tokio::select! {
                biased;
                () = transactional.wake.notified() => {}
                () = drained => {}
            }
            continue;
        };
        let result = task.exchange(&request, protocol).await;
        let delay = result.as_ref().err().and_then(|error| task.retry_delay(error, failures));
        let (id, failure) = (&transactional.id, result.as_ref().err());
        task.client.attempted(&mut waiting, format_args!("a request for transactional id {id}"), failure);
        let concerns_batches = result.is_err() || matches!(request, Request::AddPartitions(_));
        let is_rejected = result.as_ref().is_err_and(Error::is_authentication);
        transactional.update(&shared, |state| state.on_response(&request, result));
        if is_rejected {
            transactional.settled.notify_waiters();
        }
        if concerns_batches {
            shared.wake_now();
        }
        failures = delay.map_or(0, |_| failures + 1);
        if let Some(delay) = delay {
            task.client.sleep(delay).await;
        }
    }
}

struct Task<'a> {
    shared: &'a Shared,
    transactional: &'a Transactional,
    client: Client,
    /// The coordinator whose capabilities were read last, and when.
    probed: Option<(NodeId, Instant)>,
}

impl Task<'_> {
    /// Makes one attempt. Returns the new producer id and epoch if the response has them.
    async fn exchange(
        &mut self,
        request: &Request,
        protocol: Protocol,
    ) -> Result<Option<ProducerIdAndEpoch>> {
        let key = match request {
            Request::CommitOffsets(request) => CoordinatorKey::Group(request.group_id.clone()),
            _ => CoordinatorKey::Transaction(self.transactional.id.clone()),
        };
        let node = self.client.coordinator(&key).await?;
        let result = self.exchange_with(node, request, protocol).await;
        if let Err(error) = &result {
            use ErrorCode::{CoordinatorNotAvailable, NotCoordinator, RequestTimedOut};
            if matches!(error.code(), None | Some(NotCoordinator | CoordinatorNotAvailable | RequestTimedOut))
            {
                self.client.forget_coordinator(&key, node);
                self.probed = None;
            }
            tracing::debug!(id = %self.transactional.id, %node, %error, "a transaction request failed");
        }
        result
    }

    async fn exchange_with(
        &mut self,
        node: NodeId,
        request: &Request,
        protocol: Protocol,
    ) -> Result<Option<ProducerIdAndEpoch>> {
        let new_producer = |code, id: i64, epoch| {
            Error::check(code, None::<&str>)?;
            Ok((id >= 0).then_some((ProducerId(id), ProducerEpoch(epoch))))
        };
        match request {
            Request::InitProducerId(request) => {
                self.probe(node).await?;
                let response = self.send(node, request, protocol).await?;
                new_producer(response.error_code, response.producer_id, response.producer_epoch)
            }
            Request::End(request) => {
                self.probe(node).await?;
                let response = self.send(node, request, protocol).await?;
                new_producer(response.error_code, response.producer_id, response.producer_epoch)
            }
            Request::AddOffsets(request) => {
                let response = self.send(node, request, protocol).await?;
                Error::check(response.error_code, Some(&request.group_id)).map(|()| None)
            }
            Request::AddPartitions(request) => {
                let response = self.send(node, request, protocol).await?;
                let results = response.results_by_topic_v3_and_below.iter().flat_map(|topic| {
                    let partitions = topic.results_by_partition.iter();
                    partitions.map(|it| (&topic.name, it.partition_index, it.partition_error_code))
                });
                check_partitions(results).map(|()| None)
            }
            Request::CommitOffsets(request) => {
                let response = self.send(node, request, protocol).await?;
                let results = response.topics.iter().flat_map(|topic| {
                    topic.partitions.iter().map(|it| (&topic.name, it.partition_index, it.error_code))
                });
                check_partitions(results).map(|()| None)
            }
        }
    }

    async fn send<R: Portable>(&self, node: NodeId, request: &R, protocol: Protocol) -> Result<R::Response> {
        let options = CallOptions { version_max: Some(protocol.version_max(R::KEY)), ..Default::default() };
        self.client.request_with(Target::Node(node), request.clone(), options).await
    }

    /// Reads the coordinator's capabilities if it is new, or if they are older than `metadata.max.age.ms`. A connection
    /// learns the feature levels only when it is opened.
    async fn probe(&mut self, node: NodeId) -> Result<()> {
        let age_max = self.shared.settings.metadata_max_age;
        if self.probed.is_some_and(|(probed, at)| probed == node && at.elapsed() < age_max) {
            return Ok(());
        }
        let response = self.client.request(Target::Node(node), probe()).await?;
        Error::check(response.error_code, None::<&str>)?;
        self.transactional.update(self.shared, |state| state.set_capabilities((&response).into()));
        self.probed = Some((node, Instant::now()));
        Ok(())
    }

    /// Returns the delay before the next attempt, or `None` if no attempt follows.
    fn retry_delay(&self, error: &Error, failures: u32) -> Option<Duration> {
        let usual = self.client.retry_backoff().delay(failures, random());
        match error.code() {
            Some(ErrorCode::ConcurrentTransactions) => {
                Some(Backoff::new(CONCURRENT_BACKOFF, usual).delay(failures, random()))
            }
            _ => (error.is_retriable() || error.is_authentication()).then_some(usual),
        }
    }
}

/// Returns the error that decides a request for several partitions, given as topic, partition and error code. An error
/// that is not retriable takes precedence. OPERATION_NOT_ATTEMPTED only means that another partition has an error.
fn check_partitions<'a>(results: impl Iterator<Item = (&'a Str, i32, i16)>) -> Result<()> {
    let errors = results.filter(|(.., code)| *code != 0).filter_map(|(topic, partition, code)| {
        Error::check(code, Some(format!("{topic}-{partition}"))).err()
    });
    let rank = |error: &Error| (error.code() == Some(ErrorCode::OperationNotAttempted), error.is_retriable());
    errors.min_by_key(rank).map_or(Ok(()), Err)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn permanent_error_of_one_partition_decides_the_request() {
        use ErrorCode::*;
        let topic = Str::from("t");
        let decide = |codes: &[ErrorCode]| {
            let results = codes.iter().zip(0..).map(|(code, partition)| (&topic, partition, code.code()));
            check_partitions(results)
        };
        assert_eq!(decide(&[None, None]), Ok(()));
        let unknown = Error::broker(UnknownTopicOrPartition, Some("t-1"));
        assert_eq!(decide(&[OperationNotAttempted, UnknownTopicOrPartition]), Err(unknown));
        let denied = Error::broker(TopicAuthorizationFailed, Some("t-2"));
        assert_eq!(decide(&[None, UnknownTopicOrPartition, TopicAuthorizationFailed]), Err(denied));
    }
}
