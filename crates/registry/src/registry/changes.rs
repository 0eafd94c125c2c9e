//! The requests that change the registry, and their responses.

use ottla_schemas::store::{
    Catalog, ConfigUpdate, Deletion, Depth, Force, Mode, Normalize, Outcome, Registration, Selector,
    StoreError, Subject,
};
use ottla_schemas::{Budget, CompactJson, Json, JsonObject};

use super::reply::format_name;
use crate::call::{Call, json_object};
use crate::error::ApiError;

/// The kind of a change other than a registration, as its method and path give it.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Change {
    DeleteSubject,
    DeleteVersion(Selector),
    SetConfig,
    DeleteConfig,
    SetMode,
    DeleteMode,
}

/// A change with its body and its parameters.
pub enum Action {
    DeleteSubject(Deletion),
    DeleteVersion(Selector, Deletion),
    /// An update, and the size of the largest config.
    SetConfig(ConfigUpdate, usize),
    DeleteConfig,
    SetMode(Option<Mode>, Force),
    DeleteMode(Depth),
}

fn force(call: &Call) -> Force {
    if call.params.flag("force") { Force::Yes } else { Force::No }
}

/// Parses a request that registers, finds or checks a schema.
pub fn registration(call: &Call, bytes_max: usize, budget: &Budget) -> Result<Registration, ApiError> {
    let mut request = Registration::read(json_object(&call.body)?, bytes_max, budget)?;
    format_name(&call.params, request.definition.format)?;
    request.normalize =
        if call.params.flag("normalize") { Normalize::Always } else { Normalize::AsConfigured };
    request.force = force(call);
    Ok(request)
}

impl Change {
    /// Returns whether the change applies to the subject for which its own is an alias.
    pub fn follows_alias(self) -> bool {
        matches!(self, Self::DeleteSubject | Self::DeleteVersion(_))
    }

    pub fn parse(self, call: &Call, bytes_max: usize) -> Result<Action, ApiError> {
        let deletion = if call.params.flag("permanent") { Deletion::Permanent } else { Deletion::Soft };
        Ok(match self {
            Self::DeleteSubject => Action::DeleteSubject(deletion),
            Self::DeleteVersion(version) => Action::DeleteVersion(version, deletion),
            Self::SetConfig => Action::SetConfig(ConfigUpdate::read(json_object(&call.body)?)?, bytes_max),
            Self::DeleteConfig => Action::DeleteConfig,
            Self::SetMode => {
                let given = json_object(&call.body)?.members().filter(|(name, _)| name == "mode").last();
                let mode = match given.map(|(_, value)| value) {
                    Some(Json::NULL) => None,
                    value => Some(Mode::parse(&value.and_then(Json::as_str).unwrap_or_default())?),
                };
                Action::SetMode(mode, force(call))
            }
            Self::DeleteMode => {
                Action::DeleteMode(if call.params.flag("recursive") { Depth::Recursive } else { Depth::Own })
            }
        })
    }

    /// Describes the change for the log. Its scope follows.
    pub fn describe(self, response: &CompactJson) -> String {
        match self {
            Self::DeleteSubject => "deleted the subject".to_owned(),
            Self::DeleteVersion(_) => format!("deleted version {response} of"),
            Self::SetConfig | Self::DeleteConfig => "changed the config of".to_owned(),
            Self::SetMode | Self::DeleteMode => "changed the mode of".to_owned(),
        }
    }
}

impl Action {
    pub fn decide(&self, scope: &Subject, catalog: &Catalog) -> Result<Outcome<CompactJson>, StoreError> {
        let of_mode = |mode: Option<Mode>| {
            mode.into_iter()
                .fold(JsonObject::default(), |object, mode| object.with("mode", mode.name()))
                .into()
        };
        Ok(match self {
            Self::DeleteSubject(deletion) => {
                catalog.delete_subject(scope, *deletion)?.map(|it| CompactJson::of(&it))
            }
            Self::DeleteVersion(version, deletion) => {
                catalog.delete_version(scope, *version, *deletion)?.map(|it| CompactJson::of(&it))
            }
            Self::SetConfig(update, bytes_max) => {
                catalog.set_config(scope, update, *bytes_max)?.map(|()| update.response().into())
            }
            Self::DeleteConfig => catalog.delete_config(scope)?.map(|old| old.to_json().into()),
            Self::SetMode(mode, force) => catalog.set_mode(scope, *mode, *force)?.map(|()| of_mode(*mode)),
            Self::DeleteMode(depth) => catalog.delete_mode(scope, *depth)?.map(of_mode),
        })
    }
}
