//! The connection options that all commands share, and the first contact with the cluster.

use std::path::{Path, PathBuf};
use std::pin::Pin;
use std::sync::Once;
use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use ottla_client::config::Setting;
use ottla_client::{Admin, Client, ClientConfig, Error, Peers};
use ottla_protocol::ApiKey;

use crate::clusters::{self, Cluster};
use crate::exit::{Unreachable, Usage, usage, with_hint};
use crate::print::{self, Remarks};
use crate::table::Format;
use crate::{confirm, hints, terminal_log, waiting};

/// How long to keep trying after the first failure, so that every bootstrap server is tried.
const RETRY_TIMEOUT: Duration = Duration::from_secs(2);
/// How long to wait for a server that neither fails nor responds.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(15);
pub const SERVERS: &str = "bootstrap.servers";
pub const CONTROLLERS: &str = "bootstrap.controllers";

#[derive(clap::Args, Clone)]
pub struct Options {
    /// Bootstrap brokers as host:port, separated by commas, or a name from `ottla cluster list` [default:
    /// $OTTLA_BOOTSTRAP or localhost:9092]
    #[arg(short, long, global = true, value_name = "SERVERS", help_heading = "Connection")]
    #[arg(aliases = ["bootstrap-server", "bootstrap-servers", "broker-list"])]
    pub bootstrap: Option<String>,
    /// Bootstrap controllers as host:port, separated by commas; replaces --bootstrap for quorum, features, configs,
    /// acls, cluster id, cluster health, cluster events, cluster report, scrub status and scrub run --all
    #[arg(long, global = true, value_name = "SERVERS", help_heading = "Connection")]
    pub bootstrap_controller: Option<String>,
    /// The bootstrap brokers to use if neither an option nor a config names any.
    #[arg(skip = std::env::var("OTTLA_BOOTSTRAP").unwrap_or_else(|_| "localhost:9092".into()))]
    pub bootstrap_default: String,
    /// A properties file with Kafka client configs
    #[arg(short = 'c', long, global = true, value_name = "FILE", help_heading = "Connection")]
    #[arg(env = "OTTLA_CLIENT_CONFIG", alias = "command-config")]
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
    /// Log connections, requests and retries on stderr [default: the level in $OTTLA_LOG, or nothing]
    #[arg(short, long, global = true, help_heading = "Connection")]
    pub verbose: bool,
    /// Print no notes on stderr, and do not report what the command is waiting for
    #[arg(short, long, global = true, env = "OTTLA_QUIET", help_heading = "Connection")]
    #[arg(value_parser = clap::builder::FalseyValueParser::new())]
    pub quiet: bool,
}

/// Returns the number of words that an option of [`Options`] takes up with its value, if `word` starts one.
pub fn option_words(word: &str) -> Option<usize> {
    let command = <Options as clap::Args>::augment_args(clap::Command::new("ottla"));
    command.get_arguments().find_map(|option| {
        let has_value = match word.strip_prefix("--") {
            Some(long) => {
                let name = long.split('=').next()?;
                let is_alias = option.get_all_aliases().is_some_and(|aliases| aliases.contains(&name));
                (option.get_long() == Some(name) || is_alias).then_some(long != name)?
            }
            None => !word.strip_prefix('-')?.strip_prefix(option.get_short()?)?.is_empty(),
        };
        Some(1 + usize::from(option.get_action().takes_values() && !has_value))
    })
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
        if self.quiet {
            print::limit(Remarks::Warnings);
        }
        let mut given = Vec::new();
        for setting in &self.settings {
            let (name, value) =
                setting.split_once('=').ok_or_else(|| Usage(format!("-X {setting}: expected NAME=VALUE")))?;
            given.push((name.trim(), value));
        }
        let mut files = Files::read(self.client_config.as_deref())?;
        let has_address = given.iter().any(|(name, _)| is_address(name))
            || files.pairs.iter().any(|(name, _)| is_address(name));
        let addresses = match (&self.bootstrap, &self.bootstrap_controller) {
            (None, None) => [(!has_address).then_some(&self.bootstrap_default), None],
            (servers, controllers) => [servers.as_ref(), controllers.as_ref()],
        };
        if addresses != [None, None] {
            // Either option replaces both configs.
            given.retain(|(name, _)| !is_address(name));
            files.pairs.retain(|(name, _)| !is_address(name));
        }
        let (mut hosts, mut named) = (Vec::new(), None);
        for (name, word) in [SERVERS, CONTROLLERS].into_iter().zip(addresses) {
            let Some(word) = word else { continue };
            match Cluster::read(word)? {
                Some(cluster) => named = Some(files.add_beneath(cluster, name)?),
                None => hosts.push((name, with_port(word, name))),
            }
        }
        given.extend(hosts.iter().map(|(name, addresses)| (*name, addresses.as_str())));
        let mut config = files.load(clients, &given)?;
        for (name, value) in given {
            config.set(name, value)?;
        }
        let at = [config.text(SERVERS), config.text(CONTROLLERS)].concat();
        confirm::set_cluster(named.map_or_else(|| at.clone(), |name| format!("cluster {name} ({at})")));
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
        for (name, value) in own.iter().chain(&defaults) {
            if !config.is_set(name) {
                config.set(name, value)?;
            }
        }
        Ok(config)
    }

    /// Returns an admin client that is connected to the brokers.
    pub async fn admin(&self) -> Result<Admin> {
        self.admin_with(&self.config(&[], &[])?).await
    }

    /// Like [`Self::admin`], with a config that the command's other clients share.
    pub async fn admin_with(&self, config: &ClientConfig) -> Result<Admin> {
        self.start_log(None);
        let admin = Admin::new(config)?;
        waiting::watch(admin.client(), config);
        hints::set_config(config);
        let reached = reach(admin.client(), config).await;
        if reached.is_err() {
            waiting::stop(&reached);
        }
        let word = self.bootstrap.as_ref().unwrap_or(&self.bootstrap_default);
        let is_host = clusters::is_name(word) && config.text(SERVERS) == with_port(word, SERVERS);
        match reached {
            Err(error) if is_host && error.is::<Unreachable>() => Err(with_hint(
                error,
                format!("{word} was taken as a host, because `ottla cluster list` does not list it"),
            )),
            reached => reached.map(|()| admin),
        }
    }

    /// Like [`Self::admin_with`], for a command that reports the state of the cluster itself.
    pub async fn unwatched_admin(&self, config: &ClientConfig) -> Result<Admin> {
        let admin = self.admin_with(config).await;
        waiting::stop(&admin);
        admin
    }

    /// Starts the log on stderr with the filter that the user has requested, or else with `default` if there is one.
    /// Only the first call has an effect.
    pub fn start_log(&self, default: Option<&str>) {
        static LOG: Once = Once::new();
        let variable = std::env::var("OTTLA_LOG").ok().filter(|filter| !filter.is_empty());
        let filter = if self.verbose { Some("debug") } else { variable.as_deref().or(default) };
        LOG.call_once(|| {
            if let Some(Err(error)) =
                filter.map(|filter| terminal_log::start(filter, terminal_log::Format::default()))
            {
                warning!("OTTLA_LOG: {error}");
            }
        });
    }
}

fn is_address(config: &str) -> bool {
    config == SERVERS || config == CONTROLLERS
}

/// The configs of a named cluster, followed by those of `--client-config`, which override them.
#[derive(Default)]
struct Files {
    paths: Vec<String>,
    pairs: Vec<(String, String)>,
}

impl Files {
    fn read(file: Option<&Path>) -> Result<Self> {
        let Some(file) = file else { return Ok(Self::default()) };
        let path = file.display().to_string();
        let pairs = crate::text::read_properties(file).map_err(|error| {
            let error = Usage(format!("cannot read client config {path}: {error}"));
            if path.contains('=') {
                with_hint(error, "-c takes a file; use -X for a client config, or --config for a new topic's")
            } else if path.parse::<u64>().is_ok() {
                with_hint(error, "-c takes a file; use -n for a number of records")
            } else {
                error.into()
            }
        })?;
        Ok(Self { paths: vec![path], pairs })
    }

    /// Adds the configs of a cluster, with the addresses in its config `address`. Returns the cluster's name.
    fn add_beneath(&mut self, cluster: Cluster, address: &str) -> Result<String> {
        let path = cluster.path.display().to_string();
        let Some(addresses) = cluster.get(address) else {
            return usage(format!("cluster {}: {path} does not set {address}", cluster.name));
        };
        self.pairs.push((address.to_owned(), with_port(addresses, address)));
        self.pairs.splice(..0, cluster.configs.into_iter().filter(|(name, _)| !is_address(name)));
        self.paths.insert(0, path);
        Ok(cluster.name)
    }

    /// Builds a config without the configs that are `overridden`, and prints its warnings.
    fn load(mut self, clients: &[&[Setting]], overridden: &[(&str, &str)]) -> Result<ClientConfig> {
        let place = format!("client config {}", self.paths.join(" and "));
        self.pairs.retain(|(name, _)| overridden.iter().all(|(other, _)| other != name));
        let (config, warnings) = ClientConfig::load(self.pairs, clients).with_context(|| place.clone())?;
        for warning in warnings {
            warning!("{place}: {warning}");
        }
        Ok(config)
    }
}

/// Adds Kafka's usual port for this config to the hosts that have none.
pub fn with_port(addresses: &str, config: &str) -> String {
    let port = if config == CONTROLLERS { 9093 } else { 9092 };
    let complete = |address: &str| {
        let host = address.split_once("://").map_or(address, |(_, host)| host);
        // A number alone is more likely a port than a host.
        let is_host = host.ends_with(']') || (clusters::is_name(host) && host.parse::<u32>().is_err());
        if is_host { format!("{address}:{port}") } else { address.to_owned() }
    };
    addresses.split(',').map(|address| complete(address.trim())).collect::<Vec<_>>().join(",")
}

/// Waits for the first metadata response, and fails quickly if no server responds.
pub(crate) async fn reach(client: &Client, config: &ClientConfig) -> Result<()> {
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
    let cause = match &failure {
        Error::Unsupported { key: ApiKey::Metadata, node } => {
            let error = Unreachable(format!("{node} is a controller, not a broker"));
            return Err(with_hint(
                error,
                "use a broker's port, or --bootstrap-controller if the command has it",
            ));
        }
        Error::Disconnected { node, reason } if **node == *servers => reason.to_string(),
        failure => failure.to_string(),
    };
    Err(Unreachable(format!("cannot reach a Kafka {node} at {servers}: {cause}")).into())
}

/// Runs an asynchronous command to completion.
pub fn run<T>(command: impl Future<Output = Result<T>>) -> Result<T> {
    let runtime =
        tokio::runtime::Builder::new_current_thread().enable_all().build().context("start the runtime")?;
    // As a trait object, so that the scheduler is not compiled again for each command.
    let command: Pin<Box<dyn Future<Output = _>>> = Box::pin(command);
    let outcome = runtime.block_on(command);
    waiting::stop(&outcome);
    outcome.map_err(|error| runtime.block_on(hints::with_similar_name(error)))
}

/// Blocks for an optional lookup. It uses a thread of its own, because the caller's may run a runtime.
pub(crate) fn run_aside<T: Send>(lookup: impl AsyncFnOnce() -> Option<T> + Send) -> Option<T> {
    let run = || tokio::runtime::Builder::new_current_thread().enable_all().build().ok()?.block_on(lookup());
    std::thread::scope(|scope| scope.spawn(run).join().ok().flatten())
}
