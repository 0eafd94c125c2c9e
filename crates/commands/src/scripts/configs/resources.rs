//! Configs of topics, brokers, brokers' loggers, groups and subscriptions to metrics.

use ottla_admin::configs::{self, Scope};
use ottla_client::Admin;
use ottla_client::admin::{ConfigResourceType, Resource};
use ottla_client::blocking::block_on;

use super::{Changes, Done, Entities, invalid, singular};

fn kind_of(kind: &str) -> ConfigResourceType {
    match kind {
        "topics" => ConfigResourceType::Topic,
        "brokers" => ConfigResourceType::Broker,
        "broker-loggers" => ConfigResourceType::BrokerLogger,
        "client-metrics" => ConfigResourceType::ClientMetrics,
        _ => ConfigResourceType::Group,
    }
}

pub fn describe(admin: &Admin, entities: &Entities, all: bool) -> Done {
    let (kind, name) = entities.first();
    let known = || block_on(configs::names(admin, kind_of(kind)));
    let names = match name {
        Some(name) if all || name.is_empty() || known()?.contains(name) => vec![name.to_owned()],
        Some(name) => {
            let kind = singular(kind);
            println!("The {kind} '{name}' doesn't exist and doesn't have dynamic config.");
            return Ok(());
        }
        None => {
            let mut names: Vec<_> = known()?.into_iter().collect();
            if kind == "brokers" {
                names.push(String::new());
            }
            names
        }
    };
    for name in names {
        let (how, scope) = if all { ("All", Scope::All) } else { ("Dynamic", Scope::Own) };
        match name.as_str() {
            "" => println!("Default configs for {kind} in the cluster are:"),
            name => println!("{how} configs for {} {name} are:", singular(kind)),
        }
        let null = |value: Option<String>| value.unwrap_or_else(|| "null".into());
        for config in block_on(configs::describe(admin, &Resource { kind: kind_of(kind), name }, scope))? {
            let synonyms = config.synonyms.into_iter();
            let synonyms = synonyms.map(|(source, name, value)| format!("{source}:{name}={}", null(value)));
            let synonyms: Vec<_> = synonyms.collect();
            let (name, value, sensitive) = (config.name, null(config.value), config.sensitive);
            println!("  {name}={value} sensitive={sensitive} synonyms={{{}}}", synonyms.join(", "));
        }
    }
    Ok(())
}

pub fn alter(admin: &Admin, kind: &str, name: &str, changes: &Changes) -> Done {
    let resource = Resource { kind: kind_of(kind), name: name.to_owned() };
    if kind == "broker-loggers" {
        let own = block_on(configs::describe(admin, &resource, Scope::Own))?;
        let unknown = changes.names().filter(|name| !own.iter().any(|config| config.name == *name));
        let unknown: Vec<_> = unknown.collect();
        if !unknown.is_empty() {
            return invalid(format!("Invalid broker logger(s): {}", unknown.join(",")));
        }
    }
    Ok(block_on(configs::alter(admin, &resource, &changes.set, &changes.delete))?)
}
