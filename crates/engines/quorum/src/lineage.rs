//! Checks that a leader's log continues this replica's, before the replica takes anything from it.
//!
//! Raft compares only epochs and offsets. A majority of voters with empty disks uses the same ones again, for the
//! records of a new cluster. So the first fetch from each leader requests a batch that this replica already has.

use ottla_commit_log::Log;
use ottla_model::{LeaderEpoch, Offset};
use ottla_raft::{Content, LogPosition, Outgoing, Request, RequestId, ResponseBody};
use ottla_record::BatchHeader;

use crate::reply::Reply;

/// The epochs that the recovery of a lost quorum skips. They leave room for the elections of the lost voters, and show
/// the other replicas that an operator has ordered the loss of their last records.
pub const EPOCHS_SKIPPED: i32 = 1000;

/// The offset of a record that a leader should have, and does not.
#[derive(Debug, thiserror::Error)]
#[error(
    "the quorum's leader lacks this node's committed metadata at offset {0}, as when most voters have lost their \
     disks. The log has not been changed. Do not delete it: it may be the last copy. See docs/operations/lost-quorum.md"
)]
pub struct OtherLineage(pub Offset);

/// The comparison with the current leader.
#[derive(Debug, Default)]
pub(crate) struct Lineage {
    /// The records below it are known to have been committed, also before the last restart.
    pub committed: Offset,
    /// The epoch whose leader has returned one of this replica's batches, at or after the last committed one.
    confirmed: Option<LeaderEpoch>,
    /// The fetch that waits for the comparison, and the batches that are left to request, the next one last.
    round: Option<(LeaderEpoch, LogPosition)>,
    samples: Vec<BatchHeader>,
    in_flight: Vec<(RequestId, LeaderEpoch, BatchHeader)>,
}

impl Lineage {
    pub fn is_confirmed(&self, epoch: LeaderEpoch) -> bool {
        self.confirmed == Some(epoch)
    }

    /// Turns a fetch into the request for a batch of `log`, unless the leader has been compared.
    pub fn redirect(&mut self, outgoing: &mut Outgoing, log: &Log) {
        let Request::Fetch(fetch) = &mut outgoing.request else { return };
        if self.is_confirmed(fetch.epoch) {
            return;
        } else if self.round.replace((fetch.epoch, fetch.position)) != self.round {
            let header_before = |end: Offset| {
                BatchHeader::parse(&log.read_bytes(end + -1, log.log_end_offset(), 1).ok()?).ok()
            };
            self.samples =
                [self.committed, fetch.position.offset].into_iter().filter_map(header_before).collect();
            self.samples.dedup();
        }
        if let Some(own) = self.samples.last() {
            fetch.position = LogPosition { epoch: own.leader_epoch, offset: own.base_offset };
            (fetch.wait_ms_max, fetch.bytes_max) = (0, own.size_bytes() as u32);
            self.in_flight.push((outgoing.id, fetch.epoch, *own));
        }
    }

    /// Compares the response to a redirected fetch, and empties it. `None` stands for a failed request.
    ///
    /// A leader before the `current` epoch is not compared, because it may lack what has been committed since.
    pub fn compare(
        &mut self,
        id: RequestId,
        current: LeaderEpoch,
        reply: Option<&mut Reply>,
        log: &Log,
    ) -> Result<(), OtherLineage> {
        let request = self.in_flight.extract_if(.., |(sent, ..)| *sent == id).next();
        let Some(Reply { response, records }) = reply else {
            // Another process may respond next, in the same epoch.
            (self.confirmed, self.round) = (None, None);
            return Ok(());
        };
        let (Some((_, epoch, own)), ResponseBody::Fetch(fetched)) = (request, &mut response.body) else {
            return Ok(());
        };
        let theirs = std::mem::replace(records, ottla_protocol::Records::EMPTY)
            .to_bytes()
            .and_then(|it| BatchHeader::parse(&it).ok());
        let is_deleted = matches!(
            std::mem::replace(&mut fetched.content, Content::Batches(Vec::new())),
            Content::Snapshot(_)
        );
        fetched.high_watermark = Offset::NONE;
        if !response.error.is_ok()
            || epoch != current
            || self.round.is_none_or(|(compared, _)| compared != epoch)
            || self.samples.pop_if(|it| *it == own).is_none()
        {
            return Ok(());
        }
        match theirs {
            Some(theirs) if theirs == own => self.confirmed = Some(epoch),
            Some(theirs) if theirs.leader_epoch == own.leader_epoch => {
                return Err(OtherLineage(own.base_offset));
            }
            _ if is_deleted => {}
            _ => self.check_removal(own.base_offset, epoch, log)?,
        }
        Ok(())
    }

    /// Fails unless the leader of `epoch` may make this replica give up its records from `offset` on.
    pub fn check_removal(&self, offset: Offset, epoch: LeaderEpoch, log: &Log) -> Result<(), OtherLineage> {
        if offset < self.committed && !follows_recovery(epoch, log) {
            Err(OtherLineage(offset))
        } else {
            Ok(())
        }
    }
}

/// Returns whether a quorum has been recovered between the last record of `log` and `epoch`.
pub(crate) fn follows_recovery(epoch: LeaderEpoch, log: &Log) -> bool {
    epoch.0 - log.latest_epoch().map_or(0, |it| it.epoch.0) >= EPOCHS_SKIPPED / 2
}
