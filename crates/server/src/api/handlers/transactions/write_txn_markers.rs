//! WriteTxnMarkers (27): versions 1 and 2. A transaction coordinator ends transactions in partitions that this broker
//! leads, or an administrator aborts one. Version 2 adds the transaction version, which tightens the epoch check.

use std::collections::BTreeMap;
use std::sync::Arc;

use ottla_auth::acl::Operation;
use ottla_model::ErrorCode;
use ottla_protocol::api::write_txn_markers::{
    WritableTxnMarkerPartitionResult, WritableTxnMarkerResult, WritableTxnMarkerTopic,
    WritableTxnMarkerTopicResult, WriteTxnMarkersRequest, WriteTxnMarkersResponse,
};

use crate::api::access::Access;
use crate::api::context::RequestContext;
use crate::api::handlers::shared::repeats;
use crate::broker::Broker;
use crate::broker::coordinators::markers;

pub async fn handle(
    broker: &Arc<Broker>,
    context: &RequestContext,
    mut request: WriteTxnMarkersRequest,
) -> WriteTxnMarkersResponse {
    // Write one marker per partition, even if the request repeats the partition.
    for marker in &mut request.markers {
        let named = marker
            .topics
            .drain(..)
            .map(|topic| (topic.name, topic.partition_indexes.into_iter().map(|index| (index, ()))));
        let merged = repeats::merge(named, repeats::keep_last);
        marker.topics.extend(merged.into_iter().map(|(name, partitions)| WritableTxnMarkerTopic {
            name,
            partition_indexes: partitions.into_iter().map(|(index, ())| index).collect(),
        }));
    }
    let access = Access::new(broker, context);
    let is_allowed =
        access.quiet().allows_cluster(Operation::Alter) || access.allows_cluster(Operation::ClusterAction);
    let response = match is_allowed {
        true => markers::write(&broker.partitions, &broker.groups, request).await,
        false => denied(request),
    };
    // The coordinator expects one result per producer.
    let mut by_producer: BTreeMap<i64, Vec<WritableTxnMarkerTopicResult>> = BTreeMap::new();
    for marker in response.markers.into_iter().filter(|marker| !marker.topics.is_empty()) {
        by_producer.entry(marker.producer_id).or_default().extend(marker.topics);
    }
    let markers = by_producer
        .into_iter()
        .map(|(producer_id, topics)| WritableTxnMarkerResult { producer_id, topics: merge(topics) });
    WriteTxnMarkersResponse { markers: markers.collect() }
}

fn denied(request: WriteTxnMarkersRequest) -> WriteTxnMarkersResponse {
    let error_code = ErrorCode::ClusterAuthorizationFailed.code();
    let of_topic = |topic: WritableTxnMarkerTopic| {
        let of_partition = |partition_index| WritableTxnMarkerPartitionResult { partition_index, error_code };
        let partitions = topic.partition_indexes.into_iter().map(of_partition).collect();
        WritableTxnMarkerTopicResult { name: topic.name, partitions }
    };
    let markers = request.markers.into_iter().map(|marker| WritableTxnMarkerResult {
        producer_id: marker.producer_id,
        topics: marker.topics.into_iter().map(of_topic).collect(),
    });
    WriteTxnMarkersResponse { markers: markers.collect() }
}

/// Returns each topic and partition once, with its last result.
fn merge(topics: Vec<WritableTxnMarkerTopicResult>) -> Vec<WritableTxnMarkerTopicResult> {
    let named = topics.into_iter().map(|topic| {
        (topic.name, topic.partitions.into_iter().map(|result| (result.partition_index, result)))
    });
    let merged = repeats::merge(named, repeats::keep_last).into_iter().map(|(name, partitions)| {
        WritableTxnMarkerTopicResult { name, partitions: partitions.into_iter().map(|(_, it)| it).collect() }
    });
    merged.collect()
}
