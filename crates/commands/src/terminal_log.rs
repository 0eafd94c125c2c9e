//! The node's log on stderr: one line per event, as short text that is coloured only on a terminal, or as JSON.
//!
//! Both formats escape the control characters of every message and field, because the log is also the audit log.

use std::fmt;
use std::io::{self, IsTerminal, Write};
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};

use anyhow::Result;
use indicatif::{ProgressBar, WeakProgressBar};
use ottla_runtime::log_levels;
use serde_json::{Map, Value};
use tracing::field::{Field, Visit};
use tracing::level_filters::LevelFilter;
use tracing::{Event, Level, Subscriber};
use tracing_subscriber::EnvFilter;
use tracing_subscriber::field::RecordFields;
use tracing_subscriber::fmt::format::{self, DefaultFields, Full, Writer};
use tracing_subscriber::fmt::time::FormatTime;
use tracing_subscriber::fmt::{FmtContext, FormatEvent, FormatFields};
use tracing_subscriber::registry::LookupSpan;

use crate::usage_error::usage;
use crate::{escape, utc};

/// The format of the log.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, clap::ValueEnum)]
pub enum Format {
    #[default]
    Text,
    Json,
}

static IS_JSON: AtomicBool = AtomicBool::new(false);
static BAR: Mutex<Option<WeakProgressBar>> = Mutex::new(None);

/// Sends events to stderr. `filter` is a level, or directives such as `info,ottla_server::broker=debug`; clients can
/// change it while the process runs.
pub fn start(filter: &str, format: Format) -> Result<()> {
    let filter = if filter.trim().is_empty() { "info" } else { filter };
    let Some(parsed) = parse(filter) else {
        return usage(format!(
            "log level {filter:?}: expected error, warn, info, debug, trace, off, or a filter such as \
             info,ottla_server::broker=debug"
        ));
    };
    IS_JSON.store(format == Format::Json, Ordering::Relaxed);
    let log = tracing_subscriber::fmt()
        .with_ansi(io::stderr().is_terminal())
        // A full disk or a closed pipe only loses lines. Reporting that error, on stderr too, would panic.
        .log_internal_errors(false)
        .fmt_fields(EscapedFields)
        .event_format(Lines(format::format().with_timer(Clock).with_target(false)))
        .with_env_filter(parsed)
        .with_writer(|| Stderr)
        .with_filter_reloading();
    let handle = log.reload_handle();
    log.init();
    log_levels::install(filter, move |filter| {
        if let Some(filter) = compile(filter) {
            // This fails only if the subscriber has been dropped.
            let _ = handle.reload(filter);
        }
    });
    Ok(())
}

/// Keeps a progress bar below the lines of the log for as long as it exists, and returns it.
pub(crate) fn write_above(bar: ProgressBar) -> ProgressBar {
    if let Ok(mut current) = BAR.lock() {
        *current = Some(bar.downgrade());
    }
    bar
}

/// Writes each line whole, while no progress bar is drawn.
struct Stderr;

impl Write for Stderr {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        let write = || io::stderr().write_all(line).map(|()| line.len());
        let bar = BAR.lock().ok().and_then(|bar| bar.as_ref()?.upgrade());
        bar.map_or_else(write, |bar| bar.suspend(write))
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Parses a filter. A lone word must be a level or a logger, because any other would silence the log.
fn parse(filter: &str) -> Option<EnvFilter> {
    let is_logger = |word: &str| word.starts_with("ottla") || word == log_levels::AUDIT;
    let is_known = |word: &str| word.contains('=') || word.parse::<LevelFilter>().is_ok() || is_logger(word);
    compile(filter).filter(|_| filter.split(',').map(str::trim).all(is_known))
}

/// Compiles a filter, in which a module may have the path of an earlier release.
fn compile(filter: &str) -> Option<EnvFilter> {
    EnvFilter::try_new(log_levels::with_moved_modules(filter)).ok()
}

/// Returns whether the process logs JSON.
pub fn is_json() -> bool {
    IS_JSON.load(Ordering::Relaxed)
}

/// Formats the error that ends the process as a line of the JSON log.
pub fn error_as_json(text: &str) -> Value {
    let mut line = JsonLine::new(Level::ERROR, "ottla");
    line.0.insert("message".to_owned(), text.into());
    line.0.into()
}

/// Writes an event as JSON, or else with the text format that it wraps.
struct Lines(format::Format<Full, Clock>);

impl<S: Subscriber + for<'a> LookupSpan<'a>> FormatEvent<S, EscapedFields> for Lines {
    fn format_event(
        &self,
        context: &FmtContext<'_, S, EscapedFields>,
        mut writer: Writer<'_>,
        event: &Event<'_>,
    ) -> fmt::Result {
        if !is_json() {
            return self.0.format_event(context, writer, event);
        }
        let mut line = JsonLine::new(*event.metadata().level(), event.metadata().target());
        event.record(&mut line);
        writeln!(writer, "{}", escape::lines(&Value::from(line.0).to_string()))
    }
}

/// Writes the message and the fields of an event or a span as part of one line.
struct EscapedFields;

impl<'a> FormatFields<'a> for EscapedFields {
    fn format_fields<R: RecordFields>(&self, mut writer: Writer<'a>, fields: R) -> fmt::Result {
        let mut text = String::new();
        DefaultFields::new().format_fields(Writer::new(&mut text), fields)?;
        writer.write_str(&escape::line(&text))
    }
}

/// The members of one line: `timestamp`, `level`, `logger`, `message`, and the event's own fields.
struct JsonLine(Map<String, Value>);

impl JsonLine {
    fn new(level: Level, logger: &str) -> Self {
        let members = [
            ("timestamp", utc::Timestamp::now().to_string()),
            ("level", level.to_string()),
            ("logger", logger.to_owned()),
        ];
        Self(members.into_iter().map(|(name, value)| (name.to_owned(), value.into())).collect())
    }

    /// A field with the name of an earlier member gets the prefix `field.`.
    fn insert(&mut self, field: &Field, value: impl Into<Value>) {
        let prefix = if self.0.contains_key(field.name()) { "field." } else { "" };
        self.0.insert(format!("{prefix}{field}"), value.into());
    }
}

impl Visit for JsonLine {
    /// Receives the message, and the fields that are logged with their `Display` text.
    fn record_debug(&mut self, field: &Field, value: &dyn fmt::Debug) {
        self.insert(field, format!("{value:?}"));
    }

    fn record_str(&mut self, field: &Field, value: &str) {
        self.insert(field, value);
    }

    fn record_i64(&mut self, field: &Field, value: i64) {
        self.insert(field, value);
    }

    fn record_u64(&mut self, field: &Field, value: u64) {
        self.insert(field, value);
    }

    fn record_f64(&mut self, field: &Field, value: f64) {
        self.insert(field, value);
    }

    fn record_bool(&mut self, field: &Field, value: bool) {
        self.insert(field, value);
    }
}

/// The time of day as `2026-11-22T18:16:52.123Z`.
struct Clock;

impl FormatTime for Clock {
    fn format_time(&self, writer: &mut Writer<'_>) -> fmt::Result {
        write!(writer, "{}", utc::Timestamp::now())
    }
}
