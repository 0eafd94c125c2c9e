//! The state of all tables, for the metrics and the progress bar.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use ottla_http::metrics::{CONTENT_TYPE, Labels, Page, process};
use ottla_http::{Handler, Method, Request, Response, StatusCode, origin, response, text};
use ottla_tables::Offsets;
use parking_lot::{MappedMutexGuard, Mutex, MutexGuard};

use crate::cluster::ByPartition;
use crate::reader::distance;

/// The age of the high watermarks beyond which the lag is reported as unknown. Otherwise the lag would stand still
/// during an outage, and look like that of an idle topic.
const ENDS_AGE_MAX: Duration = Duration::from_secs(10);

/// A view of a [`run`](crate::run()). Clones share it.
#[derive(Clone, Default)]
pub struct Monitor(Arc<Mutex<BTreeMap<Arc<str>, TopicState>>>);

#[derive(Default)]
pub(crate) struct TopicState {
    /// The last high watermarks that were listed.
    pub ends: ByPartition,
    /// When the high watermarks of all partitions were last listed successfully.
    pub listed: Option<Instant>,
    pub committed: Option<Offsets>,
    /// The number of offsets that this process has read, and the number that it has yet to read.
    pub progress: (u64, u64),
    pub invalid_records: i64,
    pub incomplete_records: i64,
    pub skipped_offsets: i64,
    pub has_changes: bool,
    pub is_stopped: bool,
    /// The cause of a stop that probably needs an operator. The table still tries again.
    pub lasting_stop: Option<String>,
}

impl Monitor {
    /// Returns the number of offsets that have been read, and of those that are left, in all topics.
    pub fn progress(&self) -> (u64, u64) {
        let all = self.0.lock();
        let running = all.values().filter(|it| !it.is_stopped);
        (all.values().map(|it| it.progress.0).sum(), running.map(|it| it.progress.1).sum())
    }

    pub(crate) fn of(&self, topic: &Arc<str>) -> MappedMutexGuard<'_, TopicState> {
        MutexGuard::map(self.0.lock(), |all| all.entry(Arc::clone(topic)).or_default())
    }

    /// Returns the handler of the listener. On loopback it rejects foreign host names, against DNS rebinding.
    pub(crate) fn handler(&self, loopback_host: Option<String>) -> Handler {
        let (monitor, hosts) = (self.clone(), Vec::from_iter(loopback_host));
        Handler::new(move |request| std::future::ready(monitor.respond(&request, &hosts)))
    }

    fn respond(&self, request: &Request, hosts: &[String]) -> Response {
        let headers = request.headers();
        if !hosts.is_empty() && headers.contains_key("host") && origin::own_host(headers, hosts).is_none() {
            text(StatusCode::FORBIDDEN, "use localhost or an IP address as the host")
        } else if request.uri().path() != "/metrics" {
            text(StatusCode::NOT_FOUND, "this listener serves only /metrics")
        } else if ![Method::GET, Method::HEAD].contains(request.method()) {
            text(StatusCode::METHOD_NOT_ALLOWED, "use GET")
        } else {
            response(StatusCode::OK, CONTENT_TYPE, self.page().into())
        }
    }

    /// Renders the metrics in Prometheus's text format. An unknown value gets no sample.
    fn page(&self) -> String {
        let mut page = Page::default();
        let mut add = |name: &str, help, value: fn(&TopicState) -> Option<i64>| {
            let mut family =
                if name.ends_with("_total") { page.counter(name, help) } else { page.gauge(name, help) };
            for (topic, value) in
                self.0.lock().iter().filter_map(|(topic, state)| Some((topic, value(state)?)))
            {
                family.sample(&Labels::of("topic", &**topic), value);
            }
        };
        add(
            "ottla_iceberg_lag_records",
            "Offsets between the table's last commit and the high watermarks.",
            |it| {
                Some(distance(
                    it.committed
                        .as_ref()
                        .filter(|_| it.listed.is_some_and(|at| at.elapsed() < ENDS_AGE_MAX))?,
                    &it.ends,
                ))
            },
        );
        add(
            "ottla_iceberg_last_commit_timestamp_seconds",
            "The time of the table's last commit of offsets.",
            |it| Some(it.committed.as_ref()?.committed_ms? / 1000),
        );
        add("ottla_iceberg_invalid_records_total", "Records that could not be put into columns.", |it| {
            Some(it.invalid_records)
        });
        add("ottla_iceberg_incomplete_records_total", "Records with fields that have no column.", |it| {
            Some(it.incomplete_records)
        });
        add(
            "ottla_iceberg_skipped_offsets_total",
            "Offsets that were deleted before they were copied.",
            |it| Some(it.skipped_offsets),
        );
        add("ottla_iceberg_stopped", "Whether a refusal or a permanent error has stopped the table.", |it| {
            Some(it.is_stopped.into())
        });
        process::write(&mut page);
        page.finish()
    }
}

#[cfg(test)]
mod tests {
    use ottla_tables::Source;

    use super::*;

    #[test]
    fn lag_has_no_series_while_the_high_watermarks_are_stale() {
        let (monitor, topic) = (Monitor::default(), "t".into());
        let source = Source { topic: "t".into(), cluster_id: "c".into(), topic_id: None };
        let committed = Some(Offsets::new(source, [(0, 2.into())].into()));
        *monitor.of(&topic) = TopicState {
            ends: [(0, 5)].into(),
            listed: Some(Instant::now()),
            committed,
            ..Default::default()
        };
        assert!(monitor.page().contains("lag_records{topic=\"t\"} 3\n"));
        monitor.of(&topic).listed = Instant::now().checked_sub(ENDS_AGE_MAX);
        assert!(!monitor.page().contains("lag_records{"));
    }
}
