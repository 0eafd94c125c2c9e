//! `ottla zookeeper` against Apache ZooKeeper 3.9.5: the same random operations must give the same results and watch
//! events, and Ottla must serve the same znodes from ZooKeeper's files.
//!
//! Three clients send seeded random requests, close sessions, and reconnect with their watches. The values of zxids,
//! times and session ids, and the order of lists, are not compared.
//!
//! - `recorded_operations`: 2,000 steps on one server, against a recording. `cargo test -p ottla-znodes` runs them in
//!   memory.
//! - `live_operations_on_three_servers`: 10,000 steps, with each client on another server of an ensemble.
//! - `live_import`: Ottla serves the files of a killed ZooKeeper, and its sessions resume.

// The state machine's own tests run the same operations in memory.
#[path = "../../../../pure/znodes/tests/it/workload/mod.rs"]
pub mod workload;

use std::fs::{self, File};
use std::io::{self, Write};
use std::net::TcpStream;
use std::ops::Range;
use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Result};
use ottla_e2e::node::Implementation;
use ottla_e2e::recording;
use ottla_e2e::zookeeper::Ensemble;
use ottla_zk_protocol::Request;
use workload::client::{Client, Session, TIMEOUT_MS};

use crate::Named;

pub const TESTS: &[Named] = &[
    ("recorded_operations", recorded_operations),
    ("live_operations_on_three_servers", live_operations_on_three_servers),
    ("live_import", live_import),
];

/// If set, the directory to which `live_import` copies ZooKeeper's files and what it expects from them.
const TESTDATA_VARIABLE: &str = "E2E_ZNODES_TESTDATA";

pub fn config() -> String {
    format!(
        "extendedTypesEnabled=true\nmaxSessionTimeout={TIMEOUT_MS}\nDigestAuthenticationProvider.superDigest={}\n",
        workload::SUPER_DIGEST
    )
}

/// Connects the client with this index, each to another server if there are enough.
pub fn dial(ensemble: &Ensemble, client: usize) -> io::Result<TcpStream> {
    let ids = ensemble.ids();
    let stream = TcpStream::connect(ensemble.address(ids[client % ids.len()]))?;
    stream.set_nodelay(true)?;
    stream.set_read_timeout(Some(Duration::from_secs(60)))?;
    Ok(stream)
}

fn transcript(implementation: Implementation, size: usize, seeds: Range<u64>) -> Result<Vec<String>> {
    let ensemble = Ensemble::start(implementation, size, &config())?;
    Ok(workload::run(seeds, &|client| dial(&ensemble, client))?.0)
}

fn recorded_operations() -> Result<()> {
    let run = |implementation| transcript(implementation, 1, workload::RECORDED_SEEDS);
    let record = || Ok(run(Implementation::Apache)?.join("\n") + "\n");
    let expected = recording::apache_output("zookeeper-operations", record)?;
    workload::compare(&expected.lines().collect::<Vec<_>>(), &run(Implementation::Ottla)?)
}

fn live_operations_on_three_servers() -> Result<()> {
    let seeds = 100..120;
    let expected = transcript(Implementation::Apache, 1, seeds.clone())?;
    workload::compare(&expected, &transcript(Implementation::Ottla, 3, seeds)?)
}

/// ZooKeeper runs once with each snapshot compression and is killed each time. Ottla then starts on its directory.
fn live_import() -> Result<()> {
    let mut ensemble = Ensemble::create(1, &(config() + "snapCount=300\npreAllocSize=1\n"))?;
    let (mut sessions, mut znodes) = (Vec::new(), Vec::new());
    for (seed, method) in (1..).zip(["", "gz", "snappy"]) {
        writeln!(
            File::options().append(true).open(ensemble.config(1))?,
            "snapshot.compression.method={method}"
        )?;
        ensemble.launch_as(&[1], Implementation::Apache)?;
        sessions.extend(workload::run(seed..seed + 1, &|client| dial(&ensemble, client))?.1);
        znodes = workload::dump(dial(&ensemble, 0)?, "/")?;
        ensemble.kill(1)?;
    }
    if let Some(directory) = std::env::var_os(TESTDATA_VARIABLE) {
        save_testdata(&ensemble.data(1), &znodes, &sessions, directory.as_ref())?;
    }
    ensemble.launch_as(&[1], Implementation::Ottla)?;
    workload::compare(&znodes, &workload::dump(dial(&ensemble, 0)?, "/")?)?;
    for session in sessions {
        let mut client =
            Client::connect(dial(&ensemble, 0)?, session)?.context("an imported session has expired")?;
        client.expect(&Request::CloseSession)?;
    }
    Ok(())
}

fn save_testdata(data: &Path, znodes: &[String], sessions: &[Session], directory: &Path) -> Result<()> {
    let files = directory.join("version-2");
    fs::create_dir(&files).with_context(|| format!("create {}", files.display()))?;
    for entry in fs::read_dir(data.join("version-2"))? {
        let entry = entry?;
        fs::copy(entry.path(), files.join(entry.file_name()))?;
    }
    let line =
        |session: &Session| format!("{:x} {:032x}\n", session.id, u128::from_be_bytes(session.password));
    fs::write(directory.join("sessions.txt"), sessions.iter().map(line).collect::<String>())?;
    Ok(fs::write(directory.join("znodes.txt"), znodes.join("\n") + "\n")?)
}
