//! Resolves references to config providers, such as `${env:NAME}`, in a node's properties.
//!
//! A reference that cannot be resolved is an error only if its config has an effect. Kafka would keep the literal text.
//! In a secret or a protection, a reference that an allow-list excludes is such an error too.

use ottla_metadata::configs::ConfigDef;
use ottla_model::text::reread_as_utf8;
use ottla_providers::{Providers, is_provider_config};
use ottla_settings::Unapplied;

use super::properties::{Properties, Property};
use super::protections::{DIRECTORIES, is_protection};
use super::security::needs_secured_listener;
use super::support::{definition, has_effect};
use super::tiering::may_select_store;

/// The references that could not be resolved in configs that have an effect.
#[derive(Default)]
pub struct Unresolved {
    pub problems: Vec<String>,
    /// Those in configs that have an effect only if the node uses TLS or SASL. The configs have been removed.
    pub if_secured: Vec<Reference>,
}

/// A reference that could not be resolved.
pub struct Reference {
    place: String,
    name: String,
    why: String,
}

impl Reference {
    pub fn problem(&self) -> String {
        Unapplied::new(&self.place, &self.name, &self.why).to_string()
    }

    pub fn warning(&self) -> String {
        format!("{}: {} has no effect and is ignored: {}", self.place, self.name, self.why)
    }
}

/// Replaces the references in all values. Removes a config without effect whose reference cannot be resolved.
pub fn resolve(properties: &mut Properties, warnings: &mut Vec<String>) -> Unresolved {
    let providers = Providers::new(properties.iter().map(|property| (&property.name, &property.value)));
    let as_utf8 = |property: &Property| reread_as_utf8(&property.value).unwrap_or(property.value.clone());
    let utf8_providers =
        Providers::new(properties.iter().map(|property| (&property.name, as_utf8(property))));
    let has_reference = |p: &&Property| p.value.contains("${") && !is_provider_config(&p.name);
    let referring: Vec<Property> = properties.iter().filter(has_reference).cloned().collect();
    let mut unresolved = Unresolved::default();
    for (name, why) in providers.invalid_patterns() {
        let place = properties.get(&name).map_or("", |property| &property.place);
        unresolved.problems.push(Unapplied::new(place, &name, why).to_string());
    }
    for Property { name, value, place, .. } in referring {
        let selects_store = may_select_store(properties, &name);
        // `directories` checks paths, because a node may have its data under the literal text.
        let is_strict = selects_store
            || definition(&name).is_some_and(ConfigDef::is_sensitive)
            || is_protection(&name) && !DIRECTORIES.contains(&name.as_str());
        let resolve = if is_strict { Providers::resolve_fully } else { Providers::resolve };
        // A non-ASCII path or key may exist only in UTF-8.
        let resolved = resolve(&providers, &value).or_else(|why| {
            let utf8 = reread_as_utf8(&value).and_then(|value| resolve(&utf8_providers, &value).ok());
            let mut resolved = utf8.ok_or_else(|| why.clone())?;
            resolved.warnings.push(format!("{why}; reading the reference as UTF-8 instead of ISO 8859-1"));
            Ok::<_, String>(resolved)
        });
        match resolved {
            Ok(resolved) => {
                warnings.extend(resolved.warnings.iter().map(|why| format!("{place}: {name}: {why}")));
                properties.resolve(&name, resolved.value);
            }
            Err(why) if selects_store || has_effect(&name) && !needs_secured_listener(&name) => {
                unresolved.problems.push(Reference { place, name, why }.problem());
            }
            Err(why) => {
                properties.remove(&name);
                match has_effect(&name) {
                    true => unresolved.if_secured.push(Reference { place, name, why }),
                    false => warnings.push(Reference { place, name, why }.warning()),
                }
            }
        }
    }
    unresolved
}
