//! DescribeLogDirs (35): versions 1 to 5. Lists the replicas and the free space of each log directory.

use std::collections::{BTreeMap, HashSet};
use std::path::Path;
use std::sync::Arc;

use ottla_model::{ErrorCode, TopicPartition};
use ottla_protocol::Str;
use ottla_protocol::api::describe_log_dirs::{
    DescribeLogDirsPartition, DescribeLogDirsRequest, DescribeLogDirsResponse, DescribeLogDirsResult,
    DescribeLogDirsTopic,
};

use crate::api::context::RequestContext;
use crate::broker::Broker;
use crate::broker::log_dirs::BrokerDir;

pub async fn handle(
    broker: &Arc<Broker>,
    _: &RequestContext,
    request: DescribeLogDirsRequest,
) -> DescribeLogDirsResponse {
    let wanted: Option<Wanted<'_>> = request.topics.as_ref().map(|topics| {
        let named =
            topics.iter().flat_map(|topic| topic.partitions.iter().map(|index| (&*topic.topic, *index)));
        named.filter(|(topic, index)| broker.partitions.by_name(topic, *index).is_ok()).collect()
    });
    let opened = broker.log_dirs.opened().iter().map(|dir| describe(broker, dir, wanted.as_ref()));
    let unopened = broker.log_dirs.unopened().iter().map(|path| offline(path));
    DescribeLogDirsResponse { results: opened.chain(unopened).collect(), ..Default::default() }
}

/// The requested partitions that this broker hosts, by topic and index.
type Wanted<'a> = HashSet<(&'a str, i32)>;

fn describe(broker: &Broker, dir: &BrokerDir, wanted: Option<&Wanted<'_>>) -> DescribeLogDirsResult {
    if broker.log_dirs.has_failed(dir.id) {
        return offline(dir.dir.path());
    }
    let Ok((total_bytes, usable_bytes)) = dir.dir.space() else { return offline(dir.dir.path()) };
    let mut topics: BTreeMap<Arc<str>, Vec<DescribeLogDirsPartition>> = BTreeMap::new();
    for handle in broker.partitions.table().partitions() {
        if handle.dir_id != dir.id || !is_wanted(&handle.name, wanted) {
            continue;
        }
        let view = handle.view();
        topics.entry(Arc::clone(&handle.name.topic)).or_default().push(DescribeLogDirsPartition {
            partition_index: handle.name.partition,
            partition_size: view.size_bytes() as i64,
            offset_lag: (view.high_watermark() - view.log_end_offset()).max(0),
            is_future_key: false,
        });
    }
    for moving in broker.log_dir_moves.running() {
        let name = &moving.partition;
        let Ok(handle) = broker.partitions.by_name(&name.topic, name.partition) else { continue };
        if moving.to == dir.id && is_wanted(name, wanted) {
            topics.entry(Arc::clone(&name.topic)).or_default().push(DescribeLogDirsPartition {
                partition_index: name.partition,
                partition_size: moving.size_bytes() as i64,
                offset_lag: (handle.view().log_end_offset() - moving.log_end_offset()).max(0),
                is_future_key: true,
            });
        }
    }
    DescribeLogDirsResult {
        error_code: ErrorCode::None.code(),
        log_dir: path_text(dir.dir.path()),
        topics: topics
            .into_iter()
            .map(|(name, partitions)| DescribeLogDirsTopic { name: Str::from(name.as_ref()), partitions })
            .collect(),
        total_bytes: total_bytes as i64,
        usable_bytes: usable_bytes as i64,
        is_cordoned: broker.image().metadata_version().supports_cordoned_directories()
            && broker.log_dirs.cordoned().contains(&dir.id),
    }
}

fn offline(path: &Path) -> DescribeLogDirsResult {
    let error_code = ErrorCode::KafkaStorageError.code();
    DescribeLogDirsResult { error_code, log_dir: path_text(path), ..Default::default() }
}

/// Formats a path as Java does: absolute, but not canonicalized.
fn path_text(path: &Path) -> Str {
    let path = std::path::absolute(path).unwrap_or_else(|_| path.to_owned());
    Str::from(path.to_string_lossy().as_ref())
}

fn is_wanted(name: &TopicPartition, wanted: Option<&Wanted<'_>>) -> bool {
    wanted.is_none_or(|wanted| wanted.contains(&(&*name.topic, name.partition)))
}
