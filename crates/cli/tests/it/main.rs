//! The binary `ottla` as its users see it: arguments in, lines and an exit code out.

mod balancer;
mod clusters;
mod commands;
mod configs;
mod console;
mod copied_offsets;
mod corruption;
mod damage;
mod dead_letters;
mod delays;
mod dev;
mod docs;
mod dump;
mod emptied;
mod format;
mod from_env;
mod groups;
mod habits;
mod health;
mod hints;
mod hosted_balancer;
mod http_callers;
mod iceberg;
mod input;
mod internal_topics;
mod internals;
mod journal;
mod kubernetes;
mod lag;
mod large_records;
mod load;
mod logs;
mod lost_logs;
mod lost_markers;
mod lost_quorum;
mod maintenance;
mod mirrors;
mod node;
mod old_releases;
mod pauses;
mod platforms;
mod preflight;
mod processes;
mod produce_notes;
mod quorum;
mod readable;
mod reassign;
mod records;
mod registry;
mod released;
mod remarks;
mod report;
#[cfg(target_os = "linux")]
mod restore;
mod retire;
mod returning_replicas;
mod schema_validation;
mod schemas;
mod scripts;
mod search;
mod security;
mod server;
mod server_check;
#[cfg(target_os = "linux")]
mod server_scripts;
mod tiered_takeover;
mod tiering;
mod transactions;
mod units;
mod waiting;

use std::path::PathBuf;
use std::process::{Command, Output};

/// The timers that are short in every test, because they only delay a result.
const TIMERS: &str = "BalancerSecond=300 IcebergSurvey=200 JobPoll=100 ListRewrite=100 LogTick=100 \
    MetadataSpacing=10 MirrorLongPoll=100 MirrorStillness=100 QuorumLongPoll=100 SchemaConfirmation=100";

/// Returns the variable that passes [`TIMERS`] to `ottla`, and the timers that the test has set.
fn timers() -> [(&'static str, String); 1] {
    [(ottla_timers::VARIABLE, format!("{TIMERS} {}", ottla_timers::of_thread()))]
}

/// Prepares `ottla`, or a program that starts it, with the [`timers`].
fn process(program: &str) -> Command {
    let mut command = Command::new(program);
    command.envs(timers());
    command
}

/// Returns the program for the nodes of the tests that `cargo xtask cross` runs on another processor.
fn node_binary() -> String {
    std::env::var("OTTLA_NODE_BIN").unwrap_or_else(|_| env!("CARGO_BIN_EXE_ottla").into())
}

/// Runs `ottla` until it exits.
fn ottla<I: IntoIterator<Item: AsRef<std::ffi::OsStr>>>(arguments: I) -> Output {
    process(env!("CARGO_BIN_EXE_ottla")).args(arguments).output().expect("start ottla")
}

/// Files that Apache Kafka 4.4.0 wrote. The README there describes their contents.
fn golden() -> PathBuf {
    PathBuf::from(env!("CARGO_MANIFEST_DIR")).join("../../testdata/golden")
}

fn stdout(output: &Output) -> &str {
    std::str::from_utf8(&output.stdout).expect("stdout is UTF-8")
}

fn stderr(output: &Output) -> &str {
    std::str::from_utf8(&output.stderr).expect("stderr is UTF-8")
}

#[test]
fn version_and_help_name_the_commands() {
    let version = ottla(["--version"]);
    assert_eq!(stdout(&version), format!("ottla {}\n", env!("OTTLA_VERSION")));
    assert_eq!(stdout(&version).split_whitespace().nth(1), Some(env!("CARGO_PKG_VERSION")));
    let help = ottla(["-h"]);
    assert!(help.status.success());
    for command in ["server", "dev", "format", "info", "random-uuid", "dump"] {
        assert!(stdout(&help).contains(&format!("\n  {command} ")), "{}", stdout(&help));
    }
}

#[test]
fn help_and_manual_pages_have_examples_and_offer_controllers_only_where_they_work() {
    let help = |words: &str| stdout(&ottla(words.split(' ').chain(["--help"]))).to_owned();
    assert!(help("groups reset").contains("Examples:\n  ottla groups reset billing orders --to-earliest"));
    assert!(stdout(&ottla(["--help"])).contains("`ottla kafka-topics --help`"));
    for (words, is_offered) in [
        ("quorum describe", true),
        ("cluster id", true),
        ("cluster brokers", false),
        ("topics list", false),
        ("consume", false),
    ] {
        assert_eq!(help(words).contains("--bootstrap-controller <"), is_offered, "{words}");
    }
    let pages = tempfile::tempdir().unwrap();
    assert!(ottla(["man".as_ref(), pages.path().as_os_str()]).status.success());
    let pages: Vec<_> = pages.path().read_dir().unwrap().map(|page| page.unwrap().path()).collect();
    assert!(pages.len() > 58, "{pages:?}");
    for page in pages {
        assert!(std::fs::read_to_string(&page).unwrap().contains(".SH EXAMPLES\n.nf\n\\&"), "{page:?}");
    }
}

#[test]
fn wrong_usage_exits_with_two() {
    let output = ottla(["no-such-command"]);
    assert_eq!(output.status.code(), Some(2));
    assert!(stderr(&output).starts_with("error: "), "{}", stderr(&output));
}
