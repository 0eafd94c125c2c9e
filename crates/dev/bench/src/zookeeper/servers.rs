//! The processes of a ZooKeeper ensemble, started as they are in production.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use ottla_e2e::zookeeper::Ensemble;
use ottla_e2e::{artifacts, process};

use super::session::Session;
use crate::process_tree::ProcessTree;
use crate::subject::Implementation;

const START_TIMEOUT: Duration = Duration::from_secs(120);
/// The heap of `zkServer.sh`, which leaves the compilers and the collector at the JVM's defaults.
const JVM: [&str; 2] = ["-Xmx1000m", "-Dorg.slf4j.simpleLogger.defaultLogLevel=warn"];

/// One standalone server or the members of an ensemble. They are killed on drop.
pub struct Servers {
    ensemble: Ensemble,
    program: Program,
}

enum Program {
    Apache { class_path: String },
    Ottla(PathBuf),
}

impl Servers {
    /// Writes the configs. Nothing runs yet.
    pub fn create(implementation: Implementation, home: &Path, ottla: &Path, size: usize) -> Result<Self> {
        let program = match implementation {
            Implementation::Ottla | Implementation::Baseline => Program::Ottla(ottla.to_owned()),
            _ => Program::Apache { class_path: artifacts::zookeeper_jars()? },
        };
        Ok(Self { ensemble: Ensemble::create_in(home, size, "")?, program })
    }

    /// Starts all servers and waits until each accepts a session. Returns the last of those sessions.
    pub fn start(&mut self) -> Result<Session> {
        for id in self.ensemble.ids() {
            let mut command;
            match &self.program {
                Program::Apache { class_path } => {
                    command = process::bound("java");
                    command.args(JVM).args(["-cp", class_path, Ensemble::APACHE_MAIN_CLASS]);
                }
                Program::Ottla(binary) => {
                    command = process::bound(&binary.display().to_string());
                    command.arg("zookeeper");
                }
            }
            self.ensemble.spawn(id, command)?;
        }
        let sessions = self.ensemble.ids().into_iter().map(|id| self.await_session(id));
        sessions.collect::<Result<Vec<_>>>()?.pop().context("the ensemble has no servers")
    }

    fn await_session(&self, id: i32) -> Result<Session> {
        let begun = Instant::now();
        loop {
            // Apache ZooKeeper can leave a connection unanswered that it accepts while it starts.
            let timeout = Duration::from_millis(20).max(begun.elapsed() / 20);
            match Session::open_within(self.ensemble.address(id), timeout) {
                Ok(session) => return Ok(session),
                Err(error) => ensure!(
                    begun.elapsed() < START_TIMEOUT,
                    "server {id} accepts no session: {error:#}; its log:\n{}",
                    self.ensemble.logged(id)
                ),
            }
            // tidy: thread::sleep, because another process sends no notification when it is up. The pause grows, so
            // that the attempts do not slow down a long start.
            std::thread::sleep(Duration::from_micros(200).max(begun.elapsed() / 100));
        }
    }

    pub fn kill(&mut self) -> Result<()> {
        self.ensemble.ids().into_iter().try_for_each(|id| self.ensemble.kill(id))
    }

    /// Returns the client port of a follower, or of the standalone server.
    pub fn load_address(&self) -> Result<SocketAddr> {
        let is_target =
            |id: &i32| matches!(self.ensemble.mode(*id).as_deref(), Some("follower" | "standalone"));
        let id = self.ensemble.ids().into_iter().find(is_target).context("the ensemble has no follower")?;
        Ok(self.ensemble.address(id))
    }

    /// Returns the CPU time that all servers have used so far.
    pub fn cpu(&self) -> Result<Duration> {
        self.processes().map(|process| process?.cpu()).sum()
    }

    /// Returns the resident memory of all servers.
    pub fn memory_mib(&self) -> Result<f64> {
        self.processes().map(|process| process?.memory_mib("VmRSS")).sum()
    }

    fn processes(&self) -> impl Iterator<Item = Result<ProcessTree>> {
        let process = |id| self.ensemble.pid(id).map(ProcessTree::of).context("a server is not running");
        self.ensemble.ids().into_iter().map(process)
    }
}
