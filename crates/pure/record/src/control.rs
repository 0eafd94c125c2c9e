//! Control records: transaction markers and what the quorum writes about itself.
//!
//! The key is an i16 version (0) and an i16 type. Type 0 is an abort marker and 1 a commit marker, with the value
//! `i16 version = 0 | i32 coordinator epoch`. Other values are opaque here. A marker's batch is transactional, holds
//! one record, and has the id and epoch of the producer whose transaction it ends. Control records take up offsets, but
//! consumers do not return them to applications.

use bytes::Bytes;
use ottla_model::{Millis, ProducerEpoch, ProducerId};

use crate::builder::BatchBuilder;
pub use crate::control_type::ControlType;

/// How a transaction ended.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum TransactionResult {
    Abort,
    Commit,
}

/// A transaction marker.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub struct EndTxnMarker {
    pub result: TransactionResult,
    /// Epoch of the transaction coordinator that ordered it.
    pub coordinator_epoch: i32,
}

impl EndTxnMarker {
    /// Parses the key and value of a control record. Returns `None` if it is not a marker or is truncated.
    pub fn parse(key: &[u8], value: &[u8]) -> Option<Self> {
        let result = match ControlType::from_key(key)? {
            ControlType::Abort => TransactionResult::Abort,
            ControlType::Commit => TransactionResult::Commit,
            _ => return None,
        };
        let version = i16::from_be_bytes(*value.first_chunk::<2>()?);
        let epoch = value.get(2..)?.first_chunk::<4>()?;
        (version >= 0).then_some(Self { result, coordinator_epoch: i32::from_be_bytes(*epoch) })
    }

    /// The marker's batch at offset 0, to be stamped by the log.
    pub fn to_batch(self, producer_id: ProducerId, epoch: ProducerEpoch, timestamp: Millis) -> Bytes {
        let mut builder = BatchBuilder::default().producer(producer_id, epoch, -1).transactional().control();
        let control_type = match self.result {
            TransactionResult::Abort => ControlType::Abort,
            TransactionResult::Commit => ControlType::Commit,
        };
        let mut value = [0; 6];
        value[2..].copy_from_slice(&self.coordinator_epoch.to_be_bytes());
        builder.append_control(timestamp, control_type, &value);
        builder.build()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::batch::Batch;

    #[test]
    fn markers_round_trip() {
        let marker = EndTxnMarker { result: TransactionResult::Commit, coordinator_epoch: 7 };
        let batch = Batch::parse(&marker.to_batch(ProducerId(3), ProducerEpoch(2), Millis(5))).unwrap();
        batch.verify_crc().unwrap();
        assert!(batch.header.is_control() && batch.header.is_transactional());
        assert_eq!((batch.header.base_sequence, batch.bytes.len()), (-1, 78));
        let record = batch.records().unwrap().next().unwrap().unwrap();
        assert_eq!(EndTxnMarker::parse(&record.key.unwrap(), &record.value.unwrap()), Some(marker));
    }

    #[test]
    fn keys_of_other_types_and_versions() {
        for id in 0..9 {
            assert_eq!(
                ControlType::from_key(&ControlType::from_id(id).to_key()),
                Some(ControlType::from_id(id))
            );
        }
        assert_eq!(ControlType::from_key(&[0, 9, 0, 1]), Some(ControlType::Commit));
        assert_eq!(ControlType::from_key(&[0xff, 0xff, 0, 1]), None);
        assert_eq!(ControlType::from_key(&[0, 0, 0]), None);
        assert_eq!(EndTxnMarker::parse(&[0, 0, 0, 1], &[0, 0, 0]), None);
    }
}
