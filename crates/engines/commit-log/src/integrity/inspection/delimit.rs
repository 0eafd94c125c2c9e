//! Finds the end of a damaged range.
//!
//! A record's value can contain a valid batch, so a checksum does not prove that a batch begins at a position. The
//! batches from there on must also lead to a known boundary: an index entry, or the end of the file.

use std::collections::BTreeSet;

use ottla_model::Offset;
use ottla_record::BatchHeader;

use super::window::PAGE_BYTES;
use super::{Inspection, PLAUSIBLE_BYTES};
use crate::damage::{Damage, Flaw};
use crate::error::StorageError;
use crate::index::OffsetEntry;
use crate::scan::{BatchAt, parse_any};
use crate::segment::Boundary;

/// The base offset, the length, the leader epoch or a checksum, and the format.
const PREFIX_BYTES: usize = 17;
/// After this many unreadable pages in a row, the search tries only every so many.
const UNREADABLE_PAGES_MAX: u64 = 256;

impl Inspection {
    /// Returns the damaged range that begins after the last step.
    pub(super) fn delimit(&mut self, mut flaw: Flaw) -> Result<Damage, StorageError> {
        let limit = match self.known.last().filter(|known| known.bytes.start <= self.expected.size) {
            Some(known) => Boundary { position: known.bytes.start, offset: known.offsets.start },
            None => Boundary { position: self.expected.size, offset: self.expected.end },
        };
        let end = match self.declared_end(flaw, limit)? {
            Some(end) => end,
            None => self.search(limit)?.unwrap_or(limit),
        };
        if flaw == Flaw::Incomplete && (end.position < self.expected.size || self.is_rest_one_batch()?) {
            flaw = Flaw::Header;
        }
        Ok(Damage::new(flaw, self.at.position..end.position, self.at.offset..end.offset.max(self.at.offset)))
    }

    /// Returns the end that the header of the damaged batch declares, if the next batch confirms it.
    fn declared_end(&mut self, flaw: Flaw, limit: Boundary) -> Result<Option<Boundary>, StorageError> {
        let Ok((header, _)) = self.header_at(self.at.position)? else { return Ok(None) };
        let position = self.at.position + header.size_bytes() as u64;
        let offset = match flaw {
            Flaw::Epoch => return Ok(Some(Boundary { position, offset: header.next_offset() })),
            Flaw::Offsets => Offset(self.at.offset.0.saturating_add(i64::from(header.last_offset_delta) + 1)),
            _ => header.next_offset(),
        };
        let end = Boundary { position, offset };
        if position >= limit.position {
            return Ok(Some(end).filter(|end| *end == limit));
        }
        // In a compacted log, the next batch may be the one whose base offset is wrong.
        let is_dense =
            flaw != Flaw::Offsets || self.at.offset >= self.expected.gaps.compacted_end && !self.is_sparse;
        let follows =
            self.intact_at(position)?.is_ok_and(|(next, _)| next.base_offset == offset && self.fits(&next));
        Ok((follows && is_dense).then_some(end))
    }

    /// Returns the start of the first good batch between the last step and `limit`.
    fn search(&mut self, limit: Boundary) -> Result<Option<Boundary>, StorageError> {
        let mut entries = self.segment.index.entries().unwrap_or_default();
        entries.sort_unstable_by_key(|entry| entry.position);
        let (offsets, mut dead_ends) = (self.at.offset..limit.offset, BTreeSet::new());
        let may_begin = |prefix: &[u8]| {
            let base_offset = prefix.first_chunk().map(|bytes| Offset(i64::from_be_bytes(*bytes)));
            prefix[16] <= 2 && prefix[8..12] != [0; 4] && base_offset.is_some_and(|it| offsets.contains(&it))
        };
        let (mut position, mut unreadable_pages) = (self.at.position + 1, 0);
        while position < limit.position {
            let bytes = match self.window.get(position, PREFIX_BYTES)? {
                Ok(bytes) => bytes,
                Err(Flaw::Unreadable) => {
                    unreadable_pages += 1;
                    let pages =
                        if unreadable_pages > UNREADABLE_PAGES_MAX { UNREADABLE_PAGES_MAX } else { 1 };
                    position = (position / PAGE_BYTES + pages) * PAGE_BYTES;
                    continue;
                }
                Err(_) => break,
            };
            unreadable_pages = 0;
            let Some(distance) = bytes.windows(PREFIX_BYTES).position(may_begin) else {
                position += (bytes.len() - PREFIX_BYTES + 1) as u64;
                continue;
            };
            position += distance as u64;
            if let Ok((header, magic)) = self.header_at(position)?
                && header.next_offset() <= limit.offset
                && self.leads_to_boundary(position, limit, &entries, &mut dead_ends)?
                && self.has_confirmed_offsets(position, &header, limit, &entries)?
                && self.intact_at(position)?.is_ok()
            {
                let bytes = &self.window.buffered(position)[..header.size_bytes()];
                return Ok(Some(Boundary {
                    position,
                    offset: BatchAt { position, header, magic, bytes }.first_offset(),
                }));
            }
            position += 1;
        }
        Ok(None)
    }

    /// Returns whether the lengths of the batches from `start` on lead to a known boundary, or further than a record
    /// can reach. If not, adds the positions on the way to `dead_ends`.
    fn leads_to_boundary(
        &mut self,
        start: u64,
        limit: Boundary,
        entries: &[OffsetEntry],
        dead_ends: &mut BTreeSet<u64>,
    ) -> Result<bool, StorageError> {
        let (mut position, mut visited) = (start, Vec::new());
        while position < limit.position
            && !dead_ends.contains(&position)
            && let Ok((header, _)) = self.header_at(position)?
        {
            let is_far = position - start > PLAUSIBLE_BYTES as u64;
            let is_last_synced =
                header.next_offset() == self.expected.batch_end && self.expected.batch_end < limit.offset;
            if is_far || is_last_synced || is_indexed(entries, position, &header) {
                return Ok(true);
            }
            visited.push(position);
            position += header.size_bytes() as u64;
        }
        let is_reached = position == limit.position && start < position;
        if !is_reached {
            dead_ends.extend(visited.into_iter().skip(1));
        }
        Ok(is_reached)
    }

    /// Returns whether the index or the next batch confirms the offsets of a batch that has no good predecessor.
    fn has_confirmed_offsets(
        &mut self,
        position: u64,
        header: &BatchHeader,
        limit: Boundary,
        entries: &[OffsetEntry],
    ) -> Result<bool, StorageError> {
        let (end, offset) = (position + header.size_bytes() as u64, header.next_offset());
        let next = match end == limit.position {
            true => Some(limit.offset),
            false => self.header_at(end)?.ok().map(|(next, _)| next.base_offset),
        };
        let is_last_synced = offset == self.expected.batch_end && next.is_none_or(|next| next > offset);
        if next == Some(offset) || is_last_synced || is_indexed(entries, position, header) {
            return Ok(true);
        }
        // If two intact batches overlap and both have gaps around them, either may be the wrong one.
        let damaged = self.intact_at(self.at.position)?.ok().map(|(it, _)| it).filter(|it| self.fits(it));
        let overlaps = damaged.is_some_and(|it| {
            self.at.position + it.size_bytes() as u64 == position && header.base_offset < it.next_offset()
        });
        let may_have_gap =
            |next| self.is_sparse || next == Offset::MAX || self.expected.gaps.explains(&(offset..next));
        Ok(!overlaps && next.is_some_and(|next| next > offset && may_have_gap(next)))
    }

    /// Returns whether the rest of the segment has the checksum of its first header, whose length is then wrong.
    fn is_rest_one_batch(&mut self) -> Result<bool, StorageError> {
        let (position, len) = (self.at.position, (self.expected.size - self.at.position) as usize);
        let Ok(bytes) = self.window.get(position, len.min(PLAUSIBLE_BYTES))? else { return Ok(false) };
        Ok(parse_any(bytes)
            .is_some_and(|(header, magic)| BatchAt { position, header, magic, bytes }.crc_matches()))
    }
}

fn is_indexed(entries: &[OffsetEntry], position: u64, header: &BatchHeader) -> bool {
    let found = entries.binary_search_by_key(&position, |entry| entry.position.into());
    found.is_ok_and(|at| entries[at].offset == header.last_offset())
}
