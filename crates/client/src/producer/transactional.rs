//! The transaction methods of [`Producer`]. They poll the state machine; the task in [`super::coordinator`] does the
//! work, so that dropping a call interrupts nothing.

use std::collections::BTreeMap;
use std::pin::pin;
use std::sync::Arc;
use std::task::Poll;

use ottla_model::TopicPartition;
use ottla_protocol::api::txn_offset_commit::{
    TxnOffsetCommitRequest, TxnOffsetCommitRequestPartition, TxnOffsetCommitRequestTopic,
};
use ottla_record::control::TransactionResult;

use super::Producer;
use super::coordinator::Transactional;
use crate::consumer::{Committed, GroupMetadata, check_offset};
use crate::error::{Error, Result};
use crate::state::transaction::Transactions;

/// # Transactions
/// A producer with a `transactional.id` sends records only inside a transaction. Consumers with
/// `isolation.level=read_committed` see all records of a transaction or none.
///
/// The methods below wait for up to `max.block.ms`, and their errors say how to continue:
///
/// - [`Error::TimedOut`]: the operation continues in the background. Call the same method again. The same holds if its
///   future was dropped, and after [`Error::Authentication`].
/// - [`Error::Abortable`]: the transaction has failed. Call [`Self::abort_transaction`], and repeat its work.
/// - [`Error::Fatal`] and [`Error::Closed`]: the producer cannot be used any more, for example because another one has
///   the same `transactional.id`. A commit that fails in this way may or may not have taken effect.
/// - [`Error::Invalid`]: the call is not allowed now, and has changed nothing.
///
/// Clones of a producer share its transaction and may send concurrently. Their sends must have returned before the
/// transaction is ended, and only one of these methods can run at a time.
impl Producer {
    /// Gets a producer id and epoch for the `transactional.id`. Call it once, before the first transaction.
    ///
    /// This fences all earlier producers with the same id, and waits until their last transaction has ended. One that
    /// is still open is aborted.
    pub async fn init_transactions(&self) -> Result<()> {
        self.call("initializing transactions", Transactions::init).await
    }

    /// Begins a transaction, without sending a request. Its timeout starts with its first record or offset.
    pub fn begin_transaction(&self) -> Result<()> {
        self.transactional()?.update(&self.shared, Transactions::begin)
    }

    /// Adds a consumer group's offsets to the transaction, so that they are committed if and only if it commits.
    ///
    /// Each offset is that of the next record to be consumed; see [`Consumer::positions`](crate::Consumer::positions).
    /// If the group has rebalanced since `group` was obtained, the call fails with an abortable error. After a timeout,
    /// the transaction may also be committed or aborted: a commit waits for the offsets.
    pub async fn send_offsets_to_transaction(
        &self,
        offsets: &BTreeMap<TopicPartition, Committed>,
        group: &GroupMetadata,
    ) -> Result<()> {
        offsets.iter().try_for_each(|(partition, committed)| check_offset(partition, committed.offset))?;
        let mut request = (!offsets.is_empty()).then(|| offsets_request(offsets, group));
        self.call("sending offsets to the transaction", |state| state.send_offsets(&mut request)).await
    }

    /// Flushes the transaction's records and commits it. Fails with an abortable error if any record has failed, so the
    /// receipts need not be checked.
    ///
    /// After [`Error::TimedOut`] the outcome is unknown. The transaction cannot be aborted then: call this method
    /// again, or close the producer.
    pub async fn commit_transaction(&self) -> Result<()> {
        self.call("committing the transaction", |state| state.end(TransactionResult::Commit)).await
    }

    /// Aborts the transaction. Records that have not been sent yet are dropped, and their receipts fail. The call waits
    /// for the results of those in flight.
    pub async fn abort_transaction(&self) -> Result<()> {
        self.call("aborting the transaction", |state| state.end(TransactionResult::Abort)).await?;
        // The next flush does not report the failures of an aborted transaction.
        self.shared.failure.lock().take();
        Ok(())
    }

    /// Aborts an open transaction, or waits for its commit. Does nothing without a `transactional.id`.
    pub(super) async fn wind_down_transaction(&self) {
        if let Some(transactional) = &self.shared.transactional {
            self.wait(transactional, Transactions::wind_down).await;
        }
    }

    fn transactional(&self) -> Result<&Transactional> {
        if self.shared.is_closed() {
            return Err(Error::Closed);
        }
        self.shared
            .transactional
            .as_ref()
            .ok_or_else(|| Error::invalid("transactions require a transactional.id"))
    }

    /// Polls a call for up to `max.block.ms`. `what` describes it in the timeout error. An authentication failure ends
    /// the call like a timeout: its operation continues.
    async fn call(
        &self,
        what: &str,
        mut poll: impl FnMut(&mut Transactions) -> Poll<Result<()>>,
    ) -> Result<()> {
        let (transactional, client) = (self.transactional()?, &self.owner.client);
        // A result is reported once, so it must have only one waiter.
        let Ok(_only_call) = transactional.call.try_lock() else {
            return Err(Error::invalid(format!(
                "{what} is not allowed while another transaction call is running"
            )));
        };
        let after = self.shared.settings.max_block;
        // A failure from before this call may have been remedied since.
        transactional.update(&self.shared, Transactions::take_authentication_failure);
        let poll = |state: &mut Transactions| match poll(state) {
            Poll::Pending => {
                state.take_authentication_failure().map_or(Poll::Pending, |error| Poll::Ready(Err(error)))
            }
            ready => ready,
        };
        match client.timeout(after, self.wait(transactional, poll)).await {
            Some(result) => result,
            None if client.is_closed() => Err(Error::Closed),
            None => {
                let last = transactional.update(&self.shared, |state| state.last_failure().cloned());
                let last = last.or_else(|| client.metadata_failure()).map(Arc::new);
                Err(Error::TimedOut { what: what.into(), after, last })
            }
        }
    }

    /// Polls the state until `poll` is ready.
    async fn wait<T>(
        &self,
        transactional: &Transactional,
        mut poll: impl FnMut(&mut Transactions) -> Poll<T>,
    ) -> T {
        let shared = &self.shared;
        loop {
            let mut settled = pin!(transactional.settled.notified());
            settled.as_mut().enable();
            let (polled, is_open) = transactional.update(shared, |state| (poll(state), state.is_open()));
            if let Poll::Ready(output) = polled {
                return output;
            }
            if !is_open {
                // No more records are accepted, so the last ones need not linger.
                shared.outstanding.lock().flush();
                shared.wake_now();
            }
            transactional.wake.notify_one();
            settled.await;
        }
    }
}

/// Builds a request without the producer's identity.
fn offsets_request(
    offsets: &BTreeMap<TopicPartition, Committed>,
    group: &GroupMetadata,
) -> TxnOffsetCommitRequest {
    let mut topics = BTreeMap::<&str, Vec<_>>::new();
    for (TopicPartition { topic, partition }, committed) in offsets {
        topics.entry(topic).or_default().push(TxnOffsetCommitRequestPartition {
            partition_index: *partition,
            committed_offset: committed.offset.0,
            committed_leader_epoch: committed.leader_epoch.0,
            committed_metadata: Some((&committed.metadata).into()),
        });
    }
    let topic = |(name, partitions): (&str, _)| TxnOffsetCommitRequestTopic {
        name: name.into(),
        partitions,
        ..Default::default()
    };
    TxnOffsetCommitRequest {
        group_id: (&group.group_id).into(),
        generation_id_or_member_epoch: group.generation,
        member_id: (&group.member_id).into(),
        group_instance_id: group.group_instance_id.as_ref().map(Into::into),
        topics: topics.into_iter().map(topic).collect(),
        ..Default::default()
    }
}
