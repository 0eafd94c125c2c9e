//! Back-off, delayed topics and scheduled records, with unmodified clients.
//!
//! - `page`: the commands and the Python worker of `docs/job-queue.md`.
//! - `share_java`, `share_librdkafka`: share consumers on a test broker, whose clock the test moves.
//! - `slow_consumers`: four client libraries read a delayed topic, with both isolation levels, also from a follower.
//! - `slow_kills`: the leader, the share coordinator and the only consumer are killed while records wait.
//! - `order`, `order_full_*`: share groups in key order. One checker finds disorder and loss, with three clients.
//! - `wide_window_apache`: Apache Kafka takes over a share-partition with waiting records.
//! - `mixed_*`: a delay is rejected while another implementation is a broker.

mod consumers;
mod kills;
mod order;
mod other_brokers;
mod share_consumers;

use anyhow::{Context, Result};
use ottla_client::Record;
use ottla_client::admin::{ConfigChange, ConfigResourceType, Resource};
use ottla_e2e::node::Implementation;
use ottla_e2e::{artifacts, wire};
use ottla_model::Millis;

use crate::share_groups::consumer::ShareClient;
use crate::share_groups::queue::Queue;
use crate::transactions::observer::Observer;
use crate::transactions::worker::Library;
use crate::{Named, operations};

pub const TESTS: &[Named] = &[
    ("page", page),
    ("share_java", || share_consumers::run(ShareClient::java)),
    ("share_librdkafka", || share_consumers::run(ShareClient::librdkafka)),
    ("slow_consumers", consumers::run),
    ("slow_kills", kills::run),
    ("order", order::codecs),
    ("order_full_load_java", || order::load(Library::Java)),
    ("order_full_load_librdkafka", || order::load(Library::Librdkafka)),
    ("order_full_load_consume", || order::load(Library::Ottla)),
    ("order_full_kills_java", || order::kills(Library::Java)),
    ("order_full_kills_librdkafka", || order::kills(Library::Librdkafka)),
    ("order_full_kills_consume", || order::kills(Library::Ottla)),
    ("order_full_transactions", order::transactions),
    ("order_full_compacted", order::compacted),
    ("order_full_scheduled", order::scheduled),
    ("order_full_tiered", order::tiered),
    ("order_full_dead_letters", order::dead_letters),
    ("order_full_switches", order::switches),
    ("order_full_handover_apache", order::handover),
    ("wide_window_apache", other_brokers::wide_window),
    ("mixed_apache", || other_brokers::rejection(Implementation::Apache, None)),
    ("mixed_0_3", || other_brokers::rejection(Implementation::Ottla, Some(artifacts::release_0_3_binary()?))),
];

const SCHEDULED: &[(&str, &str)] = &[("delivery.mode", "scheduled")];

fn page() -> Result<()> {
    let (home, python) = (tempfile::tempdir()?, artifacts::python()?);
    let path = format!(
        "{}:{}",
        python.parent().context("find Python's directory")?.display(),
        std::env::var("PATH")?
    );
    operations::follow_in(home.path(), &[("PATH", path)], Implementation::Ottla, &["job-queue"]).map(drop)
}

fn now() -> Millis {
    Millis(jiff::Timestamp::now().as_millisecond())
}

/// Sets configs of a topic, and waits until every broker has applied them.
fn configure_topic(observer: &Observer, topic: &str, configs: &[(&str, &str)]) -> Result<()> {
    let changes = Vec::from_iter(
        configs.iter().map(|(name, value)| (name.to_string(), ConfigChange::Set(value.to_string()))),
    );
    observer
        .admin
        .alter_configs(&Resource { kind: ConfigResourceType::Topic, name: topic.into() }, &changes)?;
    wire::await_applied(observer.bootstrap())
}

/// Writes a record for each delivery time, in as few compressed batches as possible.
fn schedule(queue: &Queue<'_>, times: impl IntoIterator<Item = Millis>) -> Result<()> {
    let producer = queue.producer(&[("compression.type", "zstd")])?;
    let send = |time| producer.send(Record::to(queue.name).partition(0).value("job").timestamp(time));
    let receipts = times.into_iter().map(send).collect::<Result<Vec<_>, _>>()?;
    producer.flush()?;
    Ok(receipts.into_iter().try_for_each(|receipt| receipt.wait().map(drop))?)
}

/// Returns these offsets with a delivery count of 1.
fn first_deliveries(offsets: impl IntoIterator<Item = i64>) -> Vec<(i64, i16)> {
    offsets.into_iter().map(|offset| (offset, 1)).collect()
}
