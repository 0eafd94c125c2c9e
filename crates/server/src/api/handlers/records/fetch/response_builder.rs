//! Encodes a Fetch response while a pass reads the partitions. Records in a log's tail are copied straight into it.

use std::sync::Arc;

use ottla_model::Uuid;
use ottla_protocol::api::fetch::{AbortedTransaction, NodeEndpoint, PartitionData};
use ottla_protocol::wire::WireStruct;
use ottla_protocol::{EncodeError, EncodeErrorKind, Encoder, FetchEncoder, FetchedRecords, Str};

use crate::api::context::RequestContext;
use crate::api::handlers::shared::record_files::Files;
use crate::api::response::{ENTRY_BYTES, EncodedResponse, OverLimit, RESPONSE_BYTES_MAX, Rejected};
use crate::broker::fetch_session::TopicKey;
use crate::broker::partition::Read;

/// Records up to this size are copied into the response, which costs less than sending two more segments.
const COPIED_RECORDS_BYTES_MAX: usize = 4096;
/// The most room that is reserved for the partitions after the first.
const RESERVED_BYTES_MAX: usize = 64 << 10;

/// The response of one pass. It allocates nothing until it has a partition.
pub struct ResponseBuilder<'a> {
    context: &'a RequestContext,
    session_id: i32,
    /// The number of partitions that the pass reads.
    partitions_max: usize,
    encoder: Option<FetchEncoder>,
    /// The topic of the last partition.
    topic: Option<Arc<TopicKey>>,
    files: Files,
    /// The first error, after which the response cannot be sent.
    error: Option<EncodeError>,
}

impl<'a> ResponseBuilder<'a> {
    pub fn new(context: &'a RequestContext, session_id: i32) -> Self {
        let files = Files::default();
        Self { context, session_id, partitions_max: 0, encoder: None, topic: None, files, error: None }
    }

    /// Discards the partitions of the previous pass.
    #[inline]
    pub fn restart(&mut self, partitions_max: usize) {
        if !self.is_empty() {
            *self = Self::new(self.context, self.session_id);
        }
        self.partitions_max = partitions_max;
    }

    pub fn is_empty(&self) -> bool {
        self.topic.is_none()
    }

    /// Adds a partition that has records and nothing else to report.
    #[inline]
    pub fn add_records(&mut self, topic: &Arc<TopicKey>, fetched: FetchedRecords<'_>) {
        let bytes = fetched.records[0].len() + fetched.records[1].len();
        self.add_with(topic, bytes, |encoder| encoder.records(fetched));
    }

    /// Adds a [`PartitionData`], or its tagged twin.
    pub fn add(&mut self, topic: &Arc<TopicKey>, data: &impl WireStruct) {
        self.add_with(topic, 0, |encoder| encoder.partition(data));
    }

    /// Converts a read to its part of the response, which the caller adds if it has records.
    pub fn data(&mut self, partition_index: i32, read: Read) -> PartitionData {
        let aborted_transactions = read.aborted.map(|aborted| {
            let all = aborted.iter().map(|it| (it.producer_id.0, it.first_offset.0));
            all.map(|(producer_id, first_offset)| AbortedTransaction { producer_id, first_offset }).collect()
        });
        PartitionData {
            partition_index,
            high_watermark: read.offsets.high_watermark.0,
            last_stable_offset: read.offsets.last_stable.0,
            log_start_offset: read.offsets.log_start.0,
            aborted_transactions,
            records: Some(self.files.records(read.records)),
            ..Default::default()
        }
    }

    #[inline]
    fn add_with(
        &mut self,
        topic: &Arc<TopicKey>,
        copied_bytes: usize,
        add: impl FnOnce(&mut FetchEncoder) -> Result<(), EncodeError>,
    ) {
        if self.topic.as_ref() != Some(topic) {
            self.error = self.error.take().or_else(|| self.begin_topic(topic, copied_bytes).err());
        }
        if let (Some(encoder), None) = (&mut self.encoder, &self.error) {
            self.error = add(encoder).err();
        }
    }

    fn begin_topic(&mut self, topic: &Arc<TopicKey>, copied_bytes: usize) -> Result<(), EncodeError> {
        self.topic = Some(topic.clone());
        let (name, id) = match &**topic {
            TopicKey::Id(id) => (&Str::EMPTY, *id),
            TopicKey::Name(name) => (name, Uuid::ZERO),
        };
        // The other partitions probably have as many records as the first.
        let each = ENTRY_BYTES + copied_bytes;
        let others = (self.partitions_max.saturating_sub(1) * each).min(RESERVED_BYTES_MAX);
        self.encoder(name.len() + each + others)?.topic(name, id)
    }

    /// Returns the encoder. A new one has room for `capacity` bytes of partitions.
    #[inline]
    fn encoder(&mut self, capacity: usize) -> Result<&mut FetchEncoder, EncodeError> {
        match &mut self.encoder {
            Some(encoder) => Ok(encoder),
            none => {
                let frame = Encoder::sized_frame(2 * ENTRY_BYTES + capacity, COPIED_RECORDS_BYTES_MAX);
                let e = EncodedResponse::with_header(frame, self.context)?;
                Ok(none.insert(FetchEncoder::new(e, self.context.api_version, self.session_id)))
            }
        }
    }

    /// Removes and returns the response.
    pub fn finish(&mut self, node_endpoints: Vec<NodeEndpoint>) -> Result<EncodedResponse, Rejected> {
        match self.error.take() {
            Some(error) if error.kind() == EncodeErrorKind::TooLong => {
                return Err(OverLimit::ResponseBytes { limit: RESPONSE_BYTES_MAX }.into());
            }
            Some(error) => return Err(error.into()),
            None => self.encoder(0)?,
        };
        let encoder = self.encoder.take().expect("the encoder has just been created");
        EncodedResponse::with_files(encoder.finish(node_endpoints)?, std::mem::take(&mut self.files.0))
    }
}
