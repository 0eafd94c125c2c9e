//! WriteTxnMarkers (27): versions 1 and 2. A transaction coordinator ends transactions in partitions that this broker
//! leads, or an administrator aborts one. Version 2 adds the transaction version, which tightens the epoch check.

use std::collections::BTreeMap;
use std::sync::Arc;

use ottla_protocol::api::write_txn_markers::{
    WritableTxnMarkerResult, WritableTxnMarkerTopic, WritableTxnMarkerTopicResult, WriteTxnMarkersRequest,
    WriteTxnMarkersResponse,
};

use super::repeats;
use crate::api::context::RequestContext;
use crate::broker::{Broker, markers};

pub async fn handle(
    broker: &Arc<Broker>,
    _: &RequestContext,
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
    let response = markers::write(&broker.partitions, &broker.groups, request).await;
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
