//! Ottla under the names of Apache's scripts: runs `ottla kafka-topics …` where a scenario calls a tool, and says what
//! of stderr scripts may rely on.

use std::io::Write;
use std::process::Stdio;
use std::sync::OnceLock;
use std::sync::mpsc::channel;
use std::time::Duration;

use anyhow::{Context, Result, bail};
use regex::Regex;
use rustix::process::Signal;

use crate::tools::Outcome;
use crate::{artifacts, process};

/// The scripts that `ottla` knows.
const SCRIPTS: &[&str] = &[
    "kafka-topics",
    "kafka-consumer-groups",
    "kafka-groups",
    "kafka-share-groups",
    "kafka-streams-groups",
    "kafka-console-producer",
    "kafka-console-consumer",
    "kafka-console-share-consumer",
    "kafka-get-offsets",
    "kafka-configs",
    "kafka-metadata-quorum",
    "kafka-reassign-partitions",
    "kafka-transactions",
    "kafka-acls",
    "kafka-delegation-tokens",
    "kafka-delete-records",
    "kafka-cluster",
    "kafka-features",
    "kafka-log-dirs",
    "kafka-leader-election",
    "kafka-broker-api-versions",
    "kafka-dump-log",
    "kafka-producer-perf-test",
    "kafka-consumer-perf-test",
    "kafka-share-consumer-perf-test",
    "kafka-e2e-latency",
    "kafka-client-metrics",
    "kafka-streams-application-reset",
];

/// What Apache's 4.3.1 tools print about versions that are new in 4.4, and what Ottla's scripts print instead.
const NEW_IN_4_4: &[(&str, &str)] = &[
    ("UNKNOWN 33", "4.4-IV2"),
    ("ApiVersions(18): 0 to 5 [usable: 4]", "ApiVersions(18): 0 to 5 [usable: 5]"),
    ("TxnOffsetCommit(28): 0 to 6 [usable: 5]", "TxnOffsetCommit(28): 0 to 6 [usable: 6]"),
    ("DeleteGroups(42): 0 to 3 [usable: 2]", "DeleteGroups(42): 0 to 3 [usable: 3]"),
    ("StreamsGroupHeartbeat(88): 0 to 1 [usable: 0]", "StreamsGroupHeartbeat(88): 0 to 1 [usable: 1]"),
    ("StreamsGroupDescribe(89): 0 to 1 [usable: 0]", "StreamsGroupDescribe(89): 0 to 1 [usable: 1]"),
    ("UNKNOWN(93): 0", "StreamsGroupTopologyDescriptionUpdate(93): 0 [usable: 0]"),
    ("UNKNOWN(94): 0", "UnregisterController(94): 0 [usable: 0]"),
    (
        "Error at 911, skipping. org.apache.kafka.common.errors.UnsupportedVersionException: Unknown metadata id 29",
        r#"{"type":"UNREGISTER_CONTROLLER_RECORD","version":0,"data":{"controllerId":1}}"#,
    ),
];

/// Converts the stdout of one of Apache's tools to what the tool would print if it knew the versions of 4.4.
pub fn as_of_4_4(stdout: &str) -> String {
    NEW_IN_4_4.iter().fold(stdout.to_owned(), |text, (old, new)| text.replace(old, new))
}

/// Returns whether `ottla` handles this call; Apache's tools handle the others. They also read all of
/// `__consumer_offsets`, because the order of partitions depends on the consumer.
pub fn knows(script: &str, arguments: &[String]) -> bool {
    let has = |word: &str| arguments.iter().any(|argument| argument == word);
    SCRIPTS.contains(&script) && (!has("__consumer_offsets") || has("--partition"))
}

/// Runs a call that `ottla` knows.
pub fn run(script: &str, arguments: &[String], stdin: &[u8], limit: Duration) -> Result<Outcome> {
    let mut command = process::bound(&artifacts::ottla_binary()?.display().to_string());
    // The same time zone as Apache's tools have.
    command.arg(script).args(arguments).env("TZ", "UTC");
    command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut child = process::spawn(command)?;
    let mut input = child.stdin.take().context("take the script's stdin")?;
    let stdin = stdin.to_vec();
    // A script that does not read its input is no error.
    std::thread::spawn(move || drop(input.write_all(&stdin)));
    let pid = child.id();
    let (done, finished) = channel();
    std::thread::spawn(move || done.send(child.wait_with_output()));
    let Ok(output) = finished.recv_timeout(limit) else {
        process::signal(pid, Signal::KILL)?;
        let output = finished.recv()??;
        bail!(
            "ottla {script} {arguments:?} did not end within {} s\n{}{}",
            limit.as_secs(),
            String::from_utf8_lossy(&output.stdout),
            String::from_utf8_lossy(&output.stderr)
        );
    };
    let output = output.with_context(|| format!("wait for ottla {script}"))?;
    Ok(Outcome {
        status: output.status.code().context("the script was ended by a signal")?,
        stdout: String::from_utf8_lossy(&output.stdout).into_owned(),
        stderr: String::from_utf8_lossy(&output.stderr).into_owned(),
    })
}

/// Reduces stderr to what a script may rely on: each message once. Removes the names and traces of Java exceptions,
/// lines that stdout has too, log lines that the runner's JVM does not print, and Apache's hint about KIP-848.
pub fn messages(stderr: &str, stdout: &str) -> String {
    static EXCEPTION: OnceLock<Regex> = OnceLock::new();
    let exception = EXCEPTION.get_or_init(|| {
        let pattern = r#"^(Exception in thread "main" )?(([a-z]+\.)+[\w$]+(Exception|Error)(: |$))*"#;
        Regex::new(pattern).expect("a valid pattern")
    });
    let mut kept: Vec<String> = Vec::new();
    for line in stderr.lines() {
        let line = exception.replace(line, "").trim().to_owned();
        let noise = ["Caused by: ", "Suppressed: ", "WARN New offset ", "ERROR Error when sending "];
        let said = stdout.contains(&line) || kept.iter().any(|kept| kept.contains(&line));
        if !said && !line.contains("KIP-848") && !noise.iter().any(|noise| line.starts_with(noise)) {
            kept.push(in_order(line));
        }
    }
    kept.join("\n")
}

/// Names of options come in no order where they are a set: Java's differ from run to run.
fn in_order(line: String) -> String {
    static SET: OnceLock<Regex> = OnceLock::new();
    let set = SET.get_or_init(|| Regex::new(r"\[+[a-z-]+\](, \[[a-z-]+\]+)+").expect("a valid pattern"));
    let sorted = |found: &regex::Captures<'_>| {
        let mut names: Vec<_> = found[0].split(", ").map(|name| name.trim_matches(['[', ']'])).collect();
        names.sort_unstable();
        format!("[{}]", names.join(", "))
    };
    set.replace_all(&line, sorted).into_owned()
}
