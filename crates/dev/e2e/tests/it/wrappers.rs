//! The test brokers of `testing/`: each wrapper's own tests, with a client of its language.

mod packaged;

use std::io::{BufRead, BufReader};
use std::net::TcpStream;
use std::path::PathBuf;
use std::process::Stdio;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use ottla_e2e::cluster::pause;
use ottla_e2e::tools::{self, Jars};
use ottla_e2e::{artifacts, process};

use crate::Named;

pub const TESTS: &[Named] = &[
    ("pytest", pytest),
    ("junit", junit),
    ("go", go),
    ("node", node),
    ("orphans", orphans),
    ("secured", secured),
    ("packaged_wheel", packaged::wheel),
    ("packaged_npm", packaged::npm),
    ("packaged_reproducibly", packaged::reproducible),
];

/// How long the tests of one wrapper may take, compilers included.
const LIMIT: Duration = Duration::from_secs(120);

fn pytest() -> Result<()> {
    let python = artifacts::python()?.display().to_string();
    let arguments = ["-m", "pytest", "-q", "-p", "ottla_testing", "-p", "no:cacheprovider"];
    run("python", &python, &arguments, "5 passed")
}

fn junit() -> Result<()> {
    let classes = artifacts::junit_wrapper()?.display().to_string();
    let class_path = format!("{classes}:{classes}/*");
    let console = "org.junit.platform.console.ConsoleLauncher";
    let arguments =
        ["-cp", &class_path, console, "execute", "--disable-banner", "--scan-classpath", &classes];
    run("java", "java", &arguments, "7 tests successful")
}

fn go() -> Result<()> {
    run("go", "go", &["test", "-v", "-count=1", "./..."], "--- PASS: TestRecordsComeBack")
}

fn node() -> Result<()> {
    let home = artifacts::node_wrapper()?.display().to_string();
    run("node", "node", &["--test", "--test-reporter=tap", &home], "# pass 5")
}

/// A broker must exit and delete its data when its test is killed and cannot stop it.
fn orphans() -> Result<()> {
    let files = tempfile::tempdir()?;
    let mut test = process::bound(&artifacts::python()?.display().to_string());
    let script = "import ottla_testing, sys
print(ottla_testing.Broker().start().bootstrap_servers, flush=True)
sys.stdin.read()";
    test.args(["-c", script]).stdin(Stdio::piped()).stdout(Stdio::piped());
    test.env("OTTLA_BIN", artifacts::ottla_binary()?.canonicalize()?).env("PYTHONPATH", home("python"));
    test.env("TMPDIR", files.path());
    let mut test = process::spawn(test)?;
    let mut address = String::new();
    BufReader::new(test.stdout.take().context("take the test's stdout")?).read_line(&mut address)?;
    let has_data = || {
        let entries = std::fs::read_dir(files.path());
        entries.is_ok_and(|mut entries| {
            entries.any(|entry| {
                entry.is_ok_and(|entry| entry.file_name().display().to_string().starts_with("ottla-dev-"))
            })
        })
    };
    ensure!(TcpStream::connect(address.trim()).is_ok() && has_data(), "no broker is running at {address}");
    test.kill()?;
    test.wait()?;
    let deadline = Instant::now() + Duration::from_secs(20);
    while has_data() {
        ensure!(Instant::now() < deadline, "the broker has outlived its test");
        pause();
    }
    Ok(())
}

/// Apache's tools log in with the client files of `ottla dev`, also with a password that needs escaping.
fn secured() -> Result<()> {
    let home = tempfile::tempdir().context("create a directory")?;
    let mut command = process::bound(&artifacts::ottla_binary()?.canonicalize()?.display().to_string());
    command.args("dev --port 0 --ready-file ready --until-stdin-closes --security-dir .".split(' '));
    command.args(["--tls", "--authorizer", "--user", "alice:\"a\\ ü", "--log-level", "warn"]);
    command.current_dir(home.path()).stdin(Stdio::piped());
    let mut node = process::spawn(command)?;
    let bootstrap = loop {
        match std::fs::read_to_string(home.path().join("ready")) {
            Ok(address) => break address,
            Err(_) => ensure!(node.try_wait()?.is_none(), "ottla dev has exited"),
        }
        pause();
    };
    for (file, expected) in [("client", "Created topic t."), ("client-alice", "Authorization failed.")] {
        let file = home.path().join(format!("{file}.properties")).display().to_string();
        let words =
            ["--create", "--topic", "t", "--bootstrap-server", bootstrap.trim(), "--command-config", &file];
        let outcome =
            tools::runner()?.tool(Jars::Tools, "kafka-topics", &words.map(String::from), b"", LIMIT)?;
        ensure!(outcome.says(expected), "with {file}: {outcome:?}");
    }
    // Waiting closes stdin.
    ensure!(node.wait()?.success(), "ottla dev did not stop cleanly");
    Ok(())
}

/// Runs a wrapper's tests in its directory, and checks for output that proves that they ran.
fn run(wrapper: &str, program: &str, arguments: &[&str], said: &str) -> Result<()> {
    let mut command = process::bound(program);
    command.args(arguments).current_dir(home(wrapper));
    command.env("OTTLA_BIN", artifacts::ottla_binary()?.canonicalize()?);
    command.env("PYTHONPATH", home(wrapper)).env("PYTHONDONTWRITEBYTECODE", "1");
    let output = process::output(command, LIMIT)?;
    let (out, err) = (String::from_utf8_lossy(&output.stdout), String::from_utf8_lossy(&output.stderr));
    ensure!(output.status.success(), "{program} ended with {}:\n{out}{err}", output.status);
    ensure!(out.contains(said), "{program} did not print {said:?}:\n{out}{err}");
    Ok(())
}

fn home(wrapper: &str) -> PathBuf {
    artifacts::crate_dir().join("../../../testing").join(wrapper)
}
