//! Downloads Apache Kafka's jars, compiles the Java harness, and lists the test methods.
//!
//! The results are kept in `target/apache-tests`, in directories that are named after a hash of their inputs.

use std::fs;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, ensure};

use super::outcome::{ClusterType, Method};
use crate::command;

const SOURCES: &str = "crates/dev/e2e/apache/tests";
const PACKAGES: [&str; 2] = ["src/harness", "src/kafka/server"];
/// The JVM options of the harness. The optimising compiler would cost more time than it saves. Verifying the bytecode
/// of the published jars would only slow each start.
pub const JVM_OPTIONS: [&str; 9] = [
    "-Xms256m",
    "-Xmx768m",
    "-XX:+UseSerialGC",
    "-XX:TieredStopAtLevel=1",
    "-XX:ReservedCodeCacheSize=128m",
    "-XX:-UsePerfData",
    "-XX:+UnlockDiagnosticVMOptions",
    "-XX:-BytecodeVerificationRemote",
    "-XX:+DisplayVMOutputToStderr",
];

/// The compiled harness, and the jars that it runs.
pub struct Harness {
    jars: PathBuf,
    classes: PathBuf,
}

impl Harness {
    /// Downloads and compiles what is missing. Any lint warning fails the compilation.
    pub fn build() -> Result<Self> {
        let mut inputs = vec![command::root().join(SOURCES).join("pom.xml")];
        let jars = cached("jars", &inputs, |directory| {
            let mut maven = Command::new("mvn");
            maven.args(["-q", "-B", "dependency:copy-dependencies", "-f"]).arg(&inputs[0]);
            command::run_quietly(maven.arg(format!("-DoutputDirectory={}", directory.display())))
        })?;
        for package in PACKAGES {
            inputs.extend(files(&command::root().join(SOURCES).join(package), ".java")?);
        }
        let classes = cached("classes", &inputs, |directory| {
            let mut javac = Command::new("javac");
            javac.args(["-Xlint:all", "-Werror", "-proc:none", "-cp"]).arg(jars.join("*"));
            command::run_quietly(javac.arg("-d").arg(directory).args(&inputs[1..]))
        })?;
        Ok(Self { jars, classes })
    }

    /// Returns the class path of Apache Kafka alone.
    pub fn jars(&self) -> String {
        format!("{}/*", self.jars.display())
    }

    /// Returns the class path on which the harness comes first, and so replaces Apache's broker and controller.
    pub fn class_path(&self) -> String {
        let resources = command::root().join(SOURCES).join("resources");
        format!("{}:{}:{}", self.classes.display(), resources.display(), self.jars())
    }

    /// Returns the Java agent that Mockito needs. Without it, Mockito would start another JVM to attach it.
    pub fn mockito_agent(&self) -> Result<PathBuf> {
        let is_agent = |jar: &PathBuf| name(jar).starts_with("byte-buddy-agent-");
        files(&self.jars, ".jar")?.into_iter().find(is_agent).context("the jars lack byte-buddy-agent")
    }

    /// Returns the sorted test methods that start a cluster of this type.
    pub fn methods(&self, cluster: ClusterType) -> Result<Vec<Method>> {
        let mut java = Command::new("java");
        java.args(JVM_OPTIONS).args(["-cp", &self.class_path(), "harness.Catalog"]);
        let catalog = command::stdout(java.args(files(&self.jars, "-test.jar")?))?;
        let mut methods = Vec::new();
        for line in catalog.lines() {
            let (framework, selector) =
                line.split_once('\t').with_context(|| format!("unexpected line in the catalog: {line:?}"))?;
            // The other frameworks give a test no choice of cluster.
            if cluster == ClusterType::Separate || framework == "annotation" {
                methods.push(Method(selector.to_owned()));
            }
        }
        ensure!(!methods.is_empty(), "the jars in {} have no tests", self.jars.display());
        methods.sort();
        methods.dedup();
        Ok(methods)
    }
}

/// Returns the directory that `fill` has filled for these input files. An interrupted attempt leaves no such directory.
fn cached(name: &str, inputs: &[PathBuf], fill: impl FnOnce(&Path) -> Result<()>) -> Result<PathBuf> {
    let mut hasher = DefaultHasher::new();
    for input in inputs {
        fs::read(input).with_context(|| format!("read {}", input.display()))?.hash(&mut hasher);
    }
    let parent = command::built("apache-tests");
    let directory = parent.join(format!("{name}-{:016x}", hasher.finish()));
    if !directory.exists() {
        fs::create_dir_all(&parent)?;
        let partial = tempfile::tempdir_in(&parent)?;
        fill(partial.path())?;
        fs::rename(partial.keep(), &directory).with_context(|| format!("create {}", directory.display()))?;
    }
    Ok(directory)
}

/// Returns the sorted files of a directory whose names end with `suffix`.
fn files(directory: &Path, suffix: &str) -> Result<Vec<PathBuf>> {
    let entries = fs::read_dir(directory).with_context(|| format!("list {}", directory.display()))?;
    let mut files = entries.map(|entry| Ok(entry?.path())).collect::<Result<Vec<_>>>()?;
    files.retain(|file| name(file).ends_with(suffix));
    files.sort();
    Ok(files)
}

fn name(file: &Path) -> &str {
    file.file_name().and_then(|name| name.to_str()).unwrap_or_default()
}
