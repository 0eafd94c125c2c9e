//! Reads the snapshots of both clusters. A part that cannot be read is left out and reported.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join;
use futures_util::stream::{FuturesUnordered, StreamExt};
use ottla_admin::mirror_topics::describe_topic_configs;
use ottla_admin::reach::Coordinated;
use ottla_client::admin::{AclFilter, GroupListing, GroupType};
use ottla_client::metadata::Metadata;
use ottla_client::{Admin, Error};
use ottla_metadata::ConfigsImage;
use ottla_metadata::mirrors::STATE;
use ottla_mirroring::patterns::Selection;
use ottla_mirroring::snapshot::{Destination, Group, GroupOffset, LocalTopic, Reading, Source, SourceTopic};
use ottla_mirroring::status::Finding;
use ottla_model::ErrorCode;
use parking_lot::Mutex;

use super::node::{Orders, state_of};
use crate::Mirror;
use crate::configs::SOURCE_CLUSTER_ID;

/// How long a request to either cluster is retried.
pub const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
/// The most groups whose offsets are requested or committed at a time.
const GROUPS_IN_FLIGHT_MAX: usize = 64;

/// The findings of a round so far.
#[derive(Default)]
pub struct Findings(pub Mutex<BTreeMap<Finding, Vec<String>>>);

impl Findings {
    pub fn add(&self, finding: Finding, item: impl ToString) {
        self.0.lock().entry(finding).or_default().push(item.to_string());
    }

    /// Adds a failed step. `action` completes "cannot".
    pub fn failed(&self, action: impl std::fmt::Display, error: impl std::fmt::Display) {
        self.add(Finding::Errors, format!("cannot {action}: {error}"));
    }
}

/// Runs the futures, a limited number at a time.
pub async fn run_all<F: Future<Output = ()>>(futures: Vec<F>) {
    let mut in_flight = FuturesUnordered::new();
    for future in futures {
        if in_flight.len() >= GROUPS_IN_FLIGHT_MAX {
            in_flight.next().await;
        }
        in_flight.push(future);
    }
    while in_flight.next().await.is_some() {}
}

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

    pub async fn groups(&self, selection: &Selection) {
        let listed = match self.admin.list_groups().await {
            Ok(listed) => listed,
            Err(error) => return self.findings.failed("list the source's groups", error),
        };
        let mut reads = Vec::new();
        for listing in listed.iter().filter(|it| selection.has_group(&it.id)) {
            reads.push(async move {
                match read_group(self.admin, &listing.id, is_share(listing)).await {
                    Ok(group) => drop(self.snapshot.lock().groups.insert(listing.id.clone(), group)),
                    Err(error) if error.code() == Some(ErrorCode::GroupAuthorizationFailed) => {
                        self.findings.add(Finding::GroupsDenied, &listing.id);
                    }
                    Err(error) => {
                        self.findings.failed(format_args!("read the source's group {}", listing.id), error)
                    }
                }
            });
        }
        run_all(reads).await;
    }
}

fn is_share(listing: &GroupListing) -> bool {
    listing.group_type() == Some(GroupType::Share)
}

async fn read_group(admin: &Admin, id: &str, is_share: bool) -> Result<Group, Error> {
    let offsets = match is_share {
        true => admin.share_offsets(id).await.and_then(|offsets| {
            let starts = offsets.into_iter().filter_map(|(of, offset)| match offset {
                Ok(offset) => {
                    Some(Ok((of, GroupOffset { offset: offset.start?.0, metadata: String::new() })))
                }
                // Taking an offset that cannot be read for a missing one could lower it.
                Err(error) if error.code() != Some(ErrorCode::UnknownTopicOrPartition) => Some(Err(error)),
                Err(_) => None,
            });
            starts.collect()
        }),
        false => admin.committed_offsets(id).await.map(|offsets| {
            let committed = offsets.into_iter().filter(|(_, it)| it.offset.0 >= 0);
            committed
                .map(|(of, it)| (of, GroupOffset { offset: it.offset.0, metadata: it.metadata }))
                .collect()
        }),
    };
    let offsets = match offsets {
        Err(error) if error.code() == Some(ErrorCode::GroupIdNotFound) => BTreeMap::new(),
        offsets => offsets?,
    };
    Ok(Group { is_share, has_members: false, offsets })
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
        let mut local = LocalTopic { id: topic.id, ..LocalTopic::default() };
        if let Some(state) = state_of(configs, mirror, &topic.name) {
            let own = configs.topic(&topic.name);
            local.configs = own.iter().map(|(name, value)| (name.to_string(), value.to_string())).collect();
            local.partitions = match reported.remove(&*topic.name).filter(|it| it.state == state) {
                Some(reported) => reported.partitions,
                None => vec![None; topic.partitions.len()],
            };
            for (report, known) in local.partitions.iter_mut().zip(&topic.partitions) {
                report.take_if(|report| report.leader_epoch < known.leader_epoch.0);
            }
        }
        (topic.name.to_string(), local)
    });
    Ok(topics.collect())
}

/// Adds the groups and ACLs with which `source` is compared. `needs_all_groups` while an alignment ends.
pub async fn local_details(
    admin: &Admin,
    (source, orders): (&Source, &Orders),
    needs_all_groups: bool,
    destination: &mut Destination,
    findings: &Findings,
) {
    let copied =
        source.groups.iter().filter(|(_, it)| it.offsets.keys().any(|of| orders.is_synced(&of.topic)));
    let wanted: BTreeMap<_, _> = copied.map(|(id, group)| (id.clone(), (group.is_share, false))).collect();
    let acls = async {
        if !matches!(source.acls, Reading::Known(_)) {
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
    let ((groups, is_complete), acls) =
        join(local_groups(admin, wanted, needs_all_groups, findings), acls).await;
    (destination.groups, destination.has_all_groups, destination.acls) =
        (groups, is_complete && needs_all_groups, acls);
}

/// Reads the `wanted` groups, each given with whether it is a share group and has members. Also returns whether all
/// could be read.
async fn local_groups(
    admin: &Admin,
    mut wanted: BTreeMap<String, (bool, bool)>,
    needs_all: bool,
    findings: &Findings,
) -> (BTreeMap<String, Group>, bool) {
    if wanted.is_empty() && !needs_all {
        return Default::default();
    }
    let listed = match admin.list_groups().await {
        Ok(listed) => listed,
        Err(error) => {
            findings.failed("list this cluster's groups", error);
            return Default::default();
        }
    };
    for listing in listed {
        if needs_all || wanted.contains_key(&listing.id) {
            let has_members = !["Empty", "Dead"].contains(&&*listing.state);
            wanted.insert(listing.id.clone(), (is_share(&listing), has_members));
        }
    }
    let (groups, mut reads) = (Mutex::new(BTreeMap::new()), Vec::new());
    for (id, &(is_share, has_members)) in &wanted {
        let groups = &groups;
        reads.push(async move {
            let group = match has_members {
                true => Ok(Group { is_share, has_members, offsets: BTreeMap::new() }),
                false => read_group(admin, id, is_share).await,
            };
            match group {
                Ok(group) => drop(groups.lock().insert(id.clone(), group)),
                Err(error) => findings.failed(format_args!("read this cluster's group {id}"), error),
            }
        });
    }
    run_all(reads).await;
    let groups = groups.into_inner();
    let is_listed_fully = Coordinated::Groups.omission(&admin.client().metadata()).is_none();
    let is_complete = groups.len() == wanted.len() && is_listed_fully;
    (groups, is_complete)
}
