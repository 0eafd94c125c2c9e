//! Iceberg tables of two transactional topics, in the store that fails. Their writer is killed regularly.
//!
//! At the end, DuckDB must find each of the feeder's numbers once in each table, and no other row.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Child, Command};
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use ottla_client::blocking::Admin;
use ottla_e2e::cluster::TIMEOUT;
use ottla_e2e::object_store::{BUCKET, ObjectStore, SECRET, USER};
use ottla_e2e::{artifacts, process, security};

use super::features::{ARCHIVED, DELAYED};
use super::run::{Group, PARTITIONS, Run, Workload};
use super::site::Site;

/// The start of the tables' keys in the bucket.
pub const PREFIX: &str = "lake";
const TOPICS: [&str; 2] = [DELAYED, ARCHIVED];
/// The time after which a writer is killed. It drifts against the other faults, and against the commits.
const LIFETIME: Duration = Duration::from_secs(41);
/// Prints for each partition of a table: its rows, its distinct numbers, and the highest of them.
const QUERY: &str = r#"
import sys
from readers import Readers
rows = Readers(sys.argv[1], None).duckdb(sys.argv[2], "kafka_partition, decode(value)::bigint AS number").to_pylist()
for partition in sorted({row["kafka_partition"] for row in rows}):
    numbers = [row["number"] for row in rows if row["kafka_partition"] == partition]
    print(len(numbers), len(set(numbers)), max(numbers))
"#;

fn config_file(source: &Site) -> PathBuf {
    source.cluster.node(source.survivor).home().join("lake.properties")
}

fn writer(file: &Path) -> Result<Command> {
    let mut command = process::bound(&artifacts::ottla_binary()?.to_string_lossy());
    command.args(["iceberg", "run"]).arg(file);
    Ok(command)
}

pub fn start(source: &Site, store: &ObjectStore, run: &Arc<Run>) -> Result<()> {
    // A reader that cannot be installed should fail the soak now, and not after an hour.
    artifacts::iceberg_readers()?;
    let configs = format!(
        "{}{}bootstrap.servers={}\nschema.registry.url=http://{}\niceberg.topics={}\n\
         iceberg.mode=value_schema_id_prefix\niceberg.target.lag.ms=5000\niceberg.snapshot.retention.ms=60000\n",
        fs::read_to_string(source.cluster.node(1).client_file(security::ADMIN)?)?,
        store.properties(PREFIX),
        source.cluster.bootstrap(),
        source.registry(),
        TOPICS.join("|"),
    );
    let file = config_file(source);
    fs::write(&file, configs).context("write the configs of the tables")?;
    run.progress().register(Group { workload: Workload::Tables, number: 1 }, Instant::now());
    run.spawn(Workload::Tables.alone(), move |run| {
        let (admin, log) = (Admin::new(run.config())?, file.with_extension("log"));
        while run.pace() {
            let mut child = process::spawn_logged(writer(&file)?, &log)?;
            let outcome = watch(run, &admin, &mut child);
            child.kill().and_then(|()| child.wait()).context("kill the writer")?;
            outcome.with_context(|| format!("see {}", log.display()))?;
        }
        Ok(())
    });
    Ok(())
}

/// Reports the offsets that a writer commits, until it is to be killed.
fn watch(run: &Run, admin: &Admin, writer: &mut Child) -> Result<()> {
    let begun = Instant::now();
    while run.pace() && begun.elapsed() < LIFETIME {
        if let Some(status) = writer.try_wait()? {
            bail!("the writer has ended with {status}");
        }
        let offsets = run.tolerate(admin.committed_offsets("ottla-iceberg"))?.unwrap_or_default();
        for (group, topic) in Workload::Tables.groups().zip(TOPICS) {
            for (of, committed) in offsets.iter().filter(|(of, _)| &*of.topic == topic) {
                run.report(group, of.partition, committed.offset.0);
            }
        }
    }
    Ok(())
}

/// Copies the last records, and compares the tables with what the feeder has written.
pub fn check(source: &Site, store: &ObjectStore, run: &Run) -> Result<()> {
    let mut last = writer(&config_file(source))?;
    last.arg("--until-end");
    let output = process::output(last, TIMEOUT)?;
    ensure!(output.status.success(), "the last writer has failed: {output:?}");

    let produced = (0..PARTITIONS).map(|partition| run.progress().produced(partition));
    let expected: Vec<_> = produced.map(|records| format!("{records} {records} {}", records - 1)).collect();
    for table in TOPICS.map(|topic| topic.replace('-', "_")) {
        let mut python = process::bound(&artifacts::iceberg_readers()?.0.join("python").to_string_lossy());
        python.args(["-B", "-c", QUERY, &format!("s3://{BUCKET}/{PREFIX}"), &table]);
        python.current_dir(artifacts::crate_dir().join("clients/iceberg"));
        python.env("HOME", source.cluster.node(1).home()).envs([
            ("AWS_ENDPOINT_URL", &*format!("http://{}", store.address())),
            ("AWS_ACCESS_KEY_ID", USER),
            ("AWS_SECRET_ACCESS_KEY", SECRET),
            ("AWS_EC2_METADATA_DISABLED", "true"),
        ]);
        let output = process::output(python, 3 * TIMEOUT)?;
        ensure!(
            String::from_utf8_lossy(&output.stdout).lines().eq(&expected),
            "loss or duplicate: the table {table} should have {expected:?}: {output:?}"
        );
    }
    eprintln!("soak: both tables have each record once");
    Ok(())
}
