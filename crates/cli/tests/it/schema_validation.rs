//! Schema validation by the real binary. The registry is another process.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::time::Duration;

use bytes::Bytes;
use ottla_model::{ErrorCode, Millis, ProducerEpoch, ProducerId};
use ottla_poll::{until, until_eq};
use ottla_protocol::api::produce::{
    PartitionProduceData, PartitionProduceResponse, ProduceRequest, TopicProduceData,
};
use ottla_protocol::{Records, Segment, decode_response, encode_request};
use ottla_record::{BatchBuilder, Codec, Compression, Headers};
use serde_json::{Value, json};

use crate::commands::{broker, file, prints, remarks};
use crate::console::get;
use crate::node::{Home, Node};
use crate::registry::{Instance, call};

/// The last version that names topics.
const VERSION: i16 = 12;
const CODECS: [Codec; 5] = [Codec::None, Codec::Gzip, Codec::Snappy, Codec::Lz4, Codec::Zstd];
const VALUES: &str = "--config confluent.value.schema.validation=true";

const AVRO: &str = r#"{"type":"record","name":"shop.Order","fields":[{"name":"amount","type":"int"}]}"#;
const PROTOBUF: &str =
    "syntax = \"proto3\"; package shop; message A { string text = 1; } message B { int32 n = 1; }";
const JSON: &str = r#"{"title":"Refund","type":"object","properties":{"amount":{"type":"integer"}}}"#;

/// A process of `ottla registry` that has loaded its topic.
pub struct Registry(Instance);

impl Registry {
    pub fn start(bootstrap: &str) -> Self {
        let instance = Instance::start(bootstrap);
        until(|| call(&instance.1, "GET /subjects", "application/json", &Value::Null).unwrap().0 != 503);
        Self(instance)
    }

    /// Returns the body of a response, which must be a success.
    pub fn call(&self, method_and_path: &str, body: &Value) -> Value {
        let (status, body) = call(&self.0.1, method_and_path, "application/json", body).unwrap();
        assert_eq!(status, 200, "{method_and_path}: {body}");
        body
    }

    pub fn register(&self, subject: &str, format: &str, text: &str) -> i32 {
        let body = json!({ "schemaType": format, "schema": text });
        self.call(&format!("POST /subjects/{subject}/versions"), &body)["id"].as_i64().unwrap() as i32
    }
}

/// A connection that sends batches exactly as they are built, each to partition 0.
pub struct Producer(TcpStream);

impl Producer {
    pub fn connect(address: &str) -> Self {
        let socket = TcpStream::connect(address).unwrap();
        socket.set_read_timeout(Some(Duration::from_secs(60))).unwrap();
        Self(socket)
    }

    /// Sends one request for each batch in a single write, and then reads the responses.
    fn pipeline(&mut self, topic: &str, batches: Vec<Bytes>) -> Vec<PartitionProduceResponse> {
        let mut frames = Vec::new();
        for (id, batch) in (0..).zip(&batches) {
            let partition_data =
                vec![PartitionProduceData { index: 0, records: Some(Records::Bytes(batch.clone())) }];
            let topic_data =
                vec![TopicProduceData { name: topic.into(), partition_data, ..Default::default() }];
            let request = ProduceRequest { transactional_id: None, acks: -1, timeout_ms: 60_000, topic_data };
            for segment in encode_request(&request, VERSION, id, None).unwrap() {
                let Segment::Bytes(bytes) = segment else { panic!("a request has a file") };
                frames.extend(bytes);
            }
        }
        self.0.write_all(&frames).unwrap();
        let receive = |expected_id| {
            let mut size = [0; 4];
            self.0.read_exact(&mut size).unwrap();
            let mut frame = vec![0; u32::from_be_bytes(size) as usize];
            self.0.read_exact(&mut frame).unwrap();
            let (id, mut response) = decode_response::<ProduceRequest>(frame.into(), VERSION).unwrap();
            assert_eq!(id, expected_id);
            response.responses.remove(0).partition_responses.remove(0)
        };
        (0..batches.len() as i32).map(receive).collect()
    }

    fn send(&mut self, topic: &str, batch: Bytes) -> PartitionProduceResponse {
        self.pipeline(topic, vec![batch]).remove(0)
    }

    #[track_caller]
    pub fn assert_accepts(&mut self, topic: &str, batch: Bytes) {
        let response = self.send(topic, batch);
        assert_eq!(response.error_code, 0, "{response:?}");
    }

    /// Checks that exactly the record at `index` is reported, with these words.
    #[track_caller]
    fn assert_rejects(&mut self, topic: &str, batch: Bytes, index: i32, words: &str) {
        let response = self.send(topic, batch);
        assert_eq!(response.error_code, ErrorCode::InvalidRecord.code(), "{response:?}");
        let [error] = &response.record_errors[..] else { panic!("{response:?}") };
        assert_eq!((error.batch_index, &error.batch_index_error_message), (index, &response.error_message));
        let message = response.error_message.as_deref().unwrap();
        assert!(message.contains(&format!(" of record {index} ")) && message.contains(words), "{message}");
    }

    /// Sends a batch until it gets this error, because a broker learns of configs and deletions after their response.
    #[track_caller]
    pub fn await_error(&mut self, topic: &str, batch: Bytes, error: ErrorCode) {
        until_eq(error.code(), || self.send(topic, batch.clone()).error_code);
    }
}

pub fn framed(id: i32, payload: &[u8]) -> Vec<u8> {
    [&[0][..], &id.to_be_bytes(), payload].concat()
}

fn batch_of(mut builder: BatchBuilder, values: &[&[u8]]) -> Bytes {
    values.iter().for_each(|value| builder.append(Millis(1), None, Some(value)));
    builder.build()
}

pub fn batch(values: &[&[u8]]) -> Bytes {
    batch_of(BatchBuilder::default(), values)
}

/// Starts a broker without a registry of its own, and creates topics with these options.
fn start(home: &Home, topics: &[(&str, &str)]) -> (Node, Producer) {
    let node = home.start(&["--override", "schema.registry.listener="]);
    for (topic, options) in topics {
        prints(node.address(), format!("topics create {topic} -p 1 {options}").trim());
    }
    let producer = Producer::connect(node.address());
    (node, producer)
}

#[test]
fn id_must_be_registered_under_the_subject_in_any_place_and_with_any_compression() {
    let (home, both) = (Home::new(), format!("{VALUES} --config confluent.key.schema.validation=true"));
    let (node, mut producer) = start(&home, &[("t", &both)]);
    producer.assert_rejects("t", batch(&[&framed(1, b"")]), 0, "schema id 1 is unknown");
    assert!(!prints(node.address(), "topics list").contains("_schemas"));

    let registry = Registry::start(node.address());
    let (value_id, key_id) =
        (registry.register("t-value", "AVRO", AVRO), registry.register("t-key", "JSON", JSON));
    let (value, key) = (framed(value_id, b"not checked"), framed(key_id, b""));
    let guid = registry.call("GET /subjects/t-value/versions/1", &Value::Null)["guid"].clone();
    let guid = [&[1][..], &guid.as_str().unwrap().parse::<ottla_schemas::Guid>().unwrap().0].concat();
    for codec in CODECS {
        let ending_with = |last_key: &[u8], last_value: &[u8], id_headers: &[&[u8]]| {
            let mut builder = BatchBuilder::new(Compression::of(codec));
            builder.append(Millis(1), None, None);
            builder.append(Millis(1), Some(&key), Some(&value));
            let headers: Headers =
                id_headers.iter().map(|id| (&b"__value_schema_id"[..], Some(*id))).collect();
            builder.append_with_headers(Millis(1), Some(last_key), Some(last_value), headers.view());
            builder.build()
        };
        producer.assert_accepts("t", ending_with(&key, b"plain", &[b"superseded", &guid]));
        producer.assert_accepts("t", ending_with(&key, b"plain", &[&framed(value_id, b"")]));
        producer.assert_rejects("t", ending_with(&key, b"plain", &[]), 2, "it has no schema id");
        producer.assert_rejects(
            "t",
            ending_with(&key, &value, &[&framed(77, b"")]),
            2,
            "schema id 77 is unknown",
        );
        producer.assert_rejects(
            "t",
            ending_with(&key, &key, &[]),
            2,
            "not registered under subject 't-value'",
        );
        producer.assert_rejects("t", ending_with(&value, &value, &[]), 2, "The key of record 2");
    }
    assert_eq!(producer.send("t", batch(&[&value])).base_offset, 30);
    let (_, url) = node.log.split_once("serving HTTP at ").unwrap();
    let metrics = get(url.lines().next().unwrap(), "/metrics");
    assert!(metrics.contains("\nottla_schema_rejected_batches_total 21\n"), "{metrics}");

    let in_context = registry.register(":.eu:t-value", "AVRO", r#""long""#);
    registry.call("DELETE /subjects/t-value/versions/1", &Value::Null);
    registry.call("DELETE /subjects/t-key", &Value::Null);
    let mut deleted = BatchBuilder::default();
    deleted.append(Millis(1), Some(&key), None);
    producer.await_error("t", deleted.clone().build(), ErrorCode::InvalidRecord);
    producer.assert_rejects("t", deleted.build(), 0, "version 1 of subject 't-key', which is deleted");
    producer.assert_accepts("t", batch(&[&framed(in_context, b"")]));
}

#[test]
fn payloads_and_record_names_are_checked_in_all_formats() {
    let strategy =
        |name| format!("--config confluent.value.subject.name.strategy=io.confluent.{name}Strategy");
    let by_record = format!("--config schema.validation.payload=true {}", strategy("RecordName"));
    let (home, by_both) = (Home::new(), format!("{VALUES} {}", strategy("TopicRecordName")));
    let (node, mut producer) = start(&home, &[("payloads", &by_record), ("names", &by_both)]);
    let registry = Registry::start(node.address());
    let [avro, protobuf, json] =
        [("shop.Order", "AVRO", AVRO), ("shop.A", "PROTOBUF", PROTOBUF), ("Refund", "JSON", JSON)]
            .map(|(subject, format, text)| registry.register(subject, format, text));
    let valid = [framed(avro, &[2]), framed(protobuf, b"\0\x0a\x01a"), framed(json, br#"{"amount":1}"#)];
    let message_b = framed(protobuf, &[2, 2, 8, 1]);
    for codec in [Codec::None, Codec::Zstd] {
        let ending_with = |last: &[u8]| {
            batch_of(BatchBuilder::new(Compression::of(codec)), &[&valid[0], &valid[1], &valid[2], last])
        };
        producer.assert_accepts("payloads", ending_with(&valid[0]));
        producer.assert_rejects("payloads", ending_with(&framed(avro, &[0x80])), 3, "amount");
        producer.assert_rejects("payloads", ending_with(&framed(protobuf, b"\0\x0a\x01\xff")), 3, "text");
        producer.assert_rejects("payloads", ending_with(&framed(json, br#"{"amount":"1"}"#)), 3, "amount");
        producer.assert_rejects("payloads", ending_with(&message_b), 3, "under subject 'shop.B'");
    }
    producer.assert_accepts("payloads", batch(&[&valid[0][..]; 20_000]));

    producer.assert_rejects("names", batch(&[&message_b]), 0, "under subject 'names-shop.B'");
    assert_eq!(registry.register("names-shop.B", "PROTOBUF", PROTOBUF), protobuf);
    producer.assert_accepts("names", batch(&[&message_b, &framed(protobuf, &[2, 2, 0xff])]));
    producer.assert_rejects("names", batch(&[&message_b, &valid[1]]), 1, "under subject 'names-shop.A'");
}

#[test]
fn pipelined_batches_keep_their_order_while_a_new_schema_is_read() {
    let home = Home::new();
    let (node, mut producer) = start(&home, &[("t", VALUES)]);
    let registry = Registry::start(node.address());
    registry.call("PUT /config", &json!({ "compatibility": "NONE" }));
    let (known, mut sequence) = (framed(registry.register("t-value", "AVRO", AVRO), b""), 0);
    for size in 1..=5 {
        let schema = json!({ "type": "fixed", "name": "F", "size": size }).to_string();
        let new = framed(registry.register("t-value", "AVRO", &schema), b"");
        let batches = [&known, &new, &known, &new].into_iter().zip(sequence..).map(|(value, sequence)| {
            batch_of(BatchBuilder::default().producer(ProducerId(7), ProducerEpoch(0), sequence), &[value])
        });
        let mut batches: Vec<_> = batches.collect();
        batches.insert(3, batch(&[&framed(999, b"")]));
        let offsets: Vec<_> =
            producer.pipeline("t", batches).iter().map(|it| it.base_offset as i32).collect();
        assert_eq!(offsets, [sequence, sequence + 1, sequence + 2, -1, sequence + 3]);
        sequence += 4;
    }
}

#[test]
fn configs_switch_validation_on_and_off_and_the_command_shows_the_cause() {
    let home = Home::new();
    let (node, mut producer) = start(&home, &[("t", "")]);
    producer.assert_accepts("t", batch(&[b"plain"]));
    prints(node.address(), "topics set t confluent.value.schema.validation=true");
    producer.await_error("t", batch(&[b"plain"]), ErrorCode::InvalidRecord);
    remarks(
        node.address(),
        "produce t --value plain",
        1,
        "record 1: The value for t-0 failed schema validation: it has no schema id",
    );
    // Null values pass, so only the last line is invalid.
    let lines = file(&("{\"value\":null}\n".repeat(20) + "{\"value\":\"plain\"}\n"));
    let words = format!("produce t --json -X linger.ms=60000 --lines {}", lines.path().display());
    remarks(node.address(), &words, 1, "record 21: The value for t-0 failed");
    remarks(
        node.address(),
        &words,
        1,
        "record 1: another record of its batch is invalid: The value for t-0 failed",
    );
    prints(node.address(), "topics unset t confluent.value.schema.validation --yes");
    producer.await_error("t", batch(&[b"plain"]), ErrorCode::None);
}

#[test]
fn batch_fails_with_a_retriable_error_while_the_schemas_cannot_be_read() {
    let home = Home::new();
    let (node, mut producer) = start(&home, &[("t", VALUES), ("_schemas", VALUES)]);
    let response = producer.send("t", batch(&[&framed(1, b"")]));
    assert_eq!(response.error_code, ErrorCode::RequestTimedOut.code());
    assert!(response.error_message.as_deref().unwrap().contains("cleanup.policy=delete"), "{response:?}");
    prints(node.address(), "topics set _schemas cleanup.policy=compact");
    // The registry's own records pass, although its topic has the config.
    let id = Registry::start(node.address()).register("t-value", "AVRO", AVRO);
    producer.assert_accepts("t", batch(&[&framed(id, b"")]));
}

#[test]
fn embedded_broker_rejects_writes_that_it_cannot_validate() {
    let broker = broker();
    let bootstrap = broker.bootstrap_servers();
    prints(&bootstrap, &format!("topics create t {VALUES}"));
    remarks(&bootstrap, "produce t --value plain", 1, "which an embedded broker cannot do");
}

#[test]
fn costly_payloads_are_validated_up_to_the_limit_of_a_batch() {
    let home = Home::new();
    let (node, mut producer) = start(&home, &[("t", "--config schema.validation.payload=true")]);
    // Each subschema counts the characters of the string, which together takes about a tenth of a batch's budget.
    let text = json!({ "allOf": vec![json!({ "minLength": 1 }); 20_000] }).to_string();
    let id = Registry::start(node.address()).register("t-value", "JSON", &text);
    let costly = framed(id, json!("x".repeat(20_000)).to_string().as_bytes());
    let response = producer.send("t", batch(&[&costly[..]; 40]));
    assert_eq!((response.error_code, response.record_errors.len()), (ErrorCode::InvalidRecord.code(), 1));
    let message = response.record_errors[0].batch_index_error_message.as_deref().unwrap();
    assert!(
        message.contains("too large to validate") && response.record_errors[0].batch_index > 2,
        "{message}"
    );
    let too_costly = framed(id, json!("x".repeat(100_000)).to_string().as_bytes());
    producer.assert_rejects("t", batch(&[&too_costly]), 0, "too large to validate");
    assert_eq!(producer.send("t", batch(&[&costly[..]; 2])).base_offset, 0);
}
