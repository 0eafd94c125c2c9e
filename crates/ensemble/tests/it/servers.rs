//! Starts and stops the servers of a test.

use std::collections::BTreeMap;
use std::fs;
use std::io::{Read, Write};
use std::net::TcpStream;
use std::path::PathBuf;
use std::time::Duration;

use ottla_ensemble::{EnsembleConfig, Environment, Server, StartError};
use ottla_poll::until;
use tempfile::TempDir;
use tokio::net::TcpSocket;
use tokio::runtime::{Builder, Runtime};

/// The longest wait for anything that must happen.
pub const TIMEOUT: Duration = Duration::from_secs(60);

pub struct Servers {
    running: BTreeMap<usize, (Server, Runtime)>,
    directory: TempDir,
    ports: Vec<Port>,
}

/// A port on the loopback address. The system assigns it to no other socket, also while its server is stopped.
pub struct Port(TcpSocket);

impl Port {
    pub fn hold() -> Self {
        let socket = TcpSocket::new_v4().unwrap();
        socket.set_reuseaddr(true).unwrap();
        socket.bind(([127, 0, 0, 1], 0).into()).unwrap();
        Self(socket)
    }

    pub fn number(&self) -> u16 {
        self.0.local_addr().unwrap().port()
    }
}

impl Servers {
    /// Writes the files of servers 1 and up, of which the last `observers` do not vote.
    pub fn configure(count: usize, observers: usize, extra: &str) -> Self {
        let servers = Self {
            running: BTreeMap::new(),
            directory: TempDir::new().unwrap(),
            ports: (0..2 * count).map(|_| Port::hold()).collect(),
        };
        let line = |id: usize| {
            let role = if id > count - observers { ":observer" } else { "" };
            format!(
                "server.{id}=127.0.0.1:{}:3888{role};127.0.0.1:{}\n",
                servers.quorum_port(id),
                servers.port(id)
            )
        };
        let members: String = (1..=count).map(line).collect();
        for id in 1..=count {
            let data = servers.data(id);
            fs::create_dir(&data).unwrap();
            fs::write(data.join("myid"), format!("{id}\n")).unwrap();
            let text = format!("dataDir={}\n4lw.commands.whitelist=*\n{members}{extra}", data.display());
            fs::write(data.join("zoo.cfg"), text).unwrap();
        }
        servers
    }

    /// Starts servers, and waits until all of them serve.
    pub fn start(count: usize, observers: usize, extra: &str) -> Self {
        let mut servers = Self::configure(count, observers, extra);
        servers.launch(&(1..=count).collect::<Vec<_>>());
        servers
    }

    pub fn launch(&mut self, ids: &[usize]) {
        ids.iter().for_each(|id| self.try_launch(*id).unwrap());
        ids.iter().for_each(|id| _ = until(|| self.mode(*id)));
    }

    pub fn try_launch(&mut self, id: usize) -> Result<(), StartError> {
        let (config, _) = EnsembleConfig::load(&self.data(id).join("zoo.cfg"), "").unwrap();
        let runtime = Builder::new_multi_thread().worker_threads(1).enable_all().build().unwrap();
        let server = runtime.block_on(Server::start(config, Environment::default()))?;
        self.running.insert(id, (server, runtime));
        Ok(())
    }

    /// Stops a server without a handover and without closing its log.
    pub fn kill(&mut self, id: usize) {
        self.running.remove(&id).unwrap();
    }

    pub fn stop(&mut self, id: usize) {
        let (server, runtime) = self.running.remove(&id).unwrap();
        runtime.block_on(server.stop());
    }

    /// Waits for the error that stops a server.
    pub fn failure(&self, id: usize) -> String {
        let (server, runtime) = &self.running[&id];
        runtime.block_on(async { tokio::time::timeout(TIMEOUT, server.failed()).await.unwrap() })
    }

    pub fn port(&self, id: usize) -> u16 {
        self.ports[id - 1].number()
    }

    pub fn quorum_port(&self, id: usize) -> u16 {
        self.ports[self.ports.len() / 2 + id - 1].number()
    }

    pub fn data(&self, id: usize) -> PathBuf {
        self.directory.path().join(id.to_string())
    }

    pub fn word(&self, id: usize, word: &str) -> String {
        exchange(self.port(id), word.as_bytes())
    }

    pub fn mode(&self, id: usize) -> Option<String> {
        self.word(id, "srvr").lines().find_map(|line| Some(line.strip_prefix("Mode: ")?.to_owned()))
    }

    pub fn with_mode(&self, mode: &str) -> usize {
        until(|| self.running.keys().copied().find(|id| self.mode(*id).is_some_and(|own| own == mode)))
    }
}

/// Sends `request`, and returns the text that arrives until the connection is closed.
pub fn exchange(port: u16, request: &[u8]) -> String {
    let mut stream = TcpStream::connect(("127.0.0.1", port)).unwrap();
    stream.set_read_timeout(Some(TIMEOUT)).unwrap();
    stream.write_all(request).unwrap();
    let mut text = String::new();
    stream.read_to_string(&mut text).unwrap();
    text
}
