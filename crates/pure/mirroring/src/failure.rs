//! Why a mirror partition waits for an operator.

use ottla_model::{Offset, Uuid};

/// The cause of a `FAILED` partition. Its log stays as it is.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Failure {
    #[error("{address} belongs to cluster {found}, but the mirror's source.cluster.id is {expected}")]
    OtherCluster { address: String, found: String, expected: String },
    #[error("the ids of the source cluster and of this one are too similar to keep their producer ids apart")]
    SimilarClusterIds,
    #[error("the topic was re-created in the source: its id is {found} instead of {expected}; {KEPT}")]
    Recreated { expected: Uuid, found: Uuid },
    #[error("the topic was re-created in the source with fewer partitions ({0}); {SHRUNK}")]
    Shrunk(i32),
    #[error("the source has diverged: its batch at offset {0} differs from the local one; {KEPT}")]
    Diverged(Offset),
    #[error(
        "the source has lost records: its log ends at offset {source_end}, and the local one at {end}; {KEPT}"
    )]
    Shorter { source_end: Offset, end: Offset },
    #[error(
        "the mirror was behind for longer than delete.retention.ms ({0} ms), so the source may have dropped \
         tombstones or transaction markers that were not copied; {KEPT}"
    )]
    Stale(i64),
    #[error("the source has message format {magic} at offset {offset}, and only format 2 can be mirrored")]
    OldFormat { magic: i8, offset: Offset },
}

const KEPT: &str = "the local records are kept until `ottla mirrors recover` or `ottla mirrors stop --force`";
const SHRUNK: &str = "partitions cannot be removed, so either keep the local records with `ottla mirrors stop \
    --force`, or delete the topic here with `ottla topics delete`, and the mirror copies it again";

impl Failure {
    /// Returns whether the comparison of the logs has found it. Only an equal last batch refutes that.
    pub fn is_divergence(&self) -> bool {
        matches!(self, Self::Diverged(_) | Self::Shorter { .. })
    }

    /// Returns whether it is more exact evidence than the divergence `earlier`.
    pub fn supersedes(&self, earlier: &Self) -> bool {
        matches!((self, earlier), (Self::Diverged(_), Self::Shorter { .. }))
    }

    /// Returns whether no response of the source can end it.
    pub fn is_final(&self) -> bool {
        matches!(self, Self::Stale(_) | Self::OldFormat { .. })
    }

    /// Returns whether it is evidence about the local records, which later leaders must know.
    pub fn is_stored(&self) -> bool {
        self.encode().is_some()
    }

    /// Returns the text to store, or `None` if the failure says nothing about the local records.
    pub(crate) fn encode(&self) -> Option<String> {
        match self {
            Self::Recreated { expected, found } => Some(format!("recreated:{expected}:{found}")),
            Self::Shrunk(count) => Some(format!("shrunk:{count}")),
            Self::Diverged(offset) => Some(format!("diverged:{offset}")),
            Self::Shorter { source_end, end } => Some(format!("shorter:{source_end}:{end}")),
            Self::Stale(retention_ms) => Some(format!("stale:{retention_ms}")),
            Self::OtherCluster { .. } | Self::SimilarClusterIds | Self::OldFormat { .. } => None,
        }
    }

    /// Reads a stored failure. One that cannot be read counts as a divergence.
    pub(crate) fn decode(text: &str) -> Self {
        let offset = |text: &str| text.parse().ok().map(Offset);
        let known = || match text.split(':').collect::<Vec<_>>()[..] {
            ["recreated", expected, found] => {
                Some(Self::Recreated { expected: expected.parse().ok()?, found: found.parse().ok()? })
            }
            ["shrunk", count] => count.parse().ok().map(Self::Shrunk),
            ["diverged", at] => offset(at).map(Self::Diverged),
            ["shorter", theirs, ours] => {
                Some(Self::Shorter { source_end: offset(theirs)?, end: offset(ours)? })
            }
            ["stale", retention_ms] => retention_ms.parse().ok().map(Self::Stale),
            _ => None,
        };
        known().unwrap_or(Self::Diverged(Offset::NONE))
    }
}
