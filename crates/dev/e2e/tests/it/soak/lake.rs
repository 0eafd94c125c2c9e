//! Iceberg tables of two transactional topics, in the store that fails. Their writer is killed regularly.
//!
//! At the end, DuckDB must find each of the feeder's numbers once in each table, and no other row.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Child, Command};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use ottla_client::blocking::Admin;
use ottla_e2e::cluster::TIMEOUT;
use ottla_e2e::object_store::{BUCKET, ObjectStore, SECRET, USER};
use ottla_e2e::{artifacts, process, security};

use super::features::{ARCHIVED, DELAYED};
use super::run::{Group, PARTITIONS, Run, Workload, lock};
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

/// The writer of the tables.
pub struct Writer {
    file: PathBuf,
    /// The binary that is to run.
    wanted: Mutex<PathBuf>,
    /// The binary of the process that was started last.
    running: Mutex<PathBuf>,
}

impl Writer {
    /// Has the running writer killed, and waits until one with this binary has started.
    pub fn replace(&self, run: &Run, binary: &Path) -> Result<()> {
        binary.clone_into(&mut lock(&self.wanted));
        while *lock(&self.running) != binary {
            run.check()?;
            run.wait(Duration::from_secs(1));
        }
        Ok(())
    }

    fn command(&self) -> Command {
        let binary = lock(&self.wanted).clone();
        let mut command = process::bound(&binary.to_string_lossy());
        command.args(["iceberg", "run"]).arg(&self.file);
        *lock(&self.running) = binary;
        command
    }

    /// Reports the offsets that a process commits, until it is to be killed.
    fn watch(&self, run: &Run, admin: &Admin, process: &mut Child) -> Result<()> {
        let begun = Instant::now();
        while run.pace() && begun.elapsed() < LIFETIME && *lock(&self.wanted) == *lock(&self.running) {
            if let Some(status) = process.try_wait()? {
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
}

/// Installs the tables' reader. That can take longer than a workload may stall, so it precedes the nodes' start.
pub fn install() -> Result<()> {
    artifacts::iceberg_readers().map(drop)
}

/// Starts a writer with the binary of the source's nodes.
pub fn start(source: &Site, store: &ObjectStore, run: &Arc<Run>) -> Result<Arc<Writer>> {
    let configs = format!(
        "{}{}bootstrap.servers={}\nschema.registry.url=http://{}\niceberg.topics={}\n\
         iceberg.mode=value_schema_id_prefix\niceberg.target.lag.ms=5000\niceberg.snapshot.retention.ms=60000\n",
        fs::read_to_string(source.cluster.node(1).client_file(security::ADMIN)?)?,
        store.properties(PREFIX),
        source.cluster.bootstrap(),
        source.registry(),
        TOPICS.join("|"),
    );
    let node = source.cluster.node(source.survivor);
    let file = node.home().join("lake.properties");
    fs::write(&file, configs).context("write the configs of the tables")?;
    let binary = node.launcher.binary.clone().map_or_else(artifacts::ottla_binary, Ok)?;
    let shared = Arc::new(Writer { file, wanted: Mutex::new(binary), running: Mutex::default() });
    let writer = Arc::clone(&shared);
    run.progress().register(Group { workload: Workload::Tables, number: 1 }, Instant::now());
    run.spawn(Workload::Tables.alone(), move |run| {
        let (admin, log) = (Admin::new(run.config())?, writer.file.with_extension("log"));
        while run.pace() {
            let mut child = process::spawn_logged(writer.command(), &log)?;
            let outcome = writer.watch(run, &admin, &mut child);
            child.kill().and_then(|()| child.wait()).context("kill the writer")?;
            outcome.with_context(|| format!("see {}", log.display()))?;
        }
        Ok(())
    });
    Ok(shared)
}

/// Copies the last records, and compares the tables with what the feeder has written.
pub fn check(writer: &Writer, source: &Site, store: &ObjectStore, run: &Run) -> Result<()> {
    let mut last = writer.command();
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
