//! Free disk space, and the files of a topic.

use std::fs::{self, File};
use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, ensure};
use rustix::fs::Advice;

/// The space for indexes, preallocation and everything else on the disk.
const SPARE_BYTES: usize = 1 << 30;

/// Fails unless the file system of `dir` has room for the `bytes` that `cell` writes.
pub fn ensure_room(dir: &Path, bytes: usize, cell: &str) -> Result<()> {
    let stat =
        rustix::fs::statvfs(dir).with_context(|| format!("read the free space of {}", dir.display()))?;
    let gib = |bytes: f64| bytes / f64::from(1 << 30);
    let (free, needed) =
        (gib(stat.f_bavail as f64 * stat.f_frsize as f64), gib((bytes + SPARE_BYTES) as f64));
    ensure!(
        free >= needed,
        "{cell} needs {needed:.1} GiB in {}, but only {free:.1} GiB are free; use --dir or --skip {cell}",
        dir.display()
    );
    Ok(())
}

/// Returns the outermost files and directories below `dir` that are named after the topic.
pub fn paths_of(dir: &Path, topic: &str) -> Vec<PathBuf> {
    let mut paths = Vec::new();
    for path in children(dir) {
        let name = path.file_name().unwrap_or_default().to_string_lossy();
        if name.strip_prefix(topic).is_some_and(|rest| !rest.starts_with(|c: char| c.is_ascii_digit())) {
            paths.push(path);
        } else {
            paths.extend(paths_of(&path, topic));
        }
    }
    paths
}

/// Writes a file, or all files below a directory, to the disk and removes them from the page cache.
pub fn evict(path: &Path) -> Result<()> {
    if path.is_dir() {
        return children(path).try_for_each(|child| evict(&child));
    }
    let evict_file = || {
        let file = match File::open(path) {
            // The node has renamed a temporary file meanwhile.
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(()),
            file => file?,
        };
        file.sync_data()?;
        anyhow::Ok(rustix::fs::fadvise(&file, 0, None, Advice::DontNeed)?)
    };
    evict_file().with_context(|| format!("evict {} from the page cache", path.display()))
}

/// Lists a directory. A file, or a directory that the node has deleted meanwhile, has no children.
fn children(dir: &Path) -> impl Iterator<Item = PathBuf> {
    fs::read_dir(dir).into_iter().flatten().flatten().map(|entry| entry.path())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn topic_paths_include_renamed_and_nested_directories_but_no_other_topic() {
        let dir = tempfile::tempdir().unwrap();
        let own = ["bench-1-0", "bench-1-1.abc-delete", "kafka/bench-1"];
        for name in own.iter().chain(&["bench-10-0", "bench-2-0"]) {
            fs::create_dir_all(dir.path().join(name).join("segments")).unwrap();
        }
        let mut paths = paths_of(dir.path(), "bench-1");
        paths.sort();
        assert_eq!(paths, own.map(|name| dir.path().join(name)));
    }

    #[test]
    fn lack_of_room_names_the_cell_and_the_remedy() {
        let error = ensure_room(&std::env::temp_dir(), 1 << 60, "large").unwrap_err().to_string();
        assert!(
            error.starts_with("large needs 1073741825.0 GiB") && error.ends_with("--skip large"),
            "{error}"
        );
    }
}
