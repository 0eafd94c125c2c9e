//! Reads a node's properties from a file or the built-in defaults, applies the overrides, and validates the result.

use std::path::Path;

use ottla_model::text::decode_as_java;

use super::error::ServerConfigError;
use super::node::ServerConfig;
use super::properties::{self, BUILT_IN, Properties};
use super::providers::{self, Reference, Unresolved};
use super::{directories, encoding, fragments, rules, security, spelling, support};

/// The properties used when no file is given: one node with both roles, listening on loopback only.
pub const DEFAULT_PROPERTIES: &str = "\
node.id=1
process.roles=broker,controller
listeners=PLAINTEXT://127.0.0.1:9092,CONTROLLER://127.0.0.1:9093
controller.listener.names=CONTROLLER
controller.quorum.bootstrap.servers=127.0.0.1:9093
log.dirs=./ottla-data
offsets.topic.replication.factor=1
transaction.state.log.replication.factor=1
transaction.state.log.min.isr=1
share.coordinator.state.topic.replication.factor=1
share.coordinator.state.topic.min.isr=1
group.initial.rebalance.delay.ms=0
";

/// Reads the file (or the built-in properties) and applies the `--override name=value` arguments on top.
///
/// Returns the warnings for the caller to log.
pub fn load(
    file: Option<&Path>,
    overrides: &[String],
) -> Result<(ServerConfig, Vec<String>), ServerConfigError> {
    let properties = match file {
        None => Properties::parse(BUILT_IN, DEFAULT_PROPERTIES)?,
        Some(path) => parse_file(path)?,
    };
    load_parsed(properties, overrides)
}

/// Like [`load`], for a file that has been [parsed](parse_file).
pub fn load_parsed(
    mut properties: Properties,
    overrides: &[String],
) -> Result<(ServerConfig, Vec<String>), ServerConfigError> {
    let mut warnings = Vec::new();
    fragments::remove(&mut properties, &mut warnings);
    apply_overrides(&mut properties, overrides)?;
    complete(properties, warnings)
}

pub(super) fn apply_overrides(
    properties: &mut Properties,
    overrides: &[String],
) -> Result<(), ServerConfigError> {
    for argument in overrides {
        let Some((name, value)) = argument.split_once('=') else {
            let shown = if properties::names_secret(argument) { "[hidden]" } else { argument };
            return Err(ServerConfigError::one(format!("--override {shown}: expected name=value")));
        };
        properties.set("--override", name.trim(), value.trim());
    }
    Ok(())
}

/// Corrects names and paths, resolves the references to config providers, and validates the result.
pub(super) fn complete(
    mut properties: Properties,
    mut warnings: Vec<String>,
) -> Result<(ServerConfig, Vec<String>), ServerConfigError> {
    // The right names depend on the listeners, which may come from a provider. Whether a reference must resolve depends
    // on the right name.
    let mut preview = properties.clone();
    providers::resolve(&mut preview, &mut Vec::new());
    let preview = ServerConfig::typed(&preview, &mut Vec::new());
    ServerConfigError::check(spelling::correct(&preview, &mut properties, &mut warnings))?;
    let Unresolved { problems, if_secured } = providers::resolve(&mut properties, &mut warnings);
    if !problems.is_empty() {
        return Err(ServerConfigError { problems });
    }
    if !if_secured.is_empty() && security::may_be_secured(&properties) {
        return Err(ServerConfigError { problems: if_secured.iter().map(Reference::problem).collect() });
    }
    warnings.extend(if_secured.iter().map(Reference::warning));
    encoding::keep_utf8_directories(&mut properties, &mut warnings);
    ServerConfigError::check(directories::correct(&mut properties, &mut warnings))?;
    match ServerConfig::from_properties(&properties) {
        Ok((config, ignored)) => Ok((config, [warnings, ignored].concat())),
        // A reference that was not replaced, or a misread character, may be the cause of the errors.
        Err(mut error) => {
            error.problems.extend(warnings.iter().map(|warning| format!("note: {warning}")));
            Err(error)
        }
    }
}

/// Reads a node's file for a tool that needs only some of its configs. Validates nothing and uses no providers.
pub fn read_unchecked(file: &Path) -> Result<Properties, ServerConfigError> {
    parse_file(file).map(unchecked)
}

/// Like [`read_unchecked`], for a file that has been [parsed](parse_file).
pub fn unchecked(mut properties: Properties) -> Properties {
    fragments::remove(&mut properties, &mut Vec::new());
    encoding::keep_utf8_directories(&mut properties, &mut Vec::new());
    directories::correct(&mut properties, &mut Vec::new());
    properties
}

/// Reads the properties of a file as they are written.
pub fn parse_file(path: &Path) -> Result<Properties, ServerConfigError> {
    let name = path.display().to_string();
    let bytes = std::fs::read(path)
        .map_err(|error| ServerConfigError::one(format!("cannot read {name}: {error}")))?;
    Properties::parse(&name, &decode_as_java(&bytes))
}

impl ServerConfig {
    /// Validates the properties and converts them to types. The warnings name ignored configs.
    pub fn from_properties(properties: &Properties) -> Result<(Self, Vec<String>), ServerConfigError> {
        match Review::of(properties) {
            Review { config: Some(config), problems, warnings } if problems.is_empty() => {
                Ok((config, warnings))
            }
            Review { problems, .. } => Err(ServerConfigError { problems }),
        }
    }
}

/// The verdicts of all rules on a node's properties.
pub struct Review {
    /// `None` if a value is invalid or missing. The other rules are then not applied.
    pub config: Option<ServerConfig>,
    /// The reasons why the node cannot start.
    pub problems: Vec<String>,
    /// The configs that it ignores.
    pub warnings: Vec<String>,
}

impl Review {
    /// Applies the rules, without config providers.
    pub fn of(properties: &Properties) -> Self {
        let mut problems = support::wrong_values(properties);
        if !problems.is_empty() {
            return Self { config: None, problems, warnings: Vec::new() };
        }
        let config = ServerConfig::typed(properties, &mut problems);
        rules::check(&config, properties, &mut problems);
        support::reject_unsupported(properties, &mut problems);
        Self { warnings: support::warnings(&config, properties), config: Some(config), problems }
    }
}
