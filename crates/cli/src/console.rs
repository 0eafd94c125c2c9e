//! `ottla console`: serves the web console for any Kafka cluster, until a signal stops it.

mod local_registry;
pub mod node;

use std::time::Duration;

use anyhow::{Context, Result};
use ottla_client::ClientConfig;
use ottla_commands::connect::{self, Options};
use ottla_commands::exit::usage;
use ottla_commands::interrupt::Interrupt;
use ottla_commands::registry_option::{Found, RegistryOption};
use ottla_console::{ConsoleConfig, Identity, MECHANISMS, Mode};
use ottla_http::{Handler, HttpAddress, HttpListener};
use ottla_registry_client::{RegistryClient, has_credentials, inherits_login};
use tracing::warn;

use crate::http_service::{Certificate, has_private_key, warn_of_host_acls};

/// How long a page waits for a response of the schema registry.
const REGISTRY_TIMEOUT: Duration = Duration::from_secs(10);

#[derive(clap::Args)]
pub struct Args {
    /// The address to serve on; port 0 picks a free port
    #[arg(long, default_value = "127.0.0.1:9405", value_name = "HOST:PORT")]
    listen: HttpAddress,
    /// A host name under which browsers reach the console, besides localhost and IP addresses; may be repeated
    #[arg(long = "host", value_name = "NAME")]
    hosts: Vec<String>,
    /// A name for the cluster, which every page shows
    #[arg(long, value_name = "NAME")]
    cluster_name: Option<String>,
    /// Show records, but reject all changes [default: without a login, other machines get neither records nor changes]
    #[arg(long, conflicts_with = "read_write")]
    read_only: bool,
    /// Show records and allow changes even if there is no login and other machines can reach the console
    #[arg(long)]
    read_write: bool,
    /// Let every visitor act with the credentials of the client config, instead of logging in
    #[arg(long)]
    no_login: bool,
    #[command(flatten)]
    certificate: Certificate,
    #[command(flatten)]
    connection: Options,
    #[command(flatten)]
    registry: RegistryOption,
}

pub fn run(args: &Args) -> Result<()> {
    args.connection.start_log(Some("info"));
    let client = args.connection.config(&[], &[("client.id", "ottla-console")])?;
    let (identity, tls) = (args.identity(&client)?, args.certificate.load(&args.listen)?);
    let mut interrupt = Interrupt::listen().context("install signal handlers")?;
    connect::run(async {
        let is_https = tls.is_some();
        let listener = HttpListener::bind(&args.listen.host, args.listen.port, tls).await?;
        let mode = match (args.read_only, args.read_write) {
            (true, _) => Mode::ReadOnly,
            (_, true) => Mode::ReadWrite,
            _ => Mode::Auto,
        };
        let hosts = args.hosts.iter().cloned().chain(host_name(&args.listen.host)).collect();
        let config = ConsoleConfig {
            identity,
            mode,
            is_https,
            cluster_name: args.cluster_name.clone(),
            hosts,
            ..ConsoleConfig::new(client, listener.address().ip())
        };
        if config.identity == Identity::Shared {
            if !args.no_login && !config.is_local() && has_private_key(&config.client) {
                return usage(
                    "visitors from other machines would act with the certificate of the client config; \
                     add --no-login to allow that",
                );
            }
            args.connection.unwatched_admin(&config.client).await?;
        }
        let registry = args.registry(&config).unwrap_or_else(|error| {
            warn!("the console does not use the schema registry: {error}");
            None
        });
        let config = ConsoleConfig { registry, ..config };
        warn_of_exposure(&config);
        println!("{}", listener.url());
        let client = config.client.clone();
        tokio::select! {
            () = warn_of_host_acls(&client) => {}
            () = listener.serve(Handler::of_service(ottla_console::router(config))) => {}
            () = interrupt.received() => {}
        }
        Ok(())
    })
}

impl Args {
    /// Returns the registry of the client config. All visitors read it with that config's credentials.
    ///
    /// Only a local console without logins falls back to the default registry, which other machines cannot reach.
    fn registry(&self, console: &ConsoleConfig) -> Result<Option<RegistryClient>> {
        let mut config = self.registry.apply(&console.client)?;
        let is_open = console.identity == Identity::Shared && !console.is_local();
        let lends_login = console.identity != Identity::Shared && inherits_login(&config);
        if !self.no_login && (lends_login || (is_open && has_credentials(&config))) {
            return usage(
                "visitors would read it with the credentials of the client config; add --no-login to allow that",
            );
        }
        if !config.is_set("request.timeout.ms") {
            config.set("request.timeout.ms", REGISTRY_TIMEOUT.as_millis())?;
        }
        if console.identity != Identity::Shared || !console.is_local() {
            return Ok(RegistryClient::from_config(&config)?);
        }
        Ok(match self.registry.find(&config)? {
            Found::Registry(client) => Some(client),
            Found::Missing(_) => None,
        })
    }

    fn identity(&self, client: &ClientConfig) -> Result<Identity> {
        if self.no_login || !client.security_protocol().is_sasl() {
            return Ok(Identity::Shared);
        }
        let named = ["sasl.mechanism", "sasl.mechanisms"].into_iter().find(|name| client.is_set(name));
        let Some(wanted) = named.map(|name| client.text(name)) else {
            return Ok(Identity::Login(MECHANISMS.into()));
        };
        match MECHANISMS.into_iter().find(|name| *name == wanted) {
            Some(mechanism) => Ok(Identity::Login(vec![mechanism])),
            None => usage(format!(
                "the login page does not support sasl.mechanism={wanted}; choose one of {}, or add --no-login",
                MECHANISMS.join(", ")
            )),
        }
    }
}

/// Returns a host that the console must be told to accept: any name but `localhost`.
fn host_name(host: &str) -> Option<String> {
    (!host.is_empty() && host != "localhost" && host.parse::<std::net::IpAddr>().is_err())
        .then(|| host.to_owned())
}

/// Logs what other machines can do with a console.
fn warn_of_exposure(config: &ConsoleConfig) {
    match config.identity {
        _ if config.is_local() => {}
        Identity::Login(_) if config.is_https => {}
        Identity::Login(_) => {
            warn!("the console receives passwords without HTTPS, unless a proxy provides it")
        }
        Identity::Shared if config.hides_records() => warn!(
            "the console has no login, so it is read-only and hides records; to show them to anyone who can reach it, \
             set http.console.mode=read-only, or pass --read-only to `ottla console`"
        ),
        Identity::Shared if config.is_read_only() => {
            warn!("the console has no login and is read-only: anyone who can reach it can read records");
        }
        Identity::Shared => warn!("the console has no login: anyone who can reach it can change the cluster"),
    }
}
