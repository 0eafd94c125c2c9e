//! Deleting a subject, and setting its compatibility level. The registry checks the visitor's rights.

use ottla_admin::units;
use ottla_registry_client::{RegistryClient, RegistryError};
use ottla_schemas::store::{Deleted, Deletion, Level, Selector, Subject};
use serde_json::{Map, Value};

use super::schema_changes::own_client;
use super::schemas::url;
use crate::controls::form::{Field, Form};
use crate::failure::Failure;
use crate::fingerprint::Fingerprint;
use crate::ui::cell::Cell;
use crate::ui::page::{Page, SCHEMAS};
use crate::visit::{Outcome, Reply, Visit};

/// The field of a config that has the level.
const COMPATIBILITY: &str = "compatibility";
const INHERITED: &str = "That of the context or the registry";

/// The subject that a request names.
struct Target {
    subject: Subject,
    /// The versions that are not deleted.
    versions: Vec<i32>,
    /// The config that is set on the subject itself.
    config: Map<String, Value>,
}

impl Target {
    /// Reads the subject that the request names. It fails for an alias, because an alias's pages show its target, while
    /// a change would apply to the alias itself.
    async fn find(visit: &Visit) -> Result<Self, Failure> {
        let subject = Subject::new(visit.params.get("subject"));
        // Without a name, the change would apply to a whole context.
        if subject.name().is_empty() {
            return Err(Failure::missing("Subject"));
        }
        let read = visit.console.registry.call(visit.party(), move |client| {
            let versions = client.versions(&subject, Deleted::Hidden)?;
            let config = client.config(&subject)?.unwrap_or_default();
            Ok(Self { subject, versions, config })
        });
        let found = read.await?;
        if let Some(other) = found.setting("alias") {
            return Err(Failure::invalid(format!("This subject is an alias. Change {other} instead.")));
        }
        if found.versions.is_empty() {
            return Err(Failure::not_found(format!(
                "Subject {} does not exist, or is deleted.",
                found.subject
            )));
        }
        Ok(found)
    }

    fn setting(&self, name: &str) -> Option<&str> {
        self.config.get(name)?.as_str().filter(|it| !it.is_empty())
    }

    fn page(&self, title: &str) -> Page {
        Page::under(SCHEMAS, title).crumb(self.subject.as_str(), url("", &self.subject))
    }

    /// Reads with the console's client of the registry.
    async fn read<T: Send + 'static>(
        &self,
        visit: &Visit,
        call: impl FnOnce(&RegistryClient, &Subject) -> Result<T, RegistryError> + Send + 'static,
    ) -> Result<T, Failure> {
        let subject = self.subject.clone();
        visit.console.registry.call(visit.party(), move |client| call(client, &subject)).await
    }

    /// Makes a change as the visitor.
    async fn change<T: Send + 'static>(
        &self,
        visit: &Visit,
        call: impl FnOnce(&RegistryClient, &Subject) -> Result<T, RegistryError> + Send + 'static,
    ) -> Result<T, Failure> {
        let own = own_client(visit)?;
        self.read(visit, move |shared, subject| call(own.as_ref().unwrap_or(shared), subject)).await
    }
}

/// Soft-deletes all versions of a subject.
pub async fn delete(visit: &Visit) -> Outcome {
    let target = Target::find(visit).await?;
    let latest =
        target.read(visit, |client, subject| client.version(subject, Selector::Latest, Deleted::Hidden));
    let latest = latest.await?;
    let form = Form::new(visit, "Delete subject", url("", &target.subject))
        .dangerous()
        .keep(&["subject"])
        .hidden("basis", Fingerprint::basis(visit, (&target.versions, latest.id))?)
        .text(
            "This deletes all versions. Existing records can still be decoded, but producers no longer find the \
             subject, and its next schema is not compared with these. To remove the schemas for good, use ottla \
             schemas delete --permanent.",
        )
        .fact("Subject", Cell::code(target.subject.as_str()))
        .fact("Versions to delete", Cell::count(target.versions.len() as i64))
        .fact("Latest version", Cell::id(i64::from(latest.version)).note(format!("schema {}", latest.id)));
    let change = async {
        let deleted =
            target.change(visit, |client, subject| client.delete(subject, None, Deletion::Soft)).await?;
        let versions = units::plural(deleted.len(), "version");
        Reply::done("/schemas", format!("Deleted {versions} of subject {}.", target.subject))
    };
    form.submit(target.page("Delete the subject"), change).await
}

/// Sets the compatibility level of a subject, or lets it inherit one.
pub async fn compatibility(visit: &Visit) -> Outcome {
    let target = Target::find(visit).await?;
    let own = target.setting(COMPATIBILITY);
    let [effective, _] = target.read(visit, RegistryClient::effective).await?;
    let now = || Cell::text(effective.as_deref().unwrap_or_default()).note(own.map_or("inherited", |_| ""));
    let back = url("", &target.subject);
    let page = || target.page("Set the compatibility");
    let levels = [("", INHERITED)].into_iter().chain(Level::ALL.map(|(_, name)| (name, name)));
    let form = Form::new(visit, "Review", back.clone())
        .keep(&["subject"])
        .fact("Level now", now())
        .field(Field::select("level", "Level", levels).value(own.unwrap_or_default()));
    let change = async {
        let level = visit.params.has("level").then(|| Level::parse(visit.params.get("level"))).transpose();
        let level = level.map_err(|error| Failure::invalid(error.message))?;
        let basis = Fingerprint::basis(visit, (own, &effective))?;
        if !visit.is_confirmed() {
            let effect = match level {
                Some(Level::None) => {
                    "The registry will accept any new version, even one that breaks the consumers."
                }
                _ => "The level applies to new versions. The existing ones are not checked again.",
            };
            return Form::review(visit, "Set compatibility", back.clone())
                .hidden("basis", basis)
                .text(effect)
                .fact("Subject", Cell::code(target.subject.as_str()))
                .fact("Level now", now())
                .fact("Level afterwards", Cell::text(level.map_or(INHERITED, Level::name)))
                .confirm_on(page(), None);
        }
        let update = level.map(|level| Map::from_iter([(COMPATIBILITY.to_owned(), level.name().into())]));
        let set = move |client: &RegistryClient, subject: &Subject| match update {
            Some(update) => client.set_config(subject, Some(&update)),
            None => client.unset_config(subject, &[COMPATIBILITY]),
        };
        target.change(visit, set).await?;
        Reply::done(back.clone(), "Changed the compatibility level.")
    };
    form.submit(page(), change).await
}
