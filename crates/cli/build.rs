//! Sets `OTTLA_VERSION` to the version, followed by the commit if `OTTLA_COMMIT` or a Git checkout names it.

use std::path::Path;
use std::process::Command;

fn main() {
    println!("cargo::rerun-if-env-changed=OTTLA_COMMIT");
    let commit = std::env::var("OTTLA_COMMIT").ok().or_else(checked_out_commit).filter(|it| !it.is_empty());
    let suffix = commit.map(|commit| format!(" ({commit})")).unwrap_or_default();
    println!("cargo::rustc-env=OTTLA_VERSION={}{suffix}", env!("CARGO_PKG_VERSION"));
}

fn checked_out_commit() -> Option<String> {
    // Unpacked or vendored sources may be inside another project's repository.
    git(&["ls-files", "--full-name", "build.rs"]).filter(|path| path == "crates/cli/build.rs")?;
    let paths = git(&["rev-parse", "--git-path", "HEAD", "--git-path", "logs/HEAD"])?;
    // Cargo would run this script in every build if it were to watch a missing file.
    for path in paths.lines().filter(|path| Path::new(path).exists()) {
        println!("cargo::rerun-if-changed={path}");
    }
    git(&["rev-parse", "--short", "HEAD"])
}

fn git(arguments: &[&str]) -> Option<String> {
    let output =
        Command::new("git").args(arguments).output().ok().filter(|output| output.status.success())?;
    Some(String::from_utf8(output.stdout).ok()?.trim().to_owned())
}
