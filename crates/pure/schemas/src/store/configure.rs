//! Reads and changes configs and modes. A subject inherits from its context, and a context from the whole registry.

use serde_json::{Map, Value, json};

use super::catalog::{Catalog, Outcome};
use super::error::{Code, StoreError};
use super::record::{Key, subject_json};
use super::settings::{Config, Mode};
use super::subject::Subject;

/// Whether IMPORT mode may be set over existing subjects.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Force {
    /// It may not.
    No,
    /// It may.
    Yes,
}

impl Catalog {
    /// Returns the config that applies to a scope.
    pub fn config(&self, scope: &Subject) -> Config {
        let scopes = scope.scopes();
        let own = scopes.iter().rev().filter_map(|it| self.configs.get(it));
        own.fold(Config::of(self.default_level), Config::with)
    }

    /// Returns the config that is set on a scope itself. The whole registry always has one. Errors: 40408.
    pub fn own_config(&self, scope: &Subject) -> Result<Config, StoreError> {
        match self.configs.get(scope) {
            _ if scope.is_global() => Ok(self.config(scope)),
            Some(config) => Ok(config.clone()),
            None => Err(StoreError::new(
                Code::NoLevel,
                format!("Subject '{scope}' does not have subject-level compatibility configured"),
            )),
        }
    }

    /// Returns the subject for which `subject` is an alias, or else `subject`.
    pub fn resolve_alias(&self, subject: &Subject) -> Subject {
        let alias =
            self.configs.get(subject).filter(|_| !subject.name().is_empty()).and_then(|it| it.text("alias"));
        alias.map_or_else(|| subject.clone(), |alias| Subject::relative(alias, subject.context()))
    }

    /// Sets the fields that `update` has, and keeps the others. Errors: 42205 and 42208.
    pub fn set_config(&self, scope: &Subject, update: &Config) -> Result<Outcome<()>, StoreError> {
        scope.check_scope()?;
        self.check_writable(scope)?;
        let old = self.configs.get(scope);
        let new = old.cloned().unwrap_or_default().with(update);
        let mut value = Map::from_iter([("subject".to_owned(), subject_json(scope))]);
        value.extend(new.fields().clone());
        let record = (old != Some(&new)).then(|| Key::Config(scope.clone()).record(&Value::Object(value)));
        Ok(Outcome { records: record.into_iter().collect(), response: () })
    }

    /// Removes the config of a scope, and responds with it. Errors: 40401 and 42205.
    pub fn delete_config(&self, scope: &Subject) -> Result<Outcome<Config>, StoreError> {
        let response = self.own_config(scope).map_err(|_| StoreError::subject_not_found(scope))?;
        self.check_writable(scope)?;
        let tombstones = self.tombstones(&Key::Config(scope.clone()));
        Ok(Outcome { records: tombstones.filter(|_| self.configs.contains_key(scope)).collect(), response })
    }

    /// Returns the mode that applies to a scope.
    pub fn mode(&self, scope: &Subject) -> Mode {
        let modes = scope.scopes().map(|it| self.modes.get(&it).copied());
        let forced = modes.contains(&Some(Mode::ReadOnlyOverride)).then_some(Mode::ReadOnlyOverride);
        forced.or(modes.into_iter().flatten().next()).unwrap_or_default()
    }

    /// Returns the mode that is set on a scope itself. The whole registry always has one. Errors: 40409.
    pub fn own_mode(&self, scope: &Subject) -> Result<Mode, StoreError> {
        self.modes.get(scope).copied().or(scope.is_global().then(Mode::default)).ok_or_else(|| {
            StoreError::new(
                Code::NoMode,
                format!("Subject '{scope}' does not have subject-level mode configured"),
            )
        })
    }

    /// Sets the mode of a scope. Errors: 42205 and 42208.
    pub fn set_mode(&self, scope: &Subject, mode: Mode, force: Force) -> Result<Outcome<()>, StoreError> {
        scope.check_scope()?;
        let begins_import = mode == Mode::Import && self.mode(scope) != Mode::Import;
        if begins_import && force == Force::No && self.versions_in(scope).any(|(_, it)| !it.is_deleted) {
            let message = "Cannot import since found existing subjects. Set force=true to import beside them";
            return Err(StoreError::new(Code::NotPermitted, message));
        }
        let value = json!({ "subject": subject_json(scope), "mode": mode.name() });
        let record = (self.modes.get(scope) != Some(&mode)).then(|| Key::Mode(scope.clone()).record(&value));
        Ok(Outcome { records: record.into_iter().collect(), response: () })
    }

    /// Removes the mode of a scope, and responds with it. Errors: 40401.
    pub fn delete_mode(&self, scope: &Subject) -> Result<Outcome<Mode>, StoreError> {
        let response = self.own_mode(scope).map_err(|_| StoreError::subject_not_found(scope))?;
        let tombstones = self.tombstones(&Key::Mode(scope.clone()));
        Ok(Outcome { records: tombstones.filter(|_| self.modes.contains_key(scope)).collect(), response })
    }

    pub(super) fn check_writable(&self, scope: &Subject) -> Result<(), StoreError> {
        if !matches!(self.mode(scope), Mode::ReadOnly | Mode::ReadOnlyOverride) {
            return Ok(());
        }
        let name = if scope.is_global() { "The registry".to_owned() } else { format!("Subject {scope}") };
        Err(StoreError::new(Code::NotPermitted, format!("{name} is in read-only mode")))
    }
}
