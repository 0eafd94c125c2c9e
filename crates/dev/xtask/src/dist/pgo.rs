//! Profile-guided optimisation: builds an instrumented binary, trains it, and builds again with its profile.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, ensure};

use super::binary::{build_static, rustc_version};
use super::{training, tree};
use crate::command;
use crate::prerequisite::Prerequisite;

/// Returns the path of the optimised static binary.
pub fn build(profdata: &Path, scratch: &Path) -> Result<PathBuf> {
    let (raw, merged) = (scratch.join("profiles"), scratch.join("merged.profdata"));
    training::run(&build_static(Some("-Cprofile-generate"))?, &raw)?;
    command::run(Command::new(profdata).args(["merge", "-o"]).arg(&merged).arg(raw))?;
    // Cargo builds again when an option changes, so the name depends on the contents.
    let profile = command::built(&format!("dist/{:.16}.profdata", tree::sha256(&tree::read(&merged)?)));
    fs::copy(merged, &profile).with_context(|| format!("write {}", profile.display()))?;
    build_static(Some(&format!("-Cprofile-use={}", profile.display())))
}

/// Checks for the tools of [`build`], and returns the path of `llvm-profdata`. That must have rustc's LLVM version,
/// since the format of raw profiles changes between versions.
pub fn find_tools() -> Result<PathBuf> {
    ensure!(Prerequisite::Program("openssl").is_met(), "profile-guided optimisation needs openssl");
    let llvm = rustc_version("LLVM version")?;
    let major = llvm.split('.').next().unwrap_or_default();
    let libraries = command::stdout(Command::new("rustc").args(["--print", "target-libdir"]))?;
    let of_rustup = Path::new(libraries.trim()).with_file_name("bin/llvm-profdata");
    let matches = |program: &PathBuf| {
        let version = command::stdout(Command::new(program).arg("--version"));
        version.is_ok_and(|text| text.contains(&format!("version {major}.")))
    };
    [of_rustup, format!("llvm-profdata-{major}").into(), "llvm-profdata".into()].into_iter().find(matches).with_context(|| {
        format!(
            "profile-guided optimisation needs llvm-profdata {major}: run `rustup component add llvm-tools`, or add \
             conda-forge's `llvm-tools={major}` to the PATH"
        )
    })
}
