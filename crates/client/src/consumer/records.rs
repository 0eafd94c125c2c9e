//! The result of a poll.

use crate::state::fetched::{RecordBatch, RecordRef, RecordRefs};

/// The records returned by one poll, in offset order within each partition.
#[derive(Clone, Debug, Default)]
pub struct Records {
    pub(super) batches: Vec<RecordBatch>,
}

impl Records {
    /// Returns the number of records.
    pub fn len(&self) -> usize {
        self.batches.iter().map(RecordBatch::len).sum()
    }

    /// Returns whether the poll returned no records.
    pub fn is_empty(&self) -> bool {
        self.batches.is_empty()
    }

    /// Returns the records grouped into batches, each from one partition. This is the cheapest way to process many
    /// records.
    pub fn batches(&self) -> &[RecordBatch] {
        &self.batches
    }

    /// Returns an iterator over all records. They borrow from `self`; use [`RecordRef::to_shared`] for an owned record.
    pub fn iter(&self) -> RecordsIter<'_> {
        RecordsIter { batches: self.batches.iter(), records: None }
    }
}

impl<'a> IntoIterator for &'a Records {
    type Item = RecordRef<'a>;
    type IntoIter = RecordsIter<'a>;

    fn into_iter(self) -> RecordsIter<'a> {
        self.iter()
    }
}

/// An iterator over [`Records`].
// Not a `flat_map`: its `next` is not inlined, so it would decode every field, including unused ones.
#[derive(Clone, Debug)]
pub struct RecordsIter<'a> {
    batches: std::slice::Iter<'a, RecordBatch>,
    records: Option<RecordRefs<'a>>,
}

impl<'a> Iterator for RecordsIter<'a> {
    type Item = RecordRef<'a>;

    #[inline(always)]
    fn next(&mut self) -> Option<RecordRef<'a>> {
        while self.records.as_ref().is_none_or(|records| records.len() == 0) {
            self.records = Some(self.batches.next()?.iter());
        }
        self.records.as_mut()?.next()
    }
}
