//! Startup and shutdown, and the errors of a node that cannot start.

use std::fs;
use std::io::Read;
use std::net::{TcpListener, TcpStream};
use std::os::unix::fs::symlink;
use std::process::Command;

use rustix::process::Signal;

use crate::commands::prints;
use crate::node::{Home, Node, replace};
use crate::{ottla, stderr, stdout};

#[test]
fn first_start_formats_and_logs_a_short_summary() {
    let home = Home::new();
    let mut node = home.start(&[]);
    for words in [
        "started in ",
        "node 1 of cluster ",
        "broker and controller",
        "(PLAINTEXT)",
        "(CONTROLLER)",
        "ottla-data",
    ] {
        assert!(node.log.contains(words), "{words:?} in {}", node.log);
    }
    assert!(!node.log.contains("WARN"), "{}", node.log);
    assert!(node.log.lines().count() <= 12 && node.log.lines().all(|line| line.len() <= 125), "{}", node.log);
    assert!(!node.log.contains('\x1b'), "colours are for terminals");
    assert!(node.stop(Signal::TERM).success());
    assert!(home.data().join(".kafka_cleanshutdown").exists());
}

#[test]
fn restart_keeps_the_cluster_id() {
    let home = Home::new();
    let cluster = |log: &str| {
        let (_, rest) = log.split_once("of cluster ").expect("the cluster is named");
        rest.split(',').next().map(str::to_owned)
    };
    let mut node = home.start(&[]);
    let first = cluster(&node.log);
    assert!(node.stop(Signal::INT).success());
    let mut node = home.start(&[]);
    assert_eq!(cluster(&node.log), first);
    assert!(!home.data().join(".kafka_cleanshutdown").exists(), "it is not clean while it runs");
    // After a crash too.
    node.signal(Signal::KILL);
    assert!(!node.end().success());
    assert_eq!(cluster(&home.start(&[]).log), first);
}

#[test]
fn partition_that_restarts_empty_is_named() {
    let home = Home::new();
    let mut node = home.start(&[]);
    assert!(ottla(["topics", "create", "t", "-p", "2", "-b", node.address()]).status.success());
    assert!(node.stop(Signal::TERM).success());
    fs::remove_dir_all(home.data().join("t-1")).unwrap();
    let node = home.start(&[]);
    let warnings: Vec<_> = node.log.lines().filter(|line| line.contains("WARN")).collect();
    assert!(
        matches!(warnings[..], [it] if it.contains("restarts empty") && it.contains("t-1")),
        "{}",
        node.log
    );
}

/// Service managers repeat SIGTERM and SIGHUP, while a second Ctrl-C means that the user will not wait.
#[test]
fn only_a_second_interrupt_does_not_wait_for_a_clean_stop() {
    let home = Home::new();
    let mut node = home.start(&[]);
    // Stopping the process first makes both signals pending at once.
    for signal in [Signal::STOP, Signal::TERM, Signal::HUP, Signal::CONT] {
        node.signal(signal);
    }
    assert!(node.end().success());
    assert!(home.data().join(".kafka_cleanshutdown").exists());
    let mut node = home.start(&[]);
    for signal in [Signal::STOP, Signal::TERM, Signal::INT, Signal::CONT] {
        node.signal(signal);
    }
    assert_eq!(node.end().code(), Some(1));
    assert!(node.log.ends_with(": stopped at once\n"), "{}", node.log);
    assert!(!home.data().join(".kafka_cleanshutdown").exists());
}

/// This happens when the terminal of `nohup ottla server &` is closed.
#[test]
fn signal_ignored_at_startup_does_not_stop_the_node() {
    let home = Home::new();
    let usual = home.command(&[]);
    let mut deaf = Command::new("nohup");
    deaf.arg(usual.get_program()).args(usual.get_args()).current_dir(home.path());
    let mut node = Node::spawn(&mut deaf);
    node.wait_for("(CONTROLLER)");
    node.signal(Signal::HUP);
    let created = ottla(["topics", "create", "t", "-b", node.address()]);
    assert!(created.status.success(), "{}", stderr(&created));
    assert!(node.stop(Signal::TERM).success());
    assert!(node.log.contains("SIGTERM: stopping") && !node.log.contains("SIGHUP"), "{}", node.log);
}

#[test]
fn too_few_descriptors_for_the_written_partitions_cause_one_warning() {
    let home = Home::new();
    let (usual, mut limited) = (home.command(&[]), home.shell("ulimit -n 256 && exec \"$0\" \"$@\""));
    let mut node = Node::spawn(limited.arg(usual.get_program()).args(usual.get_args()));
    node.wait_for("(CONTROLLER)");
    assert!(ottla(["topics", "create", "t", "-p", "100", "-b", node.address()]).status.success());
    let records: String =
        (0..100).map(|index| format!("{{\"partition\":{index},\"value\":\"v\"}}\n")).collect();
    let input = home.path().join("records");
    fs::write(&input, records).unwrap();
    let mut produce = crate::process(env!("CARGO_BIN_EXE_ottla"));
    produce.args(["produce", "t", "--json", "-b", node.address()]).stdin(fs::File::open(input).unwrap());
    assert!(produce.output().unwrap().status.success());
    assert!(node.stop(Signal::TERM).success());
    assert_eq!(node.log.matches("four descriptors for each partition").count(), 1, "{}", node.log);
}

/// A log that cannot open its files would be mistaken for a disk failure.
#[test]
fn connections_leave_descriptors_for_the_logs() {
    let home = Home::new();
    let unlimited = home.command(&[]);
    let mut limited = crate::process("sh");
    limited.args(["-c", "ulimit -n 160 && ulimit -Sn 64 && exec \"$0\" \"$@\""]).current_dir(home.path());
    let mut node = Node::spawn(limited.arg(unlimited.get_program()).args(unlimited.get_args()));
    node.wait_for("(CONTROLLER)");
    let address = node.address().to_owned();
    let connect = |count| -> Vec<_> { (0..count).map(|_| TcpStream::connect(&address).unwrap()).collect() };
    // Of 160 descriptors, 76 are for connections, and 7 of those for the HTTP listeners.
    let _clients = connect(63);
    let created = ottla(["topics", "create", "t", "-p", "40", "-b", &address]);
    assert!(created.status.success(), "{}", stderr(&created));
    let more = connect(20);
    assert_eq!((&more[19]).read(&mut [0]).unwrap(), 0, "it is closed at once");
    assert!(node.stop(Signal::TERM).success());
    assert!(!node.log.contains("ERROR"), "{}", node.log);
    let warning = "closing new connections: reached the number that the open file limit (ulimit -n) allows";
    assert_eq!(node.log.matches(warning).count(), 1, "{}", node.log);
}

#[test]
fn a_port_in_use_is_named() {
    let home = Home::new();
    let taken = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = taken.local_addr().unwrap();
    let listeners = format!("listeners=PLAINTEXT://{address},CONTROLLER://127.0.0.1:0");
    assert_eq!(
        home.startup_error(&["--override", &listeners]),
        format!("error: cannot listen on {address}: the port is in use by another process")
    );
}

#[test]
fn default_node_moves_to_another_port_or_address() {
    let home = Home::new();
    let ottla = |arguments: &[&str]| {
        let mut command = crate::process(env!("CARGO_BIN_EXE_ottla"));
        command.current_dir(home.path()).env_remove("OTTLA_LOG");
        command.args(["--override", "http.listener=127.0.0.1:0"]).args(arguments);
        command
    };
    let taken = TcpListener::bind("127.0.0.1:0").unwrap();
    let failed = ottla(&["--port", &taken.local_addr().unwrap().port().to_string()]).output().unwrap();
    assert!(
        stderr(&failed).ends_with("another process\nhint: choose another port with --port\n"),
        "{failed:?}"
    );
    assert!(!home.data().exists(), "a start that fails formats nothing");
    for arguments in [["--port", "0"], ["--override", "listeners=PLAINTEXT://127.0.0.1:0"]] {
        let mut node = Node::spawn(&mut ottla(&arguments));
        node.wait_for("(CONTROLLER)");
        assert!(!node.log.contains(":9092 ") && !node.log.contains(":9093 "), "{}", node.log);
        prints(node.address(), "topics create t --if-not-exists");
        assert!(node.stop(Signal::TERM).success());
    }
}

#[test]
fn file_of_zookeeper_mode_gets_one_error_that_names_the_mode() {
    let output = ottla([
        "server",
        concat!(env!("CARGO_MANIFEST_DIR"), "/testdata/input/server/zookeeper-era.properties"),
    ]);
    let errors: Vec<_> = stderr(&output).lines().filter(|line| line.starts_with("error: ")).collect();
    assert!(matches!(errors[..], [error] if error.contains("run `ottla migrate-zookeeper`")), "{errors:?}");
}

#[test]
fn unformatted_node_prints_a_format_command_that_works() {
    let home = Home::new();
    let properties = "node.id=1\nprocess.roles=broker,controller\nlog.dirs=data\ncontroller.listener.names=CONTROLLER\n\
                      listeners=PLAINTEXT://127.0.0.1:0,CONTROLLER://127.0.0.1:0\n\
                      controller.quorum.bootstrap.servers=127.0.0.1:0\n";
    fs::write(home.path().join("my node.properties"), properties).unwrap();
    let server = "ottla server 'my node.properties'";
    let failed = home.shell(server).output().unwrap();
    let format = stderr(&failed).lines().find_map(|line| line.strip_prefix("hint: for a new cluster, run: "));
    let formatted = home.shell(format.unwrap_or_else(|| panic!("{failed:?}"))).output().unwrap();
    assert!(formatted.status.success(), "{formatted:?}");
    Node::spawn(&mut home.shell(&format!("exec {server}"))).wait_for("(CONTROLLER)");
}

#[test]
fn second_process_cannot_use_a_locked_directory() {
    let home = Home::new();
    let _node = home.start(&[]);
    let error = home.startup_error(&[]);
    assert_eq!(error, "error: ./ottla-data is locked by another process");
}

#[test]
fn directory_of_another_node_or_cluster_is_rejected() {
    let home = Home::new();
    home.used();
    assert_eq!(
        home.startup_error(&["--override", "node.id=2"]),
        "error: ./ottla-data belongs to node 1, but node.id is 2"
    );

    let other = Home::new();
    other.used();
    let dirs = format!("log.dirs=./ottla-data,{}", other.data().display());
    replace(&other.data().join("meta.properties"), "cluster.id=", "cluster.id=x");
    let error = home.startup_error(&["--override", &dirs]);
    assert!(error.contains("belongs to cluster x") && error.lines().count() == 1, "{error}");
}

#[test]
fn an_unreadable_directory_is_named() {
    let home = Home::new();
    fs::write(home.data(), "not a directory").unwrap();
    let error = home.startup_error(&[]);
    assert_eq!(error, "error: cannot read ./ottla-data: Not a directory (os error 20)");

    let home = Home::new();
    home.used();
    replace(&home.data().join("meta.properties"), "cluster.id=", "cluster=");
    let error = home.startup_error(&[]);
    assert_eq!(
        error,
        "error: ./ottla-data/meta.properties is invalid, so restore it with the ids of the cluster and of this node: cluster.id is missing"
    );
}

#[test]
fn a_full_disk_is_named() {
    let home = Home::new();
    home.used();
    // Send the first write of the startup to a full device.
    let state = home.data().join("__cluster_metadata-0/quorum-state.tmp");
    symlink("/dev/full", state).unwrap();
    let error = home.startup_error(&[]);
    assert!(error.contains("quorum-state") && error.contains("No space left on device"), "{error}");
    assert_eq!(error.lines().count(), 1, "{error}");
}

#[test]
fn each_invalid_config_gets_its_own_error_line() {
    let home = Home::new();
    let error = home.startup_error(&["--override", "num.partitions=0", "--override", "log.segment.bytes=x"]);
    assert_eq!(error.lines().count(), 2, "{error}");
    assert!(error.contains("num.partitions") && error.contains("log.segment.bytes"), "{error}");
    let output = ottla(["server", "nowhere.properties"]);
    assert_eq!(
        stderr(&output),
        "error: cannot read nowhere.properties: No such file or directory (os error 2)\n"
    );
}

#[test]
fn links_with_apaches_names_run_a_node_and_create_a_topic() {
    let home = Home::new();
    home.used();
    let properties = "node.id=1\nprocess.roles=broker,controller\nlog.dirs=./ottla-data\n\
                      listeners=PLAINTEXT://127.0.0.1:0,CONTROLLER://127.0.0.1:0\n\
                      controller.listener.names=CONTROLLER\ncontroller.quorum.bootstrap.servers=127.0.0.1:9093\n";
    fs::write(home.path().join("server.properties"), properties).unwrap();
    let link = |name: &str, arguments: &[&str]| {
        let link = home.path().join(name);
        symlink(env!("CARGO_BIN_EXE_ottla"), &link).unwrap();
        let mut command = Command::new(link);
        command.current_dir(home.path()).env_remove("OTTLA_LOG").args(arguments);
        command
    };
    let mut node = Node::spawn(&mut link("kafka-server-start.sh", &["server.properties"]));
    node.wait_for("(PLAINTEXT)");
    let address = node.log.rsplit("listening on ").next().and_then(|rest| rest.split(' ').next()).unwrap();
    let arguments = ["--create", "--topic", "t", "--bootstrap-server", address];
    let output = link("kafka-topics.sh", &arguments).output().unwrap();
    assert_eq!(stdout(&output), "Created topic t.\n", "{}", stderr(&output));
}
