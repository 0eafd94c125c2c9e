//! The levels of the process's log, by logger: what Kafka calls BROKER_LOGGER.
//!
//! A logger is `root`, the audit log, or a module path such as `ottla_server::broker`. The process has one log, so the
//! table is global. The code that sets up logging installs the function that applies the levels.

mod moved;

use std::collections::BTreeMap;

use parking_lot::Mutex;

pub use self::moved::with_moved_modules;

pub const ROOT: &str = "root";
/// The logger of the audit log. It has Apache Kafka's name.
pub const AUDIT: &str = "kafka.authorizer.logger";

/// The levels that clients may set. FATAL is treated as ERROR.
pub const LEVELS: [&str; 6] = ["DEBUG", "ERROR", "FATAL", "INFO", "TRACE", "WARN"];

/// The crates that write to a node's log. `cargo xtask tidy` compares them with the manifests.
const CRATES: &[&str] = &[
    "ottla",
    "ottla_admin",
    "ottla_client",
    "ottla_commit_log",
    "ottla_console",
    "ottla_controller",
    "ottla_coordinator",
    "ottla_http",
    "ottla_login",
    "ottla_mirror",
    "ottla_providers",
    "ottla_quorum",
    "ottla_registry",
    "ottla_remote_log",
    "ottla_runtime",
    "ottla_server",
    "ottla_store",
    "ottla_tls",
];

type Apply = Box<dyn Fn(&str) + Send + Sync>;

struct Table {
    root: String,
    levels: BTreeMap<String, String>,
    apply: Option<Apply>,
}

static TABLE: Mutex<Table> = Mutex::new(Table { root: String::new(), levels: BTreeMap::new(), apply: None });

/// Sets the initial filter (`info`, or `info,ottla_server::broker=debug`) and the function that applies a new one.
pub fn install(filter: &str, apply: impl Fn(&str) + Send + Sync + 'static) {
    let mut table = TABLE.lock();
    table.levels.clear();
    for directive in filter.split(',').map(str::trim) {
        match directive.split_once('=') {
            Some((logger, level)) => drop(table.levels.insert(logger.to_owned(), level.to_ascii_uppercase())),
            None => table.root = directive.to_ascii_uppercase(),
        }
    }
    table.apply = Some(Box::new(apply));
}

/// Every logger and its level, by name.
pub fn all() -> Vec<(String, String)> {
    let table = TABLE.lock();
    let root = if table.root.is_empty() { "INFO" } else { &table.root };
    let mut all: BTreeMap<String, String> =
        CRATES.iter().chain(&[AUDIT]).map(|name| (name.to_string(), root.to_owned())).collect();
    all.insert(ROOT.to_owned(), root.to_owned());
    all.extend(table.levels.clone());
    all.into_iter().collect()
}

/// Returns whether a client may set the level of a logger. That includes every module path that starts with `ottla`, so
/// a name stays valid when its crate stops logging.
pub fn exists(logger: &str) -> bool {
    // Any other character could be the syntax of a filter.
    let is_path = logger.chars().all(|it| it.is_ascii_alphanumeric() || matches!(it, '_' | ':'));
    logger == ROOT || logger == AUDIT || (logger.starts_with("ottla") && is_path)
}

/// Sets a logger's level, or with `None` lets it follow the root again. The logger must exist.
pub fn set(logger: &str, level: Option<&str>) {
    let mut table = TABLE.lock();
    match (logger, level) {
        (ROOT, Some(level)) => table.root = level.to_owned(),
        (ROOT, None) => return,
        (logger, Some(level)) => drop(table.levels.insert(logger.to_owned(), level.to_owned())),
        (logger, None) => drop(table.levels.remove(logger)),
    }
    let filter = |level: &str| if level == "FATAL" { "error".to_owned() } else { level.to_ascii_lowercase() };
    let mut directives = vec![filter(if table.root.is_empty() { "INFO" } else { &table.root })];
    directives.extend(table.levels.iter().map(|(logger, level)| format!("{logger}={}", filter(level))));
    if let Some(apply) = &table.apply {
        apply(&directives.join(","));
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;

    #[test]
    fn log_level_is_applied_and_reset() {
        let applied = Arc::new(Mutex::new(String::new()));
        let filter = Arc::clone(&applied);
        install("info,ottla_quorum=debug", move |directives| *filter.lock() = directives.to_owned());
        let level = |logger: &str| all().into_iter().find(|(name, _)| name == logger).map(|(_, level)| level);
        assert_eq!(level("ottla_quorum").as_deref(), Some("DEBUG"));
        assert_eq!(level("ottla_server").as_deref(), Some("INFO"));
        set(ROOT, Some("FATAL"));
        set("ottla_server::api", Some("TRACE"));
        assert_eq!(*applied.lock(), "error,ottla_quorum=debug,ottla_server::api=trace");
        set("ottla_quorum", None);
        assert_eq!(level("ottla_quorum").as_deref(), Some("FATAL"));
        assert_eq!(*applied.lock(), "error,ottla_server::api=trace");
    }

    #[test]
    fn listed_and_released_loggers_exist() {
        let others = [ROOT, AUDIT, "ottla_server::api", "ottla_raft", "ottla_record", "ottla_transport"];
        for logger in CRATES.iter().chain(&others) {
            assert!(exists(logger), "{logger}");
        }
    }

    #[test]
    fn foreign_name_or_filter_syntax_is_no_logger() {
        for name in ["", "kafka.server", "rustls", "ottla=off,a", "ottla_server::[", "ottla server"] {
            assert!(!exists(name), "{name}");
        }
    }
}
