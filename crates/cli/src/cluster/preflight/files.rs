//! Checks a node's `server.properties` with the steps of `ottla server --check`.
//!
//! A file whose log directories are not on this machine is a copy. The key stores, JAAS file and config providers that
//! it names may be missing here, so their problems are no evidence against the node.

use std::collections::BTreeSet;
use std::path::Path;

use ottla_client::admin::ConfigEntry;
use ottla_commit_log::{MetaProperties, RealDisk, read_meta_properties};
use ottla_model::NodeId;
use ottla_server::config::{self, Properties, Review, ServerConfig};
use ottla_server::environment::{Environment, SystemProperties};
use ottla_server::security::check_plugins;
use ottla_server::{node, storage};
use ottla_settings::Program;
use ottla_settings::value::is_off;

use super::configs::{self, CHANGE_CONFIG, CHECK_ON_NODE, CHECK_USE, without_subject};
use super::report::Report;

/// The remedy for what only a node's file shows.
pub const ADD_FILE: &str = "run this command on the node, with its KAFKA_OPTS and --config FILE";

/// The node that a file belongs to, as far as that is known.
pub struct NodeFile {
    subject: String,
    pub node_id: Option<NodeId>,
    cluster_id: Option<String>,
    properties: Properties,
}

impl NodeFile {
    /// Reports the static configs of the running broker that the file lacks or changes. The file may be out of date, or
    /// the broker may have overrides.
    pub fn compare(&self, described: &[ConfigEntry], report: &mut Report) {
        const REMEDY: &str =
            "check the file that the broker has started with, and add its --override options to it";
        let folded = |value: &str| value.replace(char::is_whitespace, "").to_lowercase();
        let running = described
            .iter()
            .flat_map(|entry| entry.synonyms.iter().filter(|(_, name, _)| *name == entry.name));
        for (_, name, value) in running.filter(|(source, ..)| *source == "STATIC_BROKER_CONFIG") {
            // Apache Kafka derives each id from the other. A hidden name without a dot may be a line of a key.
            if ["broker.id", "node.id"].contains(&name.as_str()) || value.is_none() && !name.contains('.') {
                continue;
            }
            let (written, value) = (self.properties.value(name), value.as_deref());
            let differs = |written: &str| {
                !written.contains("${") && value.is_some_and(|it| folded(it) != folded(written))
            };
            if config::is_protection(name) && written.is_none_or(is_off) && !value.is_some_and(is_off) {
                report.blocker(
                    &self.subject,
                    format!("the running broker has {name}, but the file does not"),
                    REMEDY,
                );
            } else if written.is_none_or(differs) {
                report.warning(
                    &self.subject,
                    format!("the running broker has another value of {name}"),
                    REMEDY,
                );
            }
        }
    }

    /// Reports a file that says nothing about the cluster with this id and these nodes.
    pub fn check_membership(&self, cluster_id: Option<&str>, nodes: &BTreeSet<NodeId>, report: &mut Report) {
        const REMEDY: &str = "check that --bootstrap and --config name the same cluster";
        if let Some((own, other)) =
            self.cluster_id.as_deref().zip(cluster_id).filter(|(own, other)| own != other)
        {
            report.blocker(
                &self.subject,
                format!("the directories belong to cluster {own}, not to {other}"),
                REMEDY,
            );
        } else if let Some(id) = self.node_id.filter(|id| !nodes.contains(id)) {
            report.warning(
                &self.subject,
                format!("node {id} is neither a running broker nor a voter"),
                REMEDY,
            );
        }
    }
}

/// Checks a file. Returns `None` if it cannot be read.
pub fn check(path: &Path, report: &mut Report) -> Option<NodeFile> {
    let subject = path.display().to_string();
    let unreadable = |error| report.blocker(&subject, error, "name a node's server.properties");
    // A pipe can be read only once.
    let parsed = config::parse_file(path).map_err(unreadable).ok()?;
    let properties = config::unchecked(parsed.clone());
    if properties.get("bootstrap.servers").is_some() && properties.get("process.roles").is_none() {
        report.blocker(
            &subject,
            "this is the file of a client, not of a node",
            "pass a client's file with -c",
        );
        return None;
    }
    configs::check_ignored(&subject, &properties, &[], report);
    let (config, warnings) = match config::load_parsed(parsed, &[]) {
        Ok(loaded) => loaded,
        Err(error) => {
            let id = properties.value("node.id").and_then(|id| id.trim().parse().ok());
            report_invalid(&subject, properties.clone(), &error.problems, report);
            return Some(NodeFile { subject, node_id: id.map(NodeId), cluster_id: None, properties });
        }
    };
    warnings.iter().for_each(|text| report.warning(&subject, without_subject(text, &subject), CHECK_USE));
    let identity = local_identity(&config);
    if identity.is_some() {
        check_on_node(&subject, &config, report);
    } else {
        check_plugins(&config).iter().for_each(|problem| report.blocker(&subject, problem, CHANGE_CONFIG));
        let message = "the node's log directories cannot be read on this machine or belong to another node, so \
                       neither they nor its key stores, JAAS file and KAFKA_OPTS were checked";
        report.unchecked(&subject, message, CHECK_ON_NODE);
    }
    Some(NodeFile {
        subject,
        node_id: Some(config.node_id),
        cluster_id: identity.map(|it| it.cluster_id),
        properties,
    })
}

/// Returns the node's `meta.properties`, if this is its machine. Other nodes often have the same paths.
fn local_identity(config: &ServerConfig) -> Option<MetaProperties> {
    read_meta_properties(&RealDisk, &config.metadata_log_dir).ok()?.filter(|it| it.node_id == config.node_id)
}

/// Reports why a file cannot be loaded, and the problems that this would hide.
fn report_invalid(subject: &str, mut properties: Properties, problems: &[String], report: &mut Report) {
    let has_providers = properties.get("config.providers").is_some();
    let referring = properties.iter().filter(|it| has_providers && it.value.contains("${"));
    let referring: Vec<String> = referring.map(|it| it.name.clone()).collect();
    // No machine has the class of another provider.
    let has_plugin = properties.iter().any(|it| {
        it.name.starts_with("config.providers.")
            && it.name.ends_with(".class")
            && problems.iter().any(|problem| problem.contains(it.value.trim()))
    });
    referring.iter().for_each(|name| properties.remove(name));
    let may_resolve_elsewhere =
        !has_plugin && Review::of(&properties).config.as_ref().and_then(local_identity).is_none();
    for problem in problems {
        if let Some(note) = problem.strip_prefix("note: ") {
            report.warning(subject, without_subject(note, subject), CHECK_USE);
        } else if may_resolve_elsewhere
            && referring.iter().any(|name| problem.contains(&format!(" {name}: ")))
        {
            report.unchecked(subject, without_subject(problem, subject), CHECK_ON_NODE);
        } else {
            report.blocker(subject, without_subject(problem, subject), CHANGE_CONFIG);
        }
    }
    configs::check(subject, &properties, &referring, report);
    report.unchecked(
        subject,
        "key stores, logins and directories are checked once the configs load",
        CHECK_ON_NODE,
    );
}

fn check_on_node(subject: &str, config: &ServerConfig, report: &mut Report) {
    const REMEDY: &str =
        "Ottla does not start with this; correct it, or run this command with the node's KAFKA_OPTS";
    let system_properties = SystemProperties::of_process(Program::Node);
    let mut problems = node::check_addresses(config);
    match config::check_system_properties(config, &system_properties) {
        Ok(warnings) => warnings.iter().for_each(|text| report.warning(subject, text, CHECK_USE)),
        Err(error) => problems.extend(error.problems),
    }
    let environment = Environment { system_properties, ..Environment::default() };
    let checks =
        [config::Variables::from_env().check_unread(config), node::check_security(&environment, config)];
    problems.extend(checks.into_iter().filter_map(Result::err).flat_map(|error| error.problems));
    problems.iter().for_each(|problem| report.blocker(subject, problem, REMEDY));

    let found = storage::inspect(&RealDisk, config);
    for problem in &found.problems {
        report.blocker(subject, problem, "Ottla does not start on these directories until this is resolved");
    }
    for (path, error) in &found.offline {
        report.warning(
            subject,
            format!("{} would be offline: {error}", path.display()),
            "repair or remove it",
        );
    }
}
