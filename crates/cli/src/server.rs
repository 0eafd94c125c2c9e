//! `ottla server`: runs a node until a signal stops it.
//!
//! The first SIGTERM, SIGINT or SIGHUP starts a clean shutdown. After that only SIGINT exits at once, because service
//! managers repeat the other signals. No data depends on a clean shutdown, but it spares the next start the recovery. A
//! signal that was ignored when the process started stays ignored, as in a JVM.

mod advice;
mod check;
mod default_node;
mod from_env;
pub mod strimzi;

use std::future::pending;
use std::num::NonZero;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Instant;
use std::{fs, thread};

use anyhow::{Context, Result, bail};
use ottla_commands::terminal_log;
use ottla_commit_log::RealDisk;
use ottla_runtime::memory;
use ottla_runtime::threads::{Placement, Threads};
use ottla_server::config::{self, HTTP_LISTENER, HttpConfig, MemoryBudgets, REGISTRY_LISTENER, ServerConfig};
use ottla_server::environment::{Environment, SystemProperties};
use ottla_server::node::RunningNode;
use ottla_server::storage;
use ottla_settings::Program;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use tokio::runtime::{Builder, Runtime};
use tokio::signal::unix::{Signal, SignalKind, signal};
use tracing::{info, warn};

pub use self::default_node::Loopback;
use crate::ownership;
use crate::registry::node::NodeRegistry;
use crate::registry::validation::Validator;

#[derive(clap::Args)]
pub struct Args {
    /// An Apache Kafka server.properties [default: a single node with its data in ./ottla-data]
    #[arg(conflicts_with = "port")]
    file: Option<PathBuf>,
    /// Read configs from KAFKA_* variables, and format on the first start, as the apache/kafka image does
    #[arg(long, conflicts_with = "port")]
    from_env: bool,
    /// Report what would stop a start, and exit. Changes nothing, and works while the node runs
    #[arg(long)]
    check: bool,
    #[command(flatten)]
    node: DefaultArgs,
}

/// The arguments of `ottla` without a command.
#[derive(clap::Args)]
pub struct DefaultArgs {
    /// Without a configuration file, the client port on the loopback address [default: 9092]
    #[arg(long)]
    port: Option<u16>,
    #[command(flatten)]
    options: Options,
}

#[derive(clap::Args)]
pub struct Options {
    /// Set or override a config; may be repeated
    #[arg(long = "override", value_name = "KEY=VALUE")]
    pub overrides: Vec<String>,
    /// The log level: error, warn, info, debug, trace, or a filter such as info,ottla_server::broker=debug
    #[arg(long, env = "OTTLA_LOG", default_value = "info", value_name = "LEVEL")]
    pub log_level: String,
    /// The format of the log on stderr
    #[arg(long, env = "OTTLA_LOG_FORMAT", value_enum, default_value_t, value_name = "FORMAT")]
    pub log_format: terminal_log::Format,
}

impl From<DefaultArgs> for Args {
    fn from(node: DefaultArgs) -> Self {
        Self { file: None, from_env: false, check: false, node }
    }
}

/// Where a node's configs come from, besides the overrides.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Source {
    /// The file, or else the built-in defaults.
    File,
    /// The `KAFKA_*` variables.
    Variables,
}

pub fn run(args: Args) -> Result<()> {
    let (file, DefaultArgs { port, options }) = (args.file.as_deref(), args.node);
    terminal_log::start(&options.log_level, options.log_format)?;
    let source = if args.from_env { Source::Variables } else { Source::File };
    let loopback = Loopback::of(file, &options.overrides);
    let overrides = match (source, file) {
        (Source::File, None) => default_node::overrides(port, &options.overrides),
        _ => options.overrides,
    };
    if args.check {
        return check::run(source, file, &overrides);
    }
    if source == Source::Variables {
        return from_env::run(file, &overrides);
    }
    let (config, mut warnings) = config::load(file, &overrides)?;
    config::Variables::from_env().check_unread(&config)?;
    warnings.extend(config::check_system_properties(&config, &system_properties())?);
    start_loaded((config, warnings), file, &overrides, loopback, |_| Ok(pending()))
}

/// Does what `ottla server --from-env --check` does.
pub fn check_from_env(overrides: &[String]) -> Result<()> {
    check::run(Source::Variables, None, overrides)
}

/// Runs a node and calls `ready` once it has started. The node stops on a signal, or when the future from `ready`
/// yields a reason.
pub fn start<Stop: Future<Output = &'static str>>(
    file: Option<&Path>,
    overrides: &[String],
    loopback: Loopback,
    ready: impl FnOnce(&RunningNode) -> Result<Stop>,
) -> Result<()> {
    start_loaded(config::load(file, overrides)?, file, overrides, loopback, ready)
}

/// Like [`start`], with the configs and the warnings that `file` and `overrides` yield.
fn start_loaded<Stop: Future<Output = &'static str>>(
    (mut config, warnings): (ServerConfig, Vec<String>),
    file: Option<&Path>,
    overrides: &[String],
    loopback: Loopback,
    ready: impl FnOnce(&RunningNode) -> Result<Stop>,
) -> Result<()> {
    for warning in warnings {
        warn!("{warning}");
    }
    if file.is_none() && !config.static_broker.contains_key(HTTP_LISTENER) {
        config.http = Some(HttpConfig::unconfigured());
    }
    if file.is_none() && !config.static_broker.contains_key(REGISTRY_LISTENER) {
        config.registry.listener = Some(HttpConfig::unconfigured_registry());
    }
    if let Some(warning) = from_env::unapplied(&config) {
        warn!("{warning}");
    }
    config.network.binds_both_loopbacks = loopback == Loopback::BothFamilies;
    let directories = storage::directories(&config);
    let formatted = if file.is_none() { format_default_node(&config) } else { Ok(()) };
    let outcome = formatted.and_then(|()| run_formatted(environment(), config, ready));
    outcome.map_err(|error| ownership::explain(advice::add(error, file, overrides), &directories))
}

/// Formats the directories of the node without a file, if they are new and the node can start.
fn format_default_node(config: &ServerConfig) -> Result<()> {
    if !storage::has_formatted_directory(&RealDisk, config)? {
        check_security(config)?;
        default_node::check_ports(config)?;
        storage::format_if_new(&RealDisk, config)?;
        info!("formatted the log directory for a new single-node cluster");
    }
    Ok(())
}

fn system_properties() -> SystemProperties {
    SystemProperties::of_process(Program::Node)
}

fn environment() -> Environment {
    Environment { system_properties: system_properties(), ..Environment::default() }
}

/// Loads the key stores and JAAS entries. The node does that too, but only after its directories have been formatted.
fn check_security(config: &ServerConfig) -> Result<()> {
    Ok(ottla_server::node::check_security(&environment(), config)?)
}

/// Like [`start`], for a node whose configs are loaded and whose directories are formatted.
fn run_formatted<Stop: Future<Output = &'static str>>(
    environment: Environment,
    mut config: ServerConfig,
    ready: impl FnOnce(&RunningNode) -> Result<Stop>,
) -> Result<()> {
    raise_descriptors_max();
    config::protect_from_default_node(&config)
        .with_context(|| format!("write to {}", config.metadata_log_dir.display()))?;
    let _label = crate::node_label::publish(&config);
    let (runtime, (count, placement)) = (start_runtime("ottla", 1)?, size_for_machine(&mut config));
    let threads =
        runtime.block_on(async { Threads::start(count, placement) }).context("start the network threads")?;
    let quorum_runtime = start_runtime("ottla-quorum", 1)?;
    let http_runtime = config.http_listeners().next().map(|_| start_runtime("ottla-http", 1)).transpose()?;
    let registry = NodeRegistry::default();
    let mut services = registry.services(&config);
    services.extend(crate::console::node::service(&config, registry.clone()));
    services.extend([crate::balancer::service(), crate::mirrors::service()]);
    let environment = Environment {
        threads: Some(threads),
        quorum_runtime: Some(quorum_runtime.handle().clone()),
        http_runtime: http_runtime.as_ref().map(|runtime| runtime.handle().clone()),
        services,
        schemas: Some(Arc::new(Validator(registry))),
        ..environment
    };
    let outcome = runtime.block_on(serve(environment, config, ready));
    // The runtimes end with the process. Dropping one would wait for threads that are blocked on the network or a disk,
    // and a task that has moved would panic on a timer of its former runtime.
    std::mem::forget((runtime, quorum_runtime, http_runtime));
    outcome
}

/// Raises the open file limit to the hard limit, as a JVM does. Connections soon exhaust the usual 1,024.
pub fn raise_descriptors_max() {
    let limit = getrlimit(Resource::Nofile);
    let set = |current| setrlimit(Resource::Nofile, Rlimit { current, ..limit });
    // macOS rejects an unlimited soft limit; its `OPEN_MAX` is 10,240.
    let fallback = limit.current.map(|current| current.max(10_240));
    if let Err(error) = set(limit.maximum).or_else(|_| set(fallback)) {
        warn!(%error, "cannot raise the limit of open files");
    }
}

pub fn start_runtime(name: &str, threads: usize) -> Result<Runtime> {
    Builder::new_multi_thread()
        .thread_name(name)
        .worker_threads(threads)
        .enable_all()
        .build()
        .context("start the runtime")
}

/// Fills in the memory limit of the process unless one is configured, and logs what is derived from the machine.
/// Returns the number of network threads and their placement.
fn size_for_machine(config: &mut ServerConfig) -> (usize, Placement) {
    let layers = config.layers();
    let resources = &mut config.resources;
    let source = match (resources.memory_bytes, memory::limit()) {
        (Some(_), _) => "memory.limit.bytes",
        (None, Some(limit)) => {
            resources.memory_bytes = Some(limit.bytes);
            limit.source
        }
        (None, None) => "assumed",
    };
    let budgets = MemoryBudgets { cleaner: resources.cleaner_bytes(&layers), ..resources.budgets() };
    let processors = thread::available_parallelism().map_or(1, NonZero::get);
    let (threads, placement) = resources.request_threads(processors);
    let memory_mib = resources.memory_bytes() >> 20;
    info!("network threads: {threads}, processors: {processors}, memory: {memory_mib} MiB ({source})");
    for line in budgets.summary() {
        info!("{line}");
    }
    (threads, placement)
}

async fn serve<Stop: Future<Output = &'static str>>(
    environment: Environment,
    config: ServerConfig,
    ready: impl FnOnce(&RunningNode) -> Result<Stop>,
) -> Result<()> {
    let mut signals = Signals::new()?;
    let node = tokio::select! {
        node = RunningNode::start_in(environment, config) => node?,
        name = signals.next() => bail!("received {name} during startup"),
    };
    let stop = ready(&node)?;
    tokio::select! {
        reason = node.failed() => bail!("{reason}"),
        reason = stop => info!("{reason}: stopping"),
        name = signals.next() => info!("{name}: stopping; Ctrl-C stops at once"),
    }
    let began = Instant::now();
    tokio::select! {
        open_journals = node.stop() => match open_journals.first() {
            None => info!("stopped in {} ms", began.elapsed().as_millis()),
            Some(dir) => bail!(
                "stopped, but the journal in {} is still open, so Apache Kafka would reject that directory. Remove the \
                 cause in the log above, and start and stop the node again",
                dir.display()
            ),
        },
        _ = received(&mut signals.interrupt) => bail!("SIGINT: stopped at once"),
    }
    Ok(())
}

/// The signals that stop the process; `None` for one that was ignored when it started.
pub struct Signals {
    terminate: Option<Signal>,
    interrupt: Option<Signal>,
    hangup: Option<Signal>,
}

impl Signals {
    pub fn new() -> Result<Self> {
        let ignored = ignored_signals();
        let listen = |kind: SignalKind| {
            let is_ignored = ignored >> (kind.as_raw_value() - 1) & 1 == 1;
            (!is_ignored).then(|| signal(kind)).transpose().context("install signal handlers")
        };
        Ok(Self {
            terminate: listen(SignalKind::terminate())?,
            interrupt: listen(SignalKind::interrupt())?,
            hangup: listen(SignalKind::hangup())?,
        })
    }

    pub async fn next(&mut self) -> &'static str {
        tokio::select! {
            biased;
            _ = received(&mut self.terminate) => "SIGTERM",
            _ = received(&mut self.interrupt) => "SIGINT",
            _ = received(&mut self.hangup) => "SIGHUP",
        }
    }
}

async fn received(signal: &mut Option<Signal>) -> Option<()> {
    match signal {
        Some(signal) => signal.recv().await,
        None => pending().await,
    }
}

/// Returns the mask of signals that the parent process set to be ignored, as `nohup` does with SIGHUP. The lowest bit
/// is signal 1. Only Linux reports the mask; elsewhere it is empty, so SIGHUP stops the node even under `nohup`.
fn ignored_signals() -> u64 {
    let status = fs::read_to_string("/proc/self/status").unwrap_or_default();
    let mask = status.lines().find_map(|line| line.strip_prefix("SigIgn:"));
    mask.and_then(|mask| u64::from_str_radix(mask.trim(), 16).ok()).unwrap_or(0)
}
