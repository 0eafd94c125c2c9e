//! The wheel for pip: the binary as a script, so that the command starts no Python, and the test broker's modules.

use std::env::consts::ARCH;
use std::fmt::Write;

use anyhow::Result;
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use sha2::{Digest, Sha256};

use super::contents::{Contents, SUMMARY, source};
use super::tree::Tree;
use super::zip;

/// Returns the file name and the bytes of the wheel.
pub fn build(contents: &Contents) -> Result<(String, Vec<u8>)> {
    let Contents { version, binary, .. } = contents;
    let platforms = match binary.is_static {
        true => vec![format!("manylinux_2_17_{ARCH}"), format!("musllinux_1_1_{ARCH}")],
        false => vec![format!("linux_{ARCH}")],
    };
    let (mut tree, info) = (Tree::default(), format!("ottla-{version}.dist-info"));
    contents.add_program(&mut tree, &format!("ottla-{version}.data/scripts/ottla"));
    contents.add_licences(&mut tree, &format!("{info}/licenses"));
    tree.file("ottla.py", source("packaging/python/ottla.py")?);
    tree.file("ottla_testing.py", source("testing/python/ottla_testing.py")?);
    let metadata = format!(
        "Metadata-Version: 2.4\nName: ottla\nVersion: {version}\nSummary: {SUMMARY}\nLicense-Expression: Apache-2.0\n\
         License-File: LICENSE\nLicense-File: THIRD-PARTY-LICENSES\nRequires-Python: >=3.14\n\
         Description-Content-Type: text/markdown\n\n"
    );
    tree.file(
        &format!("{info}/METADATA"),
        [metadata.into(), source("packaging/README-package.md")?].concat(),
    );
    let tags = String::from_iter(platforms.iter().map(|platform| format!("Tag: py3-none-{platform}\n")));
    let wheel = format!("Wheel-Version: 1.0\nGenerator: ottla-xtask\nRoot-Is-Purelib: false\n{tags}");
    tree.file(&format!("{info}/WHEEL"), wheel);
    tree.file(&format!("{info}/entry_points.txt"), "[pytest11]\nottla = ottla_testing\n");
    let mut record = String::new();
    for (path, _, bytes) in tree.files() {
        writeln!(record, "{path},sha256={},{}", URL_SAFE_NO_PAD.encode(Sha256::digest(bytes)), bytes.len())?;
    }
    tree.file(&format!("{info}/RECORD"), format!("{record}{info}/RECORD,,\n"));
    Ok((format!("ottla-{version}-py3-none-{}.whl", platforms.join(".")), zip::of(&tree)?))
}
