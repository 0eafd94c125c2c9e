//! Checks what a broker describes of itself: its configs and its log directories.

use std::time::Duration;

use anyhow::anyhow;
use ottla_client::Admin;
use ottla_client::admin::{ConfigEntry, ConfigResourceType, Resource};
use ottla_client::metadata::Metadata;
use ottla_metadata::configs::check_broker_value;
use ottla_metadata::features::{MetadataVersion, SHARE_VERSION};
use ottla_model::NodeId;
use ottla_server::config::{Properties, is_ignored_on_broker};

use super::configs::{self, CHECK_USE, is_true};
use super::files::ADD_FILE;
use super::release::Releases;
use super::report::{CLUSTER, Report};

const TIMEOUT: Duration = Duration::from_secs(15);
pub const FUTURE_LIMIT: &str = "log.message.timestamp.after.max.ms";

/// Returns a broker's configs. Gives up early, because the metadata lists a dead broker until it is fenced.
pub async fn describe(admin: &Admin, id: NodeId, report: &mut Report) -> Option<Vec<ConfigEntry>> {
    let resource = Resource { kind: ConfigResourceType::Broker, name: id.to_string() };
    let described = admin.client().within(TIMEOUT, "DescribeConfigs", admin.describe_configs(&resource));
    report.require(&format!("broker {id}"), "the configs", described.await)
}

/// Checks a broker's configs, and returns the names of those whose values it hides.
pub fn judge(id: NodeId, entries: &[ConfigEntry], releases: &Releases, report: &mut Report) -> Vec<String> {
    let subject = &format!("broker {id}");
    let (mut properties, mut dynamic, mut hidden) = (Properties::default(), Vec::new(), Vec::new());
    for entry in entries {
        // The value with the highest precedence comes last.
        for (source, name, value) in entry.synonyms.iter().rev().filter(|(_, name, _)| *name == entry.name) {
            match (*source, value.as_ref().filter(|value| !value.contains("${"))) {
                ("DEFAULT_CONFIG", _) => {}
                ("STATIC_BROKER_CONFIG", Some(value)) => properties.set(subject, name, value),
                // This may be a line of a key whose previous line lacks its backslash.
                ("STATIC_BROKER_CONFIG", None) if !name.contains('.') && name != "listeners" => {}
                ("STATIC_BROKER_CONFIG", None) => hidden.push(name.clone()),
                (_, value) => dynamic.push((name, value)),
            }
        }
    }
    // A node starts with its file alone, and then applies the dynamic configs.
    configs::check(subject, &properties, &hidden, report);
    for (name, value) in dynamic {
        match value.map(|value| check_broker_value(name, value).map(|()| value)) {
            Some(Ok(value)) => properties.set(subject, name, value),
            Some(Err(error)) => {
                report.warning(subject, format!("a dynamic config is ignored: {error}"), CHECK_USE)
            }
            None if is_ignored_on_broker(name) => {
                report.warning(subject, format!("the dynamic config {name} is ignored"), CHECK_USE);
            }
            None if name.starts_with("topic.policies.") => report.unchecked(
                subject,
                format!("the value of the dynamic config {name} is hidden"),
                "run `ottla topics check` after the first broker has migrated",
            ),
            None => report.unchecked(
                subject,
                format!("the value of the dynamic config {name} is hidden"),
                "add it to a copy of the broker's file, and check that with `ottla server --check`",
            ),
        }
    }
    configs::check(subject, &properties, &hidden, report);
    configs::check_ignored(subject, &properties, &hidden, report);
    if let Some(release) = releases.brokers.get(&id) {
        check_release(subject, &properties, *release, releases, report);
    }
    hidden
}

/// Reports the configs whose meaning has changed since the broker's release.
fn check_release(
    subject: &str,
    properties: &Properties,
    release: MetadataVersion,
    releases: &Releases,
    report: &mut Report,
) {
    const PROTOCOLS: &str = "group.coordinator.rebalance.protocols";
    let has_protocol = |name: &str| {
        properties
            .value(PROTOCOLS)
            .is_some_and(|list| list.split(',').any(|it| it.trim().eq_ignore_ascii_case(name)))
    };
    let mut early_access = |kind: &str, config: &str| {
        report.blocker(
            subject,
            format!(
                "{PROTOCOLS} or {config} enables the early access to {kind} groups of Apache Kafka {}, whose records \
                 can differ from the released ones",
                release.release()
            ),
            "delete those groups, turn the early access off, and wait for the compaction of __consumer_offsets",
        );
    };
    let (new_coordinator, share) = ("group.coordinator.new.enable", "group.share.enable");
    if release.is_of_kafka_3() && (has_protocol("consumer") || is_true(properties, new_coordinator)) {
        early_access("consumer", new_coordinator);
    }
    if release.release() == "4.0" && (has_protocol("share") || is_true(properties, share)) {
        early_access("share", share);
    } else if is_true(properties, share)
        && releases.finalized.get(SHARE_VERSION).is_none_or(|level| *level == 0)
    {
        let message = format!("{share} is ignored, so share groups would stop");
        report.blocker(subject, message, "raise share.version to 1, or remove the config");
    }
    if release.is_of_kafka_3() && properties.get(FUTURE_LIMIT).is_none() {
        report.warning(
            subject,
            "Ottla, like Apache Kafka 4, rejects records whose timestamp is more than an hour ahead",
            &format!("if producers send such records, set {FUTURE_LIMIT}={}", i64::MAX),
        );
    }
}

/// Reports what only a broker's file would show.
pub fn note_missing_file(id: NodeId, hidden: &[String], report: &mut Report) {
    let values =
        if hidden.is_empty() { String::new() } else { format!(", nor the values of {}", hidden.join(", ")) };
    let message = format!("a broker does not describe its key stores, JAAS file and KAFKA_OPTS{values}");
    report.unchecked(&format!("broker {id}"), message, ADD_FILE);
}

/// Checks that a broker's directories are online, and that the metadata has listed all topics in them.
pub async fn check_log_dirs(
    admin: &Admin,
    id: NodeId,
    metadata: &Metadata,
    releases: &Releases,
    report: &mut Report,
) {
    let subject = &format!("broker {id}");
    let Some(dirs) = report.require(subject, "the log directories", admin.describe_log_dirs(id).await) else {
        return;
    };
    for dir in dirs.iter().filter(|dir| dir.error_code != 0) {
        report.blocker(
            subject,
            format!("the log directory {} is offline", dir.log_dir),
            "repair or remove it",
        );
    }
    if dirs.len() > 1 && releases.metadata_version().is_some_and(|level| !level.supports_directories()) {
        report.warning(
            subject,
            "below metadata.version 3.7-IV2, the partitions of a failed log directory get no other leader",
            "stop a broker whose directory fails, until you have raised the level",
        );
    }
    let stored = dirs.iter().flat_map(|dir| &dir.topics).filter(|topic| !topic.partitions.is_empty());
    let unlisted: Vec<_> = stored.filter(|topic| metadata.topic(&topic.name).is_none()).collect();
    // They may have been created since.
    let lists_them = |metadata: &Metadata| unlisted.iter().all(|topic| metadata.topic(&topic.name).is_some());
    if !unlisted.is_empty() && !admin.metadata().await.is_ok_and(|newer| lists_them(&newer)) {
        let error = anyhow!("the brokers store topics that they do not list to this user");
        report.require::<()>(CLUSTER, "all topics", Err(error));
    }
}
