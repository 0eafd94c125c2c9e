//! `ottla schemas list` and `describe`.

use anyhow::{Result, bail};
use ottla_admin::pattern::Glob;
use ottla_registry_client::RegistryClient;
use ottla_schemas::store::{Definition, Deleted, Selector, Subject};
use ottla_schemas::{CompactJson, Json, JsonObject, SchemaKey};
use serde_json::{Value, json};

use crate::table::{Format, Table};

pub fn list(client: &RegistryClient, patterns: &[Glob], deleted: Deleted, format: Format) -> Result<()> {
    let all = client.subjects(deleted)?;
    let is_missing = |it: &&Glob| !it.as_str().contains(['*', '?']) && !all.contains(it.as_str());
    if let Some(missing) = patterns.iter().find(is_missing) {
        bail!("subject {} does not exist", missing.as_str());
    }
    let is_chosen =
        |it: &Subject| patterns.is_empty() || patterns.iter().any(|glob| glob.matches(it.as_str()));
    let subjects: Vec<_> = all.into_iter().filter(is_chosen).collect();
    let latest = client.latest(&subjects)?;
    let mut table = Table::new(&["subject", "type", "version", "id", "deleted"]);
    for subject in &subjects {
        let found = latest.get(subject);
        table.row([
            subject.as_str().into(),
            found.map(|it| it.definition.format.name()).into(),
            found.map(|it| it.version).into(),
            found.map(|it| it.id).into(),
            found.is_none().into(),
        ]);
    }
    table.print_or(
        format,
        if patterns.is_empty() { "the registry has no subjects" } else { "no subject matches" },
    )
}

/// Prints a version. Without a `format`, it prints only the schema.
pub fn version(
    client: &RegistryClient,
    subject: &Subject,
    selector: Option<Selector>,
    format: Option<Format>,
) -> Result<()> {
    let selector = selector.unwrap_or(Selector::Latest);
    let deleted = if selector == Selector::Latest { Deleted::Hidden } else { Deleted::Included };
    let found = client.version(subject, selector, deleted)?;
    // A subject without a qualifier may have been found in another context.
    let subject = &found.subject;
    let versions = client.versions(subject, Deleted::Hidden)?;
    let [level, mode] = client.effective(subject)?;
    let mut table =
        Table::new(&["subject", "type", "version", "id", "deleted", "versions", "compatibility", "mode"]);
    table.row([
        found.subject.as_str().into(),
        found.definition.format.name().into(),
        found.version.into(),
        found.id.into(),
        (!versions.contains(&found.version)).into(),
        versions.into(),
        level.into(),
        mode.into(),
    ]);
    print(table.to_json()[0].take(), &table, &found.definition, format)
}

/// Prints the schema with an id, and the versions that have it.
pub fn schema(client: &RegistryClient, key: SchemaKey, hint: &Subject, format: Option<Format>) -> Result<()> {
    let definition = client.schema(key, hint)?;
    let id = if let SchemaKey::Id(id) = key { Value::from(id) } else { key.to_string().into() };
    let users = client.versions_of(key, hint)?;
    let mut table = Table::new(&["id", "type", "subjects"]);
    let names = users.iter().map(|(subject, version)| format!("{subject}:{version}")).collect();
    table.row([id, definition.format.name().into(), names]);
    let mut object = table.to_json()[0].take();
    object["subjects"] =
        users.iter().map(|(name, it)| json!({"subject": name.as_str(), "version": it})).collect();
    print(object, &table, &definition, format)
}

fn print(head: Value, summary: &Table, schema: &Definition, format: Option<Format>) -> Result<()> {
    let mut references = Table::new(&["name", "subject", "version"]);
    for it in schema.references.iter() {
        references.row([it.name.as_str().into(), it.subject.as_str().into(), it.version.into()]);
    }
    match format {
        None => println!("{}", schema.text.trim_end()),
        Some(Format::Json) => {
            let head = head.as_object().into_iter().flatten();
            let mut object =
                head.fold(JsonObject::default(), |object, (name, value)| object.with(name, value));
            object.put("references", references.to_json()).put("metadata", &schema.metadata);
            let object =
                CompactJson::from(object.with("rule_set", &schema.rule_set).with("schema", &*schema.text));
            println!("{}", object.json().indented());
        }
        Some(Format::Table) => {
            summary.print(Format::Table)?;
            if !references.is_empty() {
                println!("\nReferences:");
                references.print(Format::Table)?;
            }
            let indented = Json::parse(schema.text.as_bytes()).map(Json::indented);
            println!("\n{}", indented.as_deref().unwrap_or(&schema.text).trim_end());
        }
    }
    Ok(())
}
