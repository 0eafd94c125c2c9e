//! Quotas of users, clients and addresses.

use std::collections::BTreeMap;

use ottla_client::Admin;
use ottla_client::admin::{QuotaEntity, QuotaMatch};
use ottla_client::blocking::block_on;

use super::super::java;
use super::{Changes, Done, Entities, invalid, scram};

/// Quotas of users and clients.
const OF_CLIENTS: &[&str] =
    &["producer_byte_rate", "consumer_byte_rate", "request_percentage", "controller_mutation_rate"];
/// The quota of addresses.
const OF_ADDRESSES: &[&str] = &["connection_creation_rate"];
/// Kinds of entities as requests name them, and as they are shown.
const KINDS: &[(&str, &str)] = &[("user", "user-principal"), ("client-id", "client-id"), ("ip", "ip")];

type Quotas = BTreeMap<QuotaEntity, BTreeMap<String, f64>>;

fn kind_of(kind: &str) -> String {
    match kind {
        "users" => "user",
        "clients" => "client-id",
        _ => "ip",
    }
    .into()
}

pub fn describe(admin: &Admin, entities: &Entities) -> Done {
    for (entity, quotas) in found(admin, entities)? {
        let whose = KINDS.iter().filter_map(|(kind, shown)| {
            entity.get(*kind).map(|name| match name {
                Some(name) if !name.is_empty() => format!("{shown} '{name}'"),
                _ => format!("the default {shown}"),
            })
        });
        let whose: Vec<_> = whose.collect();
        let quotas = java::hash_order(quotas.into_iter().collect(), |(name, _)| name);
        let quotas: Vec<_> =
            quotas.iter().map(|(name, value)| format!("{name}={}", java::double(*value))).collect();
        println!("Quota configs for {} are {}", whose.join(", "), quotas.join(", "));
    }
    Ok(())
}

fn found(admin: &Admin, entities: &Entities) -> Done<Quotas> {
    if entities.names.len() > entities.types.len() {
        return invalid("More entity names specified than entity types");
    }
    let filter = entities.types.iter().enumerate().map(|(at, kind)| {
        let wanted = match entities.names.get(at).map(String::as_str) {
            None => QuotaMatch::Any,
            Some("") => QuotaMatch::Default,
            Some(name) => QuotaMatch::Name(name.to_owned()),
        };
        (kind_of(kind), wanted)
    });
    Ok(block_on(admin.describe_client_quotas(&filter.collect::<Vec<_>>(), true))?)
}

pub fn alter(admin: &Admin, entities: &Entities, changes: &Changes) -> Done {
    check(entities, changes)?;
    let now = found(admin, entities)?.into_values().next().unwrap_or_default();
    let unset: Vec<_> = changes.delete.iter().filter(|name| !now.contains_key(*name)).cloned().collect();
    if !unset.is_empty() {
        return invalid(format!("Invalid config(s): {}", unset.join(",")));
    }
    let set = changes.set.iter().map(|(name, value)| match value.parse() {
        Ok(number) => Ok((name.clone(), Some(number))),
        Err(_) => Err(format!("Cannot parse quota configuration value for {name}: {value}")),
    });
    let mut ops = set.collect::<Result<Vec<_>, _>>()?;
    ops.extend(changes.delete.iter().map(|name| (name.clone(), None)));
    let names = entities.names.iter().map(|name| (!name.is_empty()).then(|| name.clone()));
    let entity = entities.types.iter().map(|kind| kind_of(kind)).zip(names).collect();
    Ok(block_on(admin.alter_client_quotas(&entity, &ops))?)
}

/// Fails unless every changed config is a quota for this entity type, or a credential of a user.
pub fn check(entities: &Entities, changes: &Changes) -> Done {
    let kind = entities.first().0;
    let known = if kind == "ips" { OF_ADDRESSES } else { OF_CLIENTS };
    let is_user = kind == "users" && entities.types.len() == 1;
    let unknown = |names: Vec<&str>| -> Vec<String> {
        let is_known = |name: &&str| known.contains(name) || is_user && scram::is_credential(name);
        names.into_iter().filter(|name| !is_known(name)).map(str::to_owned).collect()
    };
    let add = unknown(changes.set.iter().map(|(name, _)| name.as_str()).collect());
    let delete = unknown(changes.delete.iter().map(String::as_str).collect());
    let (whose, what) = match (kind, entities.types.len()) {
        ("ips", _) if !add.is_empty() || !delete.is_empty() => {
            let names = [add, delete].concat().join(",");
            return invalid(format!(
                "Only connection quota configs can be added for 'ips' using --bootstrap-server. Unexpected config \
                 names: {names}"
            ));
        }
        ("users", 1) => ("users", "quota and SCRAM credential configs"),
        _ => ("clients", "quota configs"),
    };
    for (verb, names, collection) in [("added", add, "Set"), ("deleted", delete, "ArrayBuffer")] {
        if !names.is_empty() {
            return invalid(format!(
                "Only {what} can be {verb} for '{whose}' using --bootstrap-server. Unexpected config names: \
                 {collection}({})",
                names.join(", ")
            ));
        }
    }
    Ok(())
}
