//! The series of topics, partitions and log directories.
//!
//! Dashboards sum the series that kafka_exporter would provide, so each comes from one broker: a partition's from its
//! leader, and the rest from the unfenced broker with the lowest id.

use ottla_http::metrics::{Labels, Page};
use ottla_metadata::MetadataImage;
use ottla_model::{NodeId, Offset};
use ottla_rpc::NodeAddress;

use crate::broker::Broker;
use crate::broker::partition::PartitionHandle;
use crate::counters::Counters;

/// The state of one partition from which its series are derived.
///
/// It holds copies, because each series is a pass over all rows, and following pointers would miss the cache in each.
struct Row {
    labels: Labels,
    /// This broker's replica.
    log: Option<LogState>,
    leader: NodeId,
    is_leader_preferred: bool,
    leads: bool,
    replicas: usize,
    adding_replicas: usize,
    in_sync: usize,
    min_in_sync: usize,
    /// Whether kafka_exporter's series of the partition come from this broker.
    is_exported: bool,
}

#[derive(Clone, Copy)]
struct LogState {
    size_bytes: u64,
    start: Offset,
    last_stable: Offset,
    high_watermark: Offset,
}

impl LogState {
    fn of(handle: &PartitionHandle) -> Self {
        let view = handle.view();
        Self {
            size_bytes: view.size_bytes(),
            start: view.log_start_offset(),
            last_stable: view.last_stable_offset(),
            high_watermark: view.high_watermark(),
        }
    }
}

impl Row {
    /// The replicas that a reassignment is adding do not count as missing.
    fn is_under_replicated(&self) -> bool {
        self.in_sync + self.adding_replicas < self.replicas
    }

    fn is_under_min_isr(&self) -> bool {
        self.leads && self.in_sync < self.min_in_sync
    }
}

/// Writes the series of a broker. It omits kafka_exporter's unless `is_current`, because another broker may have taken
/// them over.
pub fn write(page: &mut Page, broker: &Broker, image: &MetadataImage, is_current: bool) {
    let (node_id, table) = (broker.context.node_id, broker.partitions.table());
    let is_chosen = is_current && broker.context.is_designated();
    let mut rows = Vec::new();
    for topic in image.topics.iter() {
        let (labels, here) = (Labels::of("topic", &*topic.name), table.topic_by_id(topic.id));
        for (index, registration) in &topic.partitions {
            let handle = here.and_then(|here| here.partitions.get(*index as usize)?.as_deref());
            let led = handle.filter(|handle| registration.leader == node_id && handle.leadership().leads);
            let is_exported = if registration.has_leader() { is_current && led.is_some() } else { is_chosen };
            if handle.is_some() || is_exported {
                rows.push(Row {
                    labels: labels.and("partition", *index),
                    log: handle.map(LogState::of),
                    leader: registration.leader,
                    is_leader_preferred: registration.replicas.first() == Some(&registration.leader),
                    leads: led.is_some(),
                    replicas: registration.replicas.len(),
                    adding_replicas: registration.adding_replicas.len(),
                    in_sync: registration.isr.len(),
                    min_in_sync: led.map_or(0, PartitionHandle::min_in_sync).min(registration.replicas.len()),
                    is_exported,
                });
            }
        }
    }
    write_replicas(page, &rows);
    write_exported(page, &rows);
    if is_chosen {
        write_cluster(page, broker, image);
    }
}

fn write_replicas(page: &mut Page, rows: &[Row]) {
    let replicas = || rows.iter().filter_map(|row| Some((row, row.log?)));
    let count = |is_counted: fn(&Row) -> bool| replicas().filter(|(row, _)| is_counted(row)).count();
    for (name, help, value) in [
        ("partitioncount", "Replicas on this broker.", count(|_| true)),
        ("leadercount", "Partitions that this broker leads.", count(|row| row.leads)),
        (
            "underreplicatedpartitions",
            "Led partitions with a replica outside the ISR.",
            count(|row| row.leads && row.is_under_replicated()),
        ),
        (
            "underminisrpartitioncount",
            "Led partitions with an ISR below min.insync.replicas.",
            count(|row| row.is_under_min_isr()),
        ),
    ] {
        page.gauge(&format!("kafka_server_replicamanager_{name}"), help).value(value);
    }
    page.gauge(
        "kafka_cluster_partition_atminisr",
        "1 on the leader if the ISR has exactly min.insync.replicas.",
    )
    .samples(replicas().map(|(row, _)| (&row.labels, row.leads && row.in_sync == row.min_in_sync)));
    page.gauge(
        "kafka_cluster_partition_underminisr",
        "1 on the leader if the ISR is below min.insync.replicas.",
    )
    .samples(replicas().map(|(row, _)| (&row.labels, row.is_under_min_isr())));
    page.gauge("kafka_cluster_partition_replicascount", "The number of replicas on the leader, otherwise 0.")
        .samples(replicas().map(|(row, _)| (&row.labels, if row.leads { row.replicas } else { 0 })));
    page.gauge("kafka_log_log_size", "Bytes of the replica's segments.")
        .samples(replicas().map(|(row, log)| (&row.labels, log.size_bytes)));
    let unstable =
        replicas().filter(|(row, _)| row.leads).map(|(_, log)| log.high_watermark - log.last_stable);
    let help = "The most offsets of a led partition that an open transaction hides from read_committed.";
    page.gauge("ottla_last_stable_offset_lag_max", help).value(unstable.max().unwrap_or(0));
}

fn write_exported(page: &mut Page, rows: &[Row]) {
    let exported = || rows.iter().filter(|row| row.is_exported);
    let led = || exported().filter(|row| row.leads).filter_map(|row| Some((&row.labels, row.log?)));
    page.gauge("kafka_topic_partition_current_offset", "The high watermark.")
        .samples(led().map(|(labels, log)| (labels, log.high_watermark.0)));
    page.gauge("kafka_topic_partition_oldest_offset", "The log start offset.")
        .samples(led().map(|(labels, log)| (labels, log.start.0)));
    page.gauge("kafka_topic_partition_replicas", "The number of replicas.")
        .samples(exported().map(|row| (&row.labels, row.replicas)));
    page.gauge("kafka_topic_partition_in_sync_replica", "The size of the ISR.")
        .samples(exported().map(|row| (&row.labels, row.in_sync)));
    page.gauge("kafka_topic_partition_under_replicated_partition", "1 if a replica is outside the ISR.")
        .samples(exported().map(|row| (&row.labels, row.is_under_replicated())));
    page.gauge("kafka_topic_partition_leader", "The leader's node id, or -1.")
        .samples(exported().map(|row| (&row.labels, row.leader.0)));
    page.gauge("kafka_topic_partition_leader_is_preferred", "1 if the first replica leads.")
        .samples(exported().map(|row| (&row.labels, row.is_leader_preferred)));
}

fn write_cluster(page: &mut Page, broker: &Broker, image: &MetadataImage) {
    page.gauge("kafka_brokers", "Brokers that are not fenced.").value(image.cluster.alive_brokers().count());
    let mut brokers = page.gauge("kafka_broker_info", "1 for each broker that is not fenced.");
    for known in image.cluster.alive_brokers() {
        let listener = known.listener(&broker.context.config.inter_broker_listener);
        let address = listener.map(|it| NodeAddress { host: it.host.to_string(), port: it.port }.to_string());
        brokers.sample(&Labels::of("address", &*address.unwrap_or_default()).and("id", known.id.0), 1);
    }
    let mut partitions = page.gauge("kafka_topic_partitions", "The number of partitions.");
    for topic in image.topics.iter() {
        partitions.sample(&Labels::of("topic", &*topic.name), topic.partitions.len());
    }
}

/// Writes the counters of the broker and of each topic that has been used on it.
pub fn write_traffic(page: &mut Page, counters: &Counters, image: &MetadataImage) {
    let (all, topics) = counters.traffic.totals();
    let named = |(id, totals)| Some((Labels::of("topic", &*image.topics.by_id(id)?.name), totals));
    let topics: Vec<_> = topics.into_iter().filter_map(named).collect();
    let families = [
        ("bytesin", "Bytes of the batches appended as the leader."),
        ("messagesin", "Records appended as the leader."),
        ("totalproducerequests", "Produce requests, once for each partition."),
        ("failedproducerequests", "Partitions that failed in produce requests."),
        ("bytesout", "Bytes of the batches sent to consumers."),
        ("totalfetchrequests", "Fetches of consumers, once for each partition."),
        ("failedfetchrequests", "Partitions that failed in fetches of consumers."),
    ];
    for (at, (name, help)) in families.into_iter().enumerate() {
        let name = format!("kafka_server_brokertopicmetrics_{name}_total");
        let mut family = page.counter(&name, help);
        family.value(all.0[at]);
        family.samples(topics.iter().map(|(labels, totals)| (labels, totals.0[at])));
    }
    page.counter(
        "kafka_server_replicamanager_isrshrinks_total",
        "Times that the ISR of a led partition shrank.",
    )
    .value(counters.isr_shrinks.get());
    page.counter(
        "kafka_server_replicamanager_isrexpands_total",
        "Times that the ISR of a led partition grew.",
    )
    .value(counters.isr_expands.get());
}

pub fn write_log_dirs(page: &mut Page, broker: &Broker) {
    let offline = broker.log_dirs.unopened().len() + broker.log_dirs.failed().len();
    page.gauge("kafka_log_logmanager_offlinelogdirectorycount", "Log directories that are offline.")
        .value(offline);
    let spaces = broker.log_dirs.online().filter_map(|online| {
        Some((Labels::of("directory", &*online.dir.path().to_string_lossy()), online.dir.space().ok()?))
    });
    let spaces: Vec<_> = spaces.collect();
    page.gauge("ottla_log_dir_size_bytes", "The size of the directory's file system.")
        .samples(spaces.iter().map(|(labels, (total, _))| (labels, *total)));
    page.gauge("ottla_log_dir_usable_bytes", "The free space of the directory's file system.")
        .samples(spaces.iter().map(|(labels, (_, usable))| (labels, *usable)));
}
