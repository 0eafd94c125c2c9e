//! What the nodes of this thread have done outside the network: their warnings, their panics and their log lines.
//!
//! Each `warn!` and `error!` of the product is a probe. A burn-in reports those that no seed has reached.

use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::io::{self, Write};
use std::panic;
use std::sync::Once;

use tracing::{Event, Subscriber};
use tracing_subscriber::filter::{EnvFilter, LevelFilter};
use tracing_subscriber::layer::{Context, Layer, SubscriberExt};
use tracing_subscriber::util::SubscriberInitExt;

thread_local! {
    static REACHED: RefCell<BTreeSet<(&'static str, u32)>> = const { RefCell::new(BTreeSet::new()) };
    static LINES: RefCell<Vec<String>> = const { RefCell::new(Vec::new()) };
    static PANIC: RefCell<Option<String>> = const { RefCell::new(None) };
    static SIMULATED_MS: Cell<u64> = const { Cell::new(0) };
}

struct Probes;

impl<S: Subscriber> Layer<S> for Probes {
    fn on_event(&self, event: &Event<'_>, _: Context<'_, S>) {
        let site = event.metadata();
        REACHED.with_borrow_mut(|reached| reached.extend(site.file().zip(site.line())));
    }
}

struct Collector;

impl Write for Collector {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        LINES.with_borrow_mut(|lines| lines.push(String::from_utf8_lossy(line).trim().to_owned()));
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Collects the probes, and the lines that match `filter`, which has the syntax of `RUST_LOG`. Call it at most once.
pub fn enable(filter: Option<&str>) {
    let lines = filter.map(|filter| {
        let format = tracing_subscriber::fmt::layer().without_time().with_target(false).with_ansi(false);
        format.with_writer(|| Collector).with_filter(EnvFilter::new(filter))
    });
    tracing_subscriber::registry().with(Probes.with_filter(LevelFilter::WARN)).with(lines).init();
}

/// Returns the file and the line of each probe that has been reached since the last call.
pub fn take_reached() -> BTreeSet<(&'static str, u32)> {
    REACHED.take()
}

/// Returns the log lines since the last call.
pub(crate) fn take_lines() -> Vec<String> {
    LINES.take()
}

/// Begins to record panics. A runtime catches those of its tasks, so a run would not notice them otherwise.
pub fn watch_panics() {
    static HOOK: Once = Once::new();
    HOOK.call_once(|| {
        let usual = panic::take_hook();
        panic::set_hook(Box::new(move |info| {
            PANIC.with_borrow_mut(|first| {
                _ = first.get_or_insert_with(|| info.to_string().replace('\n', " "))
            });
            usual(info);
        }));
    });
    PANIC.take();
}

/// Returns the first panic since the last call.
pub fn take_panic() -> Option<String> {
    PANIC.take()
}

pub(crate) fn add_simulated_ms(ms: u64) {
    SIMULATED_MS.set(SIMULATED_MS.get() + ms);
}

/// Returns how long the clusters of whole nodes have run since the last call.
pub fn take_simulated_ms() -> u64 {
    SIMULATED_MS.take()
}
