//! The end of an image's object, which describes its writer.

use bytes::BufMut;
use ottla_metadata::configs::ownership::StoreOwner;
use ottla_metadata::configs::{ConfigMap, Layers};
use ottla_metadata::{MetadataImage, topic_key};
use ottla_model::{NodeId, Offset, Uuid};
use ottla_protocol::Decoder;

use crate::object::{ObjectError, read_list, read_text, write_bytes};

/// The topic configs whose defaults decide which records a cluster deletes.
const RETENTION_CONFIGS: [&str; 3] = [
    topic_key!("cleanup.policy").name(),
    topic_key!("retention.bytes").name(),
    topic_key!("retention.ms").name(),
];

/// The writer of an image.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Origin {
    /// The id of the cluster's marker in the store.
    pub marker: Uuid,
    /// See [`StoreOwner::diverged`].
    pub diverged: Option<Offset>,
    /// The writer, and the id that it has recorded for this image. `None` if it could not reach the controller.
    pub receipt: Option<(NodeId, Uuid)>,
    /// The random id of the process of each registered broker.
    pub incarnations: Vec<(NodeId, Uuid)>,
    /// The values of `cleanup.policy`, `retention.bytes` and `retention.ms` that topics inherit on the writer.
    pub defaults: Vec<(String, String)>,
}

impl Origin {
    /// Describes a broker with the configs `layers`, without a receipt.
    pub fn of(image: &MetadataImage, layers: &Layers) -> Self {
        let StoreOwner { marker, diverged, .. } = image.configs.store_owner();
        let default =
            |name: &str| Some((name.to_owned(), layers.topic(&ConfigMap::new(), name)?.to_string()));
        Self {
            marker: marker.unwrap_or_default(),
            diverged,
            receipt: None,
            incarnations: image.cluster.brokers().map(|it| (it.id, it.incarnation)).collect(),
            defaults: RETENTION_CONFIGS.into_iter().filter_map(default).collect(),
        }
    }

    pub(crate) fn write(&self, out: &mut Vec<u8>) {
        out.put_slice(&self.marker.0);
        out.put_i64(self.diverged.map_or(-1, |offset| offset.0));
        let (writer, receipt) = self.receipt.unwrap_or((NodeId(-1), Uuid::ZERO));
        out.put_i32(writer.0);
        out.put_slice(&receipt.0);
        out.put_u32(self.incarnations.len() as u32);
        for (broker, incarnation) in &self.incarnations {
            out.put_i32(broker.0);
            out.put_slice(&incarnation.0);
        }
        out.put_u32(self.defaults.len() as u32);
        for (name, value) in &self.defaults {
            write_bytes(out, name.as_bytes());
            write_bytes(out, value.as_bytes());
        }
    }

    pub(crate) fn read(d: &mut Decoder) -> Result<Self, ObjectError> {
        Ok(Self {
            marker: Uuid(d.array()?),
            diverged: Some(Offset(d.i64()?)).filter(|offset| *offset >= Offset::ZERO),
            receipt: Some((NodeId(d.i32()?), Uuid(d.array()?))).filter(|(_, id)| !id.is_zero()),
            incarnations: read_list(d, |d| Ok((NodeId(d.i32()?), Uuid(d.array()?))))?,
            defaults: read_list(d, |d| Ok((read_text(d)?.to_string(), read_text(d)?.to_string())))?,
        })
    }
}
