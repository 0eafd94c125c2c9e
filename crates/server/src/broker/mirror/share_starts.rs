//! The start offset of a share group that begins to read a mirror partition before a sync has copied its offset.
//!
//! No sync can correct that afterwards, because the group then has members. So the leader asks the source itself.

use std::time::Duration;

use ottla_metadata::ConfigResource;
use ottla_metadata::configs::mirrors::{MirrorConfigs, MirrorState};
use ottla_mirroring::evidence::Evidence;
use ottla_mirroring::patterns::Selection;
use ottla_mirroring::status::Finding;
use ottla_model::{ErrorCode, Offset, TopicPartition};
use ottla_protocol::Str;
use ottla_protocol::api::describe_share_group_offsets::{
    DescribeShareGroupOffsetsRequest, DescribeShareGroupOffsetsRequestGroup,
    DescribeShareGroupOffsetsRequestTopic,
};
use ottla_protocol::api::find_coordinator::FindCoordinatorRequest;
use ottla_rpc::NodeAddress;
use tokio::time::{sleep, timeout};

use super::Mirrors;
use super::source::{Settings, Source};
use crate::broker::partition::PartitionHandle;
use crate::broker::producer::checked;

/// How long a share-partition waits for the source. It then starts as in any other topic.
const SOURCE_TIMEOUT: Duration = Duration::from_secs(10);
const BACKOFF: Duration = Duration::from_millis(200);

impl Mirrors {
    /// Returns a share group's start offset in the source, within the local log. It is `None` if the group has none
    /// there, or if the partition is not being copied.
    ///
    /// Errors: OFFSET_NOT_AVAILABLE while the local log is being aligned, or its high watermark is not current.
    pub async fn share_start(
        &self,
        group: &Str,
        handle: &PartitionHandle,
    ) -> Result<Option<Offset>, ErrorCode> {
        let is_copied = |state| matches!(state, MirrorState::LogAlignment | MirrorState::Mirroring);
        let Some(mirror) = handle.mirror().filter(|it| is_copied(it.state)) else { return Ok(None) };
        let image = self.broker.image().clone();
        let mut all = MirrorConfigs::all_in(&image.configs.of(&ConfigResource::default_broker()));
        let (configs, own) =
            (all.remove(&*mirror.name).unwrap_or_default(), image.configs.topic(&handle.name.topic));
        let evidence = Evidence::read(|name| own.get(name).map(|value| &**value), handle.name.partition);
        let is_failing = configs.get(Finding::Source.key()).is_some() || evidence.failure.is_some();
        if is_failing || !Selection::new(|key| configs.get(key)).is_ok_and(|it| it.has_group(group)) {
            return Ok(None);
        } else if mirror.state == MirrorState::LogAlignment || !handle.is_high_watermark_current() {
            return Err(ErrorCode::OffsetNotAvailable);
        }
        let source = self.source(&mirror.name, Settings::of(&self.broker, &mirror.name));
        let ask = async {
            loop {
                match start_in(&source, group, &handle.name).await {
                    Err(error) if error.is_retriable() => sleep(BACKOFF).await,
                    start => return start.ok().filter(|it| *it >= Offset::ZERO),
                }
            }
        };
        let start = timeout(SOURCE_TIMEOUT, ask).await.ok().flatten();
        Ok(start.map(|it| it.min(handle.view().high_watermark()).max(handle.log_start_offset())))
    }
}

/// Returns the group's start offset in the source, which is negative if it has none.
async fn start_in(source: &Source, group: &Str, of: &TopicPartition) -> Result<Offset, ErrorCode> {
    let unreachable = |_| ErrorCode::NetworkException;
    let mut link = source.connect_any().await.map_err(unreachable)?;
    if !link.has_share_groups() {
        return Ok(Offset::NONE);
    }
    let request = FindCoordinatorRequest { coordinator_keys: vec![group.clone()], ..Default::default() };
    let coordinator = link.call(&request).await.map_err(unreachable)?.coordinators.pop();
    let coordinator = coordinator.ok_or(ErrorCode::CoordinatorNotAvailable)?;
    checked(coordinator.error_code)?;
    let port = coordinator.port.try_into().map_err(|_| ErrorCode::CoordinatorNotAvailable)?;
    let mut link = source
        .connect(&NodeAddress { host: coordinator.host.to_string(), port })
        .await
        .map_err(unreachable)?;
    let topic = DescribeShareGroupOffsetsRequestTopic {
        topic_name: (&*of.topic).into(),
        partitions: vec![of.partition],
    };
    let groups =
        vec![DescribeShareGroupOffsetsRequestGroup { group_id: group.clone(), topics: Some(vec![topic]) }];
    let described =
        link.call(&DescribeShareGroupOffsetsRequest { groups }).await.map_err(unreachable)?.groups.pop();
    let Some(described) = described else { return Ok(Offset::NONE) };
    checked(described.error_code)?;
    let found = described.topics.iter().flat_map(|it| &it.partitions).next();
    found.map_or(Ok(Offset::NONE), |it| checked(it.error_code).map(|()| Offset(it.start_offset)))
}
