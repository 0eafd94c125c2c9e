//! The schema registry: its subjects, their versions, and the difference between two versions.

use askama::Template;
use ottla_admin::units;
use ottla_schemas::SchemaKey;
use ottla_schemas::store::{Definition, Deleted, Selector, Subject};

use crate::controls::form::Field;
use crate::controls::table::Column::{Id, Number, Text};
use crate::controls::table::{List, Table};
use crate::failure::Failure;
use crate::registry;
use crate::ui::blocks::{Empty, Figures};
use crate::ui::cell::{Cell, Key, Tone};
use crate::ui::code::{Code, Difference};
use crate::ui::page::{Button, Page, SCHEMAS};
use crate::ui::url::Url;
use crate::visit::{Outcome, Reply, Visit};

/// The most versions that a page offers, of which the newest are kept, and the most subjects that it lists for an id.
const CHOICES_MAX: usize = 1000;

/// The form that chooses versions.
#[derive(Template)]
#[template(path = "versions.html")]
struct Chooser {
    path: &'static str,
    subject: String,
    fields: Vec<Field>,
    button: &'static str,
}

pub fn url(page: &str, subject: &Subject) -> Url {
    Url::new(&format!("/schema{page}")).with("subject", subject)
}

fn link(subject: &Subject, version: i32) -> Cell {
    Cell::link(subject, url("", subject).with("version", version))
}

pub async fn list(visit: &Visit) -> Outcome {
    let (registry, page) = (&visit.console.registry, Page::of(SCHEMAS));
    if !registry.is_configured() {
        let Failure { title, message, .. } = registry::missing();
        return Ok(page.with(Empty::new("schemas", title, &message)).into());
    }
    let read = registry
        .call(visit.party(), |it| Ok((it.subjects(Deleted::Hidden)?, it.effective(&Subject::default())?)));
    let (subjects, settings) = read.await?;
    let mut list =
        List::new(visit, "subject", &[Text("Subject"), Text("Type"), Number("Version"), Number("Id")]);
    let mut subjects: Vec<_> = subjects.into_iter().filter(|it| list.matches(it.as_str())).collect();
    if list.sorted_by() == "Subject" {
        list.cut(&mut subjects, |subject| Key::text(subject.as_str()));
    }
    let row = |subject: &Subject, format: &str, numbers: [Option<i32>; 2]| {
        let [version, id] = numbers.map(|number| Cell::id(number.map(i64::from)));
        vec![Cell::link(subject, url("", subject)), Cell::badge(format, Tone::Neutral), version, id]
    };
    let rows = registry.call(visit.party(), move |client| {
        let latest = client.latest(&subjects)?;
        let rows = subjects.iter().map(|subject| match latest.get(subject) {
            Some(it) => row(subject, it.definition.format.name(), [Some(it.version), Some(it.id)]),
            None => row(subject, "Deleted", [None; 2]),
        });
        Ok(rows.collect())
    });
    let text = "A serializer registers its schema with its first record. So does ottla schemas register.";
    Ok(with_settings(page, settings)
        .button(Button::Primary, "Register schema", "/schema/register")
        .with(list.table(rows.await?, Empty::new("schemas", "No subjects", text)))
        .into())
}

fn with_settings(page: Page, [level, mode]: [Option<String>; 2]) -> Page {
    let level = level.map(|level| Cell::text(format!("Compatibility {level}")));
    let mode = mode.filter(|mode| mode != "READWRITE").map(|mode| Cell::badge(mode, Tone::Warn));
    level.into_iter().chain(mode).fold(page, Page::summary)
}

/// A subject with its version numbers.
struct Versions {
    subject: Subject,
    all: Vec<i32>,
    live: Vec<i32>,
    settings: [Option<String>; 2],
}

impl Versions {
    async fn find(visit: &Visit) -> Result<Self, Failure> {
        let subject = Subject::new(visit.params.find("subject").ok_or_else(|| Failure::missing("Subject"))?);
        let read = visit.console.registry.call(visit.party(), move |client| {
            let (all, live) =
                (client.versions(&subject, Deleted::Included)?, client.versions(&subject, Deleted::Hidden)?);
            Ok(Self { all, live, settings: client.effective(&subject)?, subject })
        });
        let found = read.await?;
        match found.all.is_empty() {
            true => Err(Failure::not_found(format!("Subject {} does not exist.", found.subject))),
            false => Ok(found),
        }
    }

    /// Returns the version in a parameter, or else the latest.
    fn chosen(&self, visit: &Visit, name: &str) -> Result<i32, Failure> {
        let latest = self.live.last().or(self.all.last()).copied().unwrap_or(1);
        Ok(visit.params.number(name, "Version")?.unwrap_or(latest))
    }

    fn before(&self, version: i32) -> Option<i32> {
        self.all.iter().copied().rfind(|it| *it < version)
    }

    async fn read(&self, visit: &Visit, version: i32) -> Result<(i32, Definition), Failure> {
        if !self.all.contains(&version) {
            return Err(Failure::not_found(format!("Subject {} has no version {version}.", self.subject)));
        }
        let subject = self.subject.clone();
        let read = move |client: &ottla_registry_client::RegistryClient| {
            client.version(&subject, Selector::Number(version), Deleted::Included)
        };
        visit.console.registry.call(visit.party(), read).await.map(|it| (it.id, it.definition))
    }

    fn is_deleted(&self, version: i32) -> bool {
        self.live.binary_search(&version).is_err()
    }

    fn field(&self, visit: &Visit, name: &'static str, label: &str, chosen: i32) -> Field {
        let offered =
            self.all.iter().rev().enumerate().filter(|(at, it)| *at < CHOICES_MAX || **it == chosen);
        let choice = |version: i32| {
            (version, format!("{version}{}", if self.is_deleted(version) { " (deleted)" } else { "" }))
        };
        Field::select(name, label, offered.map(|(_, it)| choice(*it))).value(chosen).filled(visit)
    }

    fn chooser(&self, path: &'static str, fields: Vec<Field>, button: &'static str) -> Chooser {
        Chooser { path, subject: self.subject.to_string(), fields, button }
    }

    /// Returns the heading and the tabs, which lead to `version`.
    fn page(&self, visit: &Visit, version: i32) -> Page {
        let mut page = Page::under(SCHEMAS, self.subject.as_str())
            .summary(Cell::text(units::plural(self.live.len(), "version")));
        if !self.live.is_empty() {
            page = page.button(Button::Danger, "Delete subject", url("/delete", &self.subject));
            page = page.button(Button::Change, "Set compatibility", url("/compatibility", &self.subject));
        }
        let page = page.button(Button::Primary, "New version", url("/register", &self.subject));
        let tabs = [("Schema", "", "version"), ("Changes", "/changes", "to")];
        tabs.into_iter().fold(with_settings(page, self.settings.clone()), |page, (label, path, name)| {
            let url = url(path, &self.subject).with(name, version);
            page.tab(label, url.clone(), url.path() == visit.path)
        })
    }
}

/// Adds the references, the text, the metadata and the rules of a schema in `context`.
async fn with_schema(visit: &Visit, page: Page, schema: Definition, context: &str) -> Outcome {
    let rows = schema.references.iter().map(|it| {
        let target = link(&Subject::relative(&it.subject, context), it.version);
        vec![Cell::code(&it.name), target, Cell::id(i64::from(it.version))]
    });
    let columns = [Text("Name"), Text("Subject"), Id("Version")];
    let references = (!schema.references.is_empty())
        .then(|| Table::new("references", "References", &columns, rows.collect()));
    let render = move || {
        let page = references.into_iter().fold(page.with(Code::new("Schema", &schema.text)), Page::with);
        let attached = [("Metadata", schema.metadata), ("Rules", schema.rule_set)];
        attached
            .into_iter()
            .filter_map(|(title, it)| Some(Code::new(title, it?.text())))
            .fold(page, Page::with)
    };
    Ok(visit.console.offload(&visit.party(), render).await?.into())
}

/// Shows a `version` of a `subject`.
pub async fn version(visit: &Visit) -> Outcome {
    let versions = Versions::find(visit).await?;
    let version = versions.chosen(visit, "version")?;
    let (id, schema) = versions.read(visit, version).await?;
    let number = Cell::id(i64::from(version));
    let figures = Figures::default()
        .with(
            "Version",
            if versions.is_deleted(version) { number.and_badge("Deleted", Tone::Warn) } else { number },
        )
        .with("Schema id", Cell::id(i64::from(id)))
        .with("Type", Cell::text(schema.format));
    let mut page = versions.page(visit, version);
    let topic = ["-key", "-value"].iter().find_map(|suffix| versions.subject.name().strip_suffix(suffix));
    if let Some(topic) = topic.filter(|topic| visit.admin().client().metadata().topics.contains_key(*topic)) {
        page = page.button(Button::View, "Show records", Url::topic(topic, ""));
    }
    let chooser =
        versions.chooser("/schema", vec![versions.field(visit, "version", "Version", version)], "Show");
    let page = (versions.all.len() > 1).then_some(chooser).into_iter().fold(page, Page::with);
    with_schema(visit, page.with(figures), schema, versions.subject.context()).await
}

/// Shows the schema that a record names by its `id` or guid. `subject` is the one under which it is expected.
pub async fn by_id(visit: &Visit) -> Outcome {
    let (text, hint) = (visit.params.required("id", "Id")?, Subject::new(visit.params.get("subject")));
    let key = text.parse().map(SchemaKey::Id).or_else(|_| text.parse().map(SchemaKey::Guid));
    let key = key.map_err(|()| Failure::invalid("The id is neither a number nor a guid."))?;
    let read = visit
        .console
        .registry
        .call(visit.party(), move |it| Ok((it.schema(key, &hint)?, it.versions_of(key, &hint)?, hint)));
    let (schema, users, hint) = read.await?;
    let only = if let [only] = &users[..] { Some(only) } else { None };
    if let Some((subject, version)) = users.iter().rfind(|(subject, _)| *subject == hint).or(only) {
        return Reply::done(url("", subject).with("version", version), "");
    }
    let rows = users
        .iter()
        .take(CHOICES_MAX)
        .map(|(subject, it)| vec![link(subject, *it), Cell::id(i64::from(*it))]);
    let page =
        Page::under(SCHEMAS, &format!("Schema {key}")).summary(Cell::badge(schema.format, Tone::Neutral));
    let page = match users.is_empty() {
        true => page.summary(Cell::text("No subject has it any more")),
        false => {
            page.with(Table::new("subjects", "Subjects", &[Text("Subject"), Id("Version")], rows.collect()))
        }
    };
    with_schema(visit, page, schema, users.first().map_or(&hint, |(subject, _)| subject).context()).await
}

/// Shows the difference between the versions `from` and `to` of a `subject`.
pub async fn changes(visit: &Visit) -> Outcome {
    let versions = Versions::find(visit).await?;
    let to = versions.chosen(visit, "to")?;
    let page = versions.page(visit, to);
    let other = versions.before(to).or(versions.all.iter().copied().find(|it| *it != to));
    let (from, to) = match (visit.params.number("from", "Version")?, other) {
        (Some(from), _) => (from, to),
        // The first version is compared with the second.
        (None, Some(next)) if next > to => return Reply::done(visit.url().with("to", next), ""),
        (None, Some(earlier)) => (earlier, to),
        (None, None) => {
            let text = "This page shows what has changed once the subject has a second version.";
            return Ok(page.with(Empty::new("schemas", "Only one version", text)).into());
        }
    };
    let schemas = [versions.read(visit, from).await?.1, versions.read(visit, to).await?.1];
    let fields = vec![
        versions.field(visit, "from", "From version", from),
        versions.field(visit, "to", "To version", to),
    ];
    let page = page.with(versions.chooser("/schema/changes", fields, "Compare"));
    let render = move || {
        let [old, new] = schemas.map(|schema| compared(&schema));
        page.with(Difference::new(format!("From version {from} to version {to}"), &old, &new))
    };
    Ok(visit.console.offload(&visit.party(), render).await?.into())
}

/// Returns the lines by which two versions are compared.
pub fn compared(schema: &Definition) -> String {
    let mut text = Code::indented(&schema.text);
    for it in schema.references.iter() {
        text += &format!("Reference {}: {} version {}\n", it.name, it.subject, it.version);
    }
    for (title, value) in [("Metadata", &schema.metadata), ("Rules", &schema.rule_set)] {
        text.extend(value.as_ref().map(|value| format!("{title}: {}", Code::indented(value.text()))));
    }
    text
}
