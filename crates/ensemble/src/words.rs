//! Monitoring: the four-letter words, and the same numbers for Prometheus.

use std::collections::BTreeMap;

use ottla_http::metrics::{Labels, Page, process};

use crate::clients::{Client, Clients, Traffic};
use crate::config::EnsembleConfig;

/// Clients choose their features by the ZooKeeper version at the start.
const VERSION: &str = concat!("3.9.5-ottla-", env!("CARGO_PKG_VERSION"));

const WORDS: [&str; 18] = [
    "conf", "cons", "crst", "dirs", "dump", "envi", "gtmk", "hash", "isro", "mntr", "ruok", "srst", "srvr",
    "stat", "stmk", "wchc", "wchp", "wchs",
];

/// A view of the server.
pub struct Status<'a> {
    pub config: &'a EnsembleConfig,
    pub clients: &'a mut Clients,
    /// The role, or `None` while the server does not serve clients.
    pub mode: Option<&'static str>,
    pub synced_followers: usize,
    pub synced_observers: usize,
    pub log_bytes: u64,
    pub uptime_ms: i64,
}

/// Returns the word that the first four bytes of a connection spell.
pub fn parse(bytes: [u8; 4]) -> Option<&'static str> {
    WORDS.into_iter().find(|word| word.as_bytes() == bytes)
}

/// Returns the response to a word.
pub fn respond(word: &str, status: &mut Status<'_>) -> String {
    let (config, clients) = (status.config, &*status.clients);
    if !config.allowed_words.iter().any(|allowed| allowed == word || allowed == "*") {
        return format!("{word} is not executed because it is not in the whitelist.\n");
    }
    match (word, status.mode) {
        ("ruok", _) => "imok".into(),
        ("isro", mode) => if mode.is_some() { "rw" } else { "null" }.into(),
        ("envi", _) => {
            format!("Environment:\nzookeeper.version={VERSION}\nos.name={}\n", std::env::consts::OS)
        }
        (_, None) => "This ZooKeeper instance is not currently serving requests\n".into(),
        ("srvr", Some(mode)) => format!("Zookeeper version: {VERSION}\n{}", summary(clients, mode)),
        ("stat", Some(mode)) => {
            format!(
                "Zookeeper version: {VERSION}\nClients:\n{}\n{}",
                connections(clients),
                summary(clients, mode)
            )
        }
        ("cons", _) => connections(clients) + "\n",
        ("mntr", Some(mode)) => {
            let lines: String =
                numbers(status).iter().map(|(name, value, _)| format!("zk_{name}\t{value}\n")).collect();
            format!("zk_version\t{VERSION}\nzk_server_state\t{mode}\n{lines}")
        }
        ("conf", _) => conf(config),
        ("dirs", _) => format!("datadir_size: 0\nlogdir_size: {}\n", status.log_bytes),
        ("dump", _) => dump(clients),
        ("wchs" | "wchc" | "wchp", _) => watches(word, clients),
        ("crst", _) => {
            status.clients.reset_counters();
            "Connection stats reset.\n".into()
        }
        ("srst", _) => {
            status.clients.traffic = Traffic::default();
            "Server stats reset.\n".into()
        }
        _ => format!("{word} is not supported by this server.\n"),
    }
}

/// Returns the page for Prometheus. The names are those of `mntr` without `zk_`, as ZooKeeper exports them.
pub fn metrics(status: &Status<'_>) -> Page {
    let mut page = Page::default();
    let state = Labels::of("state", status.mode.unwrap_or("looking"));
    page.gauge("ottla_zookeeper_server_state", "1, with the role as a label.").sample(&state, 1);
    for (name, value, help) in numbers(status) {
        page.gauge(name, help).value(value);
    }
    process::write(&mut page);
    page
}

fn numbers(status: &Status<'_>) -> Vec<(&'static str, f64, &'static str)> {
    let Clients { database, traffic, .. } = &*status.clients;
    let (connections, counters) = (status.clients.sorted(), database.tree().counters());
    let mut numbers = vec![
        ("avg_latency", average_latency(traffic), "The mean time of a request in milliseconds."),
        (
            "min_latency",
            traffic.latency_ms_min.unwrap_or(0) as f64,
            "The shortest time of a request in milliseconds.",
        ),
        ("max_latency", traffic.latency_ms_max as f64, "The longest time of a request in milliseconds."),
        ("packets_received", traffic.received as f64, "Frames from clients."),
        ("packets_sent", traffic.sent as f64, "Responses and events."),
        ("num_alive_connections", connections.len() as f64, "Open client connections."),
        ("outstanding_requests", outstanding(&connections) as f64, "Requests that wait for the log."),
        ("znode_count", counters.znodes as f64, "Znodes."),
        ("watch_count", database.watch_count() as f64, "Watches of this server's clients."),
        ("ephemerals_count", counters.ephemerals as f64, "Ephemeral znodes."),
        ("approximate_data_size", counters.data_bytes as f64, "Bytes of all paths and data."),
        ("global_sessions", database.tree().sessions().len() as f64, "Open sessions."),
        ("rejected_sessions", traffic.rejected_sessions as f64, "New sessions rejected at maxSessions."),
        ("uptime", status.uptime_ms as f64, "Milliseconds since the start."),
    ];
    if status.mode == Some("leader") {
        numbers.push((
            "synced_followers",
            status.synced_followers as f64,
            "Followers that were caught up recently.",
        ));
        numbers.push((
            "synced_observers",
            status.synced_observers as f64,
            "Observers that were caught up recently.",
        ));
    }
    numbers
}

fn average_latency(traffic: &Traffic) -> f64 {
    (traffic.latency_ms_sum as f64 / traffic.completed.max(1) as f64 * 1e4).round() / 1e4
}

fn outstanding(connections: &[&Client]) -> usize {
    connections.iter().map(|client| client.outstanding()).sum()
}

fn summary(clients: &Clients, mode: &str) -> String {
    let (traffic, tree, connections) = (&clients.traffic, clients.database.tree(), clients.sorted());
    format!(
        "Latency min/avg/max: {}/{:.1}/{}\nReceived: {}\nSent: {}\nConnections: {}\nOutstanding: {}\nZxid: {:#x}\n\
         Mode: {mode}\nNode count: {}\n",
        traffic.latency_ms_min.unwrap_or(0),
        average_latency(traffic),
        traffic.latency_ms_max,
        traffic.received,
        traffic.sent,
        connections.len(),
        outstanding(&connections),
        tree.last_zxid(),
        tree.counters().znodes
    )
}

fn connections(clients: &Clients) -> String {
    let line = |client: &Client| {
        let session = client.session_id().map(|id| format!(",sid={id:#x}")).unwrap_or_default();
        format!(
            " /{}[1](queued={},recved={}{session})\n",
            client.address,
            client.outstanding(),
            client.received
        )
    };
    clients.sorted().into_iter().map(line).collect()
}

fn conf(config: &EnsembleConfig) -> String {
    let port = config.client_listener.as_ref().map_or(-1, |address| address.port.into());
    let secure_port = config.secure_listener.as_ref().map_or(-1, |(address, _)| address.port.into());
    let per_address = i32::try_from(config.connections_per_address_max).unwrap_or(0);
    let membership = if config.members.is_empty() {
        String::new()
    } else {
        format!("membership: \n{}", config.membership())
    };
    format!(
        "clientPort={port}\nsecureClientPort={secure_port}\ndataDir={}\ndataLogDir={}\ntickTime={}\n\
         maxClientCnxns={per_address}\nminSessionTimeout={}\nmaxSessionTimeout={}\nserverId={}\n{membership}",
        config.data_dir.display(),
        config.log_dir.display(),
        config.tick_ms,
        config.session_timeouts_ms.start(),
        config.session_timeouts_ms.end(),
        config.id
    )
}

fn dump(clients: &Clients) -> String {
    let tree = clients.database.tree();
    let sessions: String =
        tree.sessions().map(|(id, timeout_ms)| format!("{id:#x}\t{timeout_ms}ms\n")).collect();
    let ephemerals = group(
        tree.sessions()
            .flat_map(|(id, _)| tree.ephemerals(id).map(move |path| (format!("{id:#x}:"), path.into()))),
    );
    format!(
        "SessionTracker dump:\nGlobal Sessions({}):\n{sessions}ephemeral nodes dump:\nSessions with Ephemerals ({}):\n{}",
        tree.sessions().len(),
        ephemerals.len(),
        indent(&ephemerals)
    )
}

fn watches(word: &str, clients: &Clients) -> String {
    let all =
        || clients.database.watches().map(|(id, path)| (format!("{id:#x}"), path.escape_debug().to_string()));
    let (by_session, by_path) = (group(all()), group(all().map(|(id, path)| (path, id))));
    match word {
        "wchc" => indent(&by_session) + "\n",
        "wchp" => indent(&by_path) + "\n",
        _ => format!(
            "{} connections watching {} paths\nTotal watches:{}\n",
            by_session.len(),
            by_path.len(),
            clients.database.watch_count()
        ),
    }
}

fn group(pairs: impl Iterator<Item = (String, String)>) -> BTreeMap<String, Vec<String>> {
    let mut groups = BTreeMap::<_, Vec<_>>::new();
    pairs.for_each(|(key, value)| groups.entry(key).or_default().push(value));
    groups
}

fn indent(groups: &BTreeMap<String, Vec<String>>) -> String {
    groups
        .iter()
        .flat_map(|(key, values)| [key, "\n\t", &values.join("\n\t"), "\n"].map(str::to_owned))
        .collect()
}
