//! The mapping of producer ids, and the other changes to the header of a mirrored batch.
//!
//! Both clusters count their producer ids from 0. Without the mapping, the first batch of a new local producer would be
//! acknowledged as a duplicate of a mirrored one, and not be stored.

use ottla_model::{LeaderEpoch, ProducerId};
use ottla_record::{Batch, HEADER_BYTES, crc};
use sha2::{Digest, Sha256};

/// No cluster allocates this many ids, so a mask with a higher bit keeps mirrored ids apart from local ones.
const MASK_MIN: i64 = 1 << 40;
/// The position in the header at which the checksummed bytes begin.
const CHECKSUMMED_FROM: usize = 21;
/// The size up to which computing a checksum again is cheaper than correcting it.
const RECOMPUTED_BYTES_MAX: usize = 4096;

/// The value with which the producer ids of one source are XORed. Mirroring back restores them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct IdMask(i64);

impl IdMask {
    /// The mask of a planted bug.
    pub const NONE: Self = Self(0);

    /// Returns `None` if the cluster ids are equal, or their hashes too similar.
    pub fn between(source_cluster_id: &str, local_cluster_id: &str) -> Option<Self> {
        Some(hash(source_cluster_id) ^ hash(local_cluster_id)).filter(|mask| *mask >= MASK_MIN).map(Self)
    }

    pub fn map(self, id: ProducerId) -> ProducerId {
        if id.0 < 0 { id } else { ProducerId(id.0 ^ self.0) }
    }

    /// Gives a verified batch the local epoch and producer id. Only its `header` changes, from which the log writes the
    /// first bytes.
    pub fn rewrite(self, batch: &mut Batch, epoch: LeaderEpoch) {
        let header = &mut batch.header;
        header.leader_epoch = epoch;
        if !header.has_producer_id() {
            return;
        }
        header.producer_id = self.map(header.producer_id);
        let ((old, body), new) = (batch.bytes.split_at(HEADER_BYTES), header.to_array());
        let (old, new) = (&old[CHECKSUMMED_FROM..], &new[CHECKSUMMED_FROM..]);
        header.crc = match body.len() {
            0..=RECOMPUTED_BYTES_MAX => crc::crc32c_of_both(new, body),
            body_bytes => crc::replace_head(header.crc, old, new, body_bytes),
        };
    }
}

fn hash(cluster_id: &str) -> i64 {
    let digest = Sha256::digest(cluster_id.as_bytes());
    (digest[..8].iter().fold(0, |first, byte| first << 8 | u64::from(*byte)) >> 1) as i64
}

#[cfg(test)]
mod tests {
    use ottla_model::{Millis, ProducerEpoch};
    use ottla_record::{BatchBuilder, StampedBatch};

    use super::*;

    fn mask(source: &str, local: &str) -> IdMask {
        IdMask::between(source, local).unwrap()
    }

    #[test]
    fn hash_is_the_start_of_sha256_without_its_last_bit() {
        assert_eq!(hash("abc") as u64, 0xba78_16bf_8f01_cfea >> 1);
    }

    #[test]
    fn ids_are_restored_by_any_route_back_and_equal_clusters_have_no_mask() {
        let at_b = mask("a", "b").map(ProducerId(7));
        assert!(at_b.0 >= MASK_MIN);
        assert_eq!(mask("b", "a").map(at_b), ProducerId(7));
        assert_eq!(mask("b", "c").map(at_b), mask("a", "c").map(ProducerId(7)));
        assert_eq!(mask("a", "b").map(ProducerId::NONE), ProducerId::NONE);
        assert_eq!(IdMask::between("a", "a"), None);
    }

    #[test]
    fn rewritten_batch_has_a_valid_checksum_at_any_size() {
        for (size, id) in [(1, 0), (RECOMPUTED_BYTES_MAX * 3, 5), (10, -1)] {
            let mut builder = BatchBuilder::default().producer(ProducerId(id), ProducerEpoch(0), 0);
            builder.append(Millis(1), None, Some(&vec![7; size]));
            let mut batch = Batch::parse(&builder.build()).unwrap();
            mask("a", "b").rewrite(&mut batch, LeaderEpoch(9));
            let stored = Batch::parse(&StampedBatch::from(batch).to_bytes()).unwrap();
            stored.verify_crc().unwrap();
            assert_eq!(stored.header.leader_epoch, LeaderEpoch(9));
            assert_eq!(stored.header.producer_id, mask("a", "b").map(ProducerId(id)));
        }
    }
}
