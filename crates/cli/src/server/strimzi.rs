//! The scripts with which Strimzi's Cluster Operator starts and probes a node: `kafka_run.sh`, `kafka_liveness.sh` and
//! `kafka_readiness.sh`.

mod agent;
mod layout;
pub mod log_level;
mod volumes;

use std::future::pending;
use std::path::PathBuf;

use anyhow::{Context, Result};
use clap::Parser;
use ottla_commands::exit;
use ottla_commands::scripts::options::{Exit, Outcome, parsed};
use ottla_commands::terminal_log;
use ottla_server::config::{self, FirstElection, HttpConfig, ServerConfig};
use ottla_server::environment::Environment;
use ottla_server::node;
use tracing::warn;

use self::agent::Agent;
use self::layout::Layout;

/// The address that Prometheus scrapes.
const METRICS_ADDRESS: &str = "http://:9404";
/// The config with that address for Strimzi's metrics reporter. Only this script knows it.
const LISTENER: &str = "prometheus.metrics.reporter.listener";

/// Format and start a node in a pod of Strimzi, from the files in $KAFKA_HOME/custom-config.
#[derive(Parser)]
struct RunArgs {
    /// The directory that contains custom-config
    #[arg(long, env = "KAFKA_HOME", default_value = "/opt/kafka", value_name = "DIRECTORY")]
    home: PathBuf,
    #[command(flatten)]
    probes: ProbeArgs,
    /// The port of /v1/broker-state, which needs a client certificate
    #[arg(long, default_value_t = 8443, value_name = "PORT")]
    state_port: u16,
    /// The log level [default: the root level in log4j2.properties]
    #[arg(long, env = "OTTLA_LOG", value_name = "LEVEL")]
    log_level: Option<String>,
    /// The format of the log on stderr
    #[arg(long, env = "OTTLA_LOG_FORMAT", value_enum, default_value_t, value_name = "FORMAT")]
    log_format: terminal_log::Format,
}

/// Probe the node in a pod of Strimzi.
#[derive(Parser)]
struct ProbeArgs {
    /// The loopback port of the probes
    #[arg(long, env = "OTTLA_PROBE_PORT", default_value_t = 8080, value_name = "PORT")]
    probe_port: u16,
}

pub fn run(words: &[String]) -> Outcome {
    start(&parsed("kafka_run", words)?).map_err(|error| {
        exit::report(&error);
        Exit::Status(1)
    })
}

pub fn liveness(words: &[String]) -> Outcome {
    let ProbeArgs { probe_port } = parsed("kafka_liveness", words)?;
    agent::probe(probe_port, agent::LIVE).map_err(Exit::Failed)
}

pub fn readiness(words: &[String]) -> Outcome {
    let ProbeArgs { probe_port } = parsed("kafka_readiness", words)?;
    agent::probe(probe_port, agent::READY).map_err(Exit::Failed)
}

fn start(args: &RunArgs) -> Result<()> {
    terminal_log::start(args.log_level.as_deref().unwrap_or_default(), args.log_format)?;
    let layout = Layout::read(&args.home)?;
    let environment = super::environment();
    // The liveness probe must pass while a config provider waits for the API server.
    let agent = Agent::start(args.probes.probe_port, &environment.status)?;
    if args.log_level.is_none() {
        agent.spawn(log_level::follow(layout.log_config.clone()));
    }
    let (mut config, mut warnings) = config::load(Some(&layout.server_config), &[])?;
    config::Variables::from_env().check_unread(&config)?;
    warnings.extend(config::check_system_properties(&config, &environment.system_properties)?);
    for warning in warnings.iter().filter(|warning| !warning.contains(LISTENER)) {
        warn!("{warning}");
    }
    add_metrics_listener(&mut config)?;
    // Every empty volume is formatted, so an empty log does not show that the cluster is new.
    if !config.static_broker.contains_key("controller.quorum.first.election") {
        config.quorum.first_election = FirstElection::All;
    }
    super::check_security(&config)?;
    serve_state(&agent, args.state_port, &environment, &config)?;
    volumes::prepare(&config, layout)?;
    super::run_formatted(environment, config, |_| Ok(pending()))
}

fn serve_state(agent: &Agent, port: u16, environment: &Environment, config: &ServerConfig) -> Result<()> {
    match node::mutual_tls(environment, config).map_err(anyhow::Error::msg)? {
        Some(tls) => agent.serve_state(port, tls)?,
        None => {
            warn!("port {port} does not report the broker's state: the nodes use no mutual TLS between them")
        }
    }
    Ok(())
}

/// Opens the HTTP listener if the `Kafka` resource has a `metricsConfig`. The console stays off unless its mode is set.
fn add_metrics_listener(config: &mut ServerConfig) -> Result<()> {
    let get = |name: &str| config.static_broker.get(name).map(|value| value.trim());
    let has_exporter = std::env::var("KAFKA_JMX_EXPORTER_ENABLED").is_ok_and(|value| value == "true");
    let has_reporter = get(&format!("{LISTENER}.enable")).map_or_else(
        || get("metric.reporters").is_some_and(|classes| classes.contains("io.strimzi.kafka.metrics.")),
        |value| value.eq_ignore_ascii_case("true"),
    );
    if !has_exporter && !has_reporter {
        return Ok(());
    }
    let address = get(LISTENER).unwrap_or(METRICS_ADDRESS).parse().context(LISTENER)?;
    let scraped = HttpConfig { address, is_optional: false };
    if get("http.console.mode").is_none() {
        config.console.mode = "off".into();
    }
    let port = scraped.address.port;
    if config.http.get_or_insert(scraped).address.port != port {
        warn!("Prometheus scrapes port {port}, but http.listener serves the metrics on another port");
    }
    Ok(())
}
