//! Copies an [`Export`] into a registry, with its ids and versions.
//!
//! An import compares first and writes only what is missing, so it can be repeated. It never replaces a schema. It puts
//! single subjects into IMPORT mode, so that the others stay writable, and takes them out again however it ends. If it
//! is killed before that, the next import does so.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use ottla_schemas::store::{Deleted, Deletion, Force, Selector, Subject};

use crate::client::{RegistryClient, SubjectVersion};
use crate::error::RegistryError;
use crate::export::{Export, ExportedVersion};

const IMPORT: &str = "IMPORT";
const READWRITE: &str = "READWRITE";

type Key = (Subject, i32);

/// What an import has done.
#[derive(Debug, Default)]
pub struct ImportReport {
    /// The number of versions that were added, or soft-deleted as in the source.
    pub imported: usize,
    /// The number of versions that the destination had already.
    pub unchanged: usize,
    /// The configs and modes that were changed, each as a phrase.
    pub settings: Vec<String>,
    /// The versions, configs and modes that could not be imported, each with the reason.
    pub conflicts: Vec<String>,
    /// The error that has ended the import early.
    pub failure: Option<RegistryError>,
    /// The number of subjects that may still be in IMPORT mode because of that error.
    pub left_importing: usize,
}

/// The reason why one version or setting is not imported.
enum Problem {
    Conflict(String),
    Fatal(RegistryError),
}

impl From<RegistryError> for Problem {
    fn from(error: RegistryError) -> Self {
        // A missing right on one subject says nothing about the others.
        let is_specific = error.is_specific() || matches!(error, RegistryError::Rejected { status: 403, .. });
        if is_specific { Self::Conflict(error.to_string()) } else { Self::Fatal(error) }
    }
}

struct Importer<'a> {
    client: &'a RegistryClient,
    source: &'a Export,
    /// The destination before the import.
    before: Export,
    /// The modes of the destination now.
    modes: BTreeMap<Subject, String>,
    /// The first version of each subject that has a conflict.
    blocked: BTreeMap<Subject, i32>,
    report: ImportReport,
}

/// Imports `source`. `should_stop` is called between two versions, and ends the import in an orderly way.
///
/// # Errors
/// Fails if the destination cannot be read. Nothing has changed then. Later errors are in the report.
pub fn import(
    client: &RegistryClient,
    source: &Export,
    should_stop: impl Fn() -> bool,
) -> Result<ImportReport, RegistryError> {
    let mut scopes = source.scopes();
    scopes.insert(Subject::default());
    let before = Export::read_scopes(client, &scopes)?;
    let (modes, blocked, report) = (before.modes.clone(), BTreeMap::new(), ImportReport::default());
    let mut importer = Importer { client, source, before, modes, blocked, report };
    let copied = importer.copy(&should_stop);
    let is_complete = copied.is_ok() && !should_stop();
    // The whole registry is last, because a read-only mode there can prevent changes below it.
    let settled = scopes.iter().rev().try_for_each(|scope| {
        let settled = importer.settle_mode(scope, is_complete);
        importer.note(format_args!("the mode of {}", name(scope)), settled).map(drop)
    });
    let left_importing = importer.modes.values().filter(|mode| *mode == IMPORT).count();
    Ok(ImportReport { failure: copied.and(settled).err(), left_importing, ..importer.report })
}

fn name(scope: &Subject) -> &str {
    if scope.is_global() { "the registry" } else { scope.as_str() }
}

fn references(version: &SubjectVersion) -> impl Iterator<Item = Key> {
    let all = version.definition.references.iter();
    all.map(|it| (Subject::relative(&it.subject, version.subject.context()), it.version))
}

/// Returns the versions so that each follows those that it references, and the earlier ones of its subject. Otherwise
/// the ids ascend, because an id below the highest needs more rights.
fn in_order(source: &Export) -> Vec<&ExportedVersion> {
    let (mut order, mut seen) = (Vec::new(), BTreeSet::new());
    // Each key is visited twice: first to queue what it needs, and then to be added.
    let mut pending = Vec::from_iter(source.versions.keys().rev().map(|key| (key.clone(), false)));
    pending.sort_by_key(|(key, _)| Reverse(source.versions[key].version.id));
    while let Some((key, is_ready)) = pending.pop() {
        let Some(entry) = source.versions.get(&key) else { continue };
        if is_ready {
            order.push(entry);
        } else if seen.insert(key.clone()) {
            let earlier = source.versions.range(..&key).next_back().map(|(earlier, _)| earlier.clone());
            let needed = earlier.filter(|it| it.0 == key.0).into_iter().chain(references(&entry.version));
            pending.push((key, true));
            pending.extend(needed.map(|key| (key, false)));
        }
    }
    order
}

impl Importer<'_> {
    /// Records a conflict, and returns whether there was none.
    fn note(
        &mut self,
        what: std::fmt::Arguments<'_>,
        result: Result<(), Problem>,
    ) -> Result<bool, RegistryError> {
        match result {
            Ok(()) => return Ok(true),
            Err(Problem::Fatal(error)) => return Err(error),
            Err(Problem::Conflict(reason)) => self.report.conflicts.push(format!("{what}: {reason}")),
        }
        Ok(false)
    }

    fn copy(&mut self, should_stop: &impl Fn() -> bool) -> Result<(), RegistryError> {
        let source = self.source;
        let referenced = BTreeSet::from_iter(source.versions.values().flat_map(|it| references(&it.version)));
        let mut deferred = Vec::new();
        for entry in in_order(source).into_iter().take_while(|_| !should_stop()) {
            let SubjectVersion { subject, version, .. } = &entry.version;
            let copied = self.copy_version(entry).and_then(|must_delete| {
                // A registry may not add a schema that the subject still has, nor one whose reference is deleted.
                match must_delete {
                    true if referenced.contains(&(subject.clone(), *version)) => {
                        deferred.push(&entry.version)
                    }
                    true => self.delete(&entry.version)?,
                    false => {}
                }
                Ok(())
            });
            if !self.note(format_args!("{subject} version {version}"), copied)? {
                self.blocked.entry(subject.clone()).or_insert(*version);
            }
        }
        for version in deferred.into_iter().rev().take_while(|_| !should_stop()) {
            let deleted = self.delete(version);
            self.note(
                format_args!("the deletion of {} version {}", version.subject, version.version),
                deleted,
            )?;
        }
        for scope in source.configs.keys().take_while(|_| !should_stop()) {
            let copied = self.copy_config(scope);
            self.note(format_args!("the config of {}", name(scope)), copied)?;
        }
        Ok(())
    }

    /// Adds a version unless the destination has it. Returns whether it is yet to be soft-deleted.
    fn copy_version(&mut self, entry: &ExportedVersion) -> Result<bool, Problem> {
        let wanted = &entry.version;
        let conflict = |reason: String| Err(Problem::Conflict(reason));
        if let Some(present) = self.before.versions.get(&(wanted.subject.clone(), wanted.version)) {
            if present.version.id != wanted.id {
                let (has, wanted) = (present.version.id, wanted.id);
                return conflict(format!(
                    "it has id {has} in the destination, and id {wanted} in the source"
                ));
            } else if !self.is_same(&present.version, wanted)? {
                return conflict("the destination has another schema as this version".into());
            } else if present.is_deleted && !entry.is_deleted {
                return conflict(
                    "it is deleted in the destination; delete it permanently to import it".into(),
                );
            }
            let must_delete = entry.is_deleted && !present.is_deleted;
            *if must_delete { &mut self.report.imported } else { &mut self.report.unchanged } += 1;
            return Ok(must_delete);
        }
        let is_blocked =
            |(subject, version): &Key| self.blocked.get(subject).is_some_and(|first| first <= version);
        let own = (wanted.subject.clone(), wanted.version);
        if let Some((subject, _)) = references(wanted).chain([own]).find(is_blocked) {
            return conflict(format!(
                "skipped, because {subject} version {} has a conflict",
                self.blocked[&subject]
            ));
        }
        self.set_mode(&wanted.subject, Some(IMPORT))?;
        match self.client.register_as(wanted)? {
            id if id != wanted.id => {
                return conflict(format!("the destination gave it id {id}, not {}", wanted.id));
            }
            _ => self.report.imported += 1,
        }
        Ok(entry.is_deleted)
    }

    /// Returns whether two versions with one id have the same schema, although registries print it differently.
    fn is_same(&self, present: &SubjectVersion, wanted: &SubjectVersion) -> Result<bool, RegistryError> {
        let find = || self.client.find(&wanted.subject, &wanted.definition, Deleted::Included);
        Ok(present.definition == wanted.definition || find()?.is_some_and(|found| found.id == wanted.id))
    }

    fn delete(&mut self, version: &SubjectVersion) -> Result<(), Problem> {
        self.set_mode(&version.subject, Some(IMPORT))?;
        self.client.delete(&version.subject, Some(Selector::Number(version.version)), Deletion::Soft)?;
        Ok(())
    }

    fn copy_config(&mut self, scope: &Subject) -> Result<(), Problem> {
        let (wanted, present) = (&self.source.configs[scope], self.before.configs.get(scope));
        let is_set = wanted.iter().all(|(name, value)| present.and_then(|it| it.get(name)) == Some(value));
        if is_set || self.blocked.contains_key(scope) {
            return Ok(());
        }
        // An earlier import may have copied a read-only mode.
        if self.client.effective(scope)?[1].as_deref().is_some_and(|mode| mode.starts_with("READONLY")) {
            self.set_mode(scope, Some(READWRITE))?;
        }
        self.client.set_config(scope, Some(wanted))?;
        self.report.settings.push(format!("the config of {} to {}", name(scope), serde_json::json!(wanted)));
        Ok(())
    }

    /// Gives a scope the source's mode, or else its earlier one, but never IMPORT. It never lifts a read-only mode.
    fn settle_mode(&mut self, scope: &Subject, is_complete: bool) -> Result<(), Problem> {
        let own = |export: &Export| export.modes.get(scope).filter(|mode| *mode != IMPORT).cloned();
        let earlier = own(&self.before);
        let copied = own(self.source).filter(|_| is_complete && !self.blocked.contains_key(scope));
        let mode = match copied {
            Some(mode) if mode != READWRITE || earlier.is_none() => Some(mode),
            _ => earlier.clone(),
        };
        // The whole registry always has a mode, unless it does not know modes at all.
        let mode =
            if scope.is_global() { self.modes.get(scope).and(mode.or(Some(READWRITE.into()))) } else { mode };
        self.set_mode(scope, mode.as_deref())?;
        let changed = mode.filter(|mode| Some(mode) != earlier.as_ref());
        self.report.settings.extend(changed.map(|mode| format!("the mode of {} to {mode}", name(scope))));
        Ok(())
    }

    fn set_mode(&mut self, scope: &Subject, mode: Option<&str>) -> Result<(), RegistryError> {
        if self.modes.get(scope).map(String::as_str) == mode {
            return Ok(());
        }
        let result = self.client.set_mode(scope, mode, Force::Yes);
        match (&result, mode) {
            (Ok(()), None) => drop(self.modes.remove(scope)),
            // Without a response, the mode may have been set.
            (Ok(()), Some(mode)) | (Err(RegistryError::Unreachable(_)), Some(mode @ IMPORT)) => {
                self.modes.insert(scope.clone(), mode.to_owned());
            }
            (Err(_), _) => {}
        }
        result
    }
}
