//! What is measured: a process with a data directory, and what /proc says about it.

use std::collections::HashMap;
use std::ffi::OsString;
use std::fs::{self, File};
use std::net::{Ipv4Addr, SocketAddr, TcpListener};
use std::path::{Path, PathBuf};
use std::process::Child;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use ottla_e2e::{artifacts, process};
use rustix::process::Signal;

use crate::connection::Connection;
use crate::tls::TlsPort;

#[derive(Clone, Copy, PartialEq, Eq, Debug, Hash)]
pub enum Implementation {
    Kafka,
    Ottla,
    Limit,
}

impl Implementation {
    pub const ALL: [Self; 3] = [Self::Kafka, Self::Ottla, Self::Limit];

    pub fn name(self) -> &'static str {
        match self {
            Self::Kafka => "kafka",
            Self::Ottla => "ottla",
            Self::Limit => "limit",
        }
    }
}

pub const CLUSTER_ID: &str = "AAAAAAAAQACAAAAAAAAAAA";

/// JVM options as Apache's start scripts ship them.
const JVM: [&str; 9] = [
    "-Xmx1G",
    "-Xms1G",
    "-server",
    "-XX:+UseG1GC",
    "-XX:MaxGCPauseMillis=20",
    "-XX:InitiatingHeapOccupancyPercent=35",
    "-XX:+ExplicitGCInvokesConcurrent",
    "-XX:MaxInlineLevel=15",
    "-Djava.awt.headless=true",
];

/// A node of one implementation. It is killed on drop.
pub struct Subject {
    pub implementation: Implementation,
    pub address: SocketAddr,
    /// If set, measured loads use this listener instead of `address`.
    pub tls: Option<TlsPort>,
    home: PathBuf,
    binary: PathBuf,
    /// Of the limit program.
    arguments: Vec<String>,
    child: Option<Child>,
}

impl Subject {
    /// Formats a directory; nothing runs yet.
    pub fn formatted(implementation: Implementation, home: PathBuf, ottla: &Path) -> Result<Self> {
        Self::standalone(implementation, home, ottla, free_ports()?, "", &[])
    }

    /// Formats a directory for a single node. `configs` override the usual ones, and `format` are further options.
    pub fn standalone(
        implementation: Implementation,
        home: PathBuf,
        ottla: &Path,
        ports: [SocketAddr; 2],
        configs: &str,
        format: &[&str],
    ) -> Result<Self> {
        let properties = properties(1, ports, &ports[1].to_string(), &home)
            + "offsets.topic.replication.factor=1\n\
               transaction.state.log.replication.factor=1\n\
               transaction.state.log.min.isr=1\n"
            + configs;
        let format = [&["--standalone"], format].concat();
        Self::with_properties(implementation, home, ottla, ports[0], &properties, &format)
    }

    /// Makes a directory for a limit program, which these arguments have listen on `address`.
    pub fn limit(home: PathBuf, address: SocketAddr, arguments: Vec<String>) -> Result<Self> {
        fs::create_dir_all(&home).with_context(|| format!("create {}", home.display()))?;
        Ok(Self {
            implementation: Implementation::Limit,
            address,
            tls: None,
            home,
            binary: std::env::current_exe()?,
            arguments,
            child: None,
        })
    }

    /// Formats a directory for a node that has these configs and listens on `address`.
    pub fn with_properties(
        implementation: Implementation,
        home: PathBuf,
        ottla: &Path,
        address: SocketAddr,
        properties: &str,
        format: &[&str],
    ) -> Result<Self> {
        fs::create_dir_all(home.join("data")).with_context(|| format!("create {}", home.display()))?;
        fs::write(home.join("server.properties"), properties).context("write server.properties")?;
        let subject = Self {
            implementation,
            address,
            tls: None,
            home,
            binary: ottla.to_owned(),
            arguments: Vec::new(),
            child: None,
        };
        let file = subject.home.join("server.properties").display().to_string();
        let arguments = [&["format", "-t", CLUSTER_ID, "-c", &file], format].concat();
        let mut command = match implementation {
            Implementation::Limit => bail!("the limit program has no configs"),
            Implementation::Kafka => {
                let mut java = process::bound("java");
                java.args(["-cp", &artifacts::jars("broker")?, "kafka.tools.StorageTool"]);
                java
            }
            Implementation::Ottla => process::bound(&subject.binary.display().to_string()),
        };
        command.args(arguments);
        let output = process::output(command, Duration::from_secs(60))?;
        ensure!(
            output.status.success(),
            "format for {}: {}{}",
            implementation.name(),
            String::from_utf8_lossy(&output.stdout),
            String::from_utf8_lossy(&output.stderr)
        );
        Ok(subject)
    }

    /// Executes the program; returns at once.
    pub fn start(&mut self) -> Result<()> {
        ensure!(self.child.is_none(), "{} runs already", self.implementation.name());
        let log_file = self.home.join("node.log");
        let log = File::options().create(true).append(true).open(log_file).context("open the node's log")?;
        let properties = self.home.join("server.properties");
        let mut command = match self.implementation {
            Implementation::Kafka => {
                let mut java = process::bound("java");
                java.args(JVM);
                java.arg(format!("-Dlog4j2.configurationFile={}", ottla_e2e::tools::log4j_file()?.display()));
                java.args(["-cp", &artifacts::jars("broker")?, "kafka.Kafka"]).arg(properties);
                java
            }
            Implementation::Ottla => {
                let mut ottla = process::bound(&self.binary.display().to_string());
                ottla.arg("server").arg(properties);
                ottla
            }
            Implementation::Limit => {
                let mut limit = process::bound(&self.binary.display().to_string());
                limit.args(&self.arguments);
                limit
            }
        };
        command.current_dir(&self.home).stdin(std::process::Stdio::null());
        command.stdout(log.try_clone().context("share the node's log")?).stderr(log);
        self.child = Some(process::spawn(command)?);
        Ok(())
    }

    /// A connection, as soon as there is one to be had.
    pub fn connect(&mut self) -> Result<Connection> {
        let begun = Instant::now();
        loop {
            if let Ok(connection) = Connection::open(self.address) {
                return Ok(connection);
            }
            self.check_alive()?;
            ensure!(
                begun.elapsed() < Duration::from_secs(120),
                "{} does not listen",
                self.implementation.name()
            );
            // tidy: thread::sleep, because another process sends no notification when it is up.
            std::thread::sleep(Duration::from_micros(200));
        }
    }

    pub fn is_running(&self) -> bool {
        self.child.is_some()
    }

    fn check_alive(&mut self) -> Result<()> {
        if let Some(status) = self.child.as_mut().context("the node does not run")?.try_wait()? {
            let log = fs::read_to_string(self.home.join("node.log")).unwrap_or_default();
            let lines: Vec<&str> = log.lines().collect();
            let tail = lines[lines.len().saturating_sub(20)..].join("\n");
            bail!("{} ended with {status}; its log:\n{tail}", self.implementation.name());
        }
        Ok(())
    }

    /// Starts and waits until the node takes requests.
    pub fn start_ready(&mut self) -> Result<()> {
        self.start()?;
        if self.implementation == Implementation::Limit {
            self.connect()?;
            return Ok(());
        }
        let begun = Instant::now();
        loop {
            let mut connection = self.connect()?;
            let request = ottla_protocol::api::metadata::MetadataRequest::default();
            if connection.call(&request, 12).is_ok_and(|response| response.brokers.len() == 1) {
                return Ok(());
            }
            self.check_alive()?;
            ensure!(
                begun.elapsed() < Duration::from_secs(120),
                "{} is not ready",
                self.implementation.name()
            );
            std::thread::sleep(Duration::from_millis(10));
        }
    }

    pub fn stop(&mut self) -> Result<()> {
        let mut child = self.child.take().context("the node does not run")?;
        process::signal(child.id(), Signal::TERM)?;
        if process::wait(&mut child, Duration::from_secs(60))?.is_none() {
            child.kill()?;
            child.wait()?;
            bail!("{} did not stop within 60 s", self.implementation.name());
        }
        Ok(())
    }

    pub fn kill(&mut self) -> Result<()> {
        let mut child = self.child.take().context("the node does not run")?;
        child.kill()?;
        child.wait()?;
        Ok(())
    }

    /// User and system CPU time of the process so far.
    pub fn cpu(&self) -> Result<Duration> {
        let text = fs::read_to_string(format!("/proc/{}/stat", self.pid()?)).context("read stat")?;
        // The name in parentheses may hold anything; fields 14 and 15 of the whole are 12 and 13 behind it.
        let fields: Vec<&str> = text.rsplit_once(')').context("parse stat")?.1.split_whitespace().collect();
        let ticks = fields[11].parse::<u64>()? + fields[12].parse::<u64>()?;
        Ok(Duration::from_secs_f64(ticks as f64 / rustix::param::clock_ticks_per_second() as f64))
    }

    /// Returns the CPU time that the process uses while `work` runs. Unlike [`Self::cpu`], this is not rounded to clock
    /// ticks, but it omits threads that exit in the meantime.
    pub fn cpu_during(&self, work: impl FnOnce() -> Result<()>) -> Result<Duration> {
        let before = self.thread_cpu_ns()?;
        work()?;
        let used =
            |(thread, ns): (OsString, u64)| ns.saturating_sub(before.get(&thread).copied().unwrap_or(0));
        Ok(Duration::from_nanos(self.thread_cpu_ns()?.into_iter().map(used).sum()))
    }

    /// Returns the CPU time of each thread so far, by thread id.
    fn thread_cpu_ns(&self) -> Result<HashMap<OsString, u64>> {
        let mut threads = HashMap::new();
        for entry in fs::read_dir(format!("/proc/{}/task", self.pid()?)).context("list the node's threads")? {
            let entry = entry?;
            // A thread may exit after it was listed.
            let Ok(text) = fs::read_to_string(entry.path().join("schedstat")) else { continue };
            let ns = text.split_whitespace().next().context("parse schedstat")?.parse()?;
            threads.insert(entry.file_name(), ns);
        }
        ensure!(!threads.is_empty(), "this kernel has no /proc/PID/task/TID/schedstat");
        Ok(threads)
    }

    /// A field of /proc/…/status in MiB, such as `VmRSS` or `VmHWM`.
    pub fn memory_mib(&self, field: &str) -> Result<f64> {
        let text = fs::read_to_string(format!("/proc/{}/status", self.pid()?)).context("read status")?;
        let line = text.lines().find(|line| line.starts_with(field)).context("find the field")?;
        let kib: f64 = line.split_whitespace().nth(1).context("read the field")?.parse()?;
        Ok(kib / 1024.0)
    }

    fn pid(&self) -> Result<u32> {
        Ok(self.child.as_ref().context("the node does not run")?.id())
    }
}

impl Drop for Subject {
    fn drop(&mut self) {
        if let Some(mut child) = self.child.take() {
            let _ = child.kill();
            let _ = child.wait();
        }
        let _ = fs::remove_dir_all(&self.home);
    }
}

/// Returns the configs of a combined node that listens for clients on the first port and for controllers on the second.
pub fn properties(id: i32, [address, controller]: [SocketAddr; 2], controllers: &str, home: &Path) -> String {
    format!(
        "process.roles=broker,controller\n\
         node.id={id}\n\
         controller.quorum.bootstrap.servers={controllers}\n\
         listeners=PLAINTEXT://{address},CONTROLLER://{controller}\n\
         advertised.listeners=PLAINTEXT://{address},CONTROLLER://{controller}\n\
         controller.listener.names=CONTROLLER\n\
         listener.security.protocol.map=PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT\n\
         log.dirs={}\n",
        home.join("data").display()
    )
}

pub fn free_ports() -> Result<[SocketAddr; 2]> {
    let bind = || TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).context("find a free port");
    let (one, other) = (bind()?, bind()?);
    Ok([one.local_addr()?, other.local_addr()?])
}
