//! The whole content of a registry, and its form as a file.

use std::collections::{BTreeMap, BTreeSet};

use ottla_schemas::store::{Deleted, Selector, Subject};
use ottla_schemas::{CompactJson, Json, JsonObject};
use serde_json::{Map, Value};

use crate::client::{RegistryClient, SubjectVersion};
use crate::error::{RegistryError, optional};

/// The version of the file's layout.
const LAYOUT: u64 = 1;
const LEVEL: &str = "compatibility";

/// The schemas, configs and modes of a registry. The scope of the default context is the empty subject.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Export {
    /// Every version by its subject and number.
    pub versions: BTreeMap<(Subject, i32), ExportedVersion>,
    /// The configs that are set, with the names of an update.
    pub configs: BTreeMap<Subject, Map<String, Value>>,
    /// The modes that are set.
    pub modes: BTreeMap<Subject, String>,
}

/// A version that may be soft-deleted.
#[derive(Clone, Debug, PartialEq)]
pub struct ExportedVersion {
    /// The version.
    pub version: SubjectVersion,
    /// Whether it is soft-deleted.
    pub is_deleted: bool,
}

impl Export {
    /// Reads a registry. The API does not list the configs and modes of subjects that have no version.
    pub fn read(client: &RegistryClient) -> Result<Self, RegistryError> {
        let mut scopes = client.subjects(Deleted::Included)?;
        let contexts = client.contexts()?;
        scopes.extend(contexts.iter().cloned().chain([Subject::default()]));
        let mut export = Self::read_scopes(client, &scopes)?;
        match export.read_inherited(client, &contexts) {
            // A registry without contexts may reject the name of their scope.
            Err(error) if contexts.is_empty() && error.is_specific() => Ok(export),
            read => read.map(|()| export),
        }
    }

    /// Adds what the contexts inherit: the settings of `:.__GLOBAL:`, unless they are the defaults, and any level or
    /// mode that a context has from elsewhere, such as from a record of Ottla 0.3.0.
    fn read_inherited(&mut self, client: &RegistryClient, contexts: &[Subject]) -> Result<(), RegistryError> {
        let all = Subject::all_contexts();
        let inherited = client.effective(&all)?;
        let is_default =
            |it: &Map<String, Value>| it.len() == 1 && it.get(LEVEL).is_some_and(|it| it == "BACKWARD");
        self.configs.extend(client.config(&all)?.filter(|it| !is_default(it)).map(|it| (all.clone(), it)));
        self.modes.extend(client.mode(&all)?.filter(|it| it != "READWRITE").map(|it| (all, it)));
        let default = Subject::default();
        // The default context reports this mode as its own, even if it inherits another.
        if self.modes.get(&default).is_some_and(|it| it == "READWRITE")
            && client.effective(&default)?[1].as_deref() == Some("READONLY")
        {
            self.modes.remove(&default);
        }
        for context in contexts {
            let [level, mode] = client.effective(context)?;
            if let Some(level) = level.filter(|it| Some(it) != inherited[0].as_ref()) {
                self.configs.entry(context.clone()).or_default().insert(LEVEL.to_owned(), level.into());
            }
            self.modes
                .extend(mode.filter(|it| Some(it) != inherited[1].as_ref()).map(|it| (context.clone(), it)));
        }
        Ok(())
    }

    /// Reads these subjects, contexts and so on, without anything below them.
    pub(crate) fn read_scopes(
        client: &RegistryClient,
        scopes: &BTreeSet<Subject>,
    ) -> Result<Self, RegistryError> {
        let mut export = Self::default();
        for scope in scopes {
            export.configs.extend(client.config(scope)?.map(|config| (scope.clone(), config)));
            export.modes.extend(client.mode(scope)?.map(|mode| (scope.clone(), mode)));
            if scope.name().is_empty() {
                continue;
            }
            // In this order, a version that is registered meanwhile is not taken for a deleted one.
            let (all, live) =
                (client.versions(scope, Deleted::Included)?, client.versions(scope, Deleted::Hidden)?);
            for number in all {
                let found = optional(client.version(scope, Selector::Number(number), Deleted::Included))?;
                let is_deleted = live.binary_search(&number).is_err();
                let entry = |version| ((scope.clone(), number), ExportedVersion { version, is_deleted });
                // An alias responds with the versions of its target.
                export.versions.extend(found.filter(|it| it.subject == *scope).map(entry));
            }
        }
        Ok(export)
    }

    /// Returns every scope that has a version, a config or a mode.
    pub(crate) fn scopes(&self) -> BTreeSet<Subject> {
        let subjects = self.versions.keys().map(|(subject, _)| subject);
        subjects.chain(self.configs.keys()).chain(self.modes.keys()).cloned().collect()
    }

    /// Returns the content of the file.
    pub fn to_json(&self) -> CompactJson {
        let schemas = self.versions.values().map(|ExportedVersion { version, is_deleted }| {
            let head = JsonObject::default().with("subject", version.subject.as_str());
            CompactJson::from(version.write(head).with("deleted", is_deleted))
        });
        let configs = BTreeMap::from_iter(self.configs.iter().map(|(scope, it)| (scope.as_str(), it)));
        let modes = BTreeMap::from_iter(self.modes.iter().map(|(scope, it)| (scope.as_str(), it)));
        let head =
            JsonObject::default().with("version", LAYOUT).with("configs", configs).with("modes", modes);
        head.with("schemas", Vec::from_iter(schemas)).into()
    }

    /// Parses the content of a file. The error names the entry that is invalid.
    pub fn from_json(file: Json<'_>) -> Result<Self, String> {
        let [layout, schemas, configs, modes] = file.fields(["version", "schemas", "configs", "modes"]);
        if layout.as_scalar() != Some(LAYOUT) || !schemas.is_array() {
            return Err(format!("expected an object with \"version\": {LAYOUT} and the list \"schemas\""));
        }
        let mut export = Self::default();
        for (number, entry) in (1..).zip(schemas.items()) {
            let version = SubjectVersion::read(entry).map_err(|it| format!("schema {number}: {it}"))?;
            let (key, is_deleted) = (
                (version.subject.clone(), version.version),
                entry.field("deleted").as_scalar() == Some(true),
            );
            if key.0.name().is_empty() || key.1 == 0 {
                return Err(format!("schema {number}: the subject is empty, or the version is 0"));
            } else if export.versions.insert(key, ExportedVersion { version, is_deleted }).is_some() {
                return Err(format!("schema {number}: an earlier one has the same subject and version"));
            }
        }
        for (scope, config) in configs.members() {
            let config =
                config.text().parse().map_err(|_| format!("the config of {scope:?} is not an object"))?;
            export.configs.insert(Subject::new(&scope), config);
        }
        for (scope, mode) in modes.members() {
            let mode = mode.as_str().ok_or_else(|| format!("the mode of {scope:?} is not a string"))?;
            export.modes.insert(Subject::new(&scope), mode.to_ascii_uppercase());
        }
        Ok(export)
    }
}
