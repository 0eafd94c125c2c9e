//! DescribeDelivery (20010, private): version 0. Reports the delay or the schedule of topics, and the waiting records
//! of the partitions that this broker leads. ACLs: DESCRIBE on each topic, and on the group if the request names one.

use std::collections::BTreeSet;
use std::sync::Arc;

use ottla_auth::acl::Operation::Describe;
use ottla_metadata::configs::delivery::Timing;
use ottla_model::ErrorCode;
use ottla_protocol::Str;
use ottla_protocol::api::describe_delivery::{
    ExtendedDescribeDeliveryRequest, ExtendedDescribeDeliveryResponse, ExtendedPartitionDelivery,
    ExtendedTopicDelivery,
};
use tokio::time::Instant;

use crate::api::access::Access;
use crate::api::context::RequestContext;
use crate::api::handlers::shared::groups::all;
use crate::broker::Broker;
use crate::broker::partition::PartitionHandle;
use crate::broker::share_leader::{PartitionKey, REPORT_TIMEOUT};

pub async fn handle(
    broker: &Arc<Broker>,
    context: &RequestContext,
    request: ExtendedDescribeDeliveryRequest,
) -> ExtendedDescribeDeliveryResponse {
    let (access, mut response) = (Access::new(broker, context), ExtendedDescribeDeliveryResponse::default());
    if let Some(group_id) = &request.group_id {
        if !access.allows_group(Describe, group_id) {
            response.error_code = ErrorCode::GroupAuthorizationFailed.code();
            return response;
        }
        let config = broker.share_leader.config_of(group_id);
        let failures = (1..config.delivery_count_max).filter(|_| config.backoff.is_on());
        response.pauses_ms = failures.map(|count| config.backoff.pause_ms(count)).collect();
    }
    let (image, table) = (Arc::clone(&broker.image()), broker.partitions.table());
    let deadline = Instant::now() + REPORT_TIMEOUT;
    for name in BTreeSet::from_iter(request.topics) {
        let Some(topic) = image.topics.by_name(&name).filter(|_| access.allows_topic(Describe, &name)) else {
            continue;
        };
        let handles = table.topic_by_id(topic.id).into_iter().flat_map(|it| it.partitions.iter().flatten());
        let led = handles.filter(|handle| handle.leadership().leads);
        let described =
            Vec::from_iter(led.map(|it| describe(broker, it, request.group_id.as_ref(), deadline)));
        let partitions = all(described.into_iter()).await.into_iter().flatten().collect();
        let timing = Timing::of(&image.configs.topic(&name));
        let (delay_ms, is_scheduled) = (timing.delay_ms(), timing == Timing::Scheduled);
        response.topics.push(ExtendedTopicDelivery { name, delay_ms, is_scheduled, partitions });
    }
    response
}

/// Returns `None` if the log cannot be read.
async fn describe(
    broker: &Broker,
    handle: &PartitionHandle,
    group_id: Option<&Str>,
    deadline: Instant,
) -> Option<ExtendedPartitionDelivery> {
    let (end, limit) = (handle.view().high_watermark(), handle.delivery_limit().ok()?);
    let mut described = ExtendedPartitionDelivery {
        partition_index: handle.name.partition,
        limit_offset: limit.offset.min(end).0,
        pending_records: end - limit.offset.min(end),
        ..Default::default()
    };
    if described.pending_records > 0 {
        described.pending_until_ms = handle.last_due(limit.offset).map_or(-1, |time| time.0);
    }
    let key = PartitionKey { topic_id: handle.topic_id, index: handle.name.partition };
    if let Some(group_id) = group_id
        && let Some(waiting) = broker.share_leader.waiting(&(group_id.clone(), key), deadline).await
    {
        // The records that a fixed delay holds back are not in the window.
        let is_delayed = handle.timing().delay_ms() > 0;
        let delayed = if is_delayed { end - limit.offset.max(waiting.end_offset).min(end) } else { 0 };
        let next_due = waiting.next_due.into_iter().chain(limit.due.filter(|_| delayed > 0)).min();
        described.is_full = waiting.is_full;
        described.waiting_records =
            waiting.backoff_records + waiting.scheduled_records + waiting.held_records + delayed;
        described.held_by_offset = waiting.held_by.map_or(-1, |offset| offset.0);
        (described.next_due_ms, described.is_blocked) =
            (next_due.map_or(-1, |time| time.0), waiting.is_blocked);
    }
    Some(described)
}
