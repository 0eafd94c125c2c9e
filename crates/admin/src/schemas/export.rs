//! The whole content of a registry, and its form as a file.

use std::collections::{BTreeMap, BTreeSet};

use ottla_schemas::store::{Deleted, Selector, Subject};
use serde_json::{Map, Value, json};

use super::client::{RegistryClient, SubjectVersion};
use super::error::{RegistryError, optional};

/// The version of the file's layout.
const LAYOUT: u64 = 1;

/// The schemas, configs and modes of a registry. The scope of the whole registry is the empty subject.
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
        scopes.extend(client.contexts()?.into_iter().chain([Subject::default()]));
        Self::read_scopes(client, &scopes)
    }

    /// Reads these subjects, contexts and so on, without anything below them.
    pub(super) fn read_scopes(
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
    pub(super) fn scopes(&self) -> BTreeSet<Subject> {
        let subjects = self.versions.keys().map(|(subject, _)| subject);
        subjects.chain(self.configs.keys()).chain(self.modes.keys()).cloned().collect()
    }

    /// Returns the content of the file.
    pub fn to_json(&self) -> Value {
        let schemas = self.versions.values().map(|it| {
            let mut object = it.version.to_json();
            object.insert("deleted".into(), it.is_deleted.into());
            Value::Object(object)
        });
        json!({
            "version": LAYOUT,
            "configs": Value::from_iter(self.configs.iter().map(|(scope, it)| (scope.as_str(), it.clone()))),
            "modes": Value::from_iter(self.modes.iter().map(|(scope, it)| (scope.as_str(), it.as_str()))),
            "schemas": Value::from_iter(schemas),
        })
    }

    /// Parses the content of a file. The error names the entry that is invalid.
    pub fn from_json(file: &Value) -> Result<Self, String> {
        let Some(schemas) = file["schemas"].as_array().filter(|_| file["version"] == LAYOUT) else {
            return Err(format!("expected an object with \"version\": {LAYOUT} and the list \"schemas\""));
        };
        let mut export = Self::default();
        for (number, entry) in (1..).zip(schemas) {
            let version =
                SubjectVersion::from_json(entry.clone()).map_err(|it| format!("schema {number}: {it}"))?;
            let (key, is_deleted) = ((version.subject.clone(), version.version), entry["deleted"] == true);
            if key.0.name().is_empty() || key.1 == 0 {
                return Err(format!("schema {number}: the subject is empty, or the version is 0"));
            } else if export.versions.insert(key, ExportedVersion { version, is_deleted }).is_some() {
                return Err(format!("schema {number}: an earlier one has the same subject and version"));
            }
        }
        for (scope, config) in file["configs"].as_object().into_iter().flatten() {
            let config =
                config.as_object().ok_or_else(|| format!("the config of {scope:?} is not an object"))?;
            export.configs.insert(Subject::new(scope), config.clone());
        }
        for (scope, mode) in file["modes"].as_object().into_iter().flatten() {
            let mode = mode.as_str().ok_or_else(|| format!("the mode of {scope:?} is not a string"))?;
            export.modes.insert(Subject::new(scope), mode.to_ascii_uppercase());
        }
        Ok(export)
    }
}
