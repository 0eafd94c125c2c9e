//! Handles UTF-8 in a node's properties file, which is read as ISO 8859-1 like Apache Kafka's.
//!
//! `zürich` in such a file means `zÃ¼rich`, and under a UTF-8 locale Java uses that name on disk too. Ottla 0.1.0 read
//! the file as UTF-8, so existing data may be in the directory `zürich` instead.

use std::path::Path;

use ottla_model::text::reread_as_utf8;

use super::properties::{Properties, Property};
use super::protections::DIRECTORIES;
use super::support::has_effect;

/// Keeps using the directories that exist only under their UTF-8 names. Warns about those, and about all other values
/// that differ from what an editor shows.
pub(super) fn keep_utf8_directories(properties: &mut Properties, warnings: &mut Vec<String>) {
    let non_ascii = |property: &&Property| !property.value.is_ascii() && has_effect(&property.name);
    let affected: Vec<Property> = properties.iter().filter(non_ascii).cloned().collect();
    for property @ Property { name, value, place, .. } in &affected {
        if property.shown() != value && !DIRECTORIES.contains(&name.as_str()) {
            if !property.is_resolved() && reread_as_utf8(value).is_some() {
                warnings.push(format!(
                    "{place}: {name} is read as ISO 8859-1, as in Apache Kafka; write non-ASCII characters as \\uXXXX"
                ));
            }
            continue;
        }
        let mut entries: Vec<String> = value.split(',').map(str::to_owned).collect();
        for entry in &mut entries {
            let java = entry.trim_ascii();
            let Some(utf8) = reread_as_utf8(java) else { continue };
            if DIRECTORIES.contains(&name.as_str()) && presence(&utf8) > presence(java) {
                warnings.push(format!(
                    "{place}: {name}: using the existing directory {utf8}, although Apache Kafka reads this file as \
                     ISO 8859-1 and would use {java}; write non-ASCII characters as \\uXXXX so that both agree"
                ));
                *entry = utf8;
            } else {
                warnings.push(format!(
                    "{place}: {name}: {utf8} is read as {java}, because the file is ISO 8859-1, as in Apache Kafka; \
                     write non-ASCII characters as \\uXXXX"
                ));
            }
        }
        properties.set(place, name, &entries.join(","));
    }
}

/// Ranks a directory: missing, then existing, then formatted.
fn presence(directory: &str) -> (bool, bool) {
    let directory = Path::new(directory);
    (directory.exists(), directory.join("meta.properties").exists())
}
