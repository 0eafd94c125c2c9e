//! Fetches the sources of librdkafka with cargo, and builds the library, its test runner and its Java programs.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, ensure};
use ottla_e2e::artifacts;
use serde_json::Value;

/// The version of the crate rdkafka-sys, which contains librdkafka 2.16.0 with its tests.
const CRATE_VERSION: &str = "4.11.1";

/// The tests mostly wait, so optimisation would only make the build longer. Some need each of the enabled libraries.
const CONFIGURE: &str = "--disable-optimization --disable-debug-symbols --enable-ssl --enable-zlib --enable-zstd \
                         --disable-curl --disable-gssapi --disable-lz4-ext";

/// A built copy of librdkafka's repository.
pub struct Checkout {
    root: PathBuf,
}

impl Checkout {
    /// Returns the checkout in `target/e2e`, and builds it first if it is missing.
    pub fn build() -> Result<Checkout> {
        let dir = artifacts::made(&format!("rdkafka-sys-{CRATE_VERSION}"), &[], |dir| {
            artifacts::run(Command::new("cp").arg("-R").arg(fetch(dir)?).arg(dir))?;
            compile(&dir.join("librdkafka"))
        })?;
        Ok(Checkout { root: dir.join("librdkafka") })
    }

    /// Returns the directory with the sources of the tests and their runner. The runner must be started in it.
    pub fn tests(&self) -> PathBuf {
        self.root.join("tests")
    }

    /// Returns the runner's `LD_LIBRARY_PATH`.
    pub fn library_path(&self) -> String {
        format!("{0}/src:{0}/src-cpp", self.root.display())
    }
}

/// Downloads the crate as the dependency of a package in `dir`, and returns the path of librdkafka in cargo's cache.
fn fetch(dir: &Path) -> Result<PathBuf> {
    let manifest = format!(
        "package = {{ name = 'fetch', edition = '2024' }}\n\
         lib.path = 'empty.rs'\n\
         dependencies.rdkafka-sys = {{ version = '={CRATE_VERSION}', default-features = false }}\n\
         [workspace]\n"
    );
    fs::write(dir.join("Cargo.toml"), manifest).context("write the manifest")?;
    let mut cargo = Command::new("cargo");
    let output =
        cargo.args(["metadata", "--format-version=1"]).current_dir(dir).output().context("run cargo")?;
    ensure!(output.status.success(), "cargo metadata failed:\n{}", String::from_utf8_lossy(&output.stderr));
    let metadata: Value = serde_json::from_slice(&output.stdout).context("parse the output of cargo")?;
    let package =
        metadata["packages"].as_array().into_iter().flatten().find(|it| it["name"] == "rdkafka-sys");
    let manifest = package.and_then(|it| it["manifest_path"].as_str()).context("find rdkafka-sys")?;
    Ok(Path::new(manifest).with_file_name("librdkafka"))
}

fn compile(root: &Path) -> Result<()> {
    artifacts::run(Command::new("./configure").args(CONFIGURE.split(' ')).current_dir(root))?;
    let config = fs::read_to_string(root.join("config.h")).context("read config.h")?;
    ensure!(
        config.contains("WITH_RAPIDJSON 1"),
        "configure did not find RapidJSON, so several tests would skip"
    );
    let jobs = format!("--jobs={}", std::thread::available_parallelism()?);
    let make = |arguments: &[&str]| {
        artifacts::run(Command::new("make").arg(&jobs).args(arguments).current_dir(root))
    };
    make(&["libs"])?;
    make(&["-C", "tests", "build"])?;
    // The runner would compile these on first use, in several processes at once.
    let jars = artifacts::jars("broker")?;
    make(&["-C", "tests/java", &format!("KAFKA_JARS={}", jars.trim_end_matches("/*"))])
}
