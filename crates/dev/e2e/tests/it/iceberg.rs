//! `ottla iceberg` with real readers, MinIO and Apache Iceberg's REST catalog. This file starts the servers, and the
//! scenarios are functions in `clients/iceberg`.
//!
//! No hosted catalog is tried. OAuth and the checks of signatures are imitated by a proxy in front of the catalog.

use std::time::Duration;

use anyhow::{Result, ensure};
use ottla_e2e::node::Implementation::{self, Apache, Ottla};
use ottla_e2e::node::Node;
use ottla_e2e::object_store::{Api, BUCKET, ObjectStore, SECRET, USER};
use ottla_e2e::{artifacts, process};

use crate::Named;
use crate::standalone::Standalone;

pub const TESTS: &[Named] = &[
    ("page", || run(Ottla, "reading.page directory")),
    ("types_directory", || run(Ottla, "reading.types directory")),
    ("types_bucket", || run(Ottla, "reading.types bucket")),
    ("types_rest_apache", || run(Apache, "reading.types rest")),
    ("partitions_rest", || run(Ottla, "reading.partitions rest")),
    ("maintenance_directory", || run(Ottla, "reading.maintenance directory")),
    ("maintenance_rest", || run(Ottla, "reading.maintenance rest")),
    ("compaction_apache", || run(Apache, "reading.compacted_topic directory")),
    ("kills_bucket", || run(Ottla, "faults.kills bucket")),
    ("kills_rest_apache", || run(Apache, "faults.kills rest")),
    ("lost_responses_bucket", || run(Ottla, "faults.lost_responses bucket")),
    ("lost_responses_rest", || run(Ottla, "faults.lost_responses rest")),
    ("two_writers_directory", || run(Ottla, "faults.two_writers directory")),
    ("two_writers_rest", || run(Ottla, "faults.two_writers rest")),
    ("stale_writer_bucket", || run(Ottla, "faults.stale_writer bucket")),
    ("stale_writer_rest", || run(Ottla, "faults.stale_writer rest")),
    ("other_engine", || run(Ottla, "other_engine.random_changes rest")),
    ("latest_rows", || run(Ottla, "reading.latest_rows rest")),
    ("short_refusals", || run(Ottla, "access.short_refusals rest")),
    ("missing_tables", || run(Ottla, "responses.missing_tables rest")),
    ("outdated_version", || run(Ottla, "responses.outdated_version rest")),
    ("rejected_commits", || run(Ottla, "responses.rejected_commits rest")),
    ("large_metadata", || run(Ottla, "responses.large_metadata rest")),
    ("denied_versions", || run(Ottla, "responses.denied_versions rest")),
    ("outages", || run(Ottla, "faults.outages rest")),
    ("lagging_registry", || run(Ottla, "faults.lagging_registry directory")),
    ("store_without_conditions", || run(Ottla, "access.store_without_conditions bucket")),
    ("permanent_errors", || run(Ottla, "access.permanent_errors rest")),
    ("https", || run(Ottla, "access.https rest")),
    ("oauth", || run(Ottla, "access.oauth rest")),
    ("signatures", || run(Ottla, "access.signatures rest")),
    ("backfill_memory", || run(Ottla, "memory.backfill directory")),
    ("many_tables_memory", || run(Ottla, "memory.many_tables bucket")),
    ("sparse_memory", || run(Ottla, "memory.sparse_rows directory")),
    ("progress", || run(Ottla, "reading.progress directory")),
];

const TIMEOUT: Duration = Duration::from_secs(1200);
const CONFIGS: &str = "offsets.topic.num.partitions=1\ntransaction.state.log.num.partitions=1\nlog.retention.ms=-1\n\
                       log.message.timestamp.after.max.ms=9223372036854775807\nlog.cleaner.backoff.ms=500";

/// Runs a scenario with a kind of catalog.
fn run(implementation: Implementation, arguments: &str) -> Result<()> {
    let (programs, spark_jars) = artifacts::iceberg_readers()?;
    let (node, store) = (Node::start(implementation, CONFIGS)?, ObjectStore::start(Api::S3)?);
    let (registry, home) = (Standalone::start("registry", &node)?, tempfile::tempdir()?);
    let mut python = process::bound(&programs.join("python").to_string_lossy());
    python.arg("-B").arg(artifacts::crate_dir().join("clients/iceberg/main.py")).args(arguments.split(' '));
    python.current_dir(home.path()).env("HOME", home.path()).env("JAVA_HOME", artifacts::spark_java_home()?);
    python.env("OTTLA_BIN", artifacts::ottla_binary()?.canonicalize()?).envs([
        ("OTTLA_BOOTSTRAP", &*node.bootstrap()),
        ("REGISTRY_URL", &registry.url),
        ("CATALOG_CLASS_PATH", &artifacts::iceberg_catalog()?),
        ("SPARK_CLASS_PATH", &spark_jars),
        ("SPARK_LOCAL_IP", "127.0.0.1"),
        ("BUCKET", BUCKET),
        ("AWS_ENDPOINT_URL", &format!("http://{}", store.address())),
        ("AWS_ACCESS_KEY_ID", USER),
        ("AWS_SECRET_ACCESS_KEY", SECRET),
        ("AWS_REGION", "us-east-1"),
        ("AWS_EC2_METADATA_DISABLED", "true"),
    ]);
    let output = process::output(python, TIMEOUT)?;
    print!("{}", String::from_utf8_lossy(&output.stdout));
    ensure!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    Ok(())
}
