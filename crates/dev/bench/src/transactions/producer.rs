//! A transactional producer that sends one prepared batch over and over, and changes only the batch's header.

use std::io::IoSlice;
use std::net::{SocketAddr, TcpStream};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use bytes::Bytes;
use ottla_model::{ProducerEpoch, ProducerId};
use ottla_protocol::api::end_txn::EndTxnRequest;
use ottla_protocol::api::find_coordinator::FindCoordinatorRequest;
use ottla_protocol::api::init_producer_id::InitProducerIdRequest;
use ottla_protocol::api::produce::ProduceRequest;
use ottla_protocol::decode_response;
use ottla_record::{Batch, BatchHeader, HEADER_BYTES, crc};

use crate::connection::{Connection, PRODUCE_VERSION, Topic, frame, produce_request, retry};
use crate::load::{self, Inbox, Responses};

/// The position of the first byte that a batch's checksum covers.
const CHECKSUMMED_FROM: usize = 21;

/// One connection to a single node, which is both the leader and the coordinator.
pub struct Producer {
    id: String,
    connection: Connection,
    /// The same socket, for pipelined requests.
    stream: TcpStream,
    inbox: Inbox,
    /// The bytes of the Produce request before and after the batch's header.
    request: (Bytes, Bytes),
    records: Bytes,
    /// The header of the next batch, without a valid checksum.
    header: BatchHeader,
    /// The time from sending each batch until its acknowledgement.
    pub latencies: Vec<Duration>,
}

impl Producer {
    /// Connects and obtains a producer id. All batches go to the topic's first partition.
    pub fn init(address: SocketAddr, id: &str, topic: &Topic, batch: &Batch) -> Result<Self> {
        let stream = Connection::open(address)?.into_stream();
        let mut connection = Connection::of(stream.try_clone()?);
        let find = FindCoordinatorRequest { key: id.into(), key_type: 1, ..Default::default() };
        retry("FindCoordinator", || Ok((connection.call(&find, 3)?.error_code, ())))?;
        let init = InitProducerIdRequest {
            transactional_id: Some(id.into()),
            transaction_timeout_ms: 60_000,
            ..Default::default()
        };
        let granted = retry("InitProducerId", || connection.call(&init, 5).map(|it| (it.error_code, it)))?;
        let (placeholder, records) = (batch.header.to_array(), batch.payload());
        let request = produce_request(topic, 0, &[&placeholder[..], &records[..]].concat().into());
        let request = ProduceRequest { transactional_id: Some(id.into()), ..request };
        let request = Bytes::from(frame(&request, PRODUCE_VERSION)?.concat());
        let at = request.windows(HEADER_BYTES).position(|bytes| bytes == placeholder);
        let at = at.context("the request lacks the batch")?;
        let header = BatchHeader {
            attributes: batch.header.attributes.with_transactional(true),
            producer_id: ProducerId(granted.producer_id),
            producer_epoch: ProducerEpoch(granted.producer_epoch),
            base_sequence: 0,
            ..batch.header
        };
        let request = (request.slice(..at), request.slice(at + HEADER_BYTES..));
        Ok(Self {
            id: id.to_owned(),
            connection,
            stream,
            inbox: Inbox::new(),
            request,
            records,
            header,
            latencies: Vec::new(),
        })
    }

    /// Sends the first batch of a transaction, which adds the partition to it, and waits for the acknowledgement. It is
    /// not pipelined, because it has to be repeated while the previous transaction is completing.
    pub fn send_first(&mut self) -> Result<()> {
        let (header, begun) = (self.next_header(), Instant::now());
        retry("Produce", || {
            self.write(&[header])?;
            let (_, response) =
                decode_response::<ProduceRequest>(self.connection.read_frame()?, PRODUCE_VERSION)?;
            let mut partitions = response.responses.iter().flat_map(|topic| &topic.partition_responses);
            Ok((partitions.next().context("the response lacks the partition")?.error_code, ()))
        })?;
        self.latencies.push(begun.elapsed());
        Ok(())
    }

    /// Sends up to `batches_max` more batches, and none after `until`. Returns their number when all are acknowledged.
    pub fn send_pipelined(&mut self, batches_max: usize, in_flight: usize, until: Instant) -> Result<usize> {
        let (mut send_times, mut acknowledged) = (Vec::new(), 0);
        loop {
            let (now, sent) = (Instant::now(), send_times.len());
            if now < until {
                let room = (in_flight - (sent - acknowledged)).min(batches_max - sent);
                let headers: Vec<_> = (0..room).map(|_| self.next_header()).collect();
                self.write(&headers)?;
                send_times.resize(sent + room, now);
            }
            if acknowledged == send_times.len() {
                return Ok(acknowledged);
            }
            let received =
                self.inbox.receive(&mut self.stream, Responses::Produce { version: PRODUCE_VERSION })?;
            self.latencies.extend(send_times[acknowledged..].iter().take(received).map(Instant::elapsed));
            acknowledged += received;
        }
    }

    /// Commits, and continues with the producer id and epoch of the response.
    pub fn commit(&mut self) -> Result<()> {
        let (producer_id, producer_epoch) = (self.header.producer_id.0, self.header.producer_epoch.0);
        let request = EndTxnRequest {
            transactional_id: self.id.as_str().into(),
            producer_id,
            producer_epoch,
            committed: true,
        };
        let next = retry("EndTxn", || self.connection.call(&request, 5).map(|it| (it.error_code, it)))?;
        ensure!(
            next.producer_id >= 0 && (next.producer_id, next.producer_epoch) != (producer_id, producer_epoch),
            "EndTxn did not bump the epoch, so the node does not use transaction.version 2"
        );
        self.header.producer_id = ProducerId(next.producer_id);
        self.header.producer_epoch = ProducerEpoch(next.producer_epoch);
        self.header.base_sequence = 0;
        Ok(())
    }

    fn next_header(&mut self) -> [u8; HEADER_BYTES] {
        let crc = crc::crc32c_of_both(&self.header.to_array()[CHECKSUMMED_FROM..], &self.records);
        let header = BatchHeader { crc, ..self.header };
        self.header.base_sequence += header.record_count;
        header.to_array()
    }

    /// Writes one request for each header.
    fn write(&mut self, headers: &[[u8; HEADER_BYTES]]) -> Result<()> {
        let (before, after) = &self.request;
        let pieces = headers.iter().flat_map(|header| [&before[..], &header[..], &after[..]]);
        load::write_all(&mut self.stream, &mut pieces.map(IoSlice::new).collect())
    }
}
