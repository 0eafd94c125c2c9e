//! Runs the `sh` blocks of the tutorial and of the operations pages in one shell, unchanged except for their addresses.
//!
//! Every command must succeed. A `text` block directly after an `sh` block is the expected stdout of that block. It is
//! compared word by word, and `…` stands for a word that varies.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use ottla_e2e::node::Implementation;
use ottla_e2e::tools::log4j_file;
use ottla_e2e::{artifacts, process};

use crate::Named;

const CLUSTER: &str = "operations/cluster";
const MIGRATION: &str = "operations/migration";
/// Pages that are not in the manual, and keep a load on the cluster during one that is.
const START_LOAD: &str = "../crates/dev/e2e/testdata/pages/start-load";
const CHECK_LOAD: &str = "../crates/dev/e2e/testdata/pages/check-load";

pub const TESTS: &[Named] = &[
    ("tutorial", || follow(Implementation::Ottla, &["tutorial"])),
    ("cluster", || {
        follow(Implementation::under_test(), &[CLUSTER, "operations/controllers", "operations/brokers"])
    }),
    ("migration", || follow(Implementation::Apache, &[CLUSTER, MIGRATION])),
    ("upgrading", || follow(Implementation::Ottla, &[CLUSTER, "operations/upgrading"])),
    ("lost_quorum", || {
        follow(Implementation::Ottla, &[CLUSTER, START_LOAD, "operations/lost-quorum", CHECK_LOAD])
    }),
    ("balancer", || follow(Implementation::Ottla, &[CLUSTER, "operations/balancer"])),
    ("scrub", || follow(Implementation::Ottla, &[CLUSTER, "operations/scrub"])),
    ("security", || follow(Implementation::under_test(), &["operations/security"])),
    ("securing_running_cluster", || {
        follow(Implementation::Ottla, &[CLUSTER, "operations/securing-running-cluster"])
    }),
    ("tools", || follow(Implementation::under_test(), &["operations/tools"])),
];

/// Runs these pages of `docs` in order. `begun` is the implementation that serves the cluster until it is migrated.
fn follow(begun: Implementation, pages: &[&str]) -> Result<()> {
    let home = tempfile::tempdir().context("create a directory for a cluster")?;
    follow_in(home.path(), &[], begun, pages).map(drop)
}

/// Like [`follow`], in a prepared directory and with these variables. Returns the output that no page shows.
pub fn follow_in(
    home: &Path,
    variables: &[(&str, String)],
    begun: Implementation,
    pages: &[&str],
) -> Result<String> {
    programs(home).context("make the programs that the pages name")?;
    let mut script = String::from("set -eu\nexport PATH=$PWD/bin:$PATH\n");
    let mut expected_outputs = Vec::new();
    for page in pages {
        let path = artifacts::crate_dir().join(format!("../../../docs/{page}.md"));
        let text = fs::read_to_string(&path).with_context(|| format!("read {}", path.display()))?;
        let server = if *page != MIGRATION && begun != Implementation::Ottla {
            "kafka-server-start"
        } else {
            "ottla server"
        };
        ensure!(blocks(&text).next().is_some(), "{page}.md has no commands");
        script.push_str(&format!("echo '== {page}.md'\n"));
        for (commands, shown) in blocks(&text) {
            let commands = commands.replace("ottla server", server);
            if let Some(shown) = shown {
                script.push_str(&format!("{{\n{commands}\n}} > output{}\n", expected_outputs.len()));
                expected_outputs.push((commands, shown.to_owned()));
            } else {
                script.push_str(&format!("{commands}\n"));
            }
        }
    }
    // Addresses of this machine that no other test uses, in this run or in another.
    static CALLS: AtomicU32 = AtomicU32::new(0);
    let call = CALLS.fetch_add(1, Ordering::Relaxed);
    let (high, low) = (1 + ((std::process::id() >> 8) + call) % 254, std::process::id() as u8);
    fs::write(home.join("script"), script.replace("127.0.0.", &format!("127.{high}.{low}.")))
        .context("write the script")?;
    let mut bash = process::bound("bash");
    bash.arg("-x").arg("script").current_dir(home).envs(variables.iter().cloned());
    let output = process::output(bash, Duration::from_secs(900))
        .map_err(|error| error.context((1..=5).map(|n| tail(home, n)).collect::<String>()))?;
    ensure!(
        output.status.success(),
        "{}\n{}\n{}",
        String::from_utf8_lossy(&output.stdout),
        String::from_utf8_lossy(&output.stderr),
        (1..=5).map(|n| tail(home, n)).collect::<String>()
    );
    for (index, (commands, shown)) in expected_outputs.iter().enumerate() {
        let printed =
            fs::read_to_string(home.join(format!("output{index}"))).context("read a block's output")?;
        ensure!(
            is_shown(&printed, shown),
            "{commands}\n--- printed:\n{printed}--- but the page shows:\n{shown}"
        );
    }
    Ok(String::from_utf8_lossy(&output.stdout).into_owned())
}

/// Returns the commands of each `sh` block, with the `text` block that directly follows it, if there is one.
fn blocks(page: &str) -> impl Iterator<Item = (&str, Option<&str>)> {
    page.split("\n```sh\n").skip(1).filter_map(|block| {
        let (commands, rest) = block.split_once("\n```")?;
        let shown = rest.strip_prefix("\n\n```text\n").and_then(|rest| rest.split_once("\n```"));
        Some((commands, shown.map(|(shown, _)| shown)))
    })
}

/// Returns whether an output has the words that a page shows, where `…` stands for any one word.
fn is_shown(output: &str, shown: &str) -> bool {
    let (output, shown) = (output.split_whitespace(), shown.split_whitespace());
    output.clone().count() == shown.clone().count()
        && output.zip(shown).all(|(word, expected)| expected == word || expected == "…")
}

/// Creates `ottla` and `kafka-server-start` as programs that exit with the shell that called them.
fn programs(home: &Path) -> Result<()> {
    let bin = home.join("bin");
    fs::create_dir(&bin).context("create a directory for programs")?;
    let java = format!(
        "java -Xmx256m -XX:TieredStopAtLevel=1 -XX:+UseSerialGC -Xshare:auto -Dlog4j2.configurationFile={}",
        log4j_file()?.display()
    );
    let broker = artifacts::jars("broker")?;
    let programs = [
        ("ottla", artifacts::ottla_binary()?.display().to_string()),
        ("kafka-server-start", format!("{java} -cp '{broker}:{}' kafka.Kafka", artifacts::jars("logging")?)),
    ];
    for (name, program) in programs {
        let file = bin.join(name);
        fs::write(&file, format!("#!/bin/sh\nexec setpriv --pdeathsig KILL -- {program} \"$@\"\n"))
            .with_context(|| format!("write {name}"))?;
        fs::set_permissions(&file, fs::Permissions::from_mode(0o755)).context("make a program runnable")?;
    }
    Ok(())
}

fn tail(home: &Path, node: u8) -> String {
    let text = fs::read_to_string(home.join(format!("node{node}/log"))).unwrap_or_default();
    let lines: Vec<&str> = text.lines().collect();
    format!("--- node {node}:\n{}\n", lines[lines.len().saturating_sub(10)..].join("\n"))
}
