//! The CPU time of copying Avro records of 1 KiB into an Iceberg table in a directory: with `ottla iceberg` from Ottla,
//! and with Apache Iceberg's sink for Kafka Connect from Apache Kafka.
//!
//! Only the writer's process is measured. No two records are alike, so that neither dictionaries nor zstd gain from
//! repetition. A round ends when the table has as many rows as the topic has records.
//!
//! Both writers use zstd at level 1. The sink has a minimal Avro converter without a registry, and writes no `kafka_`
//! columns.

use std::fs;
use std::net::SocketAddr;
use std::path::Path;
use std::time::Duration;

use anyhow::{Result, ensure};
use bytes::Bytes;
use ottla_e2e::wire::Body;
use ottla_e2e::{artifacts, registry};
use ottla_record::{BatchBuilder, Compression};
use serde_json::Value;

use crate::bench::Bench;
use crate::cell::Cell;
use crate::cluster::Cluster;
use crate::report::Target;
use crate::schemas::{FIELD_PAIRS, avro_schema};
use crate::subject::{Implementation, Subject, free_ports};
use crate::warm_up::Jvms;
use crate::{launch, payload, repeat, wait};

const TEXT_BYTES: usize = 120;
const BATCH_RECORDS: usize = 64;
/// The batches of a round: 512 MiB.
const BATCHES: usize = 8192;
const PARTITIONS: i32 = 4;
const COMMIT_INTERVAL_MS: u32 = 10_000;
const TIMEOUT: Duration = Duration::from_secs(600);

pub fn cells() -> Vec<Cell> {
    let subjects = [Implementation::Kafka, Implementation::Ottla];
    vec![Cell { disk_mib: 8 << 10, ..Cell::alone("iceberg-avro-1k", &subjects, measure) }]
}

fn measure(bench: &Bench<'_>) -> Result<()> {
    let [registry, _] = free_ports()?;
    let mut cluster =
        Cluster::of(vec![launch::single(bench, &format!("schema.registry.listener={registry}\n"))?])?;
    let (topic, home) = (cluster.create(PARTITIONS, &[])?, cluster.nodes[0].home().join("writer"));
    let (table, broker) = (topic.name.replace(['-', '.'], "_"), cluster.nodes[0].address);
    fs::create_dir(&home)?;
    let (command, id) = if bench.implementation.is_ottla() {
        let id = registry::register(registry, &topic.name, "AVRO", &avro_schema())?;
        (ottla(bench, &home, broker, registry, &topic.name)?, id)
    } else {
        (connect(&home, broker, &topic.name, &table)?, 1)
    };
    let mut writer = Subject::new(bench.implementation, home.clone(), broker, command)?;
    writer.start()?;
    let (mut state, mut records) = (1, 0);
    let mut round = || -> Result<f64> {
        let (before, mut connection, mut bytes) = (writer.cpu()?, cluster.connect()?, 0);
        for partition in (0..PARTITIONS).cycle().take(bench.options.amount(BATCHES)) {
            let batch = batch(id, &mut state);
            ensure!(connection.produce(&topic, partition, &batch)? == 0, "a batch was rejected");
            (records, bytes) = (records + BATCH_RECORDS, bytes + batch.len());
        }
        wait::until("the table is complete", TIMEOUT, || {
            writer.check_alive()?;
            let rows = rows(&home.join("kafka").join(&table).join("metadata")).unwrap_or(0);
            ensure!(rows <= records, "the table has {rows} rows, but the topic has {records} records");
            Ok(rows == records)
        })?;
        Ok(bytes as f64 / f64::from(1 << 20) / (writer.cpu()? - before).as_secs_f64())
    };
    // The first round creates the table.
    round()?;
    Jvms::ALL.warm_up(bench.options, &mut round)?;
    bench.note("rate per core", "MiB/s", Target::AtLeast(50.0), repeat::once(bench, round)?);
    bench.note("peak memory", "MiB", Target::None, writer.memory_mib("VmHWM")?);
    Ok(())
}

fn batch(id: u32, state: &mut u64) -> Bytes {
    let (mut builder, mut text) = (BatchBuilder::new(Compression::NONE), [0; TEXT_BYTES]);
    for _ in 0..BATCH_RECORDS {
        let value = (0..FIELD_PAIRS).fold(Body::new().i8(0).raw(&id.to_be_bytes()), |value, _| {
            payload::fill(&mut text, state);
            value.varint(2 * TEXT_BYTES as u32).raw(&text).varint((*state >> 32) as u32)
        });
        builder.append(payload::now(), None, Some(&value.0[..]));
    }
    builder.build()
}

/// Returns the rows of a table's last snapshot.
fn rows(metadata: &Path) -> Option<usize> {
    let version = fs::read_to_string(metadata.join("version-hint.text")).ok()?;
    let json: Value =
        fs::read_to_string(metadata.join(format!("v{version}.metadata.json"))).ok()?.parse().ok()?;
    json["snapshots"].as_array()?.last()?["summary"]["total-records"].as_str()?.parse().ok()
}

fn write(home: &Path, name: &str, text: &str) -> Result<String> {
    fs::write(home.join(name), text)?;
    Ok(home.join(name).display().to_string())
}

fn ottla(
    bench: &Bench<'_>,
    home: &Path,
    broker: SocketAddr,
    registry: SocketAddr,
    topic: &str,
) -> Result<Vec<String>> {
    let configs = format!(
        "bootstrap.servers={broker}\nschema.registry.url=http://{registry}\nremote.storage.url=file://{}\n\
         iceberg.topics={topic}\niceberg.mode=value_schema_id_prefix\niceberg.target.lag.ms={COMMIT_INTERVAL_MS}\n",
        home.display()
    );
    Ok(vec![
        bench.ottla.display().to_string(),
        "iceberg".into(),
        "run".into(),
        write(home, "lake.properties", &configs)?,
    ])
}

fn connect(home: &Path, broker: SocketAddr, topic: &str, table: &str) -> Result<Vec<String>> {
    let (directory, schema) = (home.display(), avro_schema());
    let worker = format!(
        "bootstrap.servers={broker}\nlisteners=http://127.0.0.1:0\noffset.storage.file.filename={directory}/offsets\n\
         key.converter=org.apache.kafka.connect.converters.ByteArrayConverter\nvalue.converter=AvroConverter\n\
         value.converter.schema={schema}\noffset.flush.interval.ms=1000\nplugin.discovery=only_scan\n"
    );
    // Level 1 of zstd is what Ottla uses.
    let sink = format!(
        "name=lake\nconnector.class=org.apache.iceberg.connect.IcebergSinkConnector\ntasks.max=1\ntopics={topic}\n\
         iceberg.tables=kafka.{table}\niceberg.tables.auto-create-enabled=true\niceberg.catalog.type=hadoop\n\
         iceberg.catalog.warehouse=file://{directory}\niceberg.control.commit.interval-ms={COMMIT_INTERVAL_MS}\n\
         iceberg.tables.auto-create-props.write.parquet.compression-level=1\n"
    );
    let (worker, sink) = (write(home, "worker.properties", &worker)?, write(home, "sink.properties", &sink)?);
    let program = [
        "-cp",
        &artifacts::iceberg_sink()?,
        "org.apache.kafka.connect.cli.ConnectStandalone",
        &worker,
        &sink,
    ];
    Ok([&["java"], &launch::JVM[..], &program].concat().into_iter().map(str::to_owned).collect())
}
