//! Connects a script to the cluster, from `--bootstrap-server`, `--bootstrap-controller` and `--command-config`.

use ottla_auth::JavaPattern;
use ottla_client::config::{Setting, setting};
use ottla_client::{Admin, ClientConfig, Consumer};

use super::java;
use super::options::{Exit, Options, Outcome};

/// Creates an admin client for the brokers or controllers that the options name. It connects on the first request.
pub fn open(options: &Options) -> Outcome<Admin> {
    match options.value("bootstrap-controller")? {
        Some(controllers) => at_controllers(controllers, file(options)?),
        None => at_brokers(options.value("bootstrap-server")?, file(options)?),
    }
}

/// Creates an admin client for the controllers if they are given, and otherwise for the brokers.
pub fn at(
    brokers: Option<&str>,
    controllers: Option<&str>,
    settings: Vec<(String, String)>,
) -> Outcome<Admin> {
    match controllers {
        Some(controllers) => at_controllers(controllers, settings),
        None => at_brokers(brokers, settings),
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
    optional_file(options.value("command-config")?)
}

/// Reads a properties file if there is one.
pub fn optional_file(path: Option<&str>) -> Outcome<Vec<(String, String)>> {
    path.map_or(Ok(Vec::new()), properties_of)
}

/// Reads the text file that a required option names.
pub fn text_of(options: &Options, name: &str) -> Outcome<String> {
    let path = options.value(name)?.unwrap_or_default();
    crate::text::read(path).map_err(|error| Exit::Failed(format!("Unable to read file {path}: {error}")))
}

/// Prints the notice that several tools give about the old name of an option.
pub fn print_deprecation(old: &str, new: &str) {
    println!(
        "Option --{old} has been deprecated and will be removed in a future version. Use --{new} instead."
    );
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

/// Subscribes to `--topic`, or else to the topics that the Java regular expression of `--include` matches.
pub fn subscribe(consumer: &mut Consumer, options: &Options) -> Outcome {
    let subscribed = match options.value("topic")? {
        Some(topic) => consumer.subscribe([topic]),
        None => {
            let pattern = JavaPattern::new(options.value("include")?.unwrap_or_default())
                .map_err(|error| Exit::Failed(format!("--include: {error}")))?;
            consumer.subscribe_matching(move |topic| {
                let matches = pattern.matches(topic);
                matches
                    .inspect_err(|error| eprintln!("WARN Skipping topic {topic}: {error}"))
                    .unwrap_or(false)
            })
        }
    };
    subscribed.map_err(|error| Exit::Failed(java::message(&error)))
}
