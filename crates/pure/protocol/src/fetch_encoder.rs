//! Encodes a [`FetchResponse`] one partition at a time, so that a broker need not build the message first.
//!
//! The result has the same bytes as the encoded message.

use ottla_model::Uuid;

use crate::api::fetch::{FetchResponse, NodeEndpoint};
use crate::wire::WireStruct;
use crate::wire::encoder::OpenArray;
use crate::{EncodeError, Encoder, Message, Str};

/// A response without a top-level error. Its throttle time is 0.
pub struct FetchEncoder {
    e: Encoder,
    version: i16,
    topics: OpenArray,
    /// The partitions of the last topic, if there is one.
    partitions: Option<OpenArray>,
}

/// The fields of a [`PartitionData`](crate::api::fetch::PartitionData) that has records and nothing else to report.
#[derive(Clone, Copy, Debug)]
pub struct FetchedRecords<'a> {
    pub partition_index: i32,
    pub high_watermark: i64,
    pub last_stable_offset: i64,
    pub log_start_offset: i64,
    /// Whether the list of aborted transactions is empty. Otherwise it is null.
    pub is_read_committed: bool,
    /// The records in two parts.
    pub records: [&'a [u8]; 2],
}

impl FetchEncoder {
    /// Starts the body of a response in `e`.
    #[inline]
    pub fn new(mut e: Encoder, version: i16, session_id: i32) -> Self {
        e.set_flexible(FetchResponse::FLEXIBLE.contains(version));
        e.i32(0);
        if version >= 7 {
            e.i16(0);
            e.i32(session_id);
        }
        Self { topics: e.begin_array(), e, version, partitions: None }
    }

    /// Starts a topic, to which the following partitions belong. The version decides between name and id.
    #[inline]
    pub fn topic(&mut self, name: &Str, id: Uuid) -> Result<(), EncodeError> {
        self.end_topic()?;
        match self.version {
            ..=12 => self.e.field("Topic", name, self.version)?,
            _ => self.e.raw(&id.0),
        }
        self.topics.len += 1;
        self.partitions = Some(self.e.begin_array());
        Ok(())
    }

    /// Adds a partition: a [`PartitionData`](crate::api::fetch::PartitionData), or its tagged twin.
    pub fn partition(&mut self, data: &impl WireStruct) -> Result<(), EncodeError> {
        self.count_partition();
        self.e.field("Partitions", data, self.version)?;
        self.e.check_buffer()
    }

    /// Adds a partition and copies its records, which do not count against [`Encoder::limit_buffer`].
    #[inline]
    pub fn records(&mut self, fetched: FetchedRecords<'_>) -> Result<(), EncodeError> {
        self.count_partition();
        let (e, [first, second]) = (&mut self.e, fetched.records);
        e.partition_head(fetched.partition_index, [fetched.high_watermark, fetched.last_stable_offset]);
        if self.version >= 5 {
            e.i64(fetched.log_start_offset);
        }
        match fetched.is_read_committed {
            true => e.put_len(0)?,
            false => e.null_len(),
        }
        if self.version >= 11 {
            e.i32(-1);
        }
        e.put_len(first.len() + second.len())?;
        e.raw_beyond_limit(first);
        if !second.is_empty() {
            e.raw_beyond_limit(second);
        }
        e.no_tags();
        Ok(())
    }

    /// Ends the body. `node_endpoints` must be empty before version 16.
    #[inline]
    pub fn finish(mut self, node_endpoints: Vec<NodeEndpoint>) -> Result<Encoder, EncodeError> {
        self.end_topic()?;
        self.e.end_array(self.topics)?;
        if node_endpoints.is_empty() {
            self.e.no_tags();
        } else if self.version < 16 {
            return Err(EncodeError::absent("NodeEndpoints", self.version));
        } else {
            self.e.uvarint(1);
            self.e.tagged_field(0, "NodeEndpoints", &node_endpoints, self.version)?;
        }
        self.e.release_spare();
        Ok(self.e)
    }

    #[inline]
    fn count_partition(&mut self) {
        self.partitions.as_mut().expect("invariant: a topic precedes its partitions").len += 1;
    }

    #[inline]
    fn end_topic(&mut self) -> Result<(), EncodeError> {
        if let Some(partitions) = self.partitions.take() {
            self.e.end_array(partitions)?;
            self.e.no_tags();
        }
        Ok(())
    }
}
