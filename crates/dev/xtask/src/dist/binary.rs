//! Builds, strips and runs the `ottla` that goes into the packages.

use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result};

use crate::command::{self, cargo};
use crate::prerequisite::Prerequisite::{self, Program};

pub const NEEDS: &[Prerequisite] = &[Program("cc"), Program("strip"), Program("ldd")];

/// Builds `ottla` with the `dist` profile and a static glibc, and returns its path. `option` is a further option
/// of rustc for all its crates.
pub fn build_static(option: Option<&str>) -> Result<PathBuf> {
    let source = command::root().join("packaging/static_nss.c");
    // Cargo links again when an argument changes, but not when the content of an object file does.
    let hash = super::tree::sha256(&super::tree::read(&source)?);
    let object = command::built(&format!("dist/static_nss-{hash:.16}.o"));
    std::fs::create_dir_all(command::built("dist")).context("create the directory of the dist profile")?;
    let options = ["-c", "-fPIC", "-O2", "-Wall", "-Wextra", "-Werror", "-o"];
    command::run(Command::new("cc").args(options).arg(&object).arg(source))?;
    // Only the final link needs these options. Build scripts and macros cannot be built with them.
    let mut build = cargo("rustc --locked --profile dist --package ottla-cli --bin ottla");
    let mut path = "dist/ottla".to_owned();
    if let Some(option) = option {
        // With an explicit target, the options do not apply to build scripts and macros.
        let (host, inherited) = (rustc_version("host")?, std::env::var("RUSTFLAGS").unwrap_or_default());
        let options = Vec::from_iter(inherited.split_whitespace().chain([option])).join("\x1f");
        build.args(["--target", &host]).env("CARGO_ENCODED_RUSTFLAGS", options);
        path = format!("{host}/{path}");
    }
    build.arg("--");
    command::run(build.arg("-Ctarget-feature=+crt-static").arg(format!("-Clink-arg={}", object.display())))?;
    Ok(command::built(&path))
}

/// Returns a field of `rustc -vV`.
pub fn rustc_version(field: &str) -> Result<String> {
    let text = command::stdout(Command::new("rustc").arg("-vV"))?;
    let value = text.lines().find_map(|line| line.strip_prefix(field)?.strip_prefix(": "));
    Ok(value.with_context(|| format!("`rustc -vV` does not print its {field}"))?.to_owned())
}

/// A stripped copy of `ottla`.
pub struct Binary {
    pub path: PathBuf,
    pub is_static: bool,
}

impl Binary {
    /// Copies `original` into `directory`, without its symbols.
    pub fn strip(original: &Path, directory: &Path) -> Result<Self> {
        let path = directory.join("ottla");
        command::run_quietly(Command::new("strip").arg("-o").arg(&path).arg(original))?;
        let libraries = libraries(&path)?.join(", ");
        if !libraries.is_empty() {
            eprintln!(
                "warning: {} is not static; all packages but the image need {libraries}",
                original.display()
            );
        }
        Ok(Self { path, is_static: libraries.is_empty() })
    }

    /// Prepares a call under the name that the installed binary has.
    pub fn command(&self) -> Command {
        let mut command = Command::new(&self.path);
        command.arg0("ottla");
        command
    }
}

/// Returns the paths of the shared libraries and of the loader that a program needs; none for a static one.
pub fn libraries(program: &Path) -> Result<Vec<String>> {
    // ldd fails for some static programs.
    let output = Command::new("ldd").arg(program).output().context("run ldd")?;
    let text = String::from_utf8_lossy(&output.stdout);
    Ok(text.split_whitespace().filter(|word| word.starts_with('/')).map(str::to_owned).collect())
}
