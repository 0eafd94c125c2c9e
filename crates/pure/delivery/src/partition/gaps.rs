//! The gaps in the leader's log that stop a delivery in key order until their archiving is stored.
//!
//! Each replica compacts and deletes on its own, so the next leader may still have a record that this one lacks. Unless
//! the stored state has that offset as archived, it would deliver the record after its successors. The key of a missing
//! record is not always known, so all later records wait.

use ottla_model::Offset;

/// The first offsets that were archived because the log lacks them, and that the share coordinator may not have.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct UnstoredGaps {
    /// The first one that no write has included yet.
    unwritten: Option<Offset>,
    /// The first one of the write in flight, or of a failed write, whose changes the next one repeats.
    writing: Option<Offset>,
}

impl UnstoredGaps {
    /// Returns the offset after which no record may be delivered.
    pub fn first(&self) -> Option<Offset> {
        self.unwritten.into_iter().chain(self.writing).min()
    }

    pub fn add(&mut self, offset: Offset) {
        self.unwritten = Some(self.unwritten.map_or(offset, |first| first.min(offset)));
    }

    pub fn write_started(&mut self) {
        *self = Self { unwritten: None, writing: self.first() };
    }

    pub fn write_succeeded(&mut self) {
        self.writing = None;
    }
}
