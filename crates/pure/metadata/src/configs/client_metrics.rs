//! Configs of a subscription to client metrics (resource CLIENT_METRICS) as of Apache Kafka 4.4; rows as in
//! `topic`.

use super::def::{ConfigDef, config_table};

config_table! {
    /// Kafka's configs, by name.
    pub static CLIENT_METRICS: scoped;

    Int "interval.ms" = "300000", Any, [], Honoured, "Time between a client's pushes of metrics.";
    List "match" = "", List, [], Honoured, "Selectors of clients, as attribute=pattern; empty is every client.";
    List "metrics" = "", List, [], Honoured, "Prefixes of the metrics to push; empty is none, `*` is all.";
}
