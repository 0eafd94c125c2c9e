//! Writes a zip archive with fixed times. It has no zip64, so every size must be below 4 GiB.

use std::io::Write;

use anyhow::Result;
use flate2::write::DeflateEncoder;
use flate2::{Compression, Crc};

use super::tree::Tree;

const DEFLATE: u16 = 8;
/// Version 2.0 of the format, which introduced deflate.
const VERSION: u16 = 20;
/// Says that the external attributes have a Unix mode.
const MADE_ON_UNIX: u16 = 3 << 8 | VERSION;
const REGULAR_FILE: u32 = 0o100_000;
/// 2026-01-01 as an MS-DOS date.
const DATE: u16 = (2026 - 1980) << 9 | 1 << 5 | 1;

/// Returns an archive of the tree's regular files.
pub fn of(tree: &Tree) -> Result<Vec<u8>> {
    let (mut archive, mut directory, mut count) = (Vec::new(), Vec::new(), 0);
    let shorts = |values: &[u16]| Vec::from_iter(values.iter().flat_map(|it| it.to_le_bytes()));
    let long = |value: usize| u32::try_from(value).map(u32::to_le_bytes);
    for (path, mode, bytes) in tree.files() {
        let (mut crc, mut encoder) = (Crc::new(), DeflateEncoder::new(Vec::new(), Compression::default()));
        crc.update(bytes);
        encoder.write_all(bytes)?;
        let deflated = encoder.finish()?;
        // The fields that the local header and the directory's entry share.
        let mut shared = shorts(&[VERSION, 0, DEFLATE, 0, DATE]);
        shared.extend([crc.sum().to_le_bytes(), long(deflated.len())?, long(bytes.len())?].concat());
        shared.extend(shorts(&[path.len().try_into()?, 0]));
        directory.extend([&b"PK\x01\x02"[..], &shorts(&[MADE_ON_UNIX]), &shared, &shorts(&[0; 3])].concat());
        directory.extend([((REGULAR_FILE | mode) << 16).to_le_bytes(), long(archive.len())?].concat());
        directory.extend(path.bytes());
        archive.extend([&b"PK\x03\x04"[..], &shared, path.as_bytes(), &deflated].concat());
        count += 1;
    }
    let place = [long(directory.len())?, long(archive.len())?].concat();
    Ok([&archive, &directory, &b"PK\x05\x06"[..], &shorts(&[0, 0, count, count]), &place, &shorts(&[0])]
        .concat())
}
