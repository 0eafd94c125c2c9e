//! A fake broker that leads a topic, and makes the node append and truncate at random.
//!
//! A follower's fetch offset is its acknowledgement, both of the batches before it and of a truncation.

use std::io::{Read, Write};
use std::net::{TcpListener, TcpStream};
use std::sync::atomic::{AtomicBool, Ordering};

use anyhow::{Result, bail, ensure};
use bytes::Bytes;
use ottla_e2e::cluster::{TIMEOUT, batches, pause};
use ottla_e2e::node::{CLUSTER_ID, Node};
use ottla_e2e::wire::Connection;
use ottla_model::{LeaderEpoch, Millis, Offset, Uuid};
use ottla_protocol::api::api_versions::{ApiVersion, ApiVersionsRequest, ApiVersionsResponse};
use ottla_protocol::api::broker_heartbeat::BrokerHeartbeatRequest;
use ottla_protocol::api::broker_registration::{BrokerRegistrationRequest, Feature, Listener};
use ottla_protocol::api::fetch::{
    EpochEndOffset, FetchPartition, FetchRequest, FetchResponse, FetchableTopicResponse, PartitionData,
};
use ottla_protocol::{ApiKey, Decoder, Message, Records, RequestHeader, encode_response};
use ottla_record::BatchBuilder;

use super::typed::{PARTITIONS, call, create_topic, frame};

const ID: i32 = 2;
const TOPIC: &str = "followed";

pub struct FakeLeader {
    listener: TcpListener,
    ledgers: [Ledger; PARTITIONS as usize],
    pub batches: usize,
    pub truncations: usize,
}

/// The node's log must be a prefix of `sent`, with at least `acknowledged` batches.
#[derive(Default)]
struct Ledger {
    sent: Vec<Bytes>,
    acknowledged: usize,
}

impl FakeLeader {
    /// Registers the broker, and creates its topic with the node as the follower.
    pub fn register(node: &Node) -> Result<Self> {
        let listener = TcpListener::bind("127.0.0.1:0")?;
        listener.set_nonblocking(true)?;
        let mut controller = Connection::open(node.controller(), TIMEOUT)?;
        let versions = ApiVersionsRequest {
            client_software_name: "e2e".into(),
            client_software_version: "1".into(),
            ..Default::default()
        };
        let features =
            call(&mut controller, &versions, 4)?.supported_features.into_iter().map(|it| Feature {
                name: it.name,
                min_supported_version: it.min_version,
                max_supported_version: it.max_version,
            });
        let port = listener.local_addr()?.port();
        let registration = BrokerRegistrationRequest {
            broker_id: ID,
            cluster_id: CLUSTER_ID.into(),
            incarnation_id: Uuid::from_u128(76 << 64),
            listeners: vec![Listener {
                name: "PLAINTEXT".into(),
                host: "127.0.0.1".into(),
                port,
                security_protocol: 0,
            }],
            features: features.collect(),
            log_dirs: vec![Uuid::from_u128(78 << 64)],
            ..Default::default()
        };
        let broker_epoch = call(&mut controller, &registration, 4)?.broker_epoch;
        let heartbeat = BrokerHeartbeatRequest {
            broker_id: ID,
            broker_epoch,
            current_metadata_offset: i64::MAX,
            ..Default::default()
        };
        let response = call(&mut controller, &heartbeat, 1)?;
        ensure!(
            response.error_code == 0 && !response.is_fenced,
            "the fake leader is not active: {response:?}"
        );
        let configs = [("segment.ms", "500"), ("retention.ms", "-1")];
        create_topic(&mut node.connect(TIMEOUT)?, TOPIC, &[ID, node.id()], &configs)?;
        Ok(Self { listener, ledgers: Default::default(), batches: 0, truncations: 0 })
    }

    /// Serves the node's fetcher until `is_cut` is set and its connection has closed.
    pub fn serve(&mut self, is_cut: &AtomicBool) -> Result<()> {
        while !is_cut.load(Ordering::SeqCst) {
            let Ok((mut stream, _)) = self.listener.accept() else {
                pause();
                continue;
            };
            stream.set_nonblocking(false)?;
            while let Ok(request) = read_frame(&mut stream) {
                // The next read notices a closed connection.
                let _ = stream.write_all(&self.respond(request)?);
            }
        }
        Ok(())
    }

    fn respond(&mut self, request: Bytes) -> Result<Vec<u8>> {
        let mut body = Decoder::new(request);
        let (key, header) = RequestHeader::decode_frame(&mut body)?;
        let (version, id) = (header.request_api_version, header.correlation_id);
        Ok(frame(match key {
            ApiKey::ApiVersions => {
                let api_keys = [(ApiKey::ApiVersions, 4), (ApiKey::Fetch, 17)].map(|(key, max_version)| {
                    ApiVersion { api_key: key as i16, min_version: 0, max_version }
                });
                encode_response(
                    key,
                    version,
                    id,
                    &ApiVersionsResponse { api_keys: api_keys.into(), ..Default::default() },
                )?
            }
            ApiKey::Fetch => {
                // Without a session, each request names all partitions that are ready for more.
                let mut response = FetchResponse::default();
                for topic in FetchRequest::decode(&mut body, version)?.topics {
                    let partitions =
                        topic.partitions.iter().map(|asked| self.fetch(asked)).collect::<Result<_>>()?;
                    response.responses.push(FetchableTopicResponse {
                        topic_id: topic.topic_id,
                        partitions,
                        ..Default::default()
                    });
                }
                encode_response(key, version, id, &response)?
            }
            key => bail!("unexpected {key:?} request"),
        }))
    }

    fn fetch(&mut self, asked: &FetchPartition) -> Result<PartitionData> {
        let (ledger, end) = (&mut self.ledgers[asked.partition as usize], asked.fetch_offset as usize);
        ensure!((ledger.acknowledged..=ledger.sent.len()).contains(&end), "unexpected offset in {asked:?}");
        self.truncations += usize::from(end < ledger.sent.len());
        ledger.sent.truncate(end);
        ledger.acknowledged = end;
        let mut data =
            PartitionData { partition_index: asked.partition, log_start_offset: 0, ..Default::default() };
        if end > 0 && fastrand::u8(..25) == 0 {
            ledger.acknowledged = end.saturating_sub(fastrand::usize(1..50));
            data.diverging_epoch = EpochEndOffset { epoch: 0, end_offset: ledger.acknowledged as i64 };
            return Ok(data);
        }
        // All batches have the same size, or checksums would hide stale entries. Ten are too large for the journal.
        for offset in end..end + if fastrand::u8(..50) == 0 { 10 } else { 1 } {
            self.batches += 1;
            let mut batch =
                BatchBuilder::default().base_offset(Offset(offset as i64)).leader_epoch(LeaderEpoch(0));
            batch.append(
                Millis(self.batches as i64),
                None,
                Some(&(self.batches as u64).to_be_bytes().repeat(110)),
            );
            ledger.sent.push(batch.build());
        }
        data.records = Some(Records::Bytes(ledger.sent[end..].concat().into()));
        Ok(data)
    }

    /// Checks the logs of a node that has recovered them, and has not been served since.
    pub fn verify(&mut self, node: &Node) -> Result<()> {
        for (partition, ledger) in self.ledgers.iter_mut().enumerate() {
            let found = batches(&node.log_of(&format!("{TOPIC}-{partition}")))?;
            for (offset, batch) in &found {
                let is_sent = ledger.sent.get(*offset as usize).is_some_and(|sent| sent == batch);
                ensure!(is_sent, "{TOPIC}-{partition} has a truncated batch at offset {offset}");
            }
            let lost = (0..ledger.acknowledged as i64).find(|offset| !found.contains_key(offset));
            ensure!(lost.is_none(), "{TOPIC}-{partition} has lost the acknowledged offset {lost:?}");
            ledger.sent.truncate(found.keys().last().map_or(0, |last| *last as usize + 1));
        }
        Ok(())
    }
}

fn read_frame(stream: &mut TcpStream) -> std::io::Result<Bytes> {
    let mut size = [0; 4];
    stream.read_exact(&mut size)?;
    let mut frame = vec![0; u32::from_be_bytes(size) as usize];
    stream.read_exact(&mut frame)?;
    Ok(frame.into())
}
