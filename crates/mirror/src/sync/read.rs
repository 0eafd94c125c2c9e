//! Reads the snapshots of both clusters. A part that cannot be read is left out and reported.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join;
use ottla_admin::mirror_topics::describe_topic_configs;
use ottla_client::Admin;
use ottla_client::admin::AclFilter;
use ottla_client::metadata::Metadata;
use ottla_metadata::ConfigsImage;
use ottla_metadata::configs::mirrors::{MirrorState, STATE};
use ottla_mirroring::snapshot::{Destination, Group, LocalTopic, Reading, Source, SourceTopic};
use ottla_model::ErrorCode;
use parking_lot::Mutex;

use super::groups;
use super::node::{Orders, state_of};
use super::steps::{Findings, REQUEST_TIMEOUT};
use crate::configs::SOURCE_CLUSTER_ID;
use crate::view::describe;
use crate::{Mirror, preview};

/// How long a request for a group may take while a topic waits to accept writes.
const STOPPING_TIMEOUT: Duration = Duration::from_secs(2);
/// How many times as long as one group all groups may take.
const TIMEOUTS_FOR_ALL_GROUPS: u32 = 4;

/// Returns the source's metadata, or why the source cannot be used.
pub async fn contact(source: &Admin, orders: &Orders) -> Result<Arc<Metadata>, String> {
    let client = source.client();
    let metadata = client.updated_metadata_within(REQUEST_TIMEOUT).await;
    let metadata = metadata.map_err(|error| client.metadata_failure().unwrap_or(error).to_string())?;
    check_id(&metadata, orders).map(|()| metadata)
}

/// Fails if the bootstrap servers lead to another cluster than the mirror's source.
pub fn check_id(metadata: &Metadata, orders: &Orders) -> Result<(), String> {
    match (orders.configs.get(SOURCE_CLUSTER_ID), metadata.cluster_id.as_deref()) {
        (_, None | Some("")) => Err("it reports no cluster id".to_owned()),
        (Some(expected), Some(id)) if id != expected => {
            Err(format!("its cluster id is {id}, but the mirror's {SOURCE_CLUSTER_ID} is {expected}"))
        }
        _ => Ok(()),
    }
}

/// Returns a snapshot with only the topics.
pub fn topics_of(metadata: &Metadata) -> Source {
    let topics = metadata.topics.values().filter(|topic| !topic.is_internal).map(|topic| {
        let (id, partition_count) =
            (Some(topic.id).filter(|id| !id.is_zero()), topic.partitions.len() as i32);
        (topic.name.to_string(), SourceTopic { id, partition_count, configs: Reading::Unknown })
    });
    Source { topics: topics.collect(), ..Source::default() }
}

/// Adds the details of a source to its snapshot as they arrive, so that it can be cancelled.
pub struct SourceReader<'a> {
    pub admin: &'a Admin,
    pub snapshot: &'a Mutex<Source>,
    pub findings: &'a Findings,
}

impl SourceReader<'_> {
    /// Reads the configs of `topics`, and which of them the source mirrors from the cluster `local_id`.
    pub async fn configs(&self, topics: &[&str], local_id: &str) {
        let (mut may_loop, mut failure) = (false, None);
        for (name, configs) in describe_topic_configs(self.admin, topics).await {
            may_loop |= configs.as_ref().is_ok_and(|configs| configs.contains_key(STATE));
            let configs = match configs {
                Ok(configs) => Reading::Known(configs),
                Err(error) if error.is_retriable() || error.is_authentication() => {
                    failure = Some(error);
                    continue;
                }
                // Some services reject the request in other ways than by authorization.
                Err(_) => {
                    may_loop = true;
                    Reading::Denied
                }
            };
            if let Some(topic) = self.snapshot.lock().topics.get_mut(&name) {
                topic.configs = configs;
            }
        }
        if let Some(error) = failure {
            self.findings.failed("describe the source's configs", error);
        }
        let mirrors = if may_loop { Mirror::list(self.admin).await.unwrap_or_default() } else { Vec::new() };
        for mirror in mirrors.into_iter().filter(|mirror| mirror.get(SOURCE_CLUSTER_ID) == Some(local_id)) {
            let copied = mirror.topics.into_iter().filter(|(_, topic)| topic.state.is_read_only());
            self.snapshot.lock().looped.extend(copied.map(|(name, _)| name));
        }
    }

    pub async fn acls(&self) {
        let acls = match self.admin.describe_acls(&AclFilter::default()).await {
            Ok(acls) => Reading::Known(acls.into_iter().collect()),
            Err(error) if error.code() == Some(ErrorCode::SecurityDisabled) => return,
            Err(error) if error.is_retriable() || error.is_authentication() => {
                return self.findings.failed("describe the source's ACLs", error);
            }
            Err(_) => Reading::Denied,
        };
        self.snapshot.lock().acls = acls;
    }
}

/// Reads the destination's topics, with what the leaders report about the mirror's own.
pub async fn local_topics(
    admin: &Admin,
    mirror: &str,
    configs: &ConfigsImage,
) -> ottla_admin::Result<BTreeMap<String, LocalTopic>> {
    let metadata = admin.metadata().await?;
    let mut reported = Mirror::fetch(admin, mirror).await?.topics;
    let topics = metadata.topics.values().map(|topic| {
        let mut local = LocalTopic {
            id: topic.id,
            partitions: vec![None; topic.partitions.len()],
            ..LocalTopic::default()
        };
        if let Some(state) = state_of(configs, mirror, &topic.name) {
            let own = configs.topic(&topic.name);
            local.configs = own.iter().map(|(name, value)| (name.to_string(), value.to_string())).collect();
            if let Some(reported) = reported.remove(&*topic.name).filter(|it| it.state == state) {
                let writable = local.writable();
                // A log that has local writes must not pass for one that is still a copy.
                let current = |(index, report): (i32, Option<_>)| {
                    report.filter(|_| reported.writable.contains(index) == writable.contains(index))
                };
                local.partitions = (0..).zip(reported.partitions).map(current).collect();
            }
            for (report, known) in local.partitions.iter_mut().zip(&topic.partitions) {
                report.take_if(|report| report.leader_epoch < known.leader_epoch.0);
            }
        }
        (topic.name.to_string(), local)
    });
    Ok(topics.collect())
}

/// Has the leaders of `STOPPING` topics compare their logs with the source, and adds the results to their reports.
/// Without one, no offset of the source is known to refer to a local record.
pub async fn common_prefixes(
    admin: &Admin,
    mirror: &str,
    source: &Source,
    topics: &mut BTreeMap<String, LocalTopic>,
) {
    let consumed: BTreeSet<_> =
        source.groups.values().flat_map(|it| it.offsets.keys()).map(|of| &*of.topic).collect();
    let is_stopping =
        |name: &&str| topics.get(*name).and_then(|it| it.state_in(mirror)) == Some(MirrorState::Stopping);
    let names: Vec<_> = consumed.into_iter().filter(is_stopping).collect();
    if names.is_empty() {
        return;
    }
    let responses =
        describe(admin, &preview::request(mirror, &names), STOPPING_TIMEOUT).await.unwrap_or_default();
    for topic in responses.into_iter().flat_map(|response| response.topics) {
        let reports =
            topics.get_mut(&*topic.name).into_iter().flat_map(|it| it.partitions.iter_mut().flatten());
        let ends: BTreeMap<_, _> =
            topic.partitions.iter().map(|it| (it.partition_index, it.alignment_offset)).collect();
        for report in reports {
            report.alignment_offset =
                ends.get(&report.partition_index).copied().unwrap_or(report.alignment_offset);
        }
    }
}

/// Adds the destination's groups, and the ACLs with which those of `source` are compared.
pub async fn local_details(
    admin: &Admin,
    (source, orders): (Option<&Source>, &Orders),
    destination: &mut Destination,
    findings: &Findings,
) {
    let acls = async {
        if !source.is_some_and(|it| matches!(it.acls, Reading::Known(_))) {
            return Reading::Unknown;
        }
        match admin.describe_acls(&AclFilter::default()).await {
            Ok(acls) => Reading::Known(BTreeSet::from_iter(acls)),
            Err(error) if error.code() == Some(ErrorCode::SecurityDisabled) => Reading::Denied,
            Err(error) => {
                findings.failed("describe this cluster's ACLs", error);
                Reading::Unknown
            }
        }
    };
    let ((groups, has_all_groups), acls) = join(local_groups(admin, (source, orders), findings), acls).await;
    (destination.groups, destination.has_all_groups, destination.acls) = (groups, has_all_groups, acls);
}

/// Reads all groups of the destination, and those that it would get from the source. Also returns whether none is
/// missing.
async fn local_groups(
    admin: &Admin,
    (source, orders): (Option<&Source>, &Orders),
    findings: &Findings,
) -> (BTreeMap<String, Group>, bool) {
    let topics = orders.states.keys().filter(|it| orders.is_synced(it)).chain(&orders.pending);
    let topics: BTreeSet<_> = topics.map(String::as_str).collect();
    if topics.is_empty() {
        return Default::default();
    }
    // A failover does not wait for a coordinator. The offsets that it misses are corrected afterwards.
    let timeout = if orders.has(MirrorState::Stopping) { STOPPING_TIMEOUT } else { REQUEST_TIMEOUT };
    let (mut wanted, is_listed) = groups::list_local(admin, timeout, findings).await;
    for (id, remote) in source.iter().flat_map(|it| &it.groups) {
        if remote.offsets.keys().any(|of| topics.contains(&*of.topic)) {
            wanted.entry(id.clone()).or_insert(Group { is_share: remote.is_share, ..Group::default() });
        }
    }
    // Without the source, a receipt can be all that is left of a group's offset.
    let is_final = orders.has(MirrorState::Stopping) || !orders.pending.is_empty();
    let has_receipts = |id: &str, local: &Group| {
        let mut offsets =
            source.and_then(|it| it.groups.get(id)).into_iter().chain([local]).flat_map(|it| &it.offsets);
        is_final || offsets.any(|(of, _)| topics.contains(&*of.topic))
    };
    let (count, read) = (wanted.len(), Mutex::default());
    let reading = groups::read_local(admin, wanted, &has_receipts, timeout, &read, findings);
    if tokio::time::timeout(timeout * TIMEOUTS_FOR_ALL_GROUPS, reading).await.is_err() {
        findings.failed("read all of this cluster's groups", "their coordinators respond too slowly");
    }
    let read = read.into_inner();
    let is_complete = is_listed && read.len() == count;
    (read, is_complete)
}
