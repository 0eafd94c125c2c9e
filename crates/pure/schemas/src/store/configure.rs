//! Reads and changes configs and modes. A subject inherits from its context, and a context from `:.__GLOBAL:`.

use super::catalog::{Catalog, Outcome};
use super::config::{Config, ConfigUpdate};
use super::error::{Code, StoreError};
use super::record::{Key, Reach, Record, setting_record};
use super::settings::{Force, Mode};
use super::subject::Subject;
use crate::json_text::JsonObject;

/// The modes that the deletion of a context's mode removes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Depth {
    /// Only that of the context.
    Own,
    /// Also those of its subjects.
    Recursive,
}

/// Returns the scopes whose settings apply to `scope`, the nearest first.
fn scopes(scope: &Subject, reach: Reach) -> impl DoubleEndedIterator<Item = Subject> + Clone {
    let default_context = (reach == Reach::AllContexts && !scope.is_all_contexts()).then(Subject::default);
    let own = [scope.clone(), Subject::in_context(scope.context(), "")];
    own.into_iter().chain(default_context).chain([Subject::all_contexts()])
}

/// Returns whether a scope has the node's defaults as its own until they are changed.
fn has_defaults(scope: &Subject) -> bool {
    scope.is_global() || scope.is_all_contexts()
}

impl Catalog {
    /// Returns the config that applies to a scope. Each field is inherited on its own.
    pub fn config(&self, scope: &Subject) -> Config {
        let own = scopes(scope, self.config_reach).rev().filter_map(|it| self.configs.get(&it));
        own.fold(Config::of(self.default_level), Config::with)
    }

    /// Returns the config that is set on a scope itself. Errors: 40408.
    pub fn own_config(&self, scope: &Subject) -> Result<Config, StoreError> {
        match self.configs.get(scope) {
            own if has_defaults(scope) => {
                Ok(own.into_iter().fold(Config::of(self.default_level), Config::with))
            }
            Some(config) => Ok(config.clone()),
            None => Err(StoreError::new(
                Code::NoLevel,
                format!("Subject '{scope}' does not have subject-level compatibility configured"),
            )),
        }
    }

    /// Returns the subject for which `subject` is an alias, or else `subject`.
    pub fn resolve_alias(&self, subject: &Subject) -> Subject {
        self.configs.get(subject).and_then(|it| target_of(subject, it)).unwrap_or_else(|| subject.clone())
    }

    /// Returns each alias with the subject that it stands for.
    pub fn aliases(&self) -> impl Iterator<Item = (&Subject, Subject)> {
        self.configs.iter().filter_map(|(alias, config)| Some((alias, target_of(alias, config)?)))
    }

    /// Sets or clears the fields that `update` has, and keeps the others. Errors: 42205, 42208 and 42209.
    pub fn set_config(
        &self,
        scope: &Subject,
        update: &ConfigUpdate,
        bytes_max: usize,
    ) -> Result<Outcome<()>, StoreError> {
        scope.check_scope()?;
        self.check_writable(scope)?;
        let old = self.configs.get(scope).cloned().unwrap_or_default();
        let new = old.clone().updated(update);
        // A config that was stored without this limit can still be changed, and a level's name may be longer.
        if new.bytes() > bytes_max && new.bytes_without_level() > old.bytes_without_level() {
            return Err(StoreError::too_large("The config would have", new.bytes(), bytes_max));
        }
        Ok(Outcome {
            records: if new == old { Vec::new() } else { self.replace_config(scope, &new) },
            response: (),
        })
    }

    /// Removes the config of a scope, and responds with it. Errors: 40401 and 42205.
    pub fn delete_config(&self, scope: &Subject) -> Result<Outcome<Config>, StoreError> {
        let response = self.own_config(scope).map_err(|_| StoreError::subject_not_found(scope))?;
        self.check_writable(scope)?;
        let records = self.configs.get(scope).map(|_| self.replace_config(scope, &Config::default()));
        Ok(Outcome { records: records.unwrap_or_default(), response })
    }

    /// Returns the records that store a config, or remove an empty one. If the old one applied to all contexts, each
    /// of the others keeps it as its own.
    fn replace_config(&self, scope: &Subject, new: &Config) -> Vec<Record> {
        let mut records = Vec::new();
        if let Some(old) =
            self.configs.get(scope).filter(|_| scope.is_global() && self.config_reach == Reach::AllContexts)
        {
            for context in self.contexts().into_iter().skip(1).map(|name| Subject::in_context(name, "")) {
                let kept = self.configs.get(&context).into_iter().fold(old.clone(), Config::with);
                records.push(setting_record(Key::Config, &context, kept.to_json()));
            }
        }
        match new.bytes() {
            0 => records.extend(self.tombstones(&Key::Config(scope.clone()))),
            _ => records.push(setting_record(Key::Config, scope, new.to_json())),
        }
        records
    }

    /// Returns the mode that applies to a scope.
    pub fn mode(&self, scope: &Subject) -> Mode {
        let mut modes = scopes(scope, self.mode_reach).filter_map(|it| self.modes.get(&it).copied());
        modes.clone().find(|it| *it == Mode::ReadOnlyOverride).or(modes.next()).unwrap_or_default()
    }

    /// Returns the mode that is set on a scope itself. Errors: 40409.
    pub fn own_mode(&self, scope: &Subject) -> Result<Mode, StoreError> {
        self.modes.get(scope).copied().or(has_defaults(scope).then(Mode::default)).ok_or_else(|| {
            StoreError::new(
                Code::NoMode,
                format!("Subject '{scope}' does not have subject-level mode configured"),
            )
        })
    }

    /// Sets the mode of a scope, or with `None` removes it. Errors: 42205 and 42208.
    pub fn set_mode(
        &self,
        scope: &Subject,
        mode: Option<Mode>,
        force: Force,
    ) -> Result<Outcome<()>, StoreError> {
        scope.check_scope()?;
        let has_subjects = || {
            self.subjects()
                .any(|(subject, versions)| scope.covers(subject) && versions.iter().any(|it| !it.is_deleted))
        };
        if mode == Some(Mode::Import)
            && self.mode(scope) != Mode::Import
            && force == Force::No
            && has_subjects()
        {
            let message = "Cannot import since found existing subjects. Set force=true to import beside them";
            return Err(StoreError::not_permitted(message));
        }
        let records = match mode {
            _ if self.modes.get(scope) == mode.as_ref() => Vec::new(),
            Some(mode) => {
                vec![setting_record(Key::Mode, scope, JsonObject::default().with("mode", mode.name()))]
            }
            None => self.tombstones(&Key::Mode(scope.clone())).collect(),
        };
        Ok(Outcome { records, response: () })
    }

    /// Removes the mode of a scope, and responds with it. Errors: 40401, unless the deletion is recursive.
    pub fn delete_mode(&self, scope: &Subject, depth: Depth) -> Result<Outcome<Option<Mode>>, StoreError> {
        let response = self.own_mode(scope).ok();
        if response.is_none() && depth == Depth::Own {
            return Err(StoreError::subject_not_found(scope));
        }
        let is_removed = |it: &&Subject| {
            *it == scope || (depth == Depth::Recursive && !scope.is_all_contexts() && scope.covers(it))
        };
        let records =
            self.modes.keys().filter(is_removed).flat_map(|it| self.tombstones(&Key::Mode(it.clone())));
        Ok(Outcome { records: records.collect(), response })
    }

    pub(super) fn check_writable(&self, scope: &Subject) -> Result<(), StoreError> {
        if !matches!(self.mode(scope), Mode::ReadOnly | Mode::ReadOnlyOverride) {
            return Ok(());
        }
        let name = if scope.is_global() { "The registry".to_owned() } else { format!("Subject {scope}") };
        let is_source = |it: &Subject| self.modes.get(it) == Some(&self.mode(scope));
        let source =
            scopes(scope, self.mode_reach).find(is_source).filter(|it| it != scope && !it.is_global());
        let source = source.map(|it| format!(", which is set on {it}")).unwrap_or_default();
        Err(StoreError::not_permitted(format!("{name} is in read-only mode{source}")))
    }
}

fn target_of(alias: &Subject, config: &Config) -> Option<Subject> {
    let target = config.text("alias").filter(|_| !alias.name().is_empty())?;
    Some(Subject::relative(&target, alias.context()))
}
