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
pub(super) struct Unresolved {
    pub problems: Vec<String>,
    /// Those in configs that have an effect only if the node uses TLS or SASL. The configs have been removed.
    pub if_secured: Vec<Reference>,
}

/// A reference that could not be resolved.
pub(super) struct Reference {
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
pub(super) fn resolve(properties: &mut Properties, warnings: &mut Vec<String>) -> Unresolved {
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

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the resolved properties, the warnings and the problems.
    fn resolved(text: &str) -> (Properties, Vec<String>, Vec<String>) {
        let declared = "config.providers=dir\n\
             config.providers.dir.class=org.apache.kafka.common.config.provider.DirectoryConfigProvider";
        let mut properties = Properties::parse("f", &format!("{text}\n{declared}")).unwrap();
        let mut warnings = Vec::new();
        let Unresolved { problems, if_secured } = resolve(&mut properties, &mut warnings);
        warnings.extend(if_secured.iter().map(Reference::warning));
        (properties, warnings, problems)
    }

    #[test]
    fn unresolved_reference_is_an_error_only_in_a_config_with_an_effect() {
        for (name, is_error) in [
            ("broker.rack", true),
            ("authorizer.class.name", true),
            ("listener.name.a.max.connections", true),
            ("listener.name.a.ssl.key.password", false),
            ("sasl.login.read.timeout.ms", false),
            ("plugin.token", false),
        ] {
            let (properties, warnings, problems) = resolved(&format!("{name}=${{dir:/nowhere:x}}"));
            assert_eq!((problems.len(), warnings.len()), if is_error { (1, 0) } else { (0, 1) }, "{name}");
            assert_eq!(properties.get(name).is_some(), is_error, "{name}");
            let message = [warnings, problems].concat().remove(0);
            assert!(message.contains(name) && message.contains("cannot read /nowhere/x"), "{message}");
        }
    }

    #[test]
    fn path_that_exists_only_in_utf8_is_read_with_a_warning() {
        let dir = tempfile::tempdir().unwrap();
        std::fs::write(dir.path().join("zürich"), "a").unwrap();
        let (properties, warnings, _) =
            resolved(&format!("broker.rack=${{dir:{}:zÃ¼rich}}", dir.path().display()));
        assert_eq!((properties.value("broker.rack"), warnings.len()), (Some("a"), 1));
    }
}
