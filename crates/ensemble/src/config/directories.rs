//! `dataDir` and `dataLogDir`, and the configs that forbid a start without data.

use std::path::{Path, PathBuf};

use ottla_settings::value::{directory, without_comment};

use super::text::{ConfigError, Configs};

/// The directory of this server's files in `dataLogDir`.
pub const DIRECTORY: &str = "ottla";
/// The directory of Apache ZooKeeper's files in `dataDir` and `dataLogDir`.
pub const ZOOKEEPER_DIRECTORY: &str = "version-2";

/// Returns `dataDir` and `dataLogDir`.
pub fn read(configs: &Configs<'_>) -> Result<(PathBuf, PathBuf), ConfigError> {
    let data = path(configs, "dataDir")?.ok_or_else(|| ConfigError::new("dataDir", "must be set"))?;
    let log = path(configs, "dataLogDir")?.unwrap_or_else(|| data.clone());
    if !configs.switch("datadir.autocreate", true)
        && let Some(missing) = [&data, &log].into_iter().find(|path| !path.is_dir())
    {
        return Err(configs.unapplied(
            "datadir.autocreate",
            format!("{} does not exist; create or mount it", missing.display()),
        ));
    }
    let marker = data.join("initialize");
    if !configs.switch("db.autocreate", true) && !has_data(&data) && !has_data(&log) && !marker.exists() {
        let reason =
            format!("{} has no data; to start with none, create {}", log.display(), marker.display());
        return Err(configs.unapplied("db.autocreate", reason));
    }
    Ok((data, log))
}

/// Returns a directory without quotes and without a comment, unless a server has used it with them.
fn path(configs: &Configs<'_>, name: &str) -> Result<Option<PathBuf>, ConfigError> {
    let Some(written) = configs.get(name) else { return Ok(None) };
    let (literal, meant) = (Path::new(written), directory(without_comment(written)));
    if meant == Ok(written) || has_data(literal) || literal.join("myid").exists() {
        return Ok(Some(literal.to_owned()));
    }
    let meant = meant.map_err(|reason| configs.unapplied(name, reason))?;
    configs.warn(format!("{name}: reading {written} as {meant}"));
    Ok(Some(meant.into()))
}

fn has_data(parent: &Path) -> bool {
    let has_files = |name: &&str| parent.join(name).read_dir().is_ok_and(|mut files| files.next().is_some());
    [DIRECTORY, ZOOKEEPER_DIRECTORY].iter().any(has_files)
}
