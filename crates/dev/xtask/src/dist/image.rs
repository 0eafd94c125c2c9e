//! The container image: one layer with `ottla`, BusyBox, bash and Mozilla's root certificates, in an OCI archive.
//!
//! Its user and its paths are those of the apache/kafka image, and it has the scripts that Strimzi calls.
//! `packaging/docker/Dockerfile` unpacks this image, and repeats its settings.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result};
use serde_json::{Value, json};

use super::binary::libraries;
use super::contents::Contents;
use super::tree::{Tree, gzip, read, sha256};
use crate::command::{self, stdout};

const USER_ID: u64 = 1000;
const PATH: &str = "PATH=/usr/bin:/opt/kafka/bin";
const COMMAND: &str = "/etc/kafka/docker/run";
const DATA: &str = "/var/lib/kafka/data";

/// Returns the file name and the bytes of the archive.
pub fn build(contents: &Contents) -> Result<(String, Vec<u8>)> {
    let Contents { version, architecture, .. } = contents;
    let layer = file_system(contents)?.to_tar()?;
    let config = json!({
        "architecture": architecture,
        "os": "linux",
        "config": {
            "User": format!("{USER_ID}:{USER_ID}"),
            "Env": [PATH],
            "Cmd": [COMMAND],
            "ExposedPorts": {"9092/tcp": {}},
            "Volumes": {DATA: {}},
            "Labels": {"org.opencontainers.image.title": "ottla", "org.opencontainers.image.version": version},
        },
        "rootfs": {"type": "layers", "diff_ids": [format!("sha256:{}", sha256(&layer))]},
    });
    let mut archive = Tree::default();
    let (config_path, config) = add_blob(&mut archive, "config.v1+json", config.to_string().into_bytes());
    let (layer_path, layer) = add_blob(&mut archive, "layer.v1.tar+gzip", gzip(&layer)?);
    let manifest = json!({
        "schemaVersion": 2,
        "mediaType": "application/vnd.oci.image.manifest.v1+json",
        "config": config,
        "layers": [layer],
    });
    let (_, mut manifest) = add_blob(&mut archive, "manifest.v1+json", manifest.to_string().into_bytes());
    let name = format!("ottla:{version}");
    manifest["annotations"] = json!({
        "org.opencontainers.image.ref.name": name,
        // containerd, and Docker on top of it, take the name from here.
        "io.containerd.image.name": format!("docker.io/library/{name}"),
    });
    archive.file("index.json", json!({"schemaVersion": 2, "manifests": [manifest]}).to_string());
    archive.file("oci-layout", json!({"imageLayoutVersion": "1.0.0"}).to_string());
    // `docker load` reads this file, unless it stores images in containerd.
    let docker = json!([{"Config": config_path, "RepoTags": [name], "Layers": [layer_path]}]);
    archive.file("manifest.json", docker.to_string());
    Ok((format!("ottla-{version}-{architecture}.oci.tar"), archive.to_tar()?))
}

/// Adds a blob, and returns its path and its descriptor.
fn add_blob(archive: &mut Tree, media_type: &str, bytes: Vec<u8>) -> (String, Value) {
    let hash = sha256(&bytes);
    let descriptor = json!({
        "mediaType": format!("application/vnd.oci.image.{media_type}"),
        "digest": format!("sha256:{hash}"),
        "size": bytes.len(),
    });
    let path = format!("blobs/sha256/{hash}");
    archive.file(&path, bytes);
    (path, descriptor)
}

fn file_system(contents: &Contents) -> Result<Tree> {
    let mut tree = Tree::default();
    add_shells(&mut tree)?;
    contents.add_binary(&mut tree, "usr");
    for library in libraries(&contents.binary.path)? {
        tree.program(&library_path(&library), read(Path::new(&library))?);
    }
    contents.add_scripts(&mut tree, "opt/kafka/bin", "../../../usr/bin/ottla");
    for script in ["kafka_run.sh", "kafka_liveness.sh", "kafka_readiness.sh"] {
        tree.link(&format!("opt/kafka/{script}"), "../../usr/bin/ottla");
    }
    tree.program(&COMMAND[1..], read(&command::root().join("packaging/docker/run"))?);
    tree.file("etc/ssl/certs/ca-certificates.crt", root_certificates()?);
    for package in ["bash-static", "busybox-static", "ca-certificates"] {
        let path = format!("usr/share/doc/{package}/copyright");
        tree.file(&path, read(&Path::new("/").join(&path))?);
    }
    let user = format!("appuser:x:{USER_ID}:{USER_ID}::/home/appuser:/bin/bash");
    tree.file("etc/passwd", format!("root:x:0:0::/:/bin/bash\n{user}\n"));
    tree.file("etc/group", format!("root:x:0:\nappuser:x:{USER_ID}:\n"));
    tree.directory("tmp", 0o1777, 0);
    // The group root may write too, because OpenShift runs a container with that group and an arbitrary user.
    for directory in [&DATA[1..], "var/lib/kafka", "etc/kafka/secrets", "mnt/shared/config", "home/appuser"] {
        tree.directory(directory, 0o775, USER_ID);
    }
    Ok(tree)
}

/// Returns where the image has a shared library of this machine. Its loader searches only the system's directories.
fn library_path(library: &str) -> String {
    let is_found = ["/lib", "/usr/lib"].iter().any(|prefix| library.starts_with(prefix));
    match library.rsplit_once('/') {
        Some((_, name)) if !is_found => format!("usr/lib/{name}"),
        _ => library[1..].to_owned(),
    }
}

fn add_shells(tree: &mut Tree) -> Result<()> {
    let busybox = Path::new("/bin/busybox");
    tree.link("bin", "usr/bin");
    for applet in stdout(Command::new(busybox).arg("--list"))?.lines() {
        tree.link(&format!("usr/bin/{applet}"), "busybox");
    }
    tree.program("usr/bin/busybox", read(busybox)?);
    tree.program("usr/bin/bash", read(Path::new("/bin/bash-static"))?);
    Ok(())
}

/// Concatenates Mozilla's certificates. The machine's own bundle may also contain private authorities.
fn root_certificates() -> Result<Vec<u8>> {
    let entries = fs::read_dir("/usr/share/ca-certificates/mozilla").context("list the root certificates")?;
    let mut paths = entries.map(|entry| Ok(entry?.path())).collect::<Result<Vec<PathBuf>>>()?;
    paths.sort();
    Ok(paths.iter().map(|path| read(path)).collect::<Result<Vec<_>>>()?.join(&b'\n'))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn library_outside_the_system_directories_is_moved_into_one() {
        assert_eq!(library_path("/usr/local/gcc/lib/libgcc_s.so.1"), "usr/lib/libgcc_s.so.1");
        assert_eq!(library_path("/lib64/ld-linux-x86-64.so.2"), "lib64/ld-linux-x86-64.so.2");
    }

    #[test]
    fn dockerfile_has_the_settings_of_the_image() {
        let settings = format!(
            "ENV {PATH}\nUSER {USER_ID}:{USER_ID}\nEXPOSE 9092\nVOLUME [{DATA:?}]\nCMD [{COMMAND:?}]\n"
        );
        let dockerfile = fs::read_to_string(command::root().join("packaging/docker/Dockerfile")).unwrap();
        assert!(dockerfile.ends_with(&settings), "{settings}");
        assert!(dockerfile.contains(concat!("FROM rust:", env!("CARGO_PKG_RUST_VERSION"), "-")));
    }
}
