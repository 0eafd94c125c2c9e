//! Reads the groups of both clusters.
//!
//! ListGroups silently leaves out the groups of a coordinator without a leader, and those that the user may not
//! describe. A list therefore counts as complete only if neither can have happened.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures_util::future::{join_all, try_join};
use ottla_admin::coordinator_roles::Roles;
use ottla_admin::reach::Coordinated;
use ottla_client::admin::{ConfigResourceType, GroupListing, Resource};
use ottla_client::metadata::Metadata;
use ottla_client::{Admin, CallOptions, Error, Target};
use ottla_mirroring::coordinators;
use ottla_mirroring::patterns::Selection;
use ottla_mirroring::receipts::{self, Receipt};
use ottla_mirroring::snapshot::{Group, Reading, Source};
use ottla_mirroring::status::Finding;
use ottla_model::ErrorCode;
use ottla_protocol::api::find_coordinator::FindCoordinatorRequest;
use ottla_protocol::api::list_groups::ListGroupsRequest;
use parking_lot::Mutex;

use super::check::undescribable;
use super::steps::{Findings, REQUEST_TIMEOUT, run_all};
use crate::groups::{entry, read_offsets, read_progress};

const OFFSETS_TOPIC: &str = Coordinated::Groups.topic();
/// How long a group is read that the source has not listed, because its coordinator may be down.
const UNLISTED_TIMEOUT: Duration = Duration::from_secs(3);
/// The default number of partitions of that topic.
const COORDINATORS: u8 = 50;
/// The last version of FindCoordinator with one key.
const FIND_COORDINATOR_VERSION_MAX: i16 = 3;

/// Groups without their offsets, by id.
pub type Listed = BTreeMap<String, Group>;

/// Returns why a list that was made between these two versions of the metadata may lack groups. `is_held` says
/// whether the coordinators themselves have [confirmed their roles](coordinators).
fn omission(before: &Metadata, after: &Metadata, is_held: bool) -> Option<String> {
    let leaders = |metadata: &Metadata| {
        let partitions = metadata.topic(OFFSETS_TOPIC).into_iter().flat_map(|topic| &topic.partitions);
        partitions.map(|it| (it.leader, it.leader_epoch)).collect::<Vec<_>>()
    };
    let (known, now) = (leaders(before), leaders(after));
    let has_moved = !known.is_empty() && (known != now || !is_held);
    Coordinated::Groups.omission(after).or_else(|| has_moved.then(|| "a coordinator has moved".to_owned()))
}

/// Lists the destination's groups on every broker that responds in time. Also returns whether the list is complete.
pub async fn list_local(admin: &Admin, timeout: Duration, findings: &Findings) -> (Listed, bool) {
    let (client, before) = (admin.client(), admin.client().metadata());
    let list = |id| {
        client.within(timeout, "listing groups", async move {
            let first = client.call(Target::Node(id), coordinators::request(OFFSETS_TOPIC)).await?;
            let response = client.call(Target::Node(id), ListGroupsRequest::default()).await?;
            Error::check(response.error_code, None::<&str>)?;
            let last = client.call(Target::Node(id), coordinators::request(OFFSETS_TOPIC)).await?;
            Ok((response.groups, coordinators::held(id, &first, &last)))
        })
    };
    let (mut listed, mut held, mut gap) = (Listed::new(), BTreeSet::new(), None);
    for response in join_all(before.brokers.keys().copied().map(list)).await {
        match response {
            Ok((groups, partitions)) => {
                held.extend(partitions);
                listed.extend(groups.iter().map(|it| {
                    let (id, kind) = (it.group_id.to_string(), it.group_type.to_string());
                    entry(&GroupListing {
                        id,
                        kind,
                        protocol: String::new(),
                        state: it.group_state.to_string(),
                    })
                }));
            }
            Err(error) => gap = Some(error.to_string()),
        }
    }
    let is_held = before.topic(OFFSETS_TOPIC).is_none_or(|topic| held.len() >= topic.partitions.len());
    let after = client.updated_metadata_within(timeout).await;
    let gap = gap
        .or_else(|| after.map_or_else(|error| Some(error.to_string()), |it| omission(&before, &it, is_held)));
    gap.iter().for_each(|cause| findings.failed("list all of this cluster's groups", cause));
    (listed, gap.is_none())
}

/// Reads the offsets and the receipts of the destination's groups. A group that cannot be read in time is left out.
pub async fn read_local(
    admin: &Admin,
    listed: Listed,
    has_receipts: &(impl Fn(&str, &Group) -> bool + Sync),
    timeout: Duration,
    into: &Mutex<BTreeMap<String, Group>>,
    findings: &Findings,
) {
    let mut reads = Vec::new();
    for (id, mut group) in listed {
        reads.push(async move {
            let read = async {
                group.offsets = read_offsets(admin, &id, group.is_share).await?;
                if has_receipts(&id, &group) {
                    let stored = read_offsets(admin, &receipts::group_of(&id), false).await?;
                    group.receipts =
                        stored.into_iter().filter_map(|(of, it)| Some((of, Receipt::decode(&it)?))).collect();
                }
                Ok(group)
            };
            match admin.client().within(timeout, "reading offsets", read).await {
                Ok(group) => drop(into.lock().insert(id, group)),
                Err(error) => findings.failed(format_args!("read this cluster's group {id}"), error),
            }
        });
    }
    run_all(reads).await;
}

/// Adds the source's groups to its snapshot as they arrive, so that it can be cancelled.
pub struct SourceGroups<'a> {
    pub admin: &'a Admin,
    pub local: &'a Admin,
    pub selection: &'a Selection,
    pub snapshot: &'a Mutex<Source>,
    pub findings: &'a Findings,
    /// Whether a planned switch depends on the round, which justifies more requests.
    pub is_verifying: bool,
}

impl SourceGroups<'_> {
    /// Returns the groups that only the destination is known to have, and that the source denies.
    pub async fn read(&self) -> Vec<String> {
        let (mut wanted, gap) = self.list().await;
        let named = self.selection.named_groups().map(Vec::from_iter);
        let gap = gap.filter(|_| named.is_none());
        gap.iter().for_each(|cause| self.findings.failed("list all of the source's groups", cause));
        let listed: BTreeSet<_> = wanted.keys().cloned().collect();
        // The destination knows the groups of earlier rounds.
        if gap.is_some() || self.is_verifying {
            for (id, local) in list_local(self.local, REQUEST_TIMEOUT, self.findings).await.0 {
                wanted.entry(id).or_insert(Group { is_share: local.is_share, ..Group::default() });
            }
        }
        named.iter().flatten().for_each(|id| _ = wanted.entry((*id).clone()).or_default());
        wanted.retain(|id, _| self.selection.has_group(id));
        let (is_complete, unlisted, mut reads) =
            (Mutex::new(gap.is_none()), Mutex::new(Vec::new()), Vec::new());
        for (id, group) in wanted {
            let (is_complete, unlisted) = (&is_complete, &unlisted);
            let is_expected = named.is_some() || listed.contains(&id);
            let timeout = if is_expected || gap.is_none() { REQUEST_TIMEOUT } else { UNLISTED_TIMEOUT };
            reads.push(async move {
                let read = read_progress(self.admin, &id, group.is_share);
                match self.admin.client().within(timeout, "reading offsets", read).await {
                    Ok(offsets) if offsets.is_empty() && !group.exists => return,
                    Ok(offsets) => {
                        let missing_configs = match self.is_verifying {
                            true => self.missing_configs(&id).await,
                            false => Vec::new(),
                        };
                        let group = Group { offsets, missing_configs, ..group };
                        return drop(self.snapshot.lock().groups.insert(id, group));
                    }
                    Err(error) if is_denial(&error) && !is_expected => return unlisted.lock().push(id),
                    Err(error) if is_denial(&error) => self.findings.add(Finding::GroupsDenied, id),
                    Err(error) => self.findings.failed(format_args!("read the source's group {id}"), error),
                }
                *is_complete.lock() = false;
            });
        }
        run_all(reads).await;
        self.snapshot.lock().has_all_groups = is_complete.into_inner();
        unlisted.into_inner()
    }

    /// Returns the configs that are set for a group in the source, and have another value here. They cause only a note,
    /// so the mirror's user needs no right to read them.
    async fn missing_configs(&self, id: &str) -> Vec<String> {
        let resource = Resource { kind: ConfigResourceType::Group, name: id.to_owned() };
        let both = try_join(self.admin.describe_configs(&resource), self.local.describe_configs(&resource));
        let (theirs, ours) = self
            .admin
            .client()
            .within(UNLISTED_TIMEOUT, "describing configs", both)
            .await
            .unwrap_or_default();
        let own = theirs.into_iter().filter(|it| it.source == "DYNAMIC_GROUP_CONFIG");
        let missing =
            own.filter(|it| !ours.iter().any(|other| (&other.name, &other.value) == (&it.name, &it.value)));
        missing.map(|it| format!("{}={}", it.name, it.value.unwrap_or_default())).collect()
    }

    /// Reports before a planned switch if the source lists only some of its groups to the mirror's user. The ACLs must
    /// have been read, because the right to do so is also that to list all groups. `denied` is the result of
    /// [`Self::read`].
    pub async fn check_rights(&self, denied: Vec<String>) {
        let is_limited =
            self.snapshot.lock().acls == Reading::Denied && self.selection.named_groups().is_none();
        let Some(id) = receipts::group_per_coordinator(1).next().filter(|_| is_limited && self.is_verifying)
        else {
            return;
        };
        denied.into_iter().for_each(|id| self.findings.add(Finding::GroupsDenied, id));
        match find_coordinator(self.admin, id).await {
            Ok(Err(error)) if is_denial(&error) => {
                self.findings.add(Finding::GroupsHidden, "DESCRIBE on the cluster, or on all groups");
            }
            Ok(_) => {}
            Err(error) => self.findings.failed("check the rights on the source's groups", error),
        }
    }

    /// Lists the groups, and returns why the list may be incomplete.
    async fn list(&self) -> (Listed, Option<String>) {
        let before = self.admin.client().metadata();
        // Named groups are read whether they are listed or not.
        let roles = match self.selection.named_groups() {
            Some(_) => None,
            None => Some(Roles::ask(self.admin, Coordinated::Groups, &before).await),
        };
        let listed = match self.admin.list_groups().await {
            Ok(listed) => listed.iter().map(entry).collect(),
            Err(error) => return (Listed::new(), Some(error.to_string())),
        };
        let gap = async {
            let is_held = match &roles {
                Some(roles) => roles.unconfirmed(self.admin).await.is_none(),
                None => true,
            };
            let after = self.admin.metadata().await?;
            match after.topic(OFFSETS_TOPIC) {
                None if self.is_verifying => unavailable_coordinator(self.admin).await,
                _ => Ok(omission(&before, &after, is_held)),
            }
        };
        (listed, gap.await.unwrap_or_else(|error: Error| Some(error.to_string())))
    }
}

fn is_denial(error: &Error) -> bool {
    error.code() == Some(ErrorCode::GroupAuthorizationFailed)
}

/// Returns the result of FindCoordinator for a group.
async fn find_coordinator(admin: &Admin, id: String) -> Result<Result<(), Error>, Error> {
    let request = FindCoordinatorRequest { key: id.into(), ..Default::default() };
    let options = CallOptions { version_max: Some(FIND_COORDINATOR_VERSION_MAX), ..CallOptions::default() };
    let attempt = |_| admin.client().call_with(Target::Any, request.clone(), options);
    let response = admin.client().retry(REQUEST_TIMEOUT, "finding a coordinator", attempt).await?;
    Ok(Error::check(response.error_code, None::<&str>))
}

/// Returns the error of a coordinator that is unavailable, for a source that hides its `__consumer_offsets`.
async fn unavailable_coordinator(admin: &Admin) -> Result<Option<String>, Error> {
    // Otherwise the topic does not exist, and FindCoordinator would create it.
    if undescribable(admin, &[OFFSETS_TOPIC]).await?.is_empty() {
        return Ok(None);
    }
    let results =
        join_all(receipts::group_per_coordinator(COORDINATORS).map(|id| find_coordinator(admin, id)));
    let results: Vec<_> = results.await.into_iter().collect::<Result<_, _>>()?;
    Ok(results.into_iter().filter_map(Result::err).find(|it| !is_denial(it)).map(|it| it.to_string()))
}
