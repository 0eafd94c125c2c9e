//! Advice for a config that a resource does not have.

use ottla_client::admin::{ConfigResourceType as Kind, Resource};
use ottla_metadata::configs;
use ottla_model::ErrorCode;

use super::did_you_mean;
use crate::exit::with_hint;

/// What the user wanted to do with a resource.
#[derive(Clone, Copy)]
pub enum Change {
    Create,
    Alter,
}

/// Adds a hint for each unknown name to an error that rejects `configs`.
pub fn explained(
    error: impl Into<ottla_admin::Error>,
    change: Change,
    resource: &Resource,
    configs: &[(String, String)],
) -> anyhow::Error {
    use ErrorCode::{InvalidConfig, InvalidRequest};
    let error = error.into();
    let hints = configs.iter().filter_map(|(name, value)| hint(change, resource, name, value));
    let hints: Vec<_> = hints.collect();
    match &error {
        ottla_admin::Error::Client(cause)
            if matches!(cause.code(), Some(InvalidConfig | InvalidRequest)) && !hints.is_empty() =>
        {
            with_hint(error, hints.join("\n"))
        }
        _ => error.into(),
    }
}

/// Warns of names that look misspelt. A broker stores any name, because it may belong to a plug-in.
pub fn warn_of_misspelt(resource: &Resource, set: &[(String, String)]) {
    for (name, value) in set {
        if let Some(hint) =
            hint(Change::Alter, resource, name, value).filter(|_| resource.kind == Kind::Broker)
        {
            warning!("{name} is not a known config; {hint}");
        }
    }
}

fn hint(change: Change, resource: &Resource, name: &str, value: &str) -> Option<String> {
    let known: Vec<_> = match resource.kind {
        Kind::Topic => configs::all_topic().collect(),
        Kind::Broker => configs::all_broker().collect(),
        Kind::Group => configs::all_group().collect(),
        Kind::ClientMetrics => configs::all_client_metrics().collect(),
        Kind::BrokerLogger => Vec::new(),
    };
    if known.iter().any(|config| config.name == name) {
        return None;
    }
    let of_topic = || of_topic(change, &resource.name, name, value).filter(|_| resource.kind == Kind::Topic);
    of_topic().or_else(|| did_you_mean(name, known.iter().map(|config| config.name)))
}

/// Returns the hint for a name that means something for a topic, but is not one of its configs.
fn of_topic(change: Change, topic: &str, name: &str, value: &str) -> Option<String> {
    let topic = shlex::try_quote(topic).ok()?;
    let count = value.trim().parse::<u32>().map_or("COUNT".to_owned(), |count| count.to_string());
    let is_factor =
        matches!(name, "replication.factor" | "replication-factor" | "default.replication.factor");
    let is_partitions = matches!(name, "partitions" | "num.partitions");
    Some(match change {
        Change::Create if is_factor => format!("the replication factor is not a config; use -r {count}"),
        Change::Create if is_partitions => {
            format!("the number of partitions is not a config; use -p {count}")
        }
        Change::Alter if is_factor => format!(
            "the replication factor is not a config; `ottla reassign generate {topic} -r {count}` prints the plan \
             that changes it"
        ),
        Change::Alter if is_partitions => {
            format!("the number of partitions is not a config; use `ottla topics grow {topic} -p {count}`")
        }
        _ => {
            let synonyms =
                || configs::all_topic().flat_map(|own| own.synonyms.iter().map(move |it| (own, it.name)));
            let names = synonyms().map(|(_, synonym)| synonym).filter(|synonym| synonym.starts_with("log."));
            let (meant, _) = ottla_settings::spelling::nearest(name, names)?;
            let (own, _) = synonyms().find(|(_, synonym)| *synonym == meant)?;
            format!("did you mean {}? {meant} is a config of brokers", own.name)
        }
    })
}
