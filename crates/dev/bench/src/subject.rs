//! One node under measurement: its processes and its directory.

use std::net::{Ipv4Addr, SocketAddr, TcpListener};
use std::path::{Path, PathBuf};
use std::process::Child;
use std::time::Duration;
use std::{fmt, fs};

use anyhow::{Context, Result, anyhow, bail, ensure};
use ottla_e2e::process;
use ottla_protocol::api::api_versions::ApiVersionsRequest;
use ottla_protocol::api::metadata::MetadataRequest;
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::process::{Pid, PidfdFlags, Signal, pidfd_open, pidfd_send_signal};

use crate::connection::Connection;
use crate::load::Socket;
use crate::process_tree::ProcessTree;
use crate::tls::TlsPort;
use crate::wait;

const START_TIMEOUT: Duration = Duration::from_secs(120);
const STOP_TIMEOUT: Timespec = Timespec { tv_sec: 60, tv_nsec: 0 };
const LOG_FILE: &str = "node.log";

#[derive(Clone, Copy, PartialEq, Eq, Debug, Hash)]
pub enum Implementation {
    Kafka,
    Ottla,
    /// The other build of Ottla that `--baseline` names.
    Baseline,
    Limit,
    /// The broker of `--peer`.
    Peer,
}

impl Implementation {
    /// Returns whether this is a build of Ottla.
    pub fn is_ottla(self) -> bool {
        matches!(self, Self::Ottla | Self::Baseline)
    }

    pub fn name(self) -> &'static str {
        match self {
            Self::Kafka => "kafka",
            Self::Ottla => "ottla",
            Self::Baseline => "baseline",
            Self::Limit => "limit",
            Self::Peer => "peer",
        }
    }
}

/// The context of an error that occurred while waiting for a node to start.
#[derive(Debug)]
pub struct StartFailure;

impl fmt::Display for StartFailure {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("the node did not start")
    }
}

/// A node of one implementation. Dropping it kills its processes and deletes its directory.
pub struct Subject {
    pub implementation: Implementation,
    pub address: SocketAddr,
    /// If set, measured loads use this listener instead of `address`.
    pub tls: Option<TlsPort>,
    home: PathBuf,
    /// The program and its arguments.
    command: Vec<String>,
    start_timeout: Duration,
    child: Option<Child>,
}

impl Subject {
    /// Creates the directory of a node that `command` starts on `address`.
    pub fn new(
        implementation: Implementation,
        home: PathBuf,
        address: SocketAddr,
        command: Vec<String>,
    ) -> Result<Self> {
        fs::create_dir_all(&home).with_context(|| format!("create {}", home.display()))?;
        Ok(Self {
            implementation,
            address,
            tls: None,
            home,
            command,
            start_timeout: START_TIMEOUT,
            child: None,
        })
    }

    /// Creates the directory of a limit program, which is this executable with these arguments.
    pub fn limit(home: PathBuf, address: SocketAddr, arguments: Vec<String>) -> Result<Self> {
        let program = std::env::current_exe()?.display().to_string();
        Self::new(Implementation::Limit, home, address, [vec![program], arguments].concat())
    }

    pub fn home(&self) -> &Path {
        &self.home
    }

    /// Prefixes the command with a program, such as a profiler, and that program's options.
    pub fn run_under(&mut self, wrapper: &[&str]) {
        self.command.splice(..0, wrapper.iter().map(|word| (*word).to_owned()));
    }

    /// Runs the command, without waiting for the node.
    pub fn start(&mut self) -> Result<()> {
        ensure!(self.child.is_none(), "{} is already running", self.implementation.name());
        let mut command = process::bound(&self.command[0]);
        command.args(&self.command[1..]);
        // A peer's command may contain relative paths.
        if self.implementation != Implementation::Peer {
            command.current_dir(&self.home);
        }
        self.child = Some(process::spawn_logged(command, &self.home.join(LOG_FILE))?);
        Ok(())
    }

    /// Connects as soon as the node listens.
    pub fn connect(&mut self) -> Result<Connection> {
        let mut connection = None;
        self.await_start("listens", |address| {
            connection = Connection::open(address).ok();
            connection.is_some()
        })?;
        connection.context("no connection was opened")
    }

    /// Waits until the node's metadata lists this many brokers.
    pub fn await_brokers(&mut self, brokers: usize) -> Result<()> {
        self.connect()?;
        let request = MetadataRequest { topics: Some(Vec::new()), ..MetadataRequest::default() };
        self.await_start("lists all brokers in a Metadata response", |address| {
            let response = Connection::open(address).and_then(|mut it| it.call_up_to(&request, 12));
            response.is_ok_and(|response| response.brokers.len() == brokers)
        })
    }

    fn await_start(&mut self, event: &str, mut is_done: impl FnMut(SocketAddr) -> bool) -> Result<()> {
        let event = format!("{} on {} {event}", self.implementation.name(), self.address);
        let outcome =
            wait::until(&event, self.start_timeout, || self.check_alive().map(|()| is_done(self.address)));
        match outcome {
            Err(error) if self.is_running() => Err(anyhow!("{error:#}; {}", self.log_tail())),
            outcome => outcome,
        }
        .context(StartFailure)
    }

    /// Opens a connection for a measured load. A broker has accepted it when this returns.
    pub fn socket(&self) -> Result<Box<dyn Socket>> {
        let mut socket: Box<dyn Socket> = match &self.tls {
            Some(port) => Box::new(port.connect()?),
            None => Box::new(Connection::open(self.address)?.into_stream()),
        };
        if self.implementation != Implementation::Limit {
            Connection::of(&mut socket).call(&ApiVersionsRequest::default(), 0)?;
        }
        Ok(socket)
    }

    pub fn is_running(&self) -> bool {
        self.child.is_some()
    }

    /// Fails with the end of the node's log if its command has exited.
    pub fn check_alive(&mut self) -> Result<()> {
        let Some(status) = self.child.as_mut().context("the node is not running")?.try_wait()? else {
            return Ok(());
        };
        self.child = None;
        let hint = if status.success() { ", but it must stay in the foreground" } else { "" };
        bail!("the command of {} ended with {status}{hint}; {}", self.implementation.name(), self.log_tail())
    }

    fn log_tail(&self) -> String {
        let log = fs::read(self.home.join(LOG_FILE)).unwrap_or_default();
        let log = String::from_utf8_lossy(&log);
        let lines: Vec<&str> = log.lines().collect();
        match &lines[lines.len().saturating_sub(20)..] {
            [] => "it printed nothing".to_owned(),
            tail => format!("its output ends with:\n{}", tail.join("\n")),
        }
    }

    pub fn stop(&mut self) -> Result<()> {
        self.end(Signal::TERM)
    }

    pub fn kill(&mut self) -> Result<()> {
        self.end(Signal::KILL)
    }

    /// Signals all of the node's processes, and waits until they have exited.
    fn end(&mut self, signal: Signal) -> Result<()> {
        // A process may exit after it was listed.
        let open = |pid: u32| pidfd_open(Pid::from_raw(pid as i32)?, PidfdFlags::empty()).ok();
        let processes: Vec<_> = self.processes()?.pids()?.into_iter().filter_map(open).collect();
        let send = |signal| processes.iter().for_each(|process| _ = pidfd_send_signal(process, signal));
        let exits = |process| poll(&mut [PollFd::new(process, PollFlags::IN)], Some(&STOP_TIMEOUT)) == Ok(1);
        send(signal);
        let has_stopped = processes.iter().all(exits);
        send(Signal::KILL);
        self.child.take().map_or(Ok(()), |mut child| child.kill().and_then(|()| child.wait().map(drop)))?;
        ensure!(has_stopped, "{} did not stop within {} s", self.implementation.name(), STOP_TIMEOUT.tv_sec);
        Ok(())
    }

    pub fn pid(&self) -> Result<u32> {
        Ok(self.child.as_ref().context("the node is not running")?.id())
    }

    pub fn processes(&self) -> Result<ProcessTree> {
        self.pid().map(ProcessTree::of)
    }

    /// See [`ProcessTree::cpu`].
    pub fn cpu(&self) -> Result<Duration> {
        self.processes()?.cpu()
    }

    /// See [`ProcessTree::cpu_during`].
    pub fn cpu_during(&self, work: impl FnOnce() -> Result<()>) -> Result<Duration> {
        self.processes()?.cpu_during(work)
    }

    /// See [`ProcessTree::memory_mib`].
    pub fn memory_mib(&self, field: &str) -> Result<f64> {
        self.processes()?.memory_mib(field)
    }
}

impl Drop for Subject {
    fn drop(&mut self) {
        let _ = self.kill();
        let _ = fs::remove_dir_all(&self.home);
    }
}

pub fn free_ports() -> Result<[SocketAddr; 2]> {
    let bind = || TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).context("find a free port");
    let (one, other) = (bind()?, bind()?);
    Ok([one.local_addr()?, other.local_addr()?])
}

#[cfg(test)]
mod tests {
    use super::*;

    fn started(dir: &tempfile::TempDir, script: &str) -> Subject {
        let command = ["sh", "-c", script].map(str::to_owned).to_vec();
        let address = free_ports().unwrap()[0];
        let mut subject =
            Subject::new(Implementation::Peer, dir.path().join("peer"), address, command).unwrap();
        subject.start().unwrap();
        subject
    }

    fn start_error(subject: &mut Subject) -> String {
        let error = subject.await_brokers(1).unwrap_err();
        assert!(error.is::<StartFailure>());
        format!("{error:#}")
    }

    #[test]
    fn exit_is_reported_with_status_and_output() {
        let dir = tempfile::tempdir().unwrap();
        let error = start_error(&mut started(&dir, "echo unknown option >&2; exit 3"));
        assert!(
            error.ends_with("ended with exit status: 3; its output ends with:\nunknown option"),
            "{error}"
        );
        let error = start_error(&mut started(&dir, "true"));
        assert!(error.ends_with("it must stay in the foreground; it printed nothing"), "{error}");
    }

    #[test]
    fn node_that_never_listens_is_reported_with_its_address() {
        let dir = tempfile::tempdir().unwrap();
        let mut subject = started(&dir, "tail -f /dev/null");
        subject.start_timeout = Duration::ZERO;
        let error = start_error(&mut subject);
        assert!(error.contains(&format!("waiting until peer on {} listens", subject.address)), "{error}");
    }

    #[test]
    fn descendants_are_measured_and_stopped() {
        let dir = tempfile::tempdir().unwrap();
        // The grandchild holds 32 MiB in a variable, and uses CPU time for as long as it runs.
        let mut subject = started(&dir, "( (x=$(yes | head -c 33554432); while :; do :; done); : ); :");
        let is_counted =
            || Ok(subject.memory_mib("VmRSS")? > 32.0 && subject.cpu()? > Duration::from_millis(200));
        wait::until("the grandchild is counted", START_TIMEOUT, is_counted).unwrap();
        let pids = subject.processes().unwrap().pids().unwrap();
        subject.stop().unwrap();
        // The command line of a process that has exited is empty, even before it is reaped.
        let is_running =
            |pid: &u32| fs::read(format!("/proc/{pid}/cmdline")).is_ok_and(|line| !line.is_empty());
        assert!(pids.len() >= 3 && !pids.iter().any(is_running), "{pids:?}");
    }
}
