//! A ZooKeeper ensemble on loopback: Apache ZooKeeper 3.9.5 or Ottla, with the same zoo.cfg.
//!
//! Owns the servers' directories and processes. Servers have the ids 1, 2, …. A killed server can be started again on
//! its directory, also with the other implementation.

use std::fs;
use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::path::{Path, PathBuf};
use std::process::{Child, Command};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use tempfile::TempDir;

use crate::cluster::pause;
use crate::node::{Implementation, free_ports};
use crate::tier::{self, Need};
use crate::{artifacts, process};

/// How long servers may take to start and to elect a leader.
const START_LIMIT: Duration = Duration::from_secs(180);

/// Running servers. Dropping the ensemble kills them and removes their directories.
pub struct Ensemble {
    servers: Vec<Server>,
    home: TempDir,
}

struct Server {
    address: SocketAddr,
    child: Option<Child>,
}

impl Ensemble {
    /// The class that runs a server of Apache ZooKeeper.
    pub const APACHE_MAIN_CLASS: &str = "org.apache.zookeeper.server.quorum.QuorumPeerMain";

    /// Starts `size` servers with empty directories, and waits until all serve clients. A single server is standalone.
    /// `extra` has further lines of every zoo.cfg, in which `{id}` is the server's id.
    pub fn start(implementation: Implementation, size: usize, extra: &str) -> Result<Self> {
        let mut ensemble = Self::create(size, extra)?;
        ensemble.launch_as(&ensemble.ids(), implementation)?;
        Ok(ensemble)
    }

    /// Like [`Self::start`], but only writes each server's zoo.cfg and `myid`.
    pub fn create(size: usize, extra: &str) -> Result<Self> {
        Self::create_in(&std::env::temp_dir(), size, extra)
    }

    /// Like [`Self::create`], with the servers' directories below `parent`.
    pub fn create_in(parent: &Path, size: usize, extra: &str) -> Result<Self> {
        let ports = free_ports::<21>()?;
        ensure!((1..=7).contains(&size), "an ensemble has 1 to 7 servers");
        let ports: Vec<&[SocketAddr]> = ports.chunks(3).take(size).collect();
        let line =
            |(id, ports): (i32, &&[SocketAddr])| format!("server.{id}={}:{}\n", ports[1], ports[2].port());
        let members: String = (1..).zip(&ports).filter(|_| size > 1).map(line).collect();
        let servers = ports.iter().map(|ports| Server { address: ports[0], child: None }).collect();
        let ensemble = Self {
            servers,
            home: tempfile::tempdir_in(parent).context("create a directory for an ensemble")?,
        };
        for id in ensemble.ids() {
            let (address, data) = (ensemble.address(id), ensemble.data(id));
            fs::create_dir_all(&data).context("create a data directory")?;
            fs::write(data.join("myid"), format!("{id}\n")).context("write myid")?;
            let config = format!(
                "tickTime=2000\ninitLimit=30\nsyncLimit=10\nmaxClientCnxns=0\n\
                 admin.enableServer=false\n4lw.commands.whitelist=*\n\
                 dataDir={}\nclientPortAddress={}\nclientPort={}\n{members}{}\n",
                data.display(),
                address.ip(),
                address.port(),
                extra.replace("{id}", &id.to_string()),
            );
            fs::write(ensemble.config(id), config).context("write zoo.cfg")?;
        }
        Ok(ensemble)
    }

    /// Starts stopped servers together, and waits until each serves clients. They must complete a majority.
    pub fn launch_as(&mut self, ids: &[i32], implementation: Implementation) -> Result<()> {
        for &id in ids {
            let mut command;
            if implementation == Implementation::Ottla {
                command = process::bound(&artifacts::ottla_binary()?.display().to_string());
                command.arg("zookeeper");
            } else {
                tier::require(Need::ApacheKafka)?;
                command = process::java(&artifacts::zookeeper_jars()?);
                command.arg(Self::APACHE_MAIN_CLASS);
            }
            self.spawn(id, command)?;
        }
        let deadline = Instant::now() + START_LIMIT;
        for &id in ids {
            while self.mode(id).is_none() {
                let runs = self.server(id).child.as_mut().is_some_and(|it| matches!(it.try_wait(), Ok(None)));
                ensure!(
                    runs && Instant::now() < deadline,
                    "server {id} has exited or does not serve clients; its log:\n{}",
                    self.logged(id)
                );
                pause();
            }
        }
        Ok(())
    }

    /// Starts a stopped server by running `command` with its zoo.cfg as the last argument, and returns at once.
    pub fn spawn(&mut self, id: i32, mut command: Command) -> Result<()> {
        ensure!(self.server(id).child.is_none(), "server {id} is already running");
        command.arg(self.config(id));
        self.server(id).child = Some(process::spawn_logged(command, &self.log_file(id))?);
        Ok(())
    }

    /// Kills a server with SIGKILL.
    pub fn kill(&mut self, id: i32) -> Result<()> {
        let mut child = self.server(id).child.take().context("the server is not running")?;
        child.kill().context("kill the server")?;
        child.wait().map(drop).context("wait for the killed server")
    }

    /// Waits for a leader, or a standalone server, and returns its id.
    pub fn leader(&self) -> Result<i32> {
        let deadline = Instant::now() + START_LIMIT;
        while Instant::now() < deadline {
            let leads = |id: &i32| matches!(self.mode(*id).as_deref(), Some("leader" | "standalone"));
            if let Some(id) = self.ids().into_iter().filter(|id| self.pid(*id).is_some()).find(leads) {
                return Ok(id);
            }
            pause();
        }
        bail!("the ensemble has no leader")
    }

    /// Sends a four-letter word and returns the response.
    pub fn word(&self, id: i32, word: &str) -> Result<String> {
        let mut stream = TcpStream::connect(self.address(id)).context("connect to the server")?;
        stream.set_read_timeout(Some(Duration::from_secs(10)))?;
        stream.write_all(word.as_bytes())?;
        let mut response = String::new();
        stream.read_to_string(&mut response).with_context(|| format!("read the response to {word}"))?;
        Ok(response)
    }

    /// Returns the `Mode` that `srvr` reports, or `None` if the server does not serve clients.
    pub fn mode(&self, id: i32) -> Option<String> {
        self.word(id, "srvr").ok()?.lines().find_map(|line| line.strip_prefix("Mode: ").map(str::to_owned))
    }

    pub fn ids(&self) -> Vec<i32> {
        (1..).take(self.servers.len()).collect()
    }

    /// Returns the address of a server's client port.
    pub fn address(&self, id: i32) -> SocketAddr {
        self.servers[id as usize - 1].address
    }

    /// Returns all client ports as a value for `zookeeper.connect`.
    pub fn connect_string(&self) -> String {
        self.servers.iter().map(|server| server.address.to_string()).collect::<Vec<_>>().join(",")
    }

    /// Returns the process id of a server that was started and not killed.
    pub fn pid(&self, id: i32) -> Option<u32> {
        self.servers[id as usize - 1].child.as_ref().map(Child::id)
    }

    /// Returns a server's `dataDir`.
    pub fn data(&self, id: i32) -> PathBuf {
        self.home.path().join(format!("{id}/data"))
    }

    /// Returns the path of a server's zoo.cfg.
    pub fn config(&self, id: i32) -> PathBuf {
        self.home.path().join(format!("{id}/zoo.cfg"))
    }

    /// Returns everything that a server has logged.
    pub fn logged(&self, id: i32) -> String {
        fs::read_to_string(self.log_file(id)).unwrap_or_default()
    }

    fn log_file(&self, id: i32) -> PathBuf {
        self.home.path().join(format!("{id}/server.log"))
    }

    fn server(&mut self, id: i32) -> &mut Server {
        &mut self.servers[id as usize - 1]
    }
}

impl Drop for Ensemble {
    fn drop(&mut self) {
        for id in self.ids() {
            let _ = self.kill(id);
        }
    }
}
