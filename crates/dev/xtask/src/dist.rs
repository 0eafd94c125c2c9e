//! `cargo xtask dist`: builds the static binary, and packages it as a tarball, a Debian package and an OCI image, and
//! for pip and npm.
//!
//! The packages are for the architecture of this machine, and need no root and no container engine.

mod binary;
mod contents;
mod debian;
mod image;
mod licences;
mod npm;
mod pgo;
mod training;
mod tree;
mod wheel;
mod zip;

use std::fs;
use std::path::PathBuf;

use anyhow::{Context, Result, ensure};
use clap::ValueEnum;

use self::binary::Binary;
use self::contents::Contents;
use self::tree::{Tree, gzip, sha256};
use crate::command;
use crate::prerequisite::{IMAGE, Prerequisite};

/// The limit on a package for pip or npm. It leaves room below those of their registries.
const REGISTRY_BYTES_MAX: usize = 50_000_000;

#[derive(clap::Args)]
pub struct Args {
    /// The packages to build [default: all]
    #[arg(value_enum)]
    kinds: Vec<Kind>,
    /// Package this `ottla` instead of building the static one
    #[arg(long, value_name = "FILE")]
    binary: Option<PathBuf>,
    /// Fail if the tools for profile-guided optimisation are missing, instead of building without it
    #[arg(long, conflicts_with = "binary")]
    pgo: bool,
    /// Skip profile-guided optimisation, which builds the binary twice
    #[arg(long, conflicts_with_all = ["binary", "pgo"])]
    no_pgo: bool,
    /// The directory for the packages and SHA256SUMS [default: target/packages]
    #[arg(long, value_name = "DIRECTORY")]
    output: Option<PathBuf>,
}

#[derive(Clone, Copy, clap::ValueEnum)]
enum Kind {
    Tarball,
    Deb,
    Image,
    Wheel,
    Npm,
}

impl Kind {
    fn needs(self) -> &'static [Prerequisite] {
        match self {
            Kind::Tarball | Kind::Wheel | Kind::Npm => &[],
            Kind::Deb => &[Prerequisite::Program("dpkg-deb")],
            Kind::Image => IMAGE,
        }
    }
}

pub fn run(args: &Args) -> Result<()> {
    let kinds = if args.kinds.is_empty() { Kind::value_variants() } else { &args.kinds[..] };
    let needs = kinds.iter().flat_map(|kind| kind.needs()).chain(binary::NEEDS);
    let missing: Vec<_> = needs.filter(|need| !need.is_met()).map(|need| need.name()).collect();
    ensure!(missing.is_empty(), "this machine lacks {}", missing.join(", "));

    let scratch = tempfile::tempdir().context("create a temporary directory")?;
    let path = match &args.binary {
        Some(path) => path.clone(),
        None if args.no_pgo => binary::build_static(None)?,
        None => match pgo::find_tools() {
            Ok(profdata) => pgo::build(&profdata, scratch.path())?,
            Err(missing) if args.pgo => return Err(missing),
            Err(missing) => {
                eprintln!("warning: building a slower binary, because {missing}");
                binary::build_static(None)?
            }
        },
    };
    let contents = Contents::of(Binary::strip(&path, scratch.path())?, scratch.path())?;
    let output = args.output.clone().unwrap_or_else(|| command::built("packages"));
    let write = |name: &str, bytes: &[u8]| {
        let path = output.join(name);
        let directory = path.parent().unwrap_or(&output);
        fs::create_dir_all(directory).with_context(|| format!("create {}", directory.display()))?;
        println!("{} ({} KiB)", path.display(), bytes.len().div_ceil(1024));
        fs::write(&path, bytes).with_context(|| format!("write {}", path.display()))
    };
    let mut checksums = String::new();
    for kind in kinds {
        let (packages, bytes_max) = match kind {
            Kind::Tarball => (vec![tarball(&contents)?], usize::MAX),
            Kind::Deb => (vec![debian::build(&contents, scratch.path())?], usize::MAX),
            Kind::Image => (vec![image::build(&contents)?], usize::MAX),
            Kind::Wheel => (vec![wheel::build(&contents)?], REGISTRY_BYTES_MAX),
            Kind::Npm => (npm::build(&contents)?, REGISTRY_BYTES_MAX),
        };
        for (name, bytes) in packages {
            ensure!(
                bytes.len() <= bytes_max,
                "{name} has {} bytes, and the limit is {bytes_max}",
                bytes.len()
            );
            write(&name, &bytes)?;
            checksums += &format!("{}  {name}\n", sha256(&bytes));
        }
    }
    write("SHA256SUMS", checksums.as_bytes())
}

/// Returns the file name and the bytes of the tarball.
fn tarball(contents: &Contents) -> Result<(String, Vec<u8>)> {
    let name = format!("ottla-{}-{}-linux", contents.version, std::env::consts::ARCH);
    let mut tree = Tree::default();
    contents.add_binary(&mut tree, &name);
    contents.add_scripts(&mut tree, &format!("{name}/bin"), "ottla");
    contents.add_shell_support(&mut tree, &name, "site-functions")?;
    Ok((format!("{name}.tar.gz"), gzip(&tree.to_tar()?)?))
}
