//! The series of requests, connections, logins, throttling and network threads.

use std::sync::Arc;

use ottla_runtime::threads::Threads;

use super::recent::Recent;
use crate::api::limits;
use crate::counters::{BUCKET_BOUNDS_US, Counters, Throttled};
use crate::net::ListenerUsage;
use ottla_http::metrics::{Labels, Page};

/// The threads that serve connections and handle their requests.
pub struct ThreadMetrics {
    threads: Arc<Threads>,
    busy: Recent<1>,
}

impl ThreadMetrics {
    pub fn new(threads: Arc<Threads>) -> Self {
        Self { busy: Recent::new([threads.busy().as_secs_f64()]), threads }
    }

    pub fn write(&self, page: &mut Page) {
        let (threads, busy) = (self.threads.workers(), self.threads.busy().as_secs_f64());
        page.gauge("ottla_network_threads", "Threads that serve connections.").value(threads);
        page.counter(
            "ottla_network_threads_busy_seconds_total",
            "Time that the network threads were not idle.",
        )
        .value(busy);
        page.counter("ottla_network_thread_moves_total", "Moves of connections between network threads.")
            .value(self.threads.moves());
        let [busy_threads] = self.busy.rates([busy]);
        for name in [
            "kafka_network_socketserver_networkprocessoravgidle_percent",
            "kafka_server_kafkarequesthandlerpool_requesthandleravgidle_percent",
        ] {
            let idle = (1.0 - busy_threads / threads as f64).max(0.0);
            page.gauge(name, "The recent idle share of the network threads, from 0 to 1.").value(idle);
        }
    }
}

pub fn write_requests(page: &mut Page, counters: &Counters) {
    let totals = counters.requests.totals();
    let totals: Vec<_> =
        totals.iter().map(|(kind, totals)| (Labels::of("request", kind.name()), totals)).collect();
    let mut requests = page.counter("kafka_network_requestmetrics_requests_total", "Completed requests.");
    for (labels, totals) in &totals {
        for (version, count) in totals.versions.iter().enumerate().filter(|(_, count)| **count > 0) {
            requests.sample(&labels.and("version", version), *count);
        }
    }
    let help = "Time from reading a request until its response is ready, including waits.";
    let mut durations = page.histogram("ottla_request_duration_seconds", help);
    for (labels, totals) in &totals {
        let mut count = 0u64;
        for (bucket, added) in totals.buckets.iter().enumerate() {
            count += added;
            let labels = match BUCKET_BOUNDS_US.get(bucket) {
                Some(us) => labels.and("le", *us as f64 / 1e6),
                None => labels.and("le", "+Inf"),
            };
            durations.suffixed("_bucket", &labels, count);
        }
        durations.suffixed("_sum", labels, totals.sum_us as f64 / 1e6);
        durations.suffixed("_count", labels, count);
    }
    let help = "Errors of partitions in produce requests and consumer fetches.";
    let mut errors = page.counter("ottla_partition_errors_total", help);
    for ((request, error), count) in counters.partition_errors() {
        errors.sample(&Labels::of("request", request).and("error", error), count);
    }
    page.counter(
        "ottla_schema_rejected_batches_total",
        "Produced batches that have failed schema validation.",
    )
    .value(counters.schema_rejections.get());
    page.counter("ottla_requests_over_limit_total", "Times that a client reached a limit on its requests.")
        .value(limits::reached_count());
}

pub fn write_throttling(page: &mut Page, counters: &Counters) {
    let quotas =
        Throttled::ALL.map(|quota| (Labels::of("quota", quota.name()), &counters.throttling[quota as usize]));
    page.counter("ottla_throttled_total", "Requests and connections that a quota has throttled.")
        .samples(quotas.iter().map(|(labels, throttling)| (labels, throttling.count.get())));
    page.counter("ottla_throttled_seconds_total", "The sum of the throttle times.")
        .samples(quotas.iter().map(|(labels, throttling)| (labels, throttling.ms.get() as f64 / 1e3)));
}

pub fn write_listeners(page: &mut Page, listeners: &[ListenerUsage]) {
    let labels = |listener: &ListenerUsage| Labels::of("listener", &*listener.name);
    let mut open = page.gauge("kafka_server_socket_server_metrics_connection_count", "Open connections.");
    for listener in listeners {
        open.sample(&labels(listener).and("networkProcessor", 0), listener.connections.0);
    }
    let mut rejected = page.counter("ottla_connections_rejected_total", "Connections closed at a limit.");
    for listener in listeners {
        rejected.sample(&labels(listener), listener.rejected);
    }
    let mut logins = page.counter("ottla_logins_total", "Logins on TLS and SASL listeners, by result.");
    for listener in listeners {
        for (result, count) in listener.logins.iter().flat_map(|logins| &logins.results) {
            logins.sample(&labels(listener).and("result", *result), *count);
        }
    }
}
