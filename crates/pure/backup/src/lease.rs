//! The object that a broker rewrites while it uses a store: `<prefix>_lease-<cluster id>.<marker id>.<broker id>`.
//!
//! A copy of the nodes and a copy of the store both have the marker. The first finds leases that its metadata does not
//! explain, and the second lacks leases that the metadata records.

use bytes::BufMut;
use ottla_metadata::MetadataImage;
use ottla_model::{BrokerEpoch, NodeId, Offset, Uuid};
use ottla_protocol::Decoder;

use crate::authorship::Authorship;
use crate::heartbeat::Heartbeat;
use crate::keys::escape;
use crate::object::{Content, ObjectError};

/// The content of a lease.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Lease {
    /// The incarnation id of the writer, or zero if an operator has released the lease.
    pub process: Uuid,
    /// The offset of the writer's metadata.
    pub offset: Offset,
    /// The broker's last receipt for a lease in that metadata.
    pub receipt: Option<(Offset, Uuid)>,
    /// The value of `remote.storage.owner.diverged` there.
    pub diverged: Option<Offset>,
    pub next_producer_id: i64,
    /// The epoch and the incarnation id of the last registration of any broker there.
    pub registration: (BrokerEpoch, Uuid),
    pub beat: Heartbeat,
}

impl Lease {
    /// Returns the start of the keys of all leases.
    pub fn root(prefix: &str) -> String {
        format!("{prefix}_lease-")
    }

    pub fn key(prefix: &str, cluster_id: &str, marker: Uuid, broker: NodeId) -> String {
        format!("{}{}.{marker}.{broker}", Self::root(prefix), escape(cluster_id))
    }

    /// Returns the lease of a broker's process, or `None` if another process has registered since.
    pub fn new(image: &MetadataImage, broker: NodeId, process: Uuid, beat: Heartbeat) -> Option<Self> {
        let is_registered = image.cluster.broker(broker).is_some_and(|it| it.incarnation == process);
        is_registered.then(|| Self { process, beat, ..Self::released(image, broker) })
    }

    /// Returns a lease that the broker may take at once.
    pub fn released(image: &MetadataImage, broker: NodeId) -> Self {
        Self {
            process: Uuid::ZERO,
            offset: image.provenance.offset,
            receipt: image.configs.receipts(broker).last_lease(),
            diverged: image.configs.store_owner().diverged,
            next_producer_id: image.producer_ids.next_producer_id,
            registration: last_registration(image, Offset::MAX),
            beat: Heartbeat::STOPPED,
        }
    }

    /// Returns the relation of a broker's lease to the cluster that has `image`, which must be current. It is
    /// [`Authorship::Own`], [`Authorship::Diverged`] or [`Authorship::KnownDiverged`].
    pub fn authorship(&self, broker: NodeId, image: &MetadataImage) -> Authorship {
        let (registered, diverged) = (image.cluster.broker(broker), image.configs.store_owner().diverged);
        let is_replaced = registered.is_none_or(|it| it.incarnation != self.process);
        let lacks_receipt = |(offset, id)| image.configs.receipts(broker).has(offset, id) == Some(false);
        let was_found =
            is_replaced && diverged.is_some_and(|first| self.offset >= first) && self.diverged != diverged;
        let known = last_registration(image, self.offset);
        let lacks_registration = known.0 >= self.registration.0 && known != self.registration;
        if was_found || self.receipt.is_some_and(lacks_receipt) {
            Authorship::KnownDiverged
        } else if lacks_registration || self.offset > image.provenance.offset {
            Authorship::Diverged
        } else {
            Authorship::Own
        }
    }
}

/// Returns the last of the registrations in `image` up to `offset`. A broker's epoch is the offset of its registration.
fn last_registration(image: &MetadataImage, offset: Offset) -> (BrokerEpoch, Uuid) {
    let registrations = image.cluster.brokers().filter(|it| it.epoch.0 <= offset.0);
    registrations.map(|it| (it.epoch, it.incarnation)).max().unwrap_or((BrokerEpoch::NONE, Uuid::ZERO))
}

impl Content for Lease {
    const KIND: i16 = 6;

    fn write(&self, out: &mut Vec<u8>) {
        let (receipt_offset, receipt) = self.receipt.unwrap_or((Offset::NONE, Uuid::ZERO));
        out.put_slice(&self.process.0);
        out.put_i64(self.offset.0);
        out.put_i64(receipt_offset.0);
        out.put_slice(&receipt.0);
        out.put_i64(self.diverged.unwrap_or(Offset::NONE).0);
        out.put_i64(self.next_producer_id);
        out.put_i64(self.registration.0.0);
        out.put_slice(&self.registration.1.0);
        self.beat.write(out);
    }

    fn read(d: &mut Decoder) -> Result<Self, ObjectError> {
        Ok(Self {
            process: Uuid(d.array()?),
            offset: Offset(d.i64()?),
            receipt: Some((Offset(d.i64()?), Uuid(d.array()?))).filter(|(_, id)| !id.is_zero()),
            diverged: Some(Offset(d.i64()?)).filter(|offset| *offset >= Offset::ZERO),
            next_producer_id: d.i64()?,
            registration: (BrokerEpoch(d.i64()?), Uuid(d.array()?)),
            beat: Heartbeat::read(d)?,
        })
    }
}
