//! Pauses and resumes partitions of a running group, and waits until its members have released them.
//!
//! The only state is the group's `paused.partitions`. It is read from the coordinator, which acts on it.

pub(crate) mod positions;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use ottla_client::Admin;
use ottla_client::admin::{ConfigResourceType, GroupOwnership, GroupType, ListEdit, Resource, ResourceType};
pub use ottla_metadata::configs::pauses::Pause;
use ottla_metadata::configs::pauses::{ALL, AssignorSupport, NAME, Pauses};
use ottla_model::{ErrorCode, Millis, TopicPartition};
use tokio::time::{Instant, sleep};

pub use self::positions::{Positions, Start};
use crate::error::list;
use crate::groups::{self, GroupView, PartitionLag};
use crate::pattern::Glob;
use crate::selection::{self, Selection};
use crate::utc::Timestamp;
use crate::{Error, Result};

const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// How long a pause of all topics (`*`) waits for a classic group to finish rebalancing. Until then, the group's
/// description does not show its topics.
const TOPICS_WAIT: Duration = Duration::from_secs(10);

/// The pauses of a group that apply to existing partitions, with their ends. `None` stands for no end.
pub type Paused = BTreeMap<TopicPartition, Option<Millis>>;

/// A group whose partitions can be paused, as far as is known.
pub struct Pausable<'a> {
    admin: &'a Admin,
    id: &'a str,
    /// The group type.
    pub kind: GroupType,
}

/// The owners of some partitions: the partitions by member id.
pub type Owners = BTreeMap<String, BTreeSet<TopicPartition>>;

impl<'a> Pausable<'a> {
    /// Finds an existing group. Fails with [`Error::NotPausable`] if its coordinator would ignore a pause.
    pub async fn find(admin: &'a Admin, id: &'a str) -> Result<Self> {
        let Some(listed) = groups::find(admin, id).await? else { return Err(unlisted(admin, id).await) };
        let group = Self { admin, id, kind: groups::type_of(&listed) };
        match group.kind {
            GroupType::Share => {}
            GroupType::Streams => return Err(Error::NotPausable(id.into(), "it is a streams group".into())),
            _ => drop(group.describe().await?),
        }
        Ok(group)
    }

    async fn describe(&self) -> Result<GroupOwnership> {
        let described = self.admin.describe_ownership(self.id).await?;
        obstacle(&described).map_or(Ok(described), |reason| Err(Error::NotPausable(self.id.into(), reason)))
    }

    /// Returns what a user should know about a pause of this group, as far as it can be described now.
    pub async fn caveat(&self) -> Option<String> {
        let described = if self.kind == GroupType::Share { None } else { self.describe().await.ok() }?;
        let id = self.id.escape_debug();
        if described.group.members.is_empty() {
            Some(format!(
                "group {id} has no members; consumers that assign their partitions themselves, as Flink does, continue \
                 to read and to commit"
            ))
        } else {
            let assignor = described.group.assignor.escape_debug();
            (support(&described) == AssignorSupport::Untested).then(|| {
                format!(
                    "group {id} has the unknown assignor {assignor}; check that its members accept the pause"
                )
            })
        }
    }

    /// Adds pause entries, and returns when the coordinator has them. The result holds the positions for partitions
    /// without a committed offset, which the caller must pass to [`Self::await_release`] to store them.
    ///
    /// Fails with [`Error::NoPosition`] and changes nothing if `start` is `None` and a partition has records but no
    /// committed offset.
    pub async fn add(&self, added: &[Pause], start: Option<Start>) -> Result<Positions> {
        let positions = match self.kind {
            GroupType::Share => Positions::default(),
            _ => {
                let partitions = self.read_partitions(added).await?;
                Positions::choose(
                    self.id,
                    positions::uncommitted(self.admin, self.id, partitions).await?,
                    start,
                )?
            }
        };
        self.add_entries(added).await?;
        Ok(positions)
    }

    /// Returns the partitions that `entries` cover, without those that the members are known not to read.
    async fn read_partitions(&self, entries: &[Pause]) -> Result<Vec<TopicPartition>> {
        let (deadline, is_all) = (Instant::now() + TOPICS_WAIT, entries.iter().any(|it| it.topic == ALL));
        let is_hidden = |it: &GroupView| it.group.state.ends_with("Rebalance");
        let mut view = GroupView::fetch(self.admin, self.id, self.kind).await?;
        while is_all && is_hidden(&view) && Instant::now() < deadline {
            sleep(POLL_INTERVAL).await;
            view = GroupView::fetch(self.admin, self.id, self.kind).await?;
        }
        let assigned = view.group.members.iter().flat_map(|member| &member.partitions);
        let assigned = BTreeSet::from_iter(assigned.map(|of| &*of.topic));
        // The topics of a consumer group's regular expressions are only in its assignments.
        let is_read = |of: &TopicPartition| {
            assigned.contains(&*of.topic) || view.subscribed.as_ref().is_none_or(|it| it.contains(&*of.topic))
        };
        Ok(covered(self.admin, &view, entries).await?.into_keys().filter(is_read).collect())
    }

    /// Adds entries and removes those that have ended.
    pub(crate) async fn add_entries(&self, added: &[Pause]) -> Result<()> {
        let mut ended = entries(self.admin, self.id).await?;
        ended.retain(|entry| entry.end <= now() && !added.contains(entry));
        edit(self.admin, self.id, ListEdit::Subtract, &ended).await?;
        edit(self.admin, self.id, ListEdit::Append, added).await
    }

    /// Commits the positions of the partitions that no member owns any more, and returns those partitions.
    pub async fn store_released(&self, positions: &mut Positions) -> Result<Vec<TopicPartition>> {
        if positions.is_empty() {
            return Ok(Vec::new());
        }
        let described = self.describe().await?;
        let assigned = described.group.members.iter().flat_map(|member| &member.partitions);
        let owned = BTreeSet::from_iter(assigned.chain(described.claimed.values().flatten()));
        positions.store(self.admin, self.id, |of| owned.contains(of)).await
    }

    /// Waits until no member owns a partition that `wanted` covers, and passes the last known owners to `report`
    /// meanwhile. It stores each position as soon as its partition is released.
    ///
    /// Fails with [`Error::StillOwned`] at `deadline`, and with [`Error::PauseEnded`].
    pub async fn await_release(
        &self,
        wanted: &[Pause],
        positions: &mut Positions,
        deadline: Instant,
        mut report: impl FnMut(&Owners),
    ) -> Result<()> {
        let (pauses, mut owners) = (Pauses::from_iter(wanted.iter().cloned()), Owners::new());
        loop {
            let described = self.describe().await?;
            let (state, found) = (described.group.state.as_str(), owners_in(&described, &pauses));
            if found.values().flatten().any(|of| is_unsubscribed(&described, of)) {
                return Err(Error::NotPausable(
                    self.id.into(),
                    "it is assigned a topic outside its subscription".into(),
                ));
            }
            // The entries are read last, so that they held when the group had no owner.
            let current = Pauses::from_iter(entries(self.admin, self.id).await?).at(now());
            if !wanted.iter().all(|entry| current.covers(&entry.topic, entry.partition.unwrap_or(-1))) {
                return Err(Error::PauseEnded(self.id.into()));
            }
            self.store_released(positions).await?;
            if matches!(state, "Empty" | "Stable") && found.is_empty() && positions.is_empty() {
                return Ok(());
            } else if !found.is_empty() {
                owners = found;
            }
            owners.retain(|id, _| described.group.members.iter().any(|member| member.id == *id));
            if Instant::now() >= deadline {
                let (group, state) = (self.id.into(), state.into());
                return Err(Error::StillOwned { group, state, owners: describe_owners(&owners) });
            }
            report(&owners);
            sleep(POLL_INTERVAL).await;
        }
    }
}

/// Returns why a group is missing from the listing, which omits those that this client may not describe.
async fn unlisted(admin: &Admin, id: &str) -> Error {
    match admin.authorized_operations(ResourceType::Group, id).await {
        Err(error) if error.code() == Some(ErrorCode::GroupAuthorizationFailed) => error.into(),
        _ => Error::UnknownGroup(id.into()),
    }
}

/// Returns why the coordinator ignores the pauses of a classic group. Its protocol is known only while it is stable.
fn obstacle(described: &GroupOwnership) -> Option<String> {
    let assignor = &described.group.assignor;
    if !described.has_consumers {
        Some("its members are not consumers with standard assignments".into())
    } else if assignor == AssignorSupport::STREAMS {
        Some(format!("it is a Kafka Streams application, with the assignor {assignor}"))
    } else {
        (support(described) == AssignorSupport::Unsupported).then(|| {
            format!(
                "members with the assignor {} fail if their assignment lacks a partition. Stop them instead, and then \
                 run `ottla groups reset` if you need to",
                assignor.escape_debug()
            )
        })
    }
}

fn support(GroupOwnership { group, has_user_data, .. }: &GroupOwnership) -> AssignorSupport {
    let is_classic = group.epoch.is_none() && !group.assignor.is_empty();
    if is_classic { AssignorSupport::of(&group.assignor, *has_user_data) } else { AssignorSupport::Tested }
}

/// Returns whether a custom assignor has assigned a partition that the coordinator does not withhold.
fn is_unsubscribed(GroupOwnership { group, topics, .. }: &GroupOwnership, of: &TopicPartition) -> bool {
    let is_known = group.epoch.is_none() && group.state == "Stable";
    is_known
        && !topics.contains(&*of.topic)
        && group.members.iter().any(|member| member.partitions.contains(of))
}

fn owners_in(described: &GroupOwnership, pauses: &Pauses) -> Owners {
    let owners = described.group.members.iter().map(|member| {
        let owned = member.partitions.iter().chain(described.claimed.get(&member.id).into_iter().flatten());
        let paused: BTreeSet<_> =
            owned.filter(|of| pauses.covers(&of.topic, of.partition)).cloned().collect();
        (member.id.clone(), paused)
    });
    owners.filter(|(_, partitions)| !partitions.is_empty()).collect()
}

/// Returns text such as `app-1 (orders-0,orders-3)`, or `its members` if no owner is known.
pub fn describe_owners(owners: &Owners) -> String {
    let each =
        owners.iter().map(|(id, owned)| format!("{} ({})", id.escape_debug(), list(&Vec::from_iter(owned))));
    if owners.is_empty() { "its members".into() } else { Vec::from_iter(each).join(", ") }
}

fn now() -> Millis {
    Millis(Timestamp::now().0)
}

/// Returns the end of a pause that lasts for `period`, or for good.
pub fn end_after(period: Option<Duration>) -> Millis {
    period.map_or(Millis::MAX, |period| now() + i64::try_from(period.as_millis()).unwrap_or(i64::MAX))
}

/// Returns the entries for the selections, which must exist, or `*` if there are none.
pub async fn entries_for(admin: &Admin, selections: &[Selection], end: Millis) -> Result<Vec<Pause>> {
    if selections.is_empty() {
        return Ok(vec![Pause { topic: ALL.into(), partition: None, end }]);
    }
    let selections = selection::match_globs(admin, selections).await?;
    selection::resolve(admin, &selections).await.map_err(|error| match error {
        Error::PartitionOutOfRange(partition, _) => Error::UnknownPartitions(vec![partition]),
        error => error,
    })?;
    Ok(Vec::from_iter(BTreeSet::from_iter(selections.iter().flat_map(|it| scopes(it, end)))))
}

fn scopes(selection: &Selection, end: Millis) -> Vec<Pause> {
    let entry = |partition| Pause { topic: selection.topic.clone(), partition, end };
    selection
        .partitions
        .as_ref()
        .map_or(vec![entry(None)], |all| all.iter().copied().map(Some).map(entry).collect())
}

/// Returns few entries that cover exactly these distinct partitions, because the config's size is limited.
pub fn entries_of(admin: &Admin, partitions: &[TopicPartition], end: Millis) -> Vec<Pause> {
    let metadata = admin.client().metadata();
    let topics = partitions.chunk_by(|a, b| a.topic == b.topic).map(|same| {
        let is_whole =
            metadata.topic(&same[0].topic).is_some_and(|topic| topic.partitions.len() == same.len());
        let partitions = (!is_whole).then(|| same.iter().map(|of| of.partition).collect());
        Selection { topic: same[0].topic.to_string(), partitions }
    });
    topics.flat_map(|selection| scopes(&selection, end)).collect()
}

/// Returns the entries of a group id, also those that have ended.
pub async fn entries(admin: &Admin, group: &str) -> Result<Vec<Pause>> {
    Ok(Pause::parse_list(&admin.coordinator_config(group, NAME).await?.unwrap_or_default()).collect())
}

/// Appends or subtracts entries, and waits until the coordinator shows that.
async fn edit(admin: &Admin, group: &str, edit: ListEdit, changed: &[Pause]) -> Result<()> {
    if changed.is_empty() {
        return Ok(());
    }
    let resource = Resource { kind: ConfigResourceType::Group, name: group.into() };
    admin.edit_list_config(&resource, NAME, edit, &list(changed)).await?;
    let shown = async {
        loop {
            let known = BTreeSet::from_iter(entries(admin, group).await?);
            if changed.iter().all(|entry| known.contains(entry) == (edit == ListEdit::Append)) {
                return Ok(());
            }
            sleep(POLL_INTERVAL / 10).await;
        }
    };
    // Another client may have undone the change at once. The caller notices that, if it matters.
    tokio::time::timeout(admin.client().api_timeout(), shown).await.unwrap_or(Ok(()))
}

/// Removes exactly these entries.
pub async fn remove(admin: &Admin, group: &str, removed: &[Pause]) -> Result<()> {
    edit(admin, group, ListEdit::Subtract, removed).await
}

/// What [`resume`] has done.
pub struct Resumed {
    /// The entries that it has removed.
    pub entries: Vec<Pause>,
    /// What a user should know about the partitions without a committed offset.
    pub notes: Vec<String>,
}

/// Removes the entries that the selections cover, or all if there are none. It also removes those
/// that have ended. The group need not exist any more. Fails with [`Error::WiderPause`] and changes nothing if a
/// selection would stay paused.
pub async fn resume(admin: &Admin, group: &str, selections: &[Selection]) -> Result<Resumed> {
    let (mut removed, kept): (Vec<_>, Vec<_>) =
        entries(admin, group).await?.into_iter().partition(|entry| entry.end <= now());
    if removed.is_empty() && kept.is_empty() && groups::find(admin, group).await?.is_none() {
        return Err(unlisted(admin, group).await);
    }
    let (resumed, kept): (Vec<_>, Vec<_>) = kept
        .into_iter()
        .partition(|entry| selections.is_empty() || selections.iter().any(|it| selects(it, entry)));
    for scope in selections.iter().flat_map(|selection| scopes(selection, Millis::MAX)) {
        let is_wider = |entry: &&Pause| {
            entry.covers(&scope.topic, scope.partition)
                || entry.partition.is_none() && matches(&scope.topic, entry)
        };
        if let Some(wider) = kept.iter().find(is_wider) {
            let entry = Pause { end: Millis::MAX, ..wider.clone() }.to_string();
            return Err(Error::WiderPause { scope: scope.to_string(), entry });
        }
    }
    let (rewound, leaderless) = store_missing(admin, group, &resumed).await?;
    let mut notes = Vec::from_iter(positions::describe_rewound(&rewound));
    let end = resumed.iter().map(|entry| entry.end).max().unwrap_or(Millis::MAX);
    let held = entries_of(admin, &leaderless, end);
    if !held.is_empty() {
        edit(admin, group, ListEdit::Append, &held).await?;
        notes.push(format!(
            "the pause stays in {}, with no committed offset and no leader",
            list(&leaderless)
        ));
    }
    removed.extend(resumed.iter().filter(|entry| !held.contains(entry)).cloned());
    remove(admin, group, &removed).await?;
    Ok(Resumed { entries: resumed, notes })
}

/// Commits the log start offset in each partition of `entries` that has records but no committed offset, such as a
/// partition that was added during the pause. Returns those partitions, and the partitions that were skipped because
/// they have no leader.
async fn store_missing(
    admin: &Admin,
    id: &str,
    entries: &[Pause],
) -> Result<(Vec<TopicPartition>, Vec<TopicPartition>)> {
    if entries.is_empty() {
        return Ok(Default::default());
    }
    let group = match Pausable::find(admin, id).await {
        Ok(group) if group.kind != GroupType::Share => group,
        Err(Error::Client(error)) if error.is_retriable() => return Err(error.into()),
        // The config outlives its group.
        _ => return Ok(Default::default()),
    };
    let mut partitions = group.read_partitions(entries).await?;
    let (bounds, leaderless) = match positions::uncommitted(admin, id, partitions.clone()).await {
        Err(Error::NoLeader(leaderless)) => {
            partitions.retain(|of| !leaderless.contains(of));
            (positions::uncommitted(admin, id, partitions).await?, leaderless)
        }
        bounds => (bounds?, Vec::new()),
    };
    let starts = bounds.into_iter().filter(|(_, it)| !it.is_empty).map(|(of, it)| (of, it.start));
    Ok((group.store_released(&mut starts.collect()).await?, leaderless))
}

fn matches(pattern: &str, entry: &Pause) -> bool {
    pattern == entry.topic
        || entry.topic != ALL && pattern.parse().is_ok_and(|it: Glob| it.matches(&entry.topic))
}

/// Returns whether a selection includes all that an entry covers.
fn selects(selection: &Selection, entry: &Pause) -> bool {
    matches(&selection.topic, entry)
        && selection.partitions.as_ref().is_none_or(|all| entry.partition.is_some_and(|it| all.contains(&it)))
}

/// Returns the partitions of a group that are paused now. There are none if the group cannot be paused.
pub async fn paused(admin: &Admin, view: &GroupView) -> Result<Paused> {
    let mut active = entries(admin, &view.group.id).await?;
    active.retain(|entry| entry.end > now());
    covered(admin, view, &active).await
}

/// Returns a group's lag, also in the paused and the subscribed partitions that have neither an offset nor an owner,
/// and the pauses if they can be read.
pub async fn lag<'a>(admin: &Admin, view: &'a GroupView) -> Result<(Vec<PartitionLag<'a>>, Option<Paused>)> {
    let paused = paused(admin, view).await.ok();
    let mut partitions = view.subscribed_partitions(admin).await?;
    partitions.extend(paused.iter().flat_map(Paused::keys).cloned());
    Ok((view.lag_including(admin, partitions).await?, paused))
}

/// Returns the existing partitions that `entries` cover. For `*` those are in the topics that the group consumes.
pub async fn covered(admin: &Admin, view: &GroupView, entries: &[Pause]) -> Result<Paused> {
    let pauses = Pauses::from_iter(entries.iter().cloned());
    let (id, mut topics) = (&view.group.id, BTreeSet::from_iter(pauses.topics().map(str::to_owned)));
    if pauses.is_empty() || view.kind == GroupType::Streams {
        return Ok(Paused::new());
    }
    let mut unenforced = BTreeSet::new();
    if view.kind != GroupType::Share {
        let described = admin.describe_ownership(id).await?;
        if !described.has_consumers || described.group.assignor == AssignorSupport::STREAMS {
            return Ok(Paused::new());
        }
        // With an unsupported assignor, only the partitions that are still assigned count as not paused. An earlier
        // release may have removed the others from the assignment, and then they stay paused.
        let is_ignored = obstacle(&described).is_some();
        let assigned = described.group.members.iter().flat_map(|member| &member.partitions);
        unenforced.extend(assigned.filter(|of| is_ignored || is_unsubscribed(&described, of)).cloned());
        topics.extend(described.topics);
    }
    let assigned = view.group.members.iter().flat_map(|member| member.partitions.iter().cloned());
    let with_offsets = groups::offsets(admin, id, view.kind).await?.into_keys();
    topics.extend(assigned.chain(with_offsets).map(|of| of.topic.to_string()));
    let metadata = admin.metadata().await?;
    let all = topics
        .iter()
        .filter_map(|name| metadata.topic(name))
        .flat_map(|topic| selection::partitions_of(topic));
    let ends = all
        .filter(|of| !unenforced.contains(of))
        .filter_map(|of| Some((pauses.end_of(&of.topic, of.partition)?, of)));
    Ok(ends.map(|(end, of)| (of, (end != Millis::MAX).then_some(end))).collect())
}

/// Checks that the offsets of a group with members can be reset: the partitions are paused and have no owner.
pub async fn require_released(
    admin: &Admin,
    group: &str,
    state: &str,
    partitions: &[TopicPartition],
) -> Result<()> {
    let active = || Error::GroupActive { group: group.into(), state: state.into() };
    let pausable = match Pausable::find(admin, group).await {
        Ok(pausable) if pausable.kind != GroupType::Share => pausable,
        Ok(_) | Err(Error::NotPausable(..)) => return Err(active()),
        Err(error) => return Err(error),
    };
    let wanted = partitions.iter().map(|of| Pause {
        topic: of.topic.to_string(),
        partition: Some(of.partition),
        end: Millis::MAX,
    });
    let not_paused = || Error::NotPaused { group: group.into(), state: state.into() };
    match pausable
        .await_release(&Vec::from_iter(wanted), &mut Positions::default(), Instant::now(), |_| ())
        .await
    {
        Err(Error::PauseEnded(_)) => Err(not_paused()),
        // The client may not read the group's configs, or the broker has none.
        Err(Error::Client(error)) if !error.is_retriable() => Err(not_paused()),
        released => released,
    }
}
