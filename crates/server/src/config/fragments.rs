//! Removes the lines of a properties file that may be parts of a secret.
//!
//! A PEM key or a JAAS entry whose lines lack the trailing backslash parses as many properties, and so does a password
//! after a missing `=`. Their names would otherwise appear in warnings and in DescribeConfigs.

use ottla_metadata::configs::ConfigDef;
use ottla_providers::is_provider_config;
use ottla_settings::spelling::{fold, typos};

use super::authorizer::POLICY_CONFIGS;
use super::properties::{Properties, Property, names_secret};
use super::protections::{DIRECTORIES, RESTRICTIONS};
use super::support::definition;

/// Removes the unknown properties that may contain a secret in their name, with a warning that gives only the line.
pub fn remove(properties: &mut Properties, warnings: &mut Vec<String>) {
    let mut follows_secret = false;
    let mut fragments = Vec::new();
    for Property { name, value, place, .. } in properties.iter() {
        let def = definition(name);
        // Base64 padding reads as the separator and a value.
        let has_value = !value.trim_matches(['=', ' ']).is_empty();
        let is_fragment = def.is_none()
            && !is_misspelt_protection(name)
            && !is_provider_config(name)
            && !POLICY_CONFIGS.contains(&name.as_str())
            && match follows_secret {
                true => !has_value || !name.contains('.'),
                false => !has_value && names_secret(name),
            };
        if is_fragment {
            warnings.push(format!(
                "{place}: the line is not a known config and is ignored. It is not shown, because it may be part of \
                 a secret; a value that continues on the next line needs a backslash at the end of the line"
            ));
            fragments.push(name.clone());
        }
        follows_secret = is_fragment || def.map_or_else(|| names_secret(name), ConfigDef::is_sensitive);
    }
    fragments.iter().for_each(|name| properties.remove(name));
}

fn is_misspelt_protection(name: &str) -> bool {
    RESTRICTIONS
        .iter()
        .chain(&DIRECTORIES)
        .any(|right| fold(name).ends_with(&fold(right)) || typos(name, right).is_some())
}
