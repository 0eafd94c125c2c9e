//! `kafka-server-start -daemon` and `kafka-server-stop`.
//!
//! Without a filter, `kafka-server-stop` signals the nodes of all other tests. These tests therefore call it only
//! through [`Installation::stop`], which always names a random node id.

use std::fs::{self, File};
use std::io::{BufRead, BufReader, Read};
use std::net::TcpListener;
use std::os::unix::fs::symlink;
use std::os::unix::process::{CommandExt, ExitStatusExt};
use std::process::{Command, Output};

use rustix::fs::{CWD, Mode, mkfifoat};
use rustix::process::{Pid, Signal};

use crate::node::{Home, Node};
use crate::{stderr, stdout};

/// A formatted node, with links to the binary in `bin`. Dropping it kills the node.
struct Installation {
    home: Home,
    node_id: u64,
    /// The node's `controller.quorum.bootstrap.servers`, which the only voter never contacts.
    _bootstrap: TcpListener,
}

impl Installation {
    fn new() -> Self {
        let (home, bootstrap) = (Home::new(), TcpListener::bind("127.0.0.1:0").expect("bind a port"));
        let node_id = 1_000_000_000 + ottla_runtime::random::u64() % 1_000_000_000;
        let properties = format!(
            "node.id={node_id}\nprocess.roles=broker,controller\nlog.dirs=data\ncontroller.listener.names=CONTROLLER\n\
             listeners=PLAINTEXT://127.0.0.1:0,CONTROLLER://127.0.0.1:0\ncontroller.quorum.bootstrap.servers={}\n",
            bootstrap.local_addr().expect("read the port")
        );
        fs::write(home.path().join("server.properties"), properties).expect("write the configs");
        fs::create_dir(home.path().join("bin")).expect("create a directory");
        for name in ["kafka-storage", "kafka-server-start", "kafka-server-stop"] {
            symlink(env!("CARGO_BIN_EXE_ottla"), home.path().join(format!("bin/{name}.sh")))
                .expect("link the binary");
        }
        let installation = Self { home, node_id, _bootstrap: bootstrap };
        let format = "format --standalone -t 4L6g3nShT-eMCtK--X86sw -c server.properties";
        let output = installation.script("kafka-storage", format).output().expect("format the node");
        assert!(output.status.success(), "{}", stderr(&output));
        installation
    }

    fn script(&self, name: &str, words: &str) -> Command {
        let mut command = Command::new(self.home.path().join(format!("bin/{name}.sh")));
        command.current_dir(self.home.path()).args(words.split_whitespace());
        command.env_remove("OTTLA_LOG").env_remove("LOG_DIR");
        command
    }

    fn stop(&self, signal: &str, words: &str) -> Output {
        let mut command = self.script("kafka-server-stop", &format!("--node-id={} {words}", self.node_id));
        command.env("SIGNAL", signal).output().expect("run kafka-server-stop")
    }

    fn start(&self) -> Node {
        let mut node = Node::spawn(&mut self.script("kafka-server-start", "server.properties"));
        node.wait_for("(CONTROLLER)");
        node
    }

    /// Starts a daemon that must log to `directory`, and returns its log from after the start.
    fn start_daemon(
        &self,
        directory: &str,
        prepare: impl FnOnce(&mut Command) -> &mut Command,
    ) -> BufReader<File> {
        // Reading a FIFO waits for the node's next line, and ends when the node exits.
        let path = self.home.path().join(directory).join("kafkaServer.out");
        fs::create_dir(self.home.path().join(directory)).expect("create a directory");
        mkfifoat(CWD, &path, Mode::RWXU).expect("create a FIFO");
        let keeps_open_from_blocking =
            File::options().read(true).write(true).open(&path).expect("open the FIFO");
        let mut log = BufReader::new(File::open(&path).expect("open the FIFO"));
        let output = prepare(&mut self.script("kafka-server-start", "-daemon server.properties")).output();
        let output = output.expect("run kafka-server-start");
        assert_eq!((output.status.code(), stdout(&output), stderr(&output)), (Some(0), "", ""));
        drop(keeps_open_from_blocking);
        assert!((&mut log).lines().any(|line| line.expect("read the log").contains("(CONTROLLER)")));
        log
    }

    /// Returns the processes that run in the installation's directory.
    fn processes(&self) -> Vec<Pid> {
        let home = self.home.path().canonicalize().expect("resolve the directory");
        let all = fs::read_dir("/proc").expect("list the processes").flatten();
        let own =
            all.filter(|process| fs::read_link(process.path().join("cwd")).is_ok_and(|cwd| cwd == home));
        own.filter_map(|process| Pid::from_raw(process.file_name().to_str()?.parse().ok()?)).collect()
    }
}

impl Drop for Installation {
    fn drop(&mut self) {
        self.stop("KILL", "");
    }
}

/// Checks that the daemon has left the session of the test, and stops it.
fn check_daemon(installation: &Installation, mut log: BufReader<File>) {
    let [node] = installation.processes()[..] else { panic!("expected one process") };
    assert_ne!(session_of(&node.as_raw_nonzero().to_string()), session_of("self"));
    assert!(installation.stop("", "").status.success());
    let mut rest = String::new();
    log.read_to_string(&mut rest).expect("read the log");
    assert!(rest.contains("SIGTERM: stopping") && rest.contains("stopped in "), "{rest}");
}

/// Reads a session id from `/proc`, which also has one for a session that began outside of a container.
fn session_of(process: &str) -> String {
    let stat = fs::read_to_string(format!("/proc/{process}/stat")).expect("read the process's status");
    stat.rsplit(") ").next().and_then(|fields| fields.split(' ').nth(3)).expect("a session id").to_owned()
}

#[test]
fn daemon_logs_beside_the_scripts_directory_and_stops_cleanly() {
    let installation = Installation::new();
    check_daemon(&installation, installation.start_daemon("logs", |command| command));
}

/// An interactive shell makes each command the leader of a process group.
#[test]
fn daemon_of_a_group_leader_detaches_and_logs_to_log_dir() {
    let installation = Installation::new();
    let log = installation
        .start_daemon("elsewhere", |command| command.env("LOG_DIR", "elsewhere").process_group(0));
    check_daemon(&installation, log);
}

#[test]
fn daemon_is_not_started_without_a_writable_log() {
    let installation = Installation::new();
    let mut command = installation.script("kafka-server-start", "-daemon server.properties");
    let output = command.env("LOG_DIR", "server.properties").process_group(0).output().unwrap();
    assert_eq!(output.status.code(), Some(1));
    assert!(stderr(&output).contains("cannot write server.properties/kafkaServer.out (set LOG_DIR"));
    assert_eq!(installation.processes(), []);
}

#[test]
fn stop_signals_only_the_node_with_the_id() {
    let [first, second, idle] = [(); 3].map(|()| Installation::new());
    let (mut one, mut other) = (first.start(), second.start());
    let output = idle.stop("KILL", "");
    assert_eq!((output.status.code(), stdout(&output)), (Some(0), ""));
    assert!(stderr(&output).contains("none was stopped"), "{}", stderr(&output));
    assert!(stderr(&first.stop("NONE", "")).starts_with("SIGNAL=NONE is not supported"));

    let output = first.stop("KILL", "--process-role=broker");
    assert!(stdout(&output).ends_with("the value for node-id will take precedence\n"));
    assert_eq!(one.end().signal(), Some(Signal::KILL.as_raw()));
    assert!(other.stop(Signal::TERM).success());
}
