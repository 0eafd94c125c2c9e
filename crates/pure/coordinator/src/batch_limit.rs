//! How many records fit into one batch of a coordinator's topic.

/// The header of a batch, and the framing of any compression codec.
const BATCH_OVERHEAD_BYTES: usize = 128;

/// The `max.message.bytes` of a coordinator's topic. The runtime rejects a larger batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BatchLimit(pub usize);

impl BatchLimit {
    pub const NONE: Self = Self(usize::MAX);

    /// Returns the sum of `Record::batch_bytes` up to which records may be combined, which is at most `preferred`.
    pub(crate) fn room(self, preferred: usize) -> usize {
        // Compression slightly enlarges data that it cannot compress.
        preferred.min((self.0 - self.0 / 64).saturating_sub(BATCH_OVERHEAD_BYTES))
    }

    /// Divides `items` into batches, in order. An item that exceeds the room by itself gets a batch of its own.
    pub(crate) fn split<T>(
        self,
        preferred: usize,
        items: Vec<T>,
        bytes_of: impl Fn(&T) -> usize,
    ) -> Vec<Vec<T>> {
        let (mut batches, mut used) = (Vec::<Vec<T>>::new(), 0);
        for item in items {
            let bytes = bytes_of(&item);
            used += bytes;
            match batches.last_mut() {
                Some(last) if used <= self.room(preferred) => last.push(item),
                _ => {
                    batches.push(vec![item]);
                    used = bytes;
                }
            }
        }
        batches
    }
}
