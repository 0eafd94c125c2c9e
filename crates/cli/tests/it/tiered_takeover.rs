//! A node that Apache Kafka and Aiven's plug-in wrote, in `testdata/golden/tiered`, is served and goes on tiering.

use std::fs::{self, File};
use std::io::{Read, Write};
use std::net::TcpStream;
use std::path::Path;
use std::time::{Duration, Instant};

use flate2::read::GzDecoder;
use ottla_poll::until;
use ottla_protocol::api::fetch::{FetchPartition, FetchRequest, FetchTopic};
use ottla_protocol::api::list_offsets::{ListOffsetsPartition, ListOffsetsRequest, ListOffsetsTopic};
use ottla_protocol::{Records, Request, Segment, decode_response, encode_request};
use ottla_record::Batches;
use rustix::process::Signal;
use serde_json::{Value, json};
use sha2::{Digest, Sha256};

use crate::node::{Home, Node, replace};
use crate::{ottla, stderr};

const TIMEOUT: Duration = Duration::from_secs(60);

#[test]
fn uncompressed_tier_of_apache_kafka_is_served_and_extended() {
    take_over("plain");
}

#[test]
fn compressed_tier_of_apache_kafka_is_served_and_extended() {
    take_over("zstd");
}

fn take_over(name: &str) {
    let home = Home::new();
    let archive =
        Path::new(env!("CARGO_MANIFEST_DIR")).join(format!("../../testdata/golden/tiered/{name}.tar.gz"));
    tar::Archive::new(GzDecoder::new(File::open(archive).unwrap())).unpack(home.path()).unwrap();
    let expected: Value =
        serde_json::from_slice(&fs::read(home.path().join("expected.json")).unwrap()).unwrap();
    let expected = expected["partitions"].as_array().unwrap();
    // A socket that is bound without listening keeps the port from other tests, but not from the server.
    let _held = ["16200", "16201"].map(|port| {
        let (held, file) = (tokio::net::TcpSocket::new_v4().unwrap(), home.path().join("server.properties"));
        held.set_reuseaddr(true).and_then(|()| held.bind(([127, 0, 0, 1], 0).into())).unwrap();
        replace(&file, port, &held.local_addr().unwrap().port().to_string());
        held
    });

    let mut node = start(&home);
    for partition in expected {
        let mut reader = Reader::new(&node, partition);
        let offsets = [("log_start", -2), ("local_log_start", -4), ("last_tiered", -5), ("end", -1)];
        offsets
            .iter()
            .for_each(|(field, time)| assert_eq!(json!(reader.list(*time)), partition[field], "{field}"));
        reader.check(partition, partition["timestamps"].as_array().unwrap());
    }

    let output = ottla(["perf", "produce", "orders", "--size", "1000", "-n", "12000", "-b", node.address()]);
    assert!(output.status.success(), "{}", stderr(&output));
    for partition in expected {
        let mut reader = Reader::new(&node, partition);
        // The old local segments are replaced by their copies.
        until(|| reader.list(-4) > partition["end"].as_i64().unwrap());
    }
    for signal in [Signal::KILL, Signal::TERM] {
        assert_eq!(node.stop(signal).success(), signal == Signal::TERM, "{}", node.log);
        assert!(!node.log.contains("ERROR") && !node.log.contains("not a known config"), "{}", node.log);
        if signal == Signal::KILL {
            node = start(&home);
            for partition in expected {
                let times = partition["timestamps"].as_array().unwrap();
                Reader::new(&node, partition).check(partition, &times[..times.len() - 1]);
            }
        }
    }
}

fn start(home: &Home) -> Node {
    let mut command = crate::process(env!("CARGO_BIN_EXE_ottla"));
    let mut node = Node::spawn(
        command.current_dir(home.path()).env_remove("OTTLA_LOG").args(["server", "server.properties"]),
    );
    node.wait_for("(CONTROLLER)");
    node
}

/// A connection for one partition of `orders`.
struct Reader {
    stream: TcpStream,
    partition: i32,
}

impl Reader {
    fn new(node: &Node, partition: &Value) -> Self {
        let partition = partition["partition"].as_i64().unwrap() as i32;
        Self { stream: TcpStream::connect(node.address()).unwrap(), partition }
    }

    fn call<R: Request>(&mut self, request: &R, version: i16) -> R::Response {
        for segment in encode_request(request, version, 1, None).unwrap() {
            let Segment::Bytes(bytes) = segment else { unreachable!("a request has no files") };
            self.stream.write_all(&bytes).unwrap();
        }
        let mut size = [0; 4];
        self.stream.read_exact(&mut size).unwrap();
        let mut frame = vec![0; u32::from_be_bytes(size) as usize];
        self.stream.read_exact(&mut frame).unwrap();
        decode_response::<R>(frame.into(), version).unwrap().1
    }

    fn list(&mut self, timestamp: i64) -> i64 {
        let partitions =
            vec![ListOffsetsPartition { partition_index: self.partition, timestamp, ..Default::default() }];
        let topics = vec![ListOffsetsTopic { name: "orders".into(), partitions }];
        let response = self.call(&ListOffsetsRequest { replica_id: -1, topics, ..Default::default() }, 9);
        assert_eq!(response.topics[0].partitions[0].error_code, 0, "{timestamp}");
        response.topics[0].partitions[0].offset
    }

    fn check(&mut self, expected: &Value, times: &[Value]) {
        for time in times {
            assert_eq!(json!(self.list(time["timestamp"].as_i64().unwrap())), time["offset"], "{time}");
        }
        let offsets = self.list(-2)..expected["end"].as_i64().unwrap();
        assert_eq!(self.digest(offsets.clone(), 0), expected["read_uncommitted"]);
        assert_eq!(self.digest(offsets, 1), expected["read_committed"]);
    }

    /// Returns the count and the hash of the records that a consumer gets. Its fetches are small, so that each must
    /// list its own aborted transactions.
    fn digest(&mut self, mut offsets: std::ops::Range<i64>, isolation_level: i8) -> Value {
        let (mut hash, mut count, began) = (Sha256::new(), 0, Instant::now());
        while !offsets.is_empty() {
            assert!(began.elapsed() < TIMEOUT, "no records at offset {}", offsets.start);
            let (partition, fetch_offset) = (self.partition, offsets.start);
            let partitions = vec![FetchPartition {
                partition,
                fetch_offset,
                partition_max_bytes: 90_000,
                ..Default::default()
            }];
            let topics = vec![FetchTopic { topic: "orders".into(), partitions, ..Default::default() }];
            let request = FetchRequest {
                isolation_level,
                min_bytes: 1,
                max_wait_ms: 500,
                topics,
                ..Default::default()
            };
            let data = self.call(&request, 12).responses.remove(0).partitions.remove(0);
            assert_eq!(data.error_code, 0, "at offset {fetch_offset}");
            let Some(Records::Bytes(records)) = data.records else { continue };
            let mut aborted = data.aborted_transactions.unwrap_or_default();
            aborted.sort_by_key(|it| it.first_offset);
            for batch in Batches::new(records).map(Result::unwrap) {
                let header = batch.header;
                let open = aborted.iter().position(|it| {
                    it.producer_id == header.producer_id.0 && it.first_offset <= header.base_offset.0
                });
                if header.is_control() {
                    open.into_iter().for_each(|at| _ = aborted.remove(at));
                } else if open.is_none() {
                    for record in batch
                        .records()
                        .unwrap()
                        .map(Result::unwrap)
                        .filter(|it| offsets.contains(&it.offset.0))
                    {
                        hash.update(record.offset.0.to_be_bytes());
                        for field in [record.key, record.value] {
                            hash.update(field.as_ref().map_or(-1, |it| it.len() as i32).to_be_bytes());
                            hash.update(field.unwrap_or_default());
                        }
                        count += 1;
                    }
                }
                offsets.start = header.next_offset().0;
            }
        }
        json!({"count": count, "sha256": hash.finalize().iter().map(|it| format!("{it:02x}")).collect::<String>()})
    }
}
