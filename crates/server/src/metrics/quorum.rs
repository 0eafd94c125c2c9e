//! The series of the metadata quorum and of the controller.

use ottla_metadata::MetadataImage;
use ottla_model::{NodeId, Offset};
use ottla_raft::Role;

use super::recent::Recent;
use crate::controller::QuorumStatus;
use crate::quorum::peers::PeerTraffic;
use ottla_http::metrics::{Labels, Page};

pub fn write_quorum(page: &mut Page, status: &QuorumStatus, recent: &Recent<4>) {
    let state = match status.role {
        _ if !status.is_voter => "observer",
        Role::Unattached => "unattached",
        Role::Prospective => "prospective",
        Role::Candidate => "candidate",
        Role::Leader => "leader",
        Role::Follower => "follower",
        Role::Resigned => "resigned",
    };
    page.gauge(
        "kafka_server_raftmetrics_current_state",
        "1, with this node's role in the quorum as a label.",
    )
    .sample(&Labels::of("current_state", state), 1);
    let id = |node: Option<NodeId>| i64::from(node.unwrap_or(NodeId::NONE).0);
    for (name, help, value) in [
        ("current_leader", "The quorum's leader, or -1.", id(status.leader)),
        ("current_vote", "The node that this one voted for in the epoch, or -1.", id(status.vote)),
        ("current_epoch", "The quorum's epoch.", status.epoch.0.into()),
        (
            "high_watermark",
            "The committed end of the log, or -1.",
            status.high_watermark.unwrap_or(Offset::NONE).0,
        ),
        ("log_end_offset", "The end of this node's metadata log.", status.log_end.0),
    ] {
        page.gauge(&format!("kafka_server_raftmetrics_{name}"), help).value(value);
    }
    let totals = status.totals;
    let totals = [totals.appended, totals.fetched, totals.commits, totals.commit_ms];
    let [appended, fetched, commits, commit_ms] = recent.rates(totals.map(|total| total as f64));
    let latency_ms = if commits > 0.0 { commit_ms / commits } else { 0.0 };
    for (name, help, value) in [
        ("append_records_rate", "Records appended as the leader, per second.", appended),
        ("fetch_records_rate", "Records fetched from the leader, per second.", fetched),
        ("commit_latency_avg", "The recent time from an append to its commit, in ms.", latency_ms),
    ] {
        page.gauge(&format!("kafka_server_raftmetrics_{name}"), help).value(value);
    }
}

pub fn write_channel(page: &mut Page, traffic: &PeerTraffic) {
    for (name, help, counter) in [
        ("request_total", "Requests sent to quorum nodes.", &traffic.requests),
        ("response_total", "Responses received from quorum nodes.", &traffic.responses),
        ("outgoing_byte_total", "Bytes of the requests to quorum nodes.", &traffic.bytes_sent),
        ("incoming_byte_total", "Bytes of the responses from quorum nodes.", &traffic.bytes_received),
    ] {
        page.counter(&format!("kafka_server_raftchannelmetrics_{name}"), help).value(counter.get());
    }
}

/// Writes the series of a node with the controller role. `status` is `None` if the quorum thread does not respond.
pub fn write_controller(
    page: &mut Page,
    image: &MetadataImage,
    is_active: bool,
    status: Option<&QuorumStatus>,
) {
    let (mut partitions, mut offline, mut imbalanced) = (0, 0, 0);
    for partition in image.topics.iter().flat_map(|topic| topic.partitions.values()) {
        partitions += 1;
        offline += usize::from(!partition.has_leader());
        imbalanced += usize::from(partition.replicas.first() != Some(&partition.leader));
    }
    let fenced = image.cluster.brokers().filter(|broker| broker.fenced).count();
    for (name, help, value) in [
        ("activecontrollercount", "1 on the active controller, otherwise 0.", usize::from(is_active)),
        ("offlinepartitionscount", "Partitions without a leader.", offline),
        ("preferredreplicaimbalancecount", "Partitions not led by their preferred replica.", imbalanced),
        ("globaltopiccount", "Topics of the cluster.", image.topics.len()),
        ("globalpartitioncount", "Partitions of the cluster.", partitions),
        (
            "activebrokercount",
            "Registered brokers that are not fenced.",
            image.cluster.brokers().count() - fenced,
        ),
        ("fencedbrokercount", "Registered brokers that are fenced.", fenced),
    ] {
        page.gauge(&format!("kafka_controller_kafkacontroller_{name}"), help).value(value);
    }
    if let Some(status) = status {
        let name = "kafka_controller_controllerstats_uncleanleaderelections_total";
        page.counter(name, "Unclean elections by this controller.").value(status.totals.unclean_elections);
    }
}
