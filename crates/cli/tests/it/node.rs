//! Runs the real binary as a node, on free ports and in a temporary directory.

use std::io::{BufRead, BufReader, Read};
use std::path::{Path, PathBuf};
use std::process::{Child, ChildStderr, Command, ExitStatus, Stdio};

use rustix::process::{Pid, Signal, kill_process};
use tempfile::TempDir;

/// A temporary working directory for a node.
pub struct Home {
    dir: TempDir,
}

impl Home {
    pub fn new() -> Self {
        Self { dir: tempfile::tempdir().expect("create a directory") }
    }

    pub fn path(&self) -> &Path {
        self.dir.path()
    }

    /// The log directory.
    pub fn data(&self) -> PathBuf {
        self.dir.path().join("ottla-data")
    }

    /// `ottla` in this directory, without arguments.
    pub fn ottla(&self) -> Command {
        let mut command = crate::process(env!("CARGO_BIN_EXE_ottla"));
        command.current_dir(self.path()).env_remove("OTTLA_LOG");
        command
    }

    /// `ottla` in this directory, on any free ports.
    pub fn command(&self, arguments: &[&str]) -> Command {
        self.unconfigured_command(
            &[&["--override", "schema.registry.listener=127.0.0.1:0"], arguments].concat(),
        )
    }

    /// As [`Self::command`], with the registry on its customary port.
    pub fn unconfigured_command(&self, arguments: &[&str]) -> Command {
        let mut command = crate::process("env");
        // A shell's background jobs ignore SIGINT. These tests may be one, and the node would inherit that.
        command.args(["--default-signal=INT", env!("CARGO_BIN_EXE_ottla")]);
        command.current_dir(self.dir.path()).env_remove("OTTLA_LOG");
        command.args(["--override", "listeners=PLAINTEXT://127.0.0.1:0,CONTROLLER://127.0.0.1:0"]);
        command.args(["--override", "http.listener=127.0.0.1:0"]);
        command.args(["--override", "controller.quorum.bootstrap.servers=127.0.0.1:9093"]).args(arguments);
        command
    }

    /// A shell command in this directory, with `ottla` on the path.
    pub fn shell(&self, script: &str) -> Command {
        let directory =
            Path::new(env!("CARGO_BIN_EXE_ottla")).parent().expect("the binary is in a directory");
        let path = format!("{}:{}", directory.display(), std::env::var("PATH").unwrap_or_default());
        let mut command = crate::process("sh");
        command.args(["-c", script]).current_dir(self.path()).env("PATH", path).env_remove("OTTLA_LOG");
        command
    }

    /// Starts a node and waits until it logs its listeners.
    pub fn start(&self, arguments: &[&str]) -> Node {
        let mut node = Node::spawn(&mut self.command(arguments));
        node.wait_for("(CONTROLLER)");
        node
    }

    /// Starts `ottla dev`, and waits for nothing.
    pub fn dev(&self, arguments: &[&str]) -> Node {
        Node::spawn(self.ottla().env("TMPDIR", "/tmp").arg("dev").args(arguments))
    }

    /// Runs a node that is expected to fail at startup. Returns its error lines.
    pub fn startup_error(&self, arguments: &[&str]) -> String {
        let output = self.command(arguments).output().expect("start a node");
        let stderr = String::from_utf8(output.stderr).expect("stderr is UTF-8");
        assert_eq!(output.status.code(), Some(1), "{stderr}");
        assert!(!stderr.contains("panicked") && !stderr.contains("backtrace"), "{stderr}");
        let errors: Vec<_> = stderr.lines().filter(|line| line.starts_with("error: ")).collect();
        assert_eq!(
            stderr.lines().rfind(|line| !line.starts_with("hint: ")),
            errors.last().copied(),
            "{stderr}"
        );
        errors.join("\n")
    }

    /// Starts and stops a node, to leave a log directory that a test can corrupt.
    pub fn used(&self) -> &Self {
        assert!(self.start(&[]).stop(Signal::TERM).success());
        self
    }
}

/// A node process, killed when it is dropped.
pub struct Node {
    child: Child,
    stderr: BufReader<ChildStderr>,
    /// The log so far.
    pub log: String,
}

impl Node {
    /// Starts a command that runs a node, and waits for nothing.
    pub fn spawn(command: &mut Command) -> Self {
        let piped = command.stdout(Stdio::null()).stderr(Stdio::piped());
        let mut child = piped.spawn().expect("start a node");
        let stderr = BufReader::new(child.stderr.take().expect("stderr is a pipe"));
        Self { child, stderr, log: String::new() }
    }

    /// Reads the log up to a line that contains `text`.
    pub fn wait_for(&mut self, text: &str) {
        loop {
            let mut line = String::new();
            let read = self.stderr.read_line(&mut line).expect("read the node's log");
            assert!(read > 0, "the node exited before it logged {text:?}:\n{}", self.log);
            self.log += &line;
            if line.contains(text) {
                return;
            }
        }
    }

    /// Returns the client address from the log.
    pub fn address(&self) -> &str {
        let (_, address) = self.log.split_once("listening on ").expect("the log says where it listens");
        address.split(' ').next().unwrap_or_default()
    }

    pub fn has_ended(&mut self) -> bool {
        self.child.try_wait().expect("check the node's status").is_some()
    }

    pub fn signal(&self, signal: Signal) {
        kill_process(Pid::from_child(&self.child), signal).expect("signal the node");
    }

    /// Reads the rest of the log and waits for the node to exit.
    pub fn end(&mut self) -> ExitStatus {
        self.stderr.read_to_string(&mut self.log).expect("read the node's log");
        self.child.wait().expect("wait for the node")
    }

    pub fn stop(&mut self, signal: Signal) -> ExitStatus {
        self.signal(signal);
        self.end()
    }
}

impl Drop for Node {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// Replaces `old` in a file.
pub fn replace(file: &Path, old: &str, new: &str) {
    let text = std::fs::read_to_string(file).expect("read a file");
    assert!(text.contains(old), "{text}");
    std::fs::write(file, text.replace(old, new)).expect("write a file");
}
