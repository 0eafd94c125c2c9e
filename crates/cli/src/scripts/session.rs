//! Connects a script to the cluster, from `--bootstrap-server`, `--bootstrap-controller` and `--command-config`.

use ottla_client::config::{COMMON, Setting};
use ottla_client::model::properties;
use ottla_client::{Admin, ClientConfig};

use super::options::{Exit, Options, Outcome};

/// Creates an admin client for the brokers or controllers that the options name. It connects on the first request.
pub fn open(options: &Options) -> Outcome<Admin> {
    match options.value("bootstrap-controller")? {
        Some(controllers) => at_controllers(controllers, file(options)?),
        None => at_brokers(options.value("bootstrap-server")?, file(options)?),
    }
}

/// Creates an admin client for these brokers.
pub fn at_brokers(bootstrap: Option<&str>, settings: Vec<(String, String)>) -> Outcome<Admin> {
    Admin::new(&config(bootstrap, settings, &[])?).map_err(|error| Exit::Failed(error.to_string()))
}

/// Creates an admin client for these controllers.
pub fn at_controllers(controllers: &str, settings: Vec<(String, String)>) -> Outcome<Admin> {
    let failed = |error: &dyn std::fmt::Display| Exit::Failed(error.to_string());
    let settings = settings.into_iter().filter(|(name, _)| name != "bootstrap.servers").collect();
    let mut config = config(None, settings, &[])?;
    config.set("bootstrap.controllers", controllers).map_err(|error| failed(&error))?;
    Admin::new(&config).map_err(|error| failed(&error))
}

/// Reads the file of `--command-config`.
pub fn file(options: &Options) -> Outcome<Vec<(String, String)>> {
    let Some(path) = options.value("command-config")? else { return Ok(Vec::new()) };
    properties_of(path)
}

/// Reads a properties file.
pub fn properties_of(path: &str) -> Outcome<Vec<(String, String)>> {
    match std::fs::read(path).map(properties::decode) {
        Ok(text) => match properties::parse(&text) {
            Ok(pairs) => Ok(pairs.into_iter().map(|pair| (pair.name, pair.value)).collect()),
            Err(error) => Err(Exit::Failed(format!("{path}: {error}"))),
        },
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => Err(Exit::Failed(path.to_owned())),
        Err(error) => Err(Exit::Failed(format!("cannot read {path}: {error}"))),
    }
}

/// Builds a client config from the common configs and `own`. Other configs, such as another client's or a broker's, are
/// ignored as in the Java clients. An unsupported security protocol is rejected.
pub fn config(
    bootstrap: Option<&str>,
    pairs: Vec<(String, String)>,
    own: &[Setting],
) -> Outcome<ClientConfig> {
    let mut config = ClientConfig::default();
    let is_known = |name: &str| COMMON.iter().chain(own).any(|setting| setting.name == name);
    // This client pushes no metrics, whatever the file says.
    let known = pairs.iter().filter(|(name, _)| is_known(name) && name != "enable.metrics.push");
    let bootstrap = bootstrap.map(|servers| ("bootstrap.servers".to_owned(), servers.to_owned()));
    for (name, value) in known.chain(bootstrap.as_ref()) {
        config.set(name, value).map_err(|error| Exit::Failed(error.to_string()))?;
    }
    Ok(config)
}
