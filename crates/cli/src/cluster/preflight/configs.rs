//! Turns the verdicts of a node's own rules on its configs into findings.

use ottla_metadata::joining::Obstacle;
use ottla_server::config::{Properties, Review};
use ottla_server::security::check_plugins;

use super::report::Report;

/// The remedy for a config that stops a node.
pub const CHANGE_CONFIG: &str =
    "Ottla does not start with this; change the config, or replace the plug-in (see docs/compatibility.md)";
/// The remedy for a config without effect.
pub const CHECK_USE: &str = "make sure that nothing relies on it (see docs/configuration.md)";
/// The remedy for what only the node's machine shows.
pub const CHECK_ON_NODE: &str = "run `ottla server --check FILE` on the node, with its KAFKA_OPTS";

/// Applies the rules that need only the configs. The values of the `hidden` configs are unknown.
pub fn check(subject: &str, properties: &Properties, hidden: &[String], report: &mut Report) {
    let Review { config, mut problems, warnings } = Review::of(properties);
    match &config {
        Some(config) => problems.extend(check_plugins(config)),
        None => report.unchecked(
            subject,
            "the plug-ins and the rules between configs",
            "correct the values first",
        ),
    }
    for problem in problems {
        match hidden.iter().find(|name| mentions(&problem, name)) {
            Some(name) => {
                report.unchecked(subject, format!("the rules that depend on {name}"), CHECK_ON_NODE)
            }
            None => report.blocker(subject, without_subject(&problem, subject), CHANGE_CONFIG),
        }
    }
    warnings.iter().for_each(|text| report.warning(subject, without_subject(text, subject), CHECK_USE));
}

/// Reports the configs that a node ignores, although a migration cannot.
pub fn check_ignored(subject: &str, properties: &Properties, hidden: &[String], report: &mut Report) {
    let is_set = |name: &str| properties.get(name).is_some() || hidden.iter().any(|it| it == name);
    if is_true(properties, "zookeeper.metadata.migration.enable") {
        let message =
            "zookeeper.metadata.migration.enable=true: Ottla cannot take part in a migration from ZooKeeper";
        report.blocker(subject, message, Obstacle::UsesZooKeeper.remedy());
    }
    if is_set("delegation.token.master.key") && !is_set("delegation.token.secret.key") {
        let message = "delegation.token.master.key is ignored, so logins with delegation tokens would fail";
        report.blocker(subject, message, "rename it to delegation.token.secret.key");
    }
    if properties.value("metric.reporters").is_some_and(|classes| classes.contains("CruiseControl")) {
        report.warning(
            subject,
            "metric.reporters: Cruise Control gets no metrics from an Ottla node",
            "turn off its self-healing before the migration; `ottla balancer` replaces it",
        );
    }
}

pub fn is_true(properties: &Properties, name: &str) -> bool {
    properties.value(name).is_some_and(|value| value.trim().eq_ignore_ascii_case("true"))
}

/// Returns whether a message names a config. Of the names without a dot, only `listeners` is more than a word.
fn mentions(message: &str, config: &str) -> bool {
    let (_, base) = ottla_metadata::configs::split_listener_prefix(config);
    (config.contains('.') || config == "listeners")
        && message
            .split([' ', '=', ':', ',', ';'])
            .any(|word| word == config || word == base && base.starts_with("sasl.oauthbearer."))
}

/// Removes the broker or the file from the start of a message, so that equal findings can be listed together.
pub fn without_subject<'a>(message: &'a str, subject: &str) -> &'a str {
    let rest = message.strip_prefix(subject);
    rest.and_then(|rest| rest.strip_prefix(": ").or(rest.strip_prefix(", "))).unwrap_or(message)
}
