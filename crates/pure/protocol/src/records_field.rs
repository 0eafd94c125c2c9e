//! [`Records`]: the value of a field of type `records`. The codec treats the record batches as opaque bytes.

use bytes::Bytes;

/// Record batches that pass through the codec without being copied.
///
/// A decoder only produces `Bytes`, a slice of the received frame. The other variants exist for responses: batches
/// stored in several buffers, and a range of a file that the caller sends itself.
#[derive(Clone, Debug)]
pub enum Records {
    Bytes(Bytes),
    Chunks(Vec<Bytes>),
    /// `len` bytes that the caller identifies by `id`. Encoded as [`Segment::External`](crate::Segment::External).
    External {
        len: u32,
        id: u32,
    },
}

impl Records {
    pub const EMPTY: Self = Self::Bytes(Bytes::new());

    pub fn len(&self) -> usize {
        match self {
            Self::Bytes(bytes) => bytes.len(),
            Self::Chunks(chunks) => chunks.iter().map(Bytes::len).sum(),
            Self::External { len, .. } => *len as usize,
        }
    }

    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Returns the bytes as one buffer, copying only if they are in several. Returns `None` for external records.
    pub fn to_bytes(&self) -> Option<Bytes> {
        match self {
            Self::Bytes(bytes) => Some(bytes.clone()),
            Self::Chunks(chunks) => Some(chunks.concat().into()),
            Self::External { .. } => None,
        }
    }
}

impl Default for Records {
    fn default() -> Self {
        Self::EMPTY
    }
}

impl From<Bytes> for Records {
    fn from(bytes: Bytes) -> Self {
        Self::Bytes(bytes)
    }
}

/// Compares the bytes. External records are compared by length and id.
impl PartialEq for Records {
    fn eq(&self, other: &Self) -> bool {
        match (self, other) {
            (Self::External { len, id }, Self::External { len: other_len, id: other_id }) => {
                (len, id) == (other_len, other_id)
            }
            _ => match (self.to_bytes(), other.to_bytes()) {
                (Some(left), Some(right)) => left == right,
                _ => false,
            },
        }
    }
}
