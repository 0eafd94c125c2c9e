//! `kafka-dump-log` against Apache's tool, on the files in `testdata/golden` and on corrupted copies.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use ottla_e2e::tools::{self, Jars, Outcome};
use ottla_e2e::{artifacts, recording, scripts};

const TIMEOUT: Duration = Duration::from_secs(60);

/// Directories of golden files, and the options with which all their files are dumped.
const CALLS: &[(&str, &str)] = &[
    ("topics", ""),
    ("topics", "--print-data-log"),
    ("topics", "--index-sanity-check --deep-iteration --max-bytes 400"),
    ("topics/txn-0", "--print-data-log --skip-record-metadata --verify-index-only"),
    ("internal/__consumer_offsets-0", "--offsets-decoder"),
    ("internal/__consumer_offsets-0", "--key-decoder-class org.apache.kafka.tools.api.IntegerDecoder"),
    ("internal/__consumer_offsets-0", "--value-decoder-class org.apache.kafka.tools.api.LongDecoder"),
    ("internal/__transaction_state-0", "--transaction-log-decoder"),
    ("internal/__share_group_state-0", "--share-group-state-decoder"),
    ("metadata", "--cluster-metadata-decoder"),
    ("dirs", "--cluster-metadata-decoder --skip-record-metadata"),
];

type Edit = fn(&mut Vec<u8>);

/// Corruptions of the first segment of `topics/seg-0`, by the extension of the file that they change.
const CORRUPTIONS: &[(&str, Edit)] = &[
    ("log", |bytes| bytes.truncate(bytes.len() - 5)),
    ("log", |bytes| bytes.extend([0; 17])),
    ("log", |bytes| bytes.extend([0; 100])),
    ("log", |bytes| bytes[100] ^= 1),
    ("index", |bytes| bytes[3] += 1),
    ("index", |bytes| bytes.extend([0; 80])),
    ("index", |bytes| bytes.fill(0)),
    ("timeindex", |bytes| bytes[5] += 1),
    ("timeindex", |bytes| bytes[11] += 1),
    ("timeindex", |bytes| bytes.fill(0)),
];

pub fn equals_apaches_on_golden_files() -> Result<()> {
    // Apache's tool opens some files for writing.
    let home = tempfile::tempdir().context("create a directory")?;
    let files = copy(&artifacts::crate_dir().join("../../../testdata/golden"), home.path())?;
    let mut differences = String::new();
    for (directory, options) in CALLS {
        let selected: Vec<_> =
            files.iter().filter(|file| file.starts_with(home.path().join(directory))).cloned().collect();
        ensure!(!selected.is_empty(), "{directory} has no files");
        differences += &compare(directory, &selected, options)?;
    }
    let segment = home.path().join("topics/seg-0/00000000000000000020");
    let parts = ["log", "index", "timeindex"].map(|extension| segment.with_extension(extension));
    for (number, (extension, edit)) in CORRUPTIONS.iter().enumerate() {
        let path = segment.with_extension(extension);
        let original = fs::read(&path).context("read a golden file")?;
        let mut bytes = original.clone();
        edit(&mut bytes);
        fs::write(&path, bytes).context("corrupt a file")?;
        differences += &compare(&format!("corruption {number}"), &parts, "--deep-iteration")?;
        fs::write(&path, original).context("restore a file")?;
    }
    ensure!(differences.is_empty(), "kafka-dump-log differs (- Apache Kafka, + Ottla):\n{differences}");
    Ok(())
}

/// Copies a directory, and returns the paths of the copied files.
fn copy(from: &Path, to: &Path) -> Result<Vec<PathBuf>> {
    fs::create_dir_all(to).with_context(|| format!("create {}", to.display()))?;
    let mut files = Vec::new();
    for entry in fs::read_dir(from).with_context(|| format!("list {}", from.display()))? {
        let entry = entry?;
        let target = to.join(entry.file_name());
        if entry.path().is_dir() {
            files.extend(copy(&entry.path(), &target)?);
        } else {
            fs::copy(entry.path(), &target).with_context(|| format!("write {}", target.display()))?;
            files.push(target);
        }
    }
    files.sort();
    Ok(files)
}

/// Runs both tools, and returns the lines that differ.
fn compare(label: &str, files: &[PathBuf], options: &str) -> Result<String> {
    let files: Vec<_> = files.iter().map(|file| file.display().to_string()).collect();
    let mut arguments = vec!["--files".to_owned(), files.join(",")];
    arguments.extend(options.split_whitespace().map(str::to_owned));
    let mut expected = tools::runner()?.tool(Jars::Tools, "kafka-dump-log", &arguments, b"", TIMEOUT)?;
    expected.stdout = scripts::as_of_4_4(&expected.stdout);
    let found = scripts::run("kafka-dump-log", &arguments, b"", TIMEOUT)?;
    ensure!(expected.stdout.starts_with("Dumping "), "{label} {options}: {expected:?}");
    Ok(match recording::difference(&comparable(&expected), &comparable(&found)) {
        difference if difference.is_empty() => difference,
        difference => format!("--- {label} {options}\n{difference}"),
    })
}

/// Returns stdout, the exit code and the findings on stderr, whose order is that of Java's hash maps.
fn comparable(outcome: &Outcome) -> String {
    let mut findings: Vec<_> =
        outcome.stderr.lines().filter(|line| outcome.status == 0 && !line.starts_with("SLF4J")).collect();
    findings.sort_unstable();
    format!("{}exit {}\n{}\n", outcome.stdout, outcome.status, findings.join("\n"))
}
