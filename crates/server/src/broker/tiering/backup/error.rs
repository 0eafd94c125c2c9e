//! Why a part of the backup was not written.

use ottla_model::TopicPartition;
use ottla_protocol::EncodeError;
use ottla_store::StoreError;

use crate::broker::tiering::shared::TierError;

#[derive(Debug, thiserror::Error)]
pub enum BackupError {
    #[error(transparent)]
    Store(#[from] StoreError),
    #[error(transparent)]
    Tier(#[from] TierError),
    #[error("cannot encode a metadata record: {0}")]
    Encode(#[from] EncodeError),
    #[error("cannot read {0}: {1}")]
    Read(TopicPartition, String),
    #[error(
        "the store has the newer object {0}; if this persists, an earlier cluster had the same cluster id"
    )]
    Superseded(String),
    #[error(
        "the backup in {0} belongs to an earlier cluster with the same id, and is kept. If that cluster was lost, stop \
         this one and run `ottla restore`. Otherwise move that folder out of the store"
    )]
    Foreign(String),
    #[error(
        "the backup in {0} was written by a later state of this cluster, so the nodes have come back from an older \
         copy. Give them a copy of the store from the same time, or move that folder out of the store"
    )]
    Diverged(String),
    #[error(
        "no image in {0} can be read, so it is unknown whose backup it is ({1}). Move that folder out of the store"
    )]
    Unreadable(String, String),
}

impl BackupError {
    /// Returns whether this cluster must not write the backup, because it belongs to another cluster or copy, or cannot
    /// be read.
    pub fn is_clash(&self) -> bool {
        matches!(self, Self::Foreign(_) | Self::Diverged(_) | Self::Unreadable(..))
    }

    /// Returns whether a check has failed without learning whose backup it is.
    pub fn is_inconclusive(&self) -> bool {
        !matches!(self, Self::Foreign(_) | Self::Diverged(_))
    }
}
