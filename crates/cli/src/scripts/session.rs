//! Connects a script to the cluster, from `--bootstrap-server`, `--bootstrap-controller` and `--command-config`.

use ottla_client::config::{Setting, setting};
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
    let settings = settings.into_iter().filter(|(name, _)| !name.starts_with("bootstrap.")).collect();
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
    crate::text::read_properties(path).map_err(|error| match error.kind() {
        std::io::ErrorKind::NotFound => Exit::Failed(path.to_owned()),
        _ => Exit::Failed(format!("cannot read {path}: {error}")),
    })
}

/// Builds a client config from the common configs and `own`. Other configs, such as another client's or a broker's, are
/// ignored without a warning, as in the Java tools.
pub fn config(
    bootstrap: Option<&str>,
    pairs: Vec<(String, String)>,
    own: &[Setting],
) -> Outcome<ClientConfig> {
    let is_known = |name: &str| name.starts_with("config.providers") || setting(name).is_some();
    let bootstrap = bootstrap.map(|servers| ("bootstrap.servers".to_owned(), servers.to_owned()));
    let known = pairs.into_iter().filter(|(name, _)| is_known(name)).chain(bootstrap);
    let (config, warnings) =
        ClientConfig::load(known, &[own]).map_err(|error| Exit::Failed(error.to_string()))?;
    for warning in warnings {
        eprintln!("WARN {warning}");
    }
    Ok(config)
}
