//! `cargo xtask cross`: runs an ARM build under qemu, and type-checks the code for macOS.
//!
//! Both use a toolchain from conda-forge in `target/cross`. It has no standard library for Linux on ARM, so that one is
//! built from source. Zig supplies the headers of macOS, which the C libraries need even for a check.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, ensure};
use clap::ValueEnum;

use crate::command::{self, cargo};
use crate::prerequisite::Prerequisite::{self, Probe, Program};

const TOOLCHAIN: [&str; 4] =
    ["rust=1.96.0", "rust-src=1.96.0", "rust-std-aarch64-apple-darwin=1.96.0", "zig=0.15.2"];
const ARM: &str = "aarch64-unknown-linux-gnu";
const MACOS: &str = "aarch64-apple-darwin";

#[derive(clap::Args)]
pub struct Args {
    /// The platforms to check [default: all]
    #[arg(value_enum)]
    platforms: Vec<Platform>,
}

#[derive(Clone, Copy, ValueEnum)]
enum Platform {
    Arm,
    Macos,
}

impl Platform {
    fn needs(self) -> &'static [Prerequisite] {
        match self {
            Self::Arm => &[
                Probe("gcc-aarch64-linux-gnu", "command -v aarch64-linux-gnu-gcc"),
                Probe("libc6-dev-arm64-cross", "test -e /usr/aarch64-linux-gnu/include/stdio.h"),
                Probe("qemu-user", "command -v qemu-aarch64"),
                Program("micromamba"),
            ],
            Self::Macos => &[Program("micromamba")],
        }
    }
}

pub fn run(args: &Args) -> Result<()> {
    let platforms = if args.platforms.is_empty() { Platform::value_variants() } else { &args.platforms };
    let missing = Vec::from_iter(
        platforms.iter().flat_map(|it| it.needs()).filter(|it| !it.is_met()).map(|it| it.name()),
    );
    ensure!(missing.is_empty(), "this machine lacks {}", missing.join(", "));
    let toolchain = command::built("cross/rust");
    if !toolchain.join("bin/zig").exists() {
        let mut create = Command::new("micromamba");
        create.args(["create", "--yes", "--quiet", "--channel", "conda-forge", "--prefix"]).arg(&toolchain);
        command::run(create.args(TOOLCHAIN))?;
    }
    platforms.iter().try_for_each(|platform| match platform {
        Platform::Arm => run_on_arm(&toolchain),
        Platform::Macos => check_for_macos(&toolchain),
    })
}

/// Prepares the toolchain's cargo for the `ottla` binary of a target.
fn cargo_of(toolchain: &Path, action: &str, target: &str) -> Command {
    let mut cargo = Command::new(toolchain.join("bin/cargo"));
    cargo
        .args([action, "--locked", "--package", "ottla-cli", "--target", target])
        .current_dir(command::root());
    cargo.env("RUSTC", toolchain.join("bin/rustc")).env("CARGO_TARGET_DIR", command::built("cross"));
    // The toolchain's default is a compiler of conda-forge.
    cargo.env("CARGO_TARGET_X86_64_UNKNOWN_LINUX_GNU_LINKER", "cc").env("CARGO_INCREMENTAL", "0");
    cargo
}

/// Runs the tests of the codecs, TLS, a crash and the released data, with nodes of the ARM build.
fn run_on_arm(toolchain: &Path) -> Result<()> {
    let mut build = cargo_of(toolchain, "build", ARM);
    build.arg("-Zbuild-std=std").env("RUSTC_BOOTSTRAP", "1");
    command::run(build.env("CARGO_TARGET_AARCH64_UNKNOWN_LINUX_GNU_LINKER", "aarch64-linux-gnu-gcc"))?;
    let emulate =
        format!(r#"exec qemu-aarch64 -L /usr/aarch64-linux-gnu "${{0%/*}}/{ARM}/debug/ottla" "$@""#);
    let mut tests = cargo("test --workspace --test it -- --test-threads 2 platforms:: released::");
    command::run(tests.env("OTTLA_NODE_BIN", script("ottla-arm", &emulate)?))
}

fn check_for_macos(toolchain: &Path) -> Result<()> {
    // Zig has its own names for targets, and no `-arch`.
    let compile = r#"for word; do
    shift
    case $word in --target=* | -arch | arm64 | -mmacosx-version-min=*) ;; *) set -- "$@" "$word" ;; esac
done
exec "${0%/*}/rust/bin/zig" cc -target aarch64-macos -I"${0%/*}/include" "$@""#;
    // Zig lacks these headers, from which the C libraries take one function. A check links nothing.
    let headers = command::built("cross/include/CommonCrypto");
    let declarations = "#pragma once\n#include <stddef.h>\n#define kCCSuccess 0\n\
                        int CCRandomGenerateBytes(void *bytes, size_t count);\n";
    fs::create_dir_all(&headers).context("create a directory for headers")?;
    for name in ["CommonCryptoError.h", "CommonRandom.h"] {
        fs::write(headers.join(name), declarations).with_context(|| format!("write {name}"))?;
    }
    let mut check = cargo_of(toolchain, "check", MACOS);
    check.env("CC_aarch64_apple_darwin", script("cc-macos", compile)?);
    check.env("AR_aarch64_apple_darwin", script("ar-macos", r#"exec "${0%/*}/rust/bin/zig" ar "$@""#)?);
    command::run(check.env("CFLAGS_aarch64_apple_darwin", "-O0"))
}

/// Writes a shell script into `target/cross`, and returns its path.
fn script(name: &str, text: &str) -> Result<PathBuf> {
    let path = command::built("cross").join(name);
    fs::write(&path, format!("#!/bin/sh\n{text}\n"))
        .and_then(|()| fs::set_permissions(&path, PermissionsExt::from_mode(0o755)))
        .with_context(|| format!("write {}", path.display()))?;
    Ok(path)
}
