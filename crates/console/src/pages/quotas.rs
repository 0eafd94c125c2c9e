//! Listing, setting and deleting client quotas.

use std::collections::BTreeMap;

use ottla_admin::{quantity, units};
use ottla_client::admin::QuotaEntity;

use super::propagation::settle;
use crate::controls::form::{Field, Form};
use crate::controls::table::Column::{Actions, Number, Text};
use crate::controls::table::List;
use crate::failure::Failure;
use crate::fingerprint::Fingerprint;
use crate::ui::blocks::Empty;
use crate::ui::cell::{Cell, Key, Tone};
use crate::ui::page::{Button, Page, QUOTAS};
use crate::ui::url::Url;
use crate::visit::{Outcome, Reply, Visit};

/// Each entity type, the parameter that selects its default entity, and the labels of both.
const TYPES: [(&str, &str, &str, &str); 3] = [
    ("user", "default-user", "User", "Default for all users"),
    ("client-id", "default-client-id", "Client id", "Default for all client ids"),
    ("ip", "default-ip", "IP address", "Default for all addresses"),
];

/// Each quota, its label and its unit.
const KINDS: [(&str, &str, &str); 5] = [
    ("producer_byte_rate", "Produce", "Bytes per second and broker, such as 10MiB."),
    ("consumer_byte_rate", "Fetch", "Bytes per second and broker, such as 10MiB."),
    ("request_percentage", "Request time", "Percent of one thread."),
    ("controller_mutation_rate", "Mutations", "Partitions created or deleted per second."),
    ("connection_creation_rate", "Connections", "New connections per second; only for an IP address."),
];

fn entity(visit: &Visit) -> Result<QuotaEntity, Failure> {
    let mut entity = QuotaEntity::new();
    // An existing entity may have spaces around its name.
    let is_typed = visit.is_post && visit.path.ends_with("/set") && !visit.params.has("edit");
    for (kind, default, label, _) in TYPES {
        let name = visit.params.get(kind);
        match (if is_typed { name.trim() } else { name }, visit.params.has(default)) {
            ("", false) => {}
            ("", true) => drop(entity.insert(kind.to_owned(), None)),
            (name, false) => drop(entity.insert(kind.to_owned(), Some(name.to_owned()))),
            (_, true) => {
                return Err(Failure::invalid(format!(
                    "{label}: enter a name or choose the default, not both."
                )));
            }
        }
    }
    if entity.is_empty() {
        Err(Failure::invalid("Name a user, a client id or an IP address."))
    } else {
        Ok(entity)
    }
}

fn part(entity: &QuotaEntity, kind: &str) -> Cell {
    match entity.get(kind) {
        Some(Some(name)) => Cell::text(name),
        Some(None) => Cell::badge("Default", Tone::Neutral),
        None => Cell::unknown(),
    }
}

fn value(name: &str, value: f64) -> Cell {
    let text = match name {
        "request_percentage" => format!("{value} %"),
        _ if name.ends_with("byte_rate") => format!("{}/s", units::bytes(value)),
        _ => format!("{value}/s"),
    };
    Cell::text(text).sorted_as(Key::Number((value * 1000.0) as i64))
}

/// Returns the quotas of the entity that the request names, and a form that shows the entity and passes it on.
async fn existing<'a>(
    visit: &'a Visit,
    button: &'static str,
) -> Result<(BTreeMap<String, f64>, Form<'a>), Failure> {
    let entity = entity(visit)?;
    let quotas = visit.admin().describe_client_quotas(&[], false).await?.remove(&entity);
    let quotas = quotas.ok_or_else(|| Failure::not_found("This entity has no quotas."))?;
    let named = TYPES.into_iter().filter(|(kind, ..)| entity.contains_key(*kind));
    let form = named.fold(Form::new(visit, button, "/quotas"), |form, (kind, default, label, _)| {
        form.fact(label, part(&entity, kind)).keep(&[kind, default])
    });
    let basis = Fingerprint::basis(visit, format!("{quotas:?}"))?;
    Ok((quotas, form.hidden("basis", basis)))
}

/// Sets or removes quotas of the entity that the request names.
async fn alter(visit: &Visit, changes: &[(String, Option<f64>)]) -> Result<(), Failure> {
    let entity = entity(visit)?;
    visit.admin().alter_client_quotas(&entity, changes).await?;
    let describe = || visit.admin().describe_client_quotas(&[], false);
    settle(visit, describe, |mut all| {
        let quotas = all.remove(&entity).unwrap_or_default();
        changes.iter().all(|(name, wanted)| quotas.get(name) == wanted.as_ref())
    })
    .await;
    Ok(())
}

pub async fn list(visit: &Visit) -> Outcome {
    let quotas = visit.admin().describe_client_quotas(&[], false).await?;
    let rows = quotas.iter().map(|(entity, values)| {
        let url = |path| {
            entity.iter().fold(Url::new(path), |url, (kind, name)| match name {
                Some(name) => url.with(kind, name),
                None => url.with(&format!("default-{kind}"), "yes"),
            })
        };
        let subject: Vec<_> = entity.values().map(|name| name.as_deref().unwrap_or("default")).collect();
        let actions = Cell::default()
            .and_action("Edit", &subject.join(" "), url("/quotas/set").with("edit", "yes"))
            .and_action("Delete", &subject.join(" "), url("/quotas/delete"));
        let values =
            KINDS.map(|(name, ..)| values.get(name).map_or_else(Cell::unknown, |it| value(name, *it)));
        TYPES.map(|(kind, ..)| part(entity, kind)).into_iter().chain(values).chain([actions]).collect()
    });
    let columns: Vec<_> =
        TYPES.map(|it| Text(it.2)).into_iter().chain(KINDS.map(|it| Number(it.1))).chain([Actions]).collect();
    let empty =
        Empty::new("quotas", "No quotas", "No client is limited in its throughput or its request rate.");
    let page = Page::of(QUOTAS).button(Button::Primary, "Add quota", "/quotas/set");
    Ok(page.with(List::new(visit, "quota", &columns).table(rows.collect(), empty)).into())
}

/// Sets quotas. With `edit`, or after a link that names an entity with quotas, the form shows the current ones, and
/// clearing one removes it.
pub async fn set(visit: &Visit) -> Outcome {
    let edited = match visit.params.has("edit") {
        true => Some(existing(visit, "Save quotas").await?),
        false if visit.is_post => None,
        false => existing(visit, "Save quotas").await.ok(),
    };
    let (current, mut form) = match edited {
        Some((current, form)) => (current, form.hidden("edit", "yes")),
        None => {
            let form = TYPES.into_iter().fold(
                Form::new(visit, "Save quotas", "/quotas"),
                |form, (kind, default, label, all)| {
                    form.field(Field::text(kind, label).half()).field(Field::checkbox(default, all).half())
                },
            );
            (BTreeMap::new(), form)
        }
    };
    for (name, label, unit) in KINDS {
        let now = current.get(name).map(ToString::to_string).unwrap_or_default();
        form = form.field(Field::text(name, label).value(now).placeholder("Not set").help(unit).half());
    }
    let change = async {
        let mut changes = Vec::new();
        for (name, label, _) in KINDS {
            let wanted: Option<f64> =
                match quantity::config_value(name, visit.params.get(name).trim()).parse() {
                    Ok(number) => Some(number),
                    Err(_) => visit.params.number(name, label)?,
                };
            if wanted.is_some_and(|wanted| !wanted.is_finite()) {
                return Err(Failure::invalid(format!("{label} must be a finite number.")));
            }
            if wanted != current.get(name).copied() {
                changes.push((name.to_owned(), wanted));
            }
        }
        if changes.is_empty() {
            return Err(Failure::invalid("No quota was entered or changed."));
        }
        alter(visit, &changes).await?;
        Reply::done("/quotas", "Saved the quotas.")
    };
    form.submit(Page::under(QUOTAS, "Set quotas"), change).await
}

pub async fn delete(visit: &Visit) -> Outcome {
    let (current, form) = existing(visit, "Delete quotas").await?;
    let set =
        KINDS.into_iter().filter_map(|(name, label, _)| Some((label, value(name, *current.get(name)?))));
    let form = set.fold(form.dangerous(), |form, (label, cell)| form.fact(label, cell));
    let change = async {
        let changes: Vec<_> = current.keys().map(|name| (name.clone(), None)).collect();
        alter(visit, &changes).await?;
        Reply::done("/quotas", "Deleted the quotas.")
    };
    form.submit(Page::under(QUOTAS, "Delete the quotas"), change).await
}
