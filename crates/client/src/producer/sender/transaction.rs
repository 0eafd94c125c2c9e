//! The sender's part in transactions: it holds back batches until their partition is in the transaction, and fails
//! those of a transaction that cannot commit.

use std::sync::Arc;

use ottla_model::TopicPartition;

use super::{ProducerIdState, Sender};
use crate::producer::batch::Batch;
use crate::state::transaction::Batches;

impl Sender {
    /// Applies the state of the transaction to all active partitions. Does nothing without a `transactional.id`.
    pub(super) fn follow_transaction(&mut self) {
        let Some(transactional) = &self.shared.transactional else { return };
        // The application can begin a transaction at any moment, so all partitions are held while there is none.
        let mut waiting = Vec::new();
        let number = transactional.update(&self.shared, |state| state.number());
        for active in self
            .partitions
            .values_mut()
            .filter(|it| it.listed && (number.is_none() || it.transaction != number))
        {
            active.window.hold();
            if active.partition.queue.lock().batches() > 0 {
                waiting.push(active);
            }
        }
        let mut is_adding = false;
        let (batches, protocol) = transactional.update(&self.shared, |state| {
            for active in waiting {
                let partition =
                    TopicPartition::new(Arc::clone(&active.partition.topic), active.partition.index);
                if state.add_partition(partition) {
                    active.window.join(state.producer());
                    active.transaction = state.number();
                } else {
                    is_adding = true;
                }
            }
            (state.batches(), state.protocol())
        });
        self.producer = ProducerIdState::Transactional(protocol);
        if is_adding {
            transactional.wake.notify_one();
        }
        let (error, includes_sent) = match batches {
            Batches::Send => return,
            Batches::FailUnsent(error) => (error, false),
            Batches::FailAll(error) => (error, true),
        };
        let mut failed = Vec::new();
        for active in self.partitions.values_mut().filter(|active| active.listed) {
            failed.extend(active.window.expire(|_| includes_sent));
            failed.extend(std::iter::from_fn(|| active.partition.queue.lock().pop()).map(Batch::close));
        }
        for batch in failed {
            self.complete(batch, Err(error.clone()));
        }
    }
}
