//! The connection options that all commands share, and the first contact with the cluster.

use std::path::PathBuf;
use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use ottla_client::config::Setting;
use ottla_client::{Admin, Client, ClientConfig, Peers};

use crate::exit::{Unreachable, Usage, usage};
use crate::table::Format;

/// How long to keep trying after the first failure, so that every bootstrap server is tried.
const RETRY_TIMEOUT: Duration = Duration::from_secs(2);
/// How long to wait for a server that neither fails nor responds.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(15);

#[derive(clap::Args, Clone)]
pub struct Options {
    /// Bootstrap brokers as host:port, separated by commas [default: $OTTLA_BOOTSTRAP or localhost:9092]
    #[arg(short, long, global = true, value_name = "SERVERS", help_heading = "Connection")]
    pub bootstrap: Option<String>,
    /// Bootstrap controllers as host:port, separated by commas; replaces --bootstrap for quorum, features, configs,
    /// acls, cluster id and cluster health
    #[arg(long, global = true, value_name = "SERVERS", help_heading = "Connection")]
    pub bootstrap_controller: Option<String>,
    /// The bootstrap brokers to use if neither an option nor a config names any.
    #[arg(skip = std::env::var("OTTLA_BOOTSTRAP").unwrap_or_else(|_| "localhost:9092".into()))]
    pub bootstrap_default: String,
    /// A properties file with Kafka client configs
    #[arg(short = 'c', long, global = true, value_name = "FILE", help_heading = "Connection")]
    #[arg(env = "OTTLA_CLIENT_CONFIG")]
    pub client_config: Option<PathBuf>,
    /// A Kafka client config; may be repeated, and overrides the file
    #[arg(
        short = 'X',
        long = "setting",
        global = true,
        value_name = "NAME=VALUE",
        help_heading = "Connection"
    )]
    pub settings: Vec<String>,
    /// The output format
    #[arg(long, global = true, value_enum, default_value_t = Format::Table, value_name = "FORMAT", help_heading = "Connection")]
    pub output: Format,
}

/// The arguments of a command with subcommands.
#[derive(clap::Args)]
pub struct Actions<A: clap::Subcommand> {
    #[command(flatten)]
    pub connection: Options,
    #[command(subcommand)]
    pub action: A,
}

impl<A: clap::Subcommand> Actions<A> {
    /// Runs an action with an admin client that is connected to the brokers.
    pub fn run(self, command: impl AsyncFnOnce(Admin, A, Format) -> Result<()>) -> Result<()> {
        let Self { connection, action } = self;
        run(async move { command(connection.admin().await?, action, connection.output).await })
    }

    /// Like [`Self::run`], for a command that controllers can serve too.
    pub fn run_anywhere(self, command: impl AsyncFnOnce(Admin, A, Format) -> Result<()>) -> Result<()> {
        let Self { connection, action } = self;
        let config = connection.config_anywhere(&[], &[])?;
        run(async move { command(connection.admin_with(&config).await?, action, connection.output).await })
    }
}

impl Options {
    /// Returns the config for a client of brokers. `clients` holds the config tables of the command's producer and
    /// consumer, if it has any. `own` holds the command's defaults, which the user can override.
    pub fn config(&self, clients: &[&[Setting]], own: &[(&str, &str)]) -> Result<ClientConfig> {
        let config = self.config_anywhere(clients, own)?;
        if !config.text("bootstrap.controllers").is_empty() {
            return Err(Usage("this command needs brokers, not controllers: use --bootstrap".into()).into());
        }
        Ok(config)
    }

    /// Returns the config like [`Self::config`], for a command that has a producer and the option `--transactional-id`.
    ///
    /// An id that only the config file sets is rejected, because using it would fence the file's application.
    pub fn producer_config(
        &self,
        clients: &[&[Setting]],
        own: &[(&str, &str)],
        transactional_id: Option<&str>,
    ) -> Result<ClientConfig> {
        const NAME: &str = "transactional.id";
        let mut config = self.config(clients, own)?;
        let is_given =
            |setting: &String| setting.split_once('=').is_some_and(|(name, _)| name.trim() == NAME);
        if let Some(id) = transactional_id {
            config.set(NAME, id)?;
        } else if config.is_set(NAME) && !self.settings.iter().any(is_given) {
            return usage(format!(
                "the client config sets {NAME}={}, and using that id fences any running producer that has it; \
                 choose an id with --transactional-id",
                config.text(NAME)
            ));
        }
        Ok(config)
    }

    /// Returns the config for a client of brokers or controllers.
    pub fn config_anywhere(&self, clients: &[&[Setting]], own: &[(&str, &str)]) -> Result<ClientConfig> {
        let mut given = Vec::new();
        for setting in &self.settings {
            let (name, value) =
                setting.split_once('=').ok_or_else(|| Usage(format!("-X {setting}: expected NAME=VALUE")))?;
            given.push((name.trim(), value));
        }
        if self.bootstrap.is_some() || self.bootstrap_controller.is_some() {
            // Either option replaces both configs.
            given.push(("bootstrap.servers", self.bootstrap.as_deref().unwrap_or_default()));
            given.push(("bootstrap.controllers", self.bootstrap_controller.as_deref().unwrap_or_default()));
        }
        let mut config = self.config_of_file(clients, &given)?;
        for (name, value) in given {
            config.set(name, value)?;
        }
        if !config.is_set("bootstrap.controllers") && !config.is_set("bootstrap.servers") {
            config.set("bootstrap.servers", &self.bootstrap_default)?;
        }
        if let Ok(password) = std::env::var("OTTLA_SASL_PASSWORD")
            && config.is_set("sasl.username")
            && !config.is_set("sasl.password")
        {
            config.set("sasl.password", password)?;
        }
        let defaults = [
            ("client.id", "ottla"),
            // Report a port that accepts connections but never responds sooner than Kafka's clients do.
            ("socket.connection.setup.timeout.ms", "5000"),
        ];
        let own = defaults.iter().chain(own);
        for (name, value) in own {
            if !config.is_set(name) {
                config.set(name, value)?;
            }
        }
        Ok(config)
    }

    /// Reads the config file, if there is one, without the configs that are `overridden`. Prints its warnings.
    fn config_of_file(&self, clients: &[&[Setting]], overridden: &[(&str, &str)]) -> Result<ClientConfig> {
        let Some(file) = &self.client_config else { return Ok(ClientConfig::default()) };
        let place = format!("client config {}", file.display());
        let mut pairs = crate::text::read_properties(file)
            .map_err(|error| Usage(format!("cannot read {place}: {error}")))?;
        pairs.retain(|(name, _)| overridden.iter().all(|(other, _)| other != name));
        let (config, warnings) = ClientConfig::load(pairs, clients).with_context(|| place.clone())?;
        for warning in warnings {
            eprintln!("warning: {place}: {warning}");
        }
        Ok(config)
    }

    /// Returns an admin client that is connected to the brokers.
    pub async fn admin(&self) -> Result<Admin> {
        self.admin_with(&self.config(&[], &[])?).await
    }

    /// Like [`Self::admin`], with a config that the command's other clients share.
    pub async fn admin_with(&self, config: &ClientConfig) -> Result<Admin> {
        let admin = Admin::new(config)?;
        reach(admin.client(), config).await?;
        Ok(admin)
    }
}

/// Waits for the first metadata response, and fails quickly if no server responds.
async fn reach(client: &Client, config: &ClientConfig) -> Result<()> {
    let mut failing_since = None;
    let limit = CONNECT_TIMEOUT.min(config.millis("default.api.timeout.ms"));
    let mut ticks = tokio::time::interval(Duration::from_millis(50));
    let response = client.updated_metadata_within(limit);
    let mut response = std::pin::pin!(response);
    let failure = loop {
        tokio::select! {
            biased;
            result = &mut response => match result {
                Ok(_) => return Ok(()),
                Err(error) if error.is_authentication() => break error,
                Err(error) => break client.metadata_failure().unwrap_or(error),
            },
            _ = ticks.tick() => match client.metadata_failure() {
                Some(failure)
                    if failing_since.get_or_insert_with(Instant::now).elapsed() >= RETRY_TIMEOUT.min(limit) =>
                {
                    break failure;
                }
                _ => {}
            },
        }
    };
    if failure.is_authentication() {
        return Err(failure.into());
    }
    let (node, servers) = match client.peers() {
        Peers::Brokers => ("broker", config.text("bootstrap.servers")),
        Peers::Controllers => ("controller", config.text("bootstrap.controllers")),
    };
    Err(Unreachable(format!("cannot reach a Kafka {node} at {servers}: {failure}")).into())
}

/// Runs an asynchronous command to completion.
pub fn run<T>(command: impl Future<Output = Result<T>>) -> Result<T> {
    let runtime =
        tokio::runtime::Builder::new_current_thread().enable_all().build().context("start the runtime")?;
    runtime.block_on(command)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn options(bootstrap: Option<&str>, settings: &[&str]) -> Options {
        Options {
            bootstrap: bootstrap.map(str::to_owned),
            bootstrap_controller: None,
            bootstrap_default: "d:1".into(),
            client_config: None,
            settings: settings.iter().map(|setting| setting.to_string()).collect(),
            output: Format::Table,
        }
    }

    #[test]
    fn options_override_configs_and_configs_override_defaults() {
        let config = options(None, &[]).config(&[], &[("acks", "1")]).unwrap();
        assert_eq!((config.text("bootstrap.servers"), config.text("acks")), ("d:1", "1"));
        let config =
            options(Some("a:1"), &["bootstrap.servers=b:1", "acks=0"]).config(&[], &[("acks", "1")]).unwrap();
        assert_eq!((config.text("bootstrap.servers"), config.text("acks")), ("a:1", "0"));
        assert_eq!(
            options(None, &["bootstrap.servers=b:1"]).config(&[], &[]).unwrap().text("bootstrap.servers"),
            "b:1"
        );
    }

    #[test]
    fn config_file_may_contain_java_only_and_overridden_configs() {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, "acks=1\nkey.serializer=org.apache.StringSerializer\nlinger.ms=soon\n")
            .unwrap();
        let config = |settings: &[&str]| {
            let options = Options { client_config: Some(file.path().to_owned()), ..options(None, settings) };
            options.config(&[ottla_client::config::PRODUCER], &[])
        };
        assert_eq!(config(&["linger.ms=1"]).unwrap().text("acks"), "1");
        assert_eq!(crate::exit::code(&config(&[]).unwrap_err()), 2);
    }

    #[test]
    fn controllers_are_rejected_by_commands_that_need_brokers() {
        let options =
            Options { bootstrap_controller: Some("c:1".into()), ..options(None, &["bootstrap.servers=b:1"]) };
        let config = options.config_anywhere(&[], &[]).unwrap();
        assert_eq!((config.text("bootstrap.controllers"), config.text("bootstrap.servers")), ("c:1", ""));
        assert_eq!(crate::exit::code(&options.config(&[], &[]).unwrap_err()), 2);
    }

    #[test]
    fn invalid_configs_are_usage_errors() {
        for setting in ["acks", "acks=2", "akcs=1"] {
            let error = options(None, &[setting]).config(&[], &[]).unwrap_err();
            assert_eq!(crate::exit::code(&error), 2, "{error}");
        }
    }
}
