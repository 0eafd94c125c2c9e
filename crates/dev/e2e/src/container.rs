//! A stand-in for a container engine: runs programs in an unpacked file system, with their own mounts, processes, host
//! name and network. Changes to the files stay in memory, so the file system may also be this machine's.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{BufRead, BufReader};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use rustix::process::Signal;
use tempfile::{NamedTempFile, TempDir};

use crate::cluster::pause;
use crate::network::Network;
use crate::process;

/// The time for one command, and for a node to start or stop.
const TIMEOUT: Duration = Duration::from_secs(180);

/// Takes the host name and the file system. An empty `/run` hides this machine's service manager.
const SETUP: &str = r#"
    hostname "$1"
    mount -t tmpfs tmpfs "$PWD" && cd "$PWD"
    mkdir upper work root
    mount -t overlay overlay -o "lowerdir=$2,upperdir=upper,workdir=work" root
    mkdir -p root/proc root/dev root/run
    mount -t proc proc root/proc
    mount -t tmpfs tmpfs root/run
    mount -t tmpfs tmpfs root/dev
    cp -a /dev/null /dev/urandom root/dev
    echo ready
    exec sleep infinity
"#;

/// A container. Dropping it kills its processes.
pub struct Container {
    /// The user and group of commands, as `chroot --userspec` takes them.
    pub user: String,
    /// The complete environment of commands.
    pub variables: BTreeMap<String, String>,
    /// Owns the namespaces.
    holder: Child,
    home: TempDir,
}

/// A process in a container, with its output in a file.
pub struct Process {
    child: Child,
    log: NamedTempFile,
}

impl Container {
    /// Creates the container on a host of `network`. `/etc/hosts` gives host 1 the first of `names`, and so on.
    pub fn new(network: &Network, host: usize, names: &[String], file_system: &Path) -> Result<Container> {
        let home = tempfile::tempdir().context("create a directory for a container")?;
        let name = names[host - 1].split('.').next().unwrap_or_default();
        let mut command = process::bound("nsenter");
        command.arg(format!("--net=/run/netns/{}", network.namespace(host)));
        command.args("unshare --mount --uts --pid --fork --kill-child sh -euc".split(' '));
        command.args([SETUP, "setup", name]).arg(file_system).current_dir(home.path()).stdout(Stdio::piped());
        let variables = [("PATH".to_owned(), "/usr/sbin:/usr/bin".to_owned())].into();
        let mut container =
            Container { user: "0:0".into(), variables, holder: process::spawn(command)?, home };
        let mut line = String::new();
        BufReader::new(container.holder.stdout.take().context("take the output")?).read_line(&mut line)?;
        ensure!(line == "ready\n", "cannot set up a container; that needs namespaces and overlayfs");
        let hosts = names.iter().zip(1..).map(|(name, host)| format!("{} {name}\n", network.address(host)));
        container.write("/etc/hosts", format!("127.0.0.1 localhost\n{}", hosts.collect::<String>()))?;
        container.write("/etc/resolv.conf", "nameserver 127.0.0.1\n")?;
        Ok(container)
    }

    fn root(&self) -> PathBuf {
        self.home.path().join("root")
    }

    /// Returns the path under which this process reaches a file of the container.
    pub fn path(&self, inside: &str) -> PathBuf {
        format!("/proc/{}/root{}{inside}", self.holder.id(), self.root().display()).into()
    }

    /// Creates or replaces a file of root's, and its directories.
    pub fn write(&self, inside: &str, bytes: impl AsRef<[u8]>) -> Result<()> {
        let path = self.path(inside);
        fs::create_dir_all(path.parent().context("a file has a directory")?)?;
        // Writing to a link would follow it out of the container.
        let _ = fs::remove_file(&path);
        fs::write(&path, bytes).with_context(|| format!("write {inside}"))
    }

    /// Makes all files read-only, except those in the directory `writable`.
    pub fn protect_except(&self, writable: &str) -> Result<()> {
        let mut mount = self.enter();
        let script = r#"mount --bind "$0$1" "$0$1" && mount -o remount,bind,ro "$0""#;
        mount.args(["sh", "-c", script]).arg(self.root()).arg(writable);
        succeed(mount).map(drop)
    }

    fn enter(&self) -> Command {
        let mut command = process::bound("nsenter");
        let pid = self.holder.id();
        command.args([format!("--target={pid}"), format!("--pid=/proc/{pid}/ns/pid_for_children")]);
        command.args(["--mount", "--net", "--uts"]);
        command
    }

    /// Prepares a program of the container, behind the programs in `wrapper`, which are this machine's.
    fn command(&self, wrapper: &[&str], arguments: &[&str]) -> Command {
        let mut command = self.enter();
        command.args(wrapper).args(["chroot", "--groups=", &format!("--userspec={}", self.user)]);
        command.arg(self.root()).args(["/usr/bin/env", "-i"]);
        command.args(self.variables.iter().map(|(name, value)| format!("{name}={value}"))).args(arguments);
        command
    }

    /// Runs a program, and returns its stdout if it succeeds.
    pub fn run(&self, arguments: &[&str]) -> Result<String> {
        succeed(self.command(&[], arguments))
    }

    /// Runs a script that stops at its first failure, and returns its stdout.
    pub fn shell(&self, script: &str) -> Result<String> {
        self.run(&["sh", "-euc", script])
    }

    /// Starts a program as process 1, as an engine does with the command of an image.
    pub fn start(&self, arguments: &[&str]) -> Result<Process> {
        let proc = format!("--mount-proc={}/proc", self.root().display());
        let mut command = self.command(&["unshare", "--pid", "--fork", &proc], arguments);
        let log = NamedTempFile::new().context("create a log file")?;
        let output: File = log.reopen()?;
        command.stdin(Stdio::null()).stdout(output.try_clone()?).stderr(output);
        Ok(Process { child: process::spawn(command)?, log })
    }
}

impl Drop for Container {
    fn drop(&mut self) {
        let _ = self.holder.kill();
        let _ = self.holder.wait();
    }
}

impl Process {
    /// Returns the output so far.
    pub fn log(&self) -> String {
        fs::read_to_string(self.log.path()).unwrap_or_default()
    }

    /// Waits until the output contains `text`.
    pub fn wait_for(&mut self, text: &str) -> Result<()> {
        let deadline = Instant::now() + TIMEOUT;
        while !self.log().contains(text) {
            let is_running = self.child.try_wait()?.is_none();
            ensure!(is_running && Instant::now() < deadline, "the log lacks {text:?}:\n{}", self.log());
            pause();
        }
        Ok(())
    }

    /// Sends SIGTERM to process 1, and fails unless it then exits with 0.
    pub fn stop(mut self) -> Result<()> {
        let child_of = |pid: u32| -> Result<u32> {
            let children = fs::read_to_string(format!("/proc/{pid}/task/{pid}/children"))?;
            children.trim().parse().with_context(|| format!("the process has exited:\n{}", self.log()))
        };
        // nsenter and unshare each wait for one child.
        process::signal(child_of(child_of(self.child.id())?)?, Signal::TERM)?;
        let status = process::wait(&mut self.child, TIMEOUT)?;
        ensure!(status.is_some_and(|status| status.success()), "no clean exit: {status:?}\n{}", self.log());
        Ok(())
    }
}

/// Runs a command from [`process::bound`], and returns its stdout if it succeeds.
pub fn succeed(command: Command) -> Result<String> {
    let last = command.get_args().last().unwrap_or_default().to_owned();
    let output = process::output(command, TIMEOUT)?;
    let (stdout, stderr) = (String::from_utf8_lossy(&output.stdout), String::from_utf8_lossy(&output.stderr));
    ensure!(
        output.status.success(),
        "the command that ends in {last:?} failed ({}):\n{stdout}{stderr}",
        output.status
    );
    Ok(stdout.into_owned())
}
