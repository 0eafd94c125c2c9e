//! What schema validation adds to the CPU time of producing 16 KiB batches to one partition. Only Ottla is measured.
//!
//! A record has eight strings and eight integers. Each run checks that its topic rejects an invalid record, or accepts
//! it if it should not notice.

use std::net::SocketAddr;

use anyhow::{Result, ensure};
use bytes::Bytes;
use ottla_e2e::registry;
use ottla_e2e::wire::Body;
use ottla_model::ErrorCode;
use ottla_record::{BatchBuilder, Codec, Compression};
use serde_json::json;

use crate::bench::Bench;
use crate::cell::{Cell, OTTLA};
use crate::cluster::Cluster;
use crate::launch;
use crate::load::Run;
use crate::payload::{self, Size};
use crate::produce::Load;
use crate::repeat::least;
use crate::report::Target;
use crate::subject::free_ports;

pub const FIELD_PAIRS: u32 = 8;
const TEXT: &[u8] = b"customer-0123456789";
const NUMBER: u32 = 1_700_000_000;
/// The bytes of a batch's header, and the most that the framing of a record adds to its value.
const HEADER_BYTES: usize = 61;
const RECORD_BYTES: usize = 10;

#[derive(Clone, Copy, Debug, PartialEq)]
enum Check {
    Off,
    Ids,
    Payloads,
}

/// A schema, and a value that fits it, without the schema's id.
struct Format {
    schema_type: &'static str,
    schema: String,
    payload: Vec<u8>,
}

pub fn cells() -> Vec<Cell> {
    vec![
        Cell::alone("schema-ids", OTTLA, |bench| measure(bench, &avro(), Check::Ids)),
        Cell::alone("schema-payloads-avro", OTTLA, |bench| measure(bench, &avro(), Check::Payloads)),
        Cell::alone("schema-payloads-protobuf", OTTLA, |bench| measure(bench, &protobuf(), Check::Payloads)),
    ]
}

/// Returns a record in which strings and longs alternate.
pub fn avro_schema() -> String {
    let field = |n| ["string", "long"].map(|kind| json!({ "name": format!("{kind}{n}"), "type": kind }));
    let fields: Vec<_> = (0..FIELD_PAIRS).flat_map(field).collect();
    json!({ "type": "record", "name": "R", "fields": fields }).to_string()
}

fn avro() -> Format {
    // The zigzag encoding doubles a positive number.
    let pair = Body::new().varint(2 * TEXT.len() as u32).raw(TEXT).varint(2 * NUMBER);
    Format { schema_type: "AVRO", schema: avro_schema(), payload: pair.0.repeat(FIELD_PAIRS as usize) }
}

fn protobuf() -> Format {
    // The payload starts with the index of its message.
    let (mut fields, mut payload) = (String::new(), Body::new().i8(0));
    for (text, number) in (0..FIELD_PAIRS).map(|n| (2 * n + 1, 2 * n + 2)) {
        fields += &format!("string s{text} = {text}; int64 n{number} = {number}; ");
        payload = payload.varint(text << 3 | 2).varint(TEXT.len() as u32).raw(TEXT);
        payload = payload.varint(number << 3).varint(NUMBER);
    }
    let schema = format!("syntax = \"proto3\"; message R {{ {fields}}}");
    Format { schema_type: "PROTOBUF", schema, payload: payload.0 }
}

/// Produces without and with the check in turn, so that a change in the machine's speed affects both.
fn measure(bench: &Bench<'_>, format: &Format, check: Check) -> Result<()> {
    let [registry, _] = free_ports()?;
    let mut cluster =
        Cluster::of(vec![launch::single(bench, &format!("schema.registry.listener={registry}\n"))?])?;
    let (mut without, mut with) = (Vec::new(), Vec::new());
    for _ in 0..bench.options.amount(3) * bench.options.runs.max(1) {
        without.push(run(bench, &mut cluster, registry, format, Check::Off)?);
        with.push(run(bench, &mut cluster, registry, format, check)?);
    }
    let [cpu, cpu_without] = [&with, &without].map(|runs| least(runs, Run::cpu_per_gib));
    bench.note("", "s/GiB", Target::None, cpu);
    let (ratio, rate) = if check == Check::Ids {
        (Target::Value(1.1), Target::None)
    } else {
        (Target::None, Target::AtLeast(100.0))
    };
    bench.note("with by without", "ratio", ratio, cpu / cpu_without);
    bench.note("rate per core", "MiB/s", rate, 1024.0 / cpu);
    Ok(())
}

fn run(
    bench: &Bench<'_>,
    cluster: &mut Cluster,
    registry: SocketAddr,
    format: &Format,
    check: Check,
) -> Result<Run> {
    let configs = [
        ("confluent.value.schema.validation", if check == Check::Off { "false" } else { "true" }),
        ("schema.validation.payload", if check == Check::Payloads { "true" } else { "false" }),
    ];
    let topic = cluster.create(1, &configs)?;
    let id = registry::register(registry, &topic.name, format.schema_type, &format.schema)?;
    let truncated = &format.payload[..format.payload.len() - 1];
    for (invalid, is_rejected) in [
        (batch(id + 1, &format.payload), check != Check::Off),
        (batch(id, truncated), check == Check::Payloads),
    ] {
        let code = cluster.connect()?.produce(&topic, 0, &invalid)?;
        let expected = if is_rejected { ErrorCode::InvalidRecord.code() } else { 0 };
        ensure!(
            code == expected,
            "with the check {check:?}, an invalid record gets error {code}, not {expected}"
        );
    }
    let load =
        Load { batch: batch(id, &format.payload), ..Load::new(Size::Usual, 1, Codec::None, bench.options) };
    let run = load.append(cluster, &topic)?;
    cluster.delete(&topic)?;
    Ok(run)
}

/// Builds a batch of at most 16 KiB whose values have this schema id and payload.
fn batch(id: u32, payload: &[u8]) -> Bytes {
    let (value, now) = ([&[0][..], &id.to_be_bytes(), payload].concat(), payload::now());
    let mut builder = BatchBuilder::new(Compression::of(Codec::None));
    for _ in 0..((16 << 10) - HEADER_BYTES) / (value.len() + RECORD_BYTES) {
        builder.append(now, None, Some(&value[..]));
    }
    builder.build()
}
