//! Checks what users do with cargo: `cargo install` by path and by Git URL, and `cargo package`.

use std::fs;
use std::process::Command;

use anyhow::{Context, Result, ensure};
use serde_json::Value;

use crate::command::{self, cargo, stdout};

/// The README's command.
const INSTALL: &str = "install --locked --path crates/cli";
/// A tenth of the limit of crates.io. A larger package probably contains test data.
const PACKAGE_BYTES_MAX: u64 = 1 << 20;

/// Installs the working tree as the README says, and the last commit by its `file://` URL.
pub fn install() -> Result<()> {
    let readme = fs::read_to_string(command::root().join("README.md")).context("read README.md")?;
    ensure!(readme.contains(&format!("cargo {INSTALL}\n")), "README.md does not have `cargo {INSTALL}`");
    let mut by_url = cargo("install --locked --debug ottla-cli --git");
    by_url.arg(format!("file://{}", command::root().display()));
    // This build shares nothing with the others, and its binary only prints the version.
    by_url.args(["--config", r#"profile.dev.package."*".opt-level=0"#]).env("CARGO_PROFILE_DEV_DEBUG", "0");
    let commit = stdout(Command::new("git").args(["rev-parse", "HEAD"]).current_dir(command::root()))?;
    let expected = format!("ottla {} ({commit:.7}", env!("CARGO_PKG_VERSION"));
    for mut install in [cargo(INSTALL), by_url] {
        let root = tempfile::tempdir().context("create a temporary directory")?;
        command::run(install.env_remove("OTTLA_COMMIT").arg("--root").arg(root.path()))?;
        let version = stdout(Command::new(root.path().join("bin/ottla")).arg("--version"))?;
        ensure!(version.starts_with(&expected), "the version is {version:?}");
    }
    Ok(())
}

/// Packages every crate that may be published, and builds each from its package alone.
pub fn package() -> Result<()> {
    let metadata: Value =
        serde_json::from_str(&stdout(&mut cargo("metadata --no-deps --format-version 1"))?)?;
    let crates = metadata["packages"].as_array().context("cargo metadata lists no packages")?;
    let published = crates.iter().filter(|package| package["publish"].is_null());
    let names: Vec<&str> = published.filter_map(|package| package["name"].as_str()).collect();
    ensure!(
        names.contains(&"ottla-client") && names.contains(&"ottla-testing"),
        "only {names:?} are published"
    );
    // With a target directory that it has used before, cargo builds against that run's packages of the same version.
    let target = tempfile::tempdir().context("create a temporary directory")?;
    let mut package = cargo("package --locked --allow-dirty --no-metadata --target-dir");
    package.arg(target.path()).env("CARGO_PROFILE_DEV_DEBUG", "0");
    command::run(package.args(names.iter().map(|name| format!("--package={name}"))))?;
    for name in names {
        let path = target.path().join(format!("package/{name}-{}.crate", env!("CARGO_PKG_VERSION")));
        let bytes = fs::metadata(&path).with_context(|| format!("find {}", path.display()))?.len();
        ensure!(bytes <= PACKAGE_BYTES_MAX, "the package of {name} has {bytes} bytes");
    }
    Ok(())
}
