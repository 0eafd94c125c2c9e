//! The Debian package, from the files in `packaging/debian`.

use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result};

use super::contents::Contents;
use super::tree::{MODIFIED_SECONDS, Tree, read};
use crate::command;

/// Returns the file name and the bytes of the package.
pub fn build(contents: &Contents, scratch: &Path) -> Result<(String, Vec<u8>)> {
    let source = |name: &str| read(&command::root().join("packaging/debian").join(name));
    let mut tree = Tree::default();
    contents.add_binary(&mut tree, "usr");
    contents.add_shell_support(&mut tree, "usr", "vendor-completions")?;
    // Confluent's packages own these names in /usr/bin, and both may be installed during a migration.
    contents.add_scripts(&mut tree, "usr/lib/ottla/bin", "../../../bin/ottla");
    tree.link("usr/share/doc/ottla/copyright", "LICENSE");
    tree.file("usr/lib/systemd/system/ottla.service", source("ottla.service")?);
    tree.file("usr/lib/systemd/system/ottla-iceberg.service", source("ottla-iceberg.service")?);
    tree.file("etc/ottla/server.properties", source("server.properties")?);

    let Contents { version, architecture, .. } = contents;
    let control = format!(
        "Package: ottla\nVersion: {version}\nArchitecture: {architecture}\nMaintainer: The Ottla project\n\
         Installed-Size: {}\nDepends: passwd\nRecommends: ca-certificates\nSection: net\nPriority: optional\n\
         Description: Kafka broker, controller and tools in one binary\n \
         Ottla uses the protocol, configs and data directories of Apache Kafka,\n and needs no JVM.\n",
        tree.size_bytes().div_ceil(1024)
    );
    tree.file("DEBIAN/control", control);
    tree.file("DEBIAN/conffiles", "/etc/ottla/server.properties\n");
    for script in ["postinst", "prerm", "postrm"] {
        tree.program(&format!("DEBIAN/{script}"), source(script)?);
    }

    let name = format!("ottla_{version}_{architecture}.deb");
    let (root, package) = (scratch.join("debian"), scratch.join(&name));
    tar::Archive::new(&tree.to_tar()?[..]).unpack(&root).context("write the files of the package")?;
    // This becomes the mode of `/` in the package.
    std::fs::set_permissions(&root, std::os::unix::fs::PermissionsExt::from_mode(0o755))?;
    let mut build = Command::new("dpkg-deb");
    build.args(["--root-owner-group", "-Zgzip", "-z6", "--build"]).arg(&root).arg(&package);
    command::run_quietly(build.env("SOURCE_DATE_EPOCH", MODIFIED_SECONDS.to_string()))?;
    Ok((name, read(&package)?))
}
