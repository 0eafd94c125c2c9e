//! The consumer's part in a consume-transform-produce loop: the offsets and the group identity for a transaction, and
//! the rewind after an abort.

use std::collections::BTreeMap;

use ottla_model::TopicPartition;

use super::shared::Shared;
use super::{Committed, Consumer, Rebalance};
use crate::error::{Error, Result};

/// A consumer's identity in its group, for [`Producer::send_offsets_to_transaction`]. The group coordinator uses it to
/// reject the offsets of a member that may have lost its partitions (KIP-447).
///
/// [`Producer::send_offsets_to_transaction`]: crate::Producer::send_offsets_to_transaction
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GroupMetadata {
    /// The `group.id`.
    pub group_id: String,
    /// The generation of the group, or the member epoch with `group.protocol=consumer`. It is -1 for a consumer that is
    /// not a member.
    pub generation: i32,
    /// The member id, which is empty for a consumer that is not a member.
    pub member_id: String,
    /// The `group.instance.id` of a static member.
    pub group_instance_id: Option<String>,
}

impl GroupMetadata {
    /// Creates the identity of a consumer that is not a member. The coordinator accepts its offsets in any generation,
    /// so only the `transactional.id` fences it. Brokers before Apache Kafka 2.5 accept no other identity.
    pub fn standalone(group_id: &str) -> Self {
        Self {
            group_id: group_id.to_owned(),
            generation: -1,
            member_id: String::new(),
            group_instance_id: None,
        }
    }
}

impl Consumer {
    /// Returns the consumer's current identity in its group. It changes with each rebalance.
    ///
    /// # Errors
    /// UNKNOWN_MEMBER_ID, which is [abortable](Error::is_abortable), if the consumer is subscribed but currently not a
    /// member. [`Error::Invalid`] if `group.id` is not set, or if automatic commits would bypass the transaction.
    pub fn group_metadata(&self) -> Result<GroupMetadata> {
        self.shared.group_metadata()
    }

    /// Returns the positions after all records returned so far, as [`Self::commit`] would commit them. Partitions whose
    /// position is not known yet are absent.
    pub fn positions(&self) -> BTreeMap<TopicPartition, Committed> {
        self.shared.consumed()
    }

    /// Rewinds all assigned partitions to the group's committed offsets, so that the records of an aborted transaction
    /// are read again. A partition without a committed offset returns to the first position that was consumed from.
    ///
    /// The offsets are fetched in the background, once no open transaction has any pending.
    pub fn seek_to_committed(&mut self) {
        self.shared.core.lock().positions.rewind();
        self.shared.drop_stale();
        self.shared.positions_changed();
    }
}

impl Rebalance<'_> {
    /// Returns the consumer's identity, for a listener that commits a transaction before its partitions are revoked.
    /// See [`Consumer::group_metadata`], also for the errors.
    pub fn group_metadata(&self) -> Result<GroupMetadata> {
        self.shared.group_metadata()
    }
}

impl Shared {
    fn group_metadata(&self) -> Result<GroupMetadata> {
        let (Some(group), None) = (&self.config.group, self.config.auto_commit_interval) else {
            return Err(Error::invalid(
                "committing offsets in a transaction requires a group.id and enable.auto.commit=false",
            ));
        };
        let identity = self.committer()?;
        if identity.generation < 0 {
            return Ok(GroupMetadata::standalone(&group.group_id));
        }
        Ok(GroupMetadata {
            group_id: group.group_id.to_string(),
            generation: identity.generation,
            member_id: identity.member_id.to_string(),
            group_instance_id: group.group_instance_id.as_ref().map(ToString::to_string),
        })
    }
}
