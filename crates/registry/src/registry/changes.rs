//! The requests that change the registry, and their responses.

use ottla_schemas::store::{
    Catalog, Config, Deletion, Force, Mode, Outcome, Registration, Selector, StoreError, Subject, Version,
};
use serde_json::{Map, Value, json};

use super::registration;
use crate::call::{Call, json_object};
use crate::error::ApiError;

/// The first id that only an administrator may import. New ids follow the highest one, even after its deletion, so a
/// writer of one subject could otherwise use up the ids of all.
const RESERVED_ID_MIN: i32 = 1 << 30;

/// The kind of a change, as its method and path give it.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Change {
    Register,
    DeleteSubject,
    DeleteVersion(Selector),
    SetConfig,
    DeleteConfig,
    SetMode,
    DeleteMode,
}

/// A change with its body and its parameters.
pub struct Request {
    scope: Subject,
    action: Action,
}

enum Action {
    Register(Registration),
    DeleteSubject(Deletion),
    DeleteVersion(Selector, Deletion),
    SetConfig(Config),
    DeleteConfig,
    SetMode(Mode, Force),
    DeleteMode,
}

impl Change {
    /// Returns whether the change applies to the subject for which its own is an alias.
    pub fn follows_alias(self) -> bool {
        matches!(self, Self::Register | Self::DeleteSubject | Self::DeleteVersion(_))
    }

    pub fn parse(self, scope: Subject, call: &Call, schema_bytes_max: usize) -> Result<Request, ApiError> {
        let deletion = if call.params.flag("permanent") { Deletion::Permanent } else { Deletion::Soft };
        let action = match self {
            Self::Register => Action::Register(registration(call, schema_bytes_max)?),
            Self::DeleteSubject => Action::DeleteSubject(deletion),
            Self::DeleteVersion(version) => Action::DeleteVersion(version, deletion),
            Self::SetConfig => Action::SetConfig(Config::from_request(&json_object(&call.body)?)?),
            Self::DeleteConfig => Action::DeleteConfig,
            Self::SetMode => {
                let body = json_object(&call.body)?;
                let mode = Mode::parse(body.get("mode").and_then(Value::as_str).unwrap_or_default())?;
                Action::SetMode(mode, if call.params.flag("force") { Force::Yes } else { Force::No })
            }
            Self::DeleteMode => Action::DeleteMode,
        };
        Ok(Request { scope, action })
    }

    /// Describes the change for the log. Its scope follows.
    pub fn describe(self, response: &Value) -> String {
        match self {
            Self::Register => {
                format!("registered schema {} as version {} of", response["id"], response["version"])
            }
            Self::DeleteSubject => "deleted the subject".to_owned(),
            Self::DeleteVersion(_) => format!("deleted version {response} of"),
            Self::SetConfig | Self::DeleteConfig => "changed the config of".to_owned(),
            Self::SetMode | Self::DeleteMode => "changed the mode of".to_owned(),
        }
    }
}

impl Request {
    /// Returns whether the change needs the right to change the whole registry, although its scope is a subject.
    pub fn takes_reserved_id(&self) -> bool {
        matches!(&self.action, Action::Register(request) if request.id >= Some(RESERVED_ID_MIN))
    }

    pub fn decide(&self, catalog: &Catalog) -> Result<Outcome<Value>, StoreError> {
        fn with<T>(outcome: Outcome<T>, respond: impl FnOnce(T) -> Value) -> Outcome<Value> {
            Outcome { records: outcome.records, response: respond(outcome.response) }
        }
        let (scope, of_mode) = (&self.scope, |mode: Mode| json!({ "mode": mode.name() }));
        Ok(match &self.action {
            Action::Register(request) => {
                with(catalog.register(scope, request)?, |version| registered(&version))
            }
            Action::DeleteSubject(deletion) => with(catalog.delete_subject(scope, *deletion)?, Value::from),
            Action::DeleteVersion(version, deletion) => {
                with(catalog.delete_version(scope, *version, *deletion)?, Value::from)
            }
            Action::SetConfig(update) => {
                with(catalog.set_config(scope, update)?, |()| update.to_update().into())
            }
            Action::DeleteConfig => with(catalog.delete_config(scope)?, |old| old.fields().clone().into()),
            Action::SetMode(mode, force) => {
                with(catalog.set_mode(scope, *mode, *force)?, |()| of_mode(*mode))
            }
            Action::DeleteMode => with(catalog.delete_mode(scope)?, of_mode),
        })
    }
}

/// Returns the response to a registration.
pub fn registered(Version { number, schema, .. }: &Version) -> Value {
    let fields =
        [("id", json!(schema.id)), ("version", json!(number)), ("guid", json!(schema.guid.to_string()))];
    let mut object = Map::from_iter(fields.map(|(name, value)| (name.to_owned(), value)));
    schema.definition.write_json(&mut object);
    object.into()
}
