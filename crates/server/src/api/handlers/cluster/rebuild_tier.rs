//! RebuildTier (20008, private): version 0. Runs one step of `ottla tier rebuild` on this broker's replicas.

use std::sync::Arc;

use futures_util::stream::{self, StreamExt};
use ottla_model::{ErrorCode, Offset};
use ottla_protocol::Str;
use ottla_protocol::api::rebuild_tier::{
    ExtendedRebuildOutline, ExtendedRebuildPartition, ExtendedRebuildResult, ExtendedRebuildTierRequest,
    ExtendedRebuildTierResponse, KEEP_LOG, KEEP_TIER, LOWER, PREVIEW, REGISTER, RebuildConflict,
};

use crate::api::audit;
use crate::api::context::RequestContext;
use crate::broker::Broker;
use crate::broker::partition::{LogWait, PartitionHandle, TopicRef};
use crate::broker::tiering::{Rebuild, Side, TierError, Tiering};

const PARTITIONS_IN_FLIGHT_MAX: usize = 4;
/// The most unusable manifests that a result names.
const UNUSABLE_MAX: usize = 10;

pub async fn handle(
    broker: &Arc<Broker>,
    context: &RequestContext,
    request: ExtendedRebuildTierRequest,
) -> ExtendedRebuildTierResponse {
    let failed =
        |error: ErrorCode| ExtendedRebuildTierResponse { error_code: error.code(), ..Default::default() };
    let Some(tiering) = &broker.tiering else { return failed(ErrorCode::UnsupportedVersion) };
    let ExtendedRebuildTierRequest { step, partitions } = request;
    if ![PREVIEW, LOWER, REGISTER, KEEP_LOG, KEEP_TIER].contains(&step) {
        return failed(ErrorCode::InvalidRequest);
    }
    let (mut wait, mut steps) = (LogWait::new(&broker.partitions), Vec::new());
    for ExtendedRebuildPartition { topic_id, partition_index, log_start_offset, conflict } in partitions {
        // Do not wait for a leader that is itself waiting for its tier. It may become ready only through this request.
        if !broker.partitions.by_id(topic_id, partition_index).is_ok_and(|it| it.awaited_epoch().is_some()) {
            wait.ready(TopicRef::Id(topic_id), partition_index).await;
        }
        let found = broker.partitions.by_id(topic_id, partition_index);
        let found = found.and_then(|it| {
            if it.view().is_tiered() { Ok(it) } else { Err(ErrorCode::InvalidTopicException) }
        });
        let lowered = Some(Offset(log_start_offset)).filter(|it| *it >= Offset::ZERO);
        steps.push(async move {
            let (handle, own) = (found?, tiering.clone());
            let (of, before) = (handle.clone(), handle.log_start_offset());
            let outcome = tiering.run(async move { run(&own, &of, step, (lowered, conflict)).await }).await;
            let rebuild = outcome.map_err(|_| ErrorCode::BrokerNotAvailable)??;
            let (name, log_start) = (&handle.name, handle.log_start_offset());
            match rebuild.as_ref().map(|it| it.plan.added.len()) {
                Some(count @ 1..) if step == REGISTER => {
                    audit::changed(context, format_args!("listed {count} remote segments of {name} again"));
                }
                _ if step == LOWER && log_start < before => {
                    audit::changed(
                        context,
                        format_args!("lowered the log start offset of {name} to {log_start}"),
                    );
                }
                _ if step == KEEP_LOG || step == KEEP_TIER => {
                    let kept = if step == KEEP_LOG { "log" } else { "tier" };
                    audit::changed(
                        context,
                        format_args!("ended the conflict of {name} by keeping its {kept}"),
                    );
                }
                _ => {}
            }
            Ok(ExtendedRebuildResult {
                log_start_offset: log_start.0,
                plan: rebuild.map(outline),
                ..Default::default()
            })
        });
    }
    let outcomes: Vec<Result<_, TierError>> =
        stream::iter(steps).buffered(PARTITIONS_IN_FLIGHT_MAX).collect().await;
    let failure = |error: TierError| ExtendedRebuildResult {
        error_code: error.error_code().code(),
        error_message: Some(error.to_string().into()),
        ..Default::default()
    };
    ExtendedRebuildTierResponse {
        partitions: outcomes.into_iter().map(|it| it.unwrap_or_else(failure)).collect(),
        ..Default::default()
    }
}

async fn run(
    tiering: &Arc<Tiering>,
    handle: &Arc<PartitionHandle>,
    step: i8,
    (lowered, conflict): (Option<Offset>, Option<RebuildConflict>),
) -> Result<Option<Rebuild>, TierError> {
    match (step, lowered) {
        (REGISTER, _) => tiering.rebuild(handle).await.map(Some),
        (LOWER, Some(offset)) => tiering.lower_log_start(handle, offset).await.map(|()| None),
        (KEEP_LOG | KEEP_TIER, _) => {
            let side = if step == KEEP_LOG { Side::Log } else { Side::Tier };
            tiering.keep(handle, side, &conflict.ok_or(ErrorCode::InvalidRequest)?).await.map(|()| None)
        }
        (LOWER, None) => Err(ErrorCode::InvalidRequest.into()),
        _ if handle.leadership().leads || handle.awaited_epoch().is_some() => {
            tiering.plan_rebuild(handle, lowered).await.map(Some)
        }
        _ => Ok(None),
    }
}

fn outline(Rebuild { plan, retained_offset, hole, unusable, conflict }: Rebuild) -> ExtendedRebuildOutline {
    let hole = hole.unwrap_or(Offset::NONE..Offset::NONE);
    ExtendedRebuildOutline {
        log_start_offset: plan.log.log_start.0,
        lowest_offset: plan.lowest_start.0,
        segments: plan.added.len() as i32,
        bytes: plan.added.iter().map(|it| i64::from(it.size_bytes)).sum(),
        first_offset: plan.added.first().map_or(-1, |it| it.start.0),
        retained_offset: retained_offset.0,
        hole_start_offset: hole.start.0,
        hole_end_offset: hole.end.0,
        unusable: unusable.into_iter().take(UNUSABLE_MAX).map(Str::from).collect(),
        conflict,
    }
}
