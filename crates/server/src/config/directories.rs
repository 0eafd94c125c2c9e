//! Makes the configs of log directories name the places that the operator meant.
//!
//! A node never leaves a directory that it has formatted, however odd the name.

use std::path::Path;

use ottla_settings::Unapplied;
use ottla_settings::value::{directory, without_comment};

use super::properties::{Properties, Property};
use super::protections::DIRECTORIES;

/// Removes quotes and comments from the paths, and returns the configs whose paths are incomplete.
pub(super) fn correct(properties: &mut Properties, warnings: &mut Vec<String>) -> Vec<Unapplied> {
    prefer_given_to_built_in(properties, warnings);
    let mut problems = Vec::new();
    for name in DIRECTORIES
        .into_iter()
        .filter(|name| *name != "log.dir" || properties.get("log.dirs").is_none())
        .collect::<Vec<_>>()
    {
        let Some(property) = properties.get(name).cloned() else { continue };
        let Property { place, value, .. } = &property;
        let is_odd = |path: &&str| directory(without_comment(path)) != Ok(path);
        let odd: Vec<&str> = paths(value).filter(is_odd).collect();
        if odd.iter().any(is_formatted) {
            warnings
                .push(format!("{property}: taking the path literally, because that directory is formatted"));
        } else if !odd.is_empty() {
            match without_comment(value)
                .trim_end_matches(',')
                .split(',')
                .map(directory)
                .collect::<Result<Vec<_>, _>>()
            {
                Ok(meant) if meant.iter().copied().eq(paths(value)) => (),
                Ok(meant) => {
                    warnings.push(format!("{property}: reading the path without quotes or a comment, which Apache Kafka would keep"));
                    properties.set(place, name, &meant.join(","));
                }
                Err(reason) => problems.push(Unapplied::new(place, name, reason)),
            }
        }
    }
    problems
}

/// Keeps the built-in `log.dirs` from hiding the operator's `log.dir`.
fn prefer_given_to_built_in(properties: &mut Properties, warnings: &mut Vec<String>) {
    if let (Some(given), None, Some(built_in)) =
        (properties.given("log.dir"), properties.given("log.dirs"), properties.value("log.dirs"))
    {
        match is_formatted(built_in) && !paths(&given.value).any(is_formatted) {
            true => {
                warnings.push(format!("{given} is ignored, because the data is in {built_in}; set log.dirs"))
            }
            false => properties.remove("log.dirs"),
        }
    }
}

fn paths(list: &str) -> impl Iterator<Item = &str> {
    list.split(',').map(str::trim).filter(|path| !path.is_empty())
}

pub(super) fn is_formatted(directory: impl AsRef<Path>) -> bool {
    directory.as_ref().join("meta.properties").exists()
}
