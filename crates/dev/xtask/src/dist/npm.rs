//! The packages for npm. One has everything, for installing from a file. For a registry, one has the test broker's
//! module and a launcher, and depends on another that has only the binary.

use anyhow::{Context, Result};
use serde_json::{Value, json};

use super::contents::{Contents, SUMMARY, source};
use super::tree::{Tree, gzip};

const BINARY: &str = "bin/ottla";
const LAUNCHER: &str = "launcher.js";
/// The architectures for which packages are built, by their names in Debian and in npm.
const CPUS: [(&str, &str); 2] = [("amd64", "x64"), ("arm64", "arm64")];

/// Returns the file names and the bytes of the three packages.
pub fn build(contents: &Contents) -> Result<Vec<(String, Vec<u8>)>> {
    let own = CPUS.into_iter().find(|(architecture, _)| *architecture == contents.architecture);
    let (version, (_, cpu)) = (&contents.version, own.context("npm has no name for this architecture")?);
    let platform_name = platform_package(cpu);
    let native = json!({"os": ["linux"], "cpu": [cpu], "preferUnplugged": true});
    let module = |bin: &str| json!({"name": "ottla", "main": "index.js", "types": "index.d.ts", "bin": {"ottla": bin}, "engines": {"node": ">=26"}});
    // A registry takes one such package per version, so it must be the same on every platform.
    let platforms = Value::from_iter(CPUS.map(|(_, cpu)| (platform_package(cpu), version.as_str())));
    let dependencies = json!({"optionalDependencies": platforms});
    let packages = [
        (format!("ottla-{version}-linux-{cpu}.tgz"), [module(BINARY), native.clone()]),
        (format!("npm/ottla-linux-{cpu}-{version}.tgz"), [json!({"name": platform_name}), native]),
        (format!("npm/ottla-{version}.tgz"), [module(LAUNCHER), dependencies]),
    ];
    packages.into_iter().map(|(name, fields)| Ok((name, pack(contents, fields)?))).collect()
}

fn platform_package(cpu: &str) -> String {
    format!("@ottla/linux-{cpu}")
}

/// Returns a package whose manifest has these fields, with the files that they imply.
fn pack(contents: &Contents, fields: [Value; 2]) -> Result<Vec<u8>> {
    let mut manifest = json!({"version": contents.version, "description": SUMMARY, "license": "Apache-2.0"});
    for (name, value) in fields.iter().filter_map(Value::as_object).flatten() {
        manifest[name] = value.clone();
    }
    let mut tree = Tree::default();
    match manifest.get("cpu") {
        Some(_) => contents.add_program(&mut tree, &format!("package/{BINARY}")),
        None => tree.program(&format!("package/{LAUNCHER}"), source("packaging/npm/launcher.js")?),
    }
    for name in ["main", "types"].into_iter().filter_map(|field| manifest[field].as_str()) {
        tree.file(&format!("package/{name}"), source(&format!("testing/node/{name}"))?);
    }
    contents.add_licences(&mut tree, "package");
    tree.file(&["package", "README.md"].join("/"), source("packaging/README-package.md")?);
    // The order would otherwise depend on the features with which serde_json was built.
    manifest.sort_all_objects();
    tree.file("package/package.json", format!("{manifest:#}\n"));
    gzip(&tree.to_tar()?)
}
