//! A log's use of the journal: which writes go there, what a commit makes durable, and what must precede a truncation.
//!
//! Replay writes by position, and takes a missing or empty file for damage. An entry is therefore safe only if the name
//! and the length of its segment are durable, and it is sufficient only if all bytes before it are.

use std::sync::{Arc, Weak};

use ottla_model::Offset;

use super::Log;
use super::sync::SyncKind;
use crate::error::StorageError;
use crate::journal::{Journal, LogIdentity, Outbox, Receipt, Target};

/// The state of a log that uses the journal, or has used it since it was loaded.
#[derive(Debug)]
pub(super) struct Journalling {
    journal: Arc<Journal>,
    /// The outbox and the token for new entries. `None` if the log no longer uses the journal.
    outbox: Option<(Arc<Outbox>, u32)>,
    identity: Arc<LogIdentity>,
    /// The segments that may have live entries, in order.
    targets: Vec<(Offset, Weak<Target>)>,
    /// The log end when the active file was last created, opened or shortened. Nothing is journalled until a later
    /// batch has been synced in that file.
    activated_at: Offset,
    /// Every write from this offset on has been queued for the journal.
    since: Offset,
    /// Every batch below it is synced or committed.
    durable: Offset,
}

impl Journalling {
    /// Records that the active file has been created or shortened, and that the log ends at `end`.
    pub(super) fn activate(&mut self, end: Offset) {
        (self.activated_at, self.since) = (end, end);
    }
}

impl Log {
    /// Copies small writes to `outbox` from now on, which must belong to the [journal](crate::LogDir::enable_journal)
    /// of the log's directory. The outbox reports their outcomes with `token`. A future log must not use the journal.
    pub fn use_journal(&mut self, outbox: Arc<Outbox>, token: u32) {
        let journal = self.dir.journal.get().expect("invariant: an outbox belongs to a journal").clone();
        let (name, end) = (self.partition().to_string(), self.log_end_offset());
        assert!(self.path.ends_with(&name), "{}: replay would not find this log", self.path.display());
        let state = self.journalling.get_or_insert_with(|| {
            Box::new(Journalling {
                identity: journal.new_identity(name, self.topic_id),
                journal,
                outbox: None,
                targets: Vec::new(),
                activated_at: end,
                since: end,
                durable: Offset::ZERO,
            })
        });
        if !state.outbox.as_ref().is_some_and(|known| Arc::ptr_eq(&known.0, &outbox) && known.1 == token) {
            // The outcomes of queued entries would be reported to the former owner.
            state.activate(end);
            state.outbox = Some((outbox, token));
        }
    }

    /// Stops copying writes to the journal. Earlier entries stay live.
    pub fn leave_journal(&mut self) {
        if let Some(state) = &mut self.journalling {
            state.outbox = None;
        }
    }

    pub(super) fn uses_journal(&self) -> bool {
        self.journalling.as_ref().is_some_and(|state| state.outbox.is_some())
    }

    /// Returns the offset below which every batch survives a power failure, in its segment or in the journal.
    /// `acks.durability=fsync` waits for it. Only a truncation lowers it.
    pub fn durable_offset(&self) -> Offset {
        self.journalling.as_ref().map_or(self.synced_offset, |state| state.durable.max(self.synced_offset))
    }

    /// Returns whether the log needs only a commit to be durable to its end. The outbox will then report its token.
    pub fn awaits_commit(&self) -> bool {
        self.journalling.as_ref().is_some_and(|state| self.synced_offset >= state.since)
            && self.durable_offset() < self.log_end_offset()
            && !self.is_offline()
    }

    /// Applies the outcomes of commits. Batches for which the journal had no room need a sync job afterwards. If the
    /// journal has failed, the log goes offline.
    pub fn complete_commit(&mut self) -> Result<(), StorageError> {
        self.or_offline(self.dir.check_journal())?;
        self.raise_durable_offset();
        Ok(())
    }

    pub(super) fn raise_durable_offset(&mut self) {
        let Some(state) = &mut self.journalling else { return };
        let (committed, dropped) = state.identity.outcomes();
        state.since = state.since.max(dropped);
        if self.synced_offset >= state.since {
            state.durable = state.durable.max(committed);
        }
        assert!(
            self.durable_offset() <= self.log_end_offset() || self.is_offline(),
            "{}: the durable offset is past the log end",
            self.partition()
        );
    }

    /// Queues the staged batches for the journal if it can make them durable. They have just been written.
    pub(super) fn journal_written(&mut self, bytes: u64) {
        let Some(state) = self.journalling.as_deref_mut() else { return };
        let is_safe =
            self.synced_offset > state.activated_at && self.names.are_synced() && self.own_name.are_synced();
        let Some((outbox, token)) = state.outbox.as_ref().filter(|_| state.journal.admits(bytes) && is_safe)
        else {
            state.since = self.next_offset;
            return;
        };
        let (base_offset, file) = (self.active.segment.base_offset, &self.active.segment.log);
        let known = state.targets.last().filter(|(base, _)| *base == base_offset);
        let target = known.and_then(|(_, target)| target.upgrade()).unwrap_or_else(|| {
            let target = Arc::new(Target { log: state.identity.clone(), base_offset, file: file.clone() });
            state.targets.retain(|(_, target)| target.strong_count() > 0);
            state.targets.push((base_offset, Arc::downgrade(&target)));
            target
        });
        let receipt = Receipt { target, end: self.next_offset, bytes: bytes as usize, token: *token };
        state.journal.queue(outbox, receipt, self.staged.position, &self.staged.batches);
    }

    /// Returns the base offset of the first segment with live entries. No file from there on may be replaced.
    pub(crate) fn first_journalled_segment(&self) -> Option<Offset> {
        let mut targets = self.journalling.as_ref()?.targets.iter();
        targets.find(|(_, target)| target.strong_count() > 0).map(|(base_offset, _)| *base_offset)
    }

    /// Returns the log's number in the journal if it has live entries.
    pub(crate) fn live_journal_number(&self) -> Option<u64> {
        self.first_journalled_segment().and(self.journalling.as_ref()).map(|state| state.identity.number)
    }

    /// Syncs the log and cancels its live entries. This must precede any change to bytes that have been written.
    pub(crate) fn void_journal_entries(&mut self) -> Result<(), StorageError> {
        let Some(journal) = self.journalling.as_ref().map(|state| state.journal.clone()) else {
            return Ok(());
        };
        if let Some(number) = self.live_journal_number() {
            // An offline log has no job, although it is not synced.
            let job = self.sync_job(SyncKind::Commit);
            self.check_online()?;
            job.map_or(Ok(()), |job| self.complete_sync(job.run()))?;
            journal.void(&[number])?;
        }
        // Retirement has synced the segments of the entries that are no longer live.
        self.synced_offset = self.durable_offset();
        let identity = journal.new_identity(self.partition().to_string(), self.topic_id);
        if let Some(state) = &mut self.journalling {
            (state.identity, state.targets, state.durable) = (identity, Vec::new(), Offset::ZERO);
        }
        Ok(())
    }
}
