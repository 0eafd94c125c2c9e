//! `ottla registry`: serves the schema registry, and optionally the HTTP proxy, for any Kafka cluster.

pub mod node;
pub mod validation;

use std::future::pending;

use anyhow::{Context, Result};
use ottla_admin::login::{CallerAddresses, Identity, MECHANISMS};
use ottla_commands::connect::{self, Options};
use ottla_commands::exit::usage;
use ottla_commands::interrupt::Interrupt;
use ottla_http::{HttpAddress, HttpListener, Limits};
use ottla_registry::{AccessConfig, LocalRights, Registry, SchemaTopic, TopicConfig};
use ottla_schemas::store::Level;
use tracing::{info, warn};

use crate::http_service::{Certificate, has_private_key, warn_of_host_acls};

#[derive(clap::Args)]
pub struct Args {
    /// The address to serve on; port 0 picks a free port
    #[arg(long, default_value = "127.0.0.1:8081", value_name = "HOST:PORT")]
    listen: HttpAddress,
    /// The topic that stores the schemas. It is created at the first write
    #[arg(long, default_value = "_schemas", value_name = "NAME")]
    topic: String,
    /// The compatibility level until one is set through the API
    #[arg(long, default_value = "BACKWARD", value_name = "LEVEL", value_parser = Level::parse)]
    compatibility_level: Level,
    /// The size of the largest schema that can be registered
    #[arg(long, default_value_t = 1 << 20, value_name = "BYTES", value_parser = clap::value_parser!(u32).range(1..=1 << 24))]
    max_schema_bytes: u32,
    /// Do not require Kafka logins, and allow all changes from this machine
    #[arg(long)]
    no_login: bool,
    /// Without a login, allow all changes, also from other machines
    #[arg(long)]
    anonymous_writes: bool,
    /// Also serve HTTP produce and fetch, on this address
    #[arg(long, value_name = "HOST:PORT")]
    proxy: Option<HttpAddress>,
    /// Serve the proxy to other machines even if there is no login. They act with the client config
    #[arg(long, requires = "proxy")]
    anonymous_proxy: bool,
    #[command(flatten)]
    certificate: Certificate,
    #[command(flatten)]
    connection: Options,
}

pub fn run(args: &Args) -> Result<()> {
    args.connection.start_log(Some("info"));
    let (client, schema_bytes_max) = (args.connection.config(&[], &[])?, args.max_schema_bytes as usize);
    let has_sasl = client.security_protocol().is_sasl();
    let identity =
        if has_sasl && !args.no_login { Identity::Login(MECHANISMS.into()) } else { Identity::Shared };
    let lends_credentials = identity == Identity::Shared && (has_sasl || has_private_key(&client));
    if args.proxy.is_some() && lends_credentials && !args.anonymous_proxy {
        return usage(
            "the proxy's callers would act with the credentials of the client config; add --anonymous-proxy to allow that",
        );
    }
    let local_rights = match (args.no_login, lends_credentials) {
        (true, _) => LocalRights::All,
        (false, true) => LocalRights::None,
        (false, false) => LocalRights::OfAnonymous,
    };
    let (name, level) = (args.topic.clone(), args.compatibility_level);
    let topic =
        TopicConfig { client: client.clone(), name, level, schema_bytes_max, replication_factor: None };
    let topic = SchemaTopic::new(topic);
    let mut interrupt = Interrupt::listen().context("install signal handlers")?;
    connect::run(async {
        let bind = async |address: &HttpAddress, text_bytes, allows_anonymous| {
            let (tls, limits) = (args.certificate.load(address)?, Limits::for_programs(text_bytes));
            let listener = HttpListener::bind_with(&address.host, address.port, tls, limits).await?;
            let (client, identity, address) = (client.clone(), identity.clone(), listener.address().ip());
            let addresses = CallerAddresses::default();
            anyhow::Ok((
                listener,
                AccessConfig {
                    client,
                    identity,
                    routes: Default::default(),
                    address,
                    allows_anonymous,
                    local_rights,
                    addresses,
                },
            ))
        };
        let (listener, access) = bind(&args.listen, schema_bytes_max, args.anonymous_writes).await?;
        let proxy = match &args.proxy {
            Some(address) => Some(bind(address, 0, args.anonymous_proxy).await?),
            None => None,
        };
        args.connection.unwatched_admin(&client).await?;
        announce(Service::Registry, &listener.url(), &access);
        println!("{}", listener.url());
        let serve_proxy = async {
            let Some((listener, access)) = proxy else { return pending().await };
            announce(Service::Proxy, &listener.url(), &access);
            listener.serve(ottla_registry::proxy(access)).await;
        };
        // The reader logs a failure, and each request tries again.
        let load = async {
            let _ = topic.catch_up().await;
            pending::<()>().await;
        };
        tokio::select! {
            () = listener.serve(Registry::new(topic.clone(), access).handler()) => {}
            () = topic.clone().run() => {}
            () = load => {}
            () = serve_proxy => {}
            () = warn_of_host_acls(&client) => {}
            () = interrupt.received() => {}
        }
        Ok(())
    })
}

#[derive(Clone, Copy)]
enum Service {
    Registry,
    Proxy,
}

/// Logs where a service is, and what other machines can do with it.
fn announce(service: Service, url: &str, access: &AccessConfig) {
    let (name, restriction, risk) = match service {
        Service::Registry => ("schema registry", "is read-only", "change and delete schemas"),
        Service::Proxy => ("HTTP proxy", "rejects every request", "read and write records"),
    };
    info!("the {name} is at {url}");
    match access.identity {
        _ if access.is_local() => {}
        Identity::Login(_) if url.starts_with("https:") => {}
        Identity::Login(_) => {
            warn!("the {name} receives passwords without HTTPS, unless a proxy provides it")
        }
        Identity::Shared if access.allows_anonymous => {
            warn!("the {name} has no login: anyone who can reach it can {risk}")
        }
        Identity::Shared => warn!("the {name} has no login and is not on loopback, so it {restriction}"),
    }
}
