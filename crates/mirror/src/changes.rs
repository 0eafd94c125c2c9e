//! Creates, configures and deletes mirrors, and changes the states of their topics.
//!
//! A change returns when all brokers show it, so that the next command finds it.

use std::collections::BTreeMap;
use std::time::Duration;

use ottla_admin::utc::Timestamp;
use ottla_admin::{Error, Result};
use ottla_client::admin::{ConfigChange, ConfigResourceType, Resource};
use ottla_client::{Admin, Target};
use ottla_metadata::configs::AlterOperation;
use ottla_metadata::configs::mirrors::{self, MirrorState, NAME_BYTES_MAX};
use ottla_mirroring::patterns::TOPICS_INCLUDE;
use ottla_mirroring::status::some_of;
use ottla_mirroring::status::{
    Finding, HELD, REQUEST, SERVED, SyncRequest, UNCHECKED, VERIFIED, VERIFY, Verification,
};
use ottla_model::ErrorCode;
use ottla_protocol::PrivateKey;
use ottla_protocol::api::incremental_alter_configs::{
    AlterConfigsResource, AlterableConfig, IncrementalAlterConfigsRequest,
};
use tokio::time::{Instant, sleep};

use crate::configs::{BOOTSTRAP_SERVERS, Checked, SOURCE_CLUSTER_ID};
use crate::rejected;
use crate::view::{Mirror, POLL_INTERVAL};

/// How long the sync loop may take for a requested round, after the round in progress.
const SYNC_TIMEOUT: Duration = Duration::from_secs(180);
/// How long a committed change may take to reach all brokers.
const PROPAGATION_TIMEOUT: Duration = Duration::from_secs(15);

/// The metadata records that one request may cause. The controller accepts 10,000.
const RECORDS_MAX: usize = 4000;

/// The keys to set, or with `None` to remove.
type Edits = Vec<(String, Option<String>)>;

/// Sets and removes keys of a mirror, all at once.
pub async fn set_configs(admin: &Admin, mirror: &str, edits: Edits) -> ottla_client::Result<()> {
    let change = |(key, value): (String, Option<_>)| {
        (mirrors::config_name(mirror, &key), value.map_or(ConfigChange::Delete, ConfigChange::Set))
    };
    let changes: Vec<_> = edits.into_iter().map(change).collect();
    admin.alter_configs(&Resource { kind: ConfigResourceType::Broker, name: String::new() }, &changes).await
}

/// Configs of one topic that are set and removed all at once.
pub struct TopicEdit {
    topic: String,
    /// The number of partitions, each of which may get a new leader epoch.
    partition_count: usize,
    configs: Edits,
}

impl TopicEdit {
    pub fn new(topic: &str, partition_count: usize, configs: Edits) -> Self {
        Self { topic: topic.to_owned(), partition_count, configs }
    }

    /// Also changes `mirror.state`. `from` is `None` for an ordinary topic. The controller rejects the whole edit if
    /// the topic has left the state `from`.
    pub fn with_state(mut self, from: Option<MirrorState>, to: MirrorState) -> Self {
        let value = from.map_or(to.to_string(), |from| from.conditional_change(to));
        self.configs.push((mirrors::STATE.to_owned(), Some(value)));
        self
    }

    fn into_resource(self) -> AlterConfigsResource {
        let config = |(name, value): (String, Option<String>)| AlterableConfig {
            name: name.into(),
            config_operation: if value.is_some() { AlterOperation::Set } else { AlterOperation::Delete }
                as i8,
            value: value.map(Into::into),
        };
        let configs = self.configs.into_iter().map(config).collect();
        AlterConfigsResource {
            resource_type: ConfigResourceType::Topic as i8,
            resource_name: self.topic.into(),
            configs,
        }
    }
}

/// Applies the edits with few requests, and returns the result for each topic that has any.
pub async fn edit_topics(admin: &Admin, edits: Vec<TopicEdit>) -> BTreeMap<String, ottla_client::Result<()>> {
    let (mut edits, mut results) =
        (edits.into_iter().filter(|it| !it.configs.is_empty()).peekable(), BTreeMap::new());
    while edits.peek().is_some() {
        let (mut request, mut records) = (IncrementalAlterConfigsRequest::default(), 0);
        while let Some(edit) = edits.next_if(|it| records == 0 || records + it.partition_count < RECORDS_MAX)
        {
            records += edit.partition_count + edit.configs.len();
            request.resources.push(edit.into_resource());
        }
        let attempt = |_| async {
            let response = admin.client().call(Target::Any, request.clone()).await?;
            let results = response.responses.into_iter().map(|it| {
                (
                    it.resource_name.to_string(),
                    ottla_client::Error::check(it.error_code, it.error_message.as_deref()),
                )
            });
            let results: BTreeMap<_, _> = results.collect();
            let mut errors = results.values().filter_map(|result| result.as_ref().err());
            let retriable =
                errors.find(|it| it.is_retriable() && it.code() != Some(ErrorCode::UnknownTopicOrPartition));
            retriable.cloned().map_or(Ok(results), Err)
        };
        match admin.client().retry(admin.client().api_timeout(), "changing configs", attempt).await {
            Ok(found) => results.extend(found),
            Err(error) => {
                results.extend(
                    request.resources.iter().map(|it| (it.resource_name.to_string(), Err(error.clone()))),
                );
            }
        }
    }
    results
}

/// Returns the edit that stores a list of expressions, or removes an empty one.
pub(crate) fn list_edit(key: &str, expressions: &[String]) -> (String, Option<String>) {
    (key.to_owned(), (!expressions.is_empty()).then(|| expressions.join(",")))
}

/// Has the sync loop run a round that verifies the topics that `expressions` match, and returns the mirror after it.
pub(crate) async fn verify(
    admin: &Admin,
    mirror: &Mirror,
    expressions: String,
) -> Result<(Mirror, Verification)> {
    let edits = vec![(VERIFY.to_owned(), Some(expressions))];
    let number = request_round(admin, mirror, edits, String::new()).await?;
    let mirror = await_round(admin, &mirror.name, number).await?;
    let missing = || {
        let cause = "the sync loop has not verified the offsets, because another command has replaced the request, or \
                     the broker with the lowest id runs an older version";
        Verification { differences: vec![cause.to_owned()], ..Verification::default() }
    };
    let verification =
        mirror.get(VERIFIED).and_then(|it| Verification::parse(it, number)).unwrap_or_else(missing);
    Ok((mirror, verification))
}

/// Has the sync loop run a round that sees `edits` and reports on the topics that `inspected` matches, and returns the
/// mirror after it.
pub(crate) async fn sync_after(
    admin: &Admin,
    mirror: &Mirror,
    edits: Edits,
    inspected: String,
) -> Result<Mirror> {
    let number = request_round(admin, mirror, edits, inspected).await?;
    await_round(admin, &mirror.name, number).await
}

pub(crate) async fn request_round(
    admin: &Admin,
    mirror: &Mirror,
    mut edits: Edits,
    inspected: String,
) -> Result<i64> {
    let number = Timestamp::now().0.max(SyncRequest::parse(mirror.get(REQUEST)).number.saturating_add(1));
    if edits.iter().all(|(key, _)| key != VERIFY) {
        edits.push((VERIFY.to_owned(), None));
    }
    edits.push((REQUEST.to_owned(), Some(SyncRequest { number, inspected }.encode())));
    set_configs(admin, &mirror.name, edits).await?;
    Ok(number)
}

async fn await_round(admin: &Admin, name: &str, number: i64) -> Result<Mirror> {
    // Another command may have replaced the request, with a clock that is behind.
    let mut was_seen = false;
    let is_served = |mirror: &Mirror| {
        let requested = SyncRequest::parse(mirror.get(REQUEST)).number;
        was_seen |= requested >= number;
        was_seen && SyncRequest::parse(mirror.get(SERVED)).number == requested
    };
    match Mirror::wait(admin, name, "the mirror's sync with its source", SYNC_TIMEOUT, is_served).await? {
        Some(mirror) => Ok(mirror),
        None => rejected(format!(
            "mirror {name} has not synced within {} s; see the log of the live broker with the lowest id",
            SYNC_TIMEOUT.as_secs()
        )),
    }
}

/// Creates a mirror that copies nothing yet. A broker checks the source's login, cluster id and rights, because only
/// the brokers need to reach the source and its key stores. If that fails, the mirror is removed again.
pub async fn create(admin: &Admin, name: &str, Checked { mut configs, .. }: Checked) -> Result<Mirror> {
    if !mirrors::is_valid_name(name) {
        return rejected(format!(
            "a mirror's name has 1 to {NAME_BYTES_MAX} letters, digits, hyphens and underscores"
        ));
    }
    if configs.get(BOOTSTRAP_SERVERS).is_none_or(String::is_empty) {
        return rejected(format!("{BOOTSTRAP_SERVERS} is missing; it names the source's brokers"));
    }
    require_ottla(admin).await?;
    if Mirror::list(admin).await?.iter().any(|mirror| mirror.name == name) {
        return rejected(format!("mirror {name} already exists; `ottla mirrors set` changes it"));
    }
    configs.extend(configs.get(TOPICS_INCLUDE).map(|all| (HELD.to_owned(), all.clone())));
    configs.insert(UNCHECKED.to_owned(), "true".to_owned());
    let keys: Vec<_> = configs.keys().cloned().collect();
    let edits = configs.into_iter().map(|(key, value)| (key, Some(value))).collect();
    let new = Mirror { name: name.to_owned(), ..Mirror::default() };
    let number = request_round(admin, &new, edits, String::new()).await?;
    let checked = await_round(admin, name, number).await;
    let checked = checked.and_then(|mirror| mirror.require_no(Finding::Source).map(|()| mirror));
    if checked.is_err() {
        remove(admin, name, keys).await?;
    }
    checked
}

/// Fails if a broker is Apache Kafka, which would accept writes to a mirror topic.
async fn require_ottla(admin: &Admin) -> Result<()> {
    let request = ottla_admin::survey::api_versions_request();
    for id in admin.metadata().await?.brokers.keys() {
        // The controller rejects what an unreachable broker could not do.
        let Ok(response) = admin.client().call(Target::Node(*id), request.clone()).await else { continue };
        if !PrivateKey::OF_EVERY_NODE.is_listed_in(&response.api_keys) {
            return rejected(format!(
                "every node of a mirror's destination must be Ottla, but broker {id} is not"
            ));
        }
    }
    Ok(())
}

/// Sets and removes configs of a mirror, and returns it after a round of the sync loop with them.
pub async fn set(admin: &Admin, mirror: &Mirror, checked: Checked, removed: &[String]) -> Result<Mirror> {
    if !checked.ignored.is_empty() && checked.configs.is_empty() {
        return rejected(format!("a mirror does not have {}", checked.ignored.join(", ")));
    }
    let id = checked.configs.get(SOURCE_CLUSTER_ID);
    if id.is_some_and(|id| mirror.get(SOURCE_CLUSTER_ID) != Some(id)) {
        return rejected(format!(
            "{SOURCE_CLUSTER_ID} cannot be changed; create another mirror for another source"
        ));
    }
    for key in removed {
        if [BOOTSTRAP_SERVERS, SOURCE_CLUSTER_ID].contains(&&**key) || key.starts_with(mirrors::STATUS_PREFIX)
        {
            return rejected(format!("{key} cannot be removed"));
        } else if !mirror.configs.contains_key(key) {
            return rejected(format!("mirror {} has no such config to remove", mirror.name));
        }
    }
    let mut edits: Edits = removed.iter().map(|key| (key.clone(), None)).collect();
    edits.extend(checked.configs.into_iter().map(|(key, value)| (key, Some(value))));
    sync_after(admin, mirror, edits, String::new()).await
}

/// Fails unless all topics of a mirror are stopped.
pub fn require_stopped(mirror: &Mirror) -> Result<()> {
    let active: Vec<_> =
        mirror.topics.iter().filter(|(_, it)| it.state.is_read_only()).map(|it| it.0).collect();
    match active.is_empty() {
        true => Ok(()),
        false => rejected(format!(
            "mirror {0} has topics that are not stopped: {1}; run `ottla mirrors stop {0}` first",
            mirror.name,
            some_of(active)
        )),
    }
}

/// Deletes a mirror with its credentials. Its topics must be stopped, and become ordinary topics.
pub async fn delete(admin: &Admin, name: &str) -> Result<()> {
    let mirror = Mirror::fetch(admin, name).await?;
    require_stopped(&mirror)?;
    let own = [mirrors::NAME, mirrors::STATE, mirrors::SOURCE_TOPIC_ID, mirrors::CAUGHT_UP_TIMESTAMP];
    let removals = own.map(|name| (name.to_owned(), None));
    let edits =
        mirror.topics.iter().map(|(name, it)| TopicEdit::new(name, it.partitions.len(), removals.to_vec()));
    edit_topics(admin, edits.collect()).await.into_values().collect::<Result<(), _>>()?;
    let keys = mirror.configs.into_keys().filter(|key| !key.starts_with(mirrors::STATUS_PREFIX));
    remove(admin, name, keys.collect()).await
}

/// Removes the keys of a mirror. The controller removes its status with them.
async fn remove(admin: &Admin, name: &str, mut keys: Vec<String>) -> Result<()> {
    if !keys.iter().any(|key| key == SOURCE_CLUSTER_ID) {
        keys.push(SOURCE_CLUSTER_ID.to_owned());
    }
    set_configs(admin, name, keys.into_iter().map(|key| (key, None)).collect()).await?;
    let began = Instant::now();
    while began.elapsed() < PROPAGATION_TIMEOUT && Mirror::fetch(admin, name).await.is_ok() {
        sleep(POLL_INTERVAL).await;
    }
    Ok(())
}

/// Pauses the chosen topics. Returns for each whether it has changed.
pub async fn pause(admin: &Admin, mirror: &Mirror, topics: &[String]) -> Result<Vec<(String, Result<bool>)>> {
    switch(admin, mirror, topics, MirrorState::Mirroring, MirrorState::Paused).await
}

/// Resumes the chosen topics, like [`pause`].
pub async fn resume(
    admin: &Admin,
    mirror: &Mirror,
    topics: &[String],
) -> Result<Vec<(String, Result<bool>)>> {
    switch(admin, mirror, topics, MirrorState::Paused, MirrorState::Mirroring).await
}

async fn switch(
    admin: &Admin,
    mirror: &Mirror,
    arguments: &[String],
    from: MirrorState,
    to: MirrorState,
) -> Result<Vec<(String, Result<bool>)>> {
    let (mut outcomes, mut edits) = (BTreeMap::new(), Vec::new());
    for (name, topic) in mirror.choose(arguments)? {
        match topic.state {
            state if state == to => drop(outcomes.insert(name.to_owned(), Ok(false))),
            state if state == from => {
                edits.push(
                    TopicEdit::new(name, topic.partitions.len(), Edits::new()).with_state(Some(from), to),
                );
            }
            MirrorState::Stopped if !arguments.iter().any(|argument| argument == name) => {}
            state => {
                drop(outcomes.insert(name.to_owned(), rejected(format!("the topic is {state}, not {from}"))))
            }
        }
    }
    let results = edit_topics(admin, edits).await.into_iter();
    outcomes.extend(results.map(|(name, result)| (name, result.map(|()| true).map_err(Error::from))));
    let outcomes = Vec::from_iter(outcomes);
    let is_shown = |mirror: &Mirror| {
        let mut changed = outcomes.iter().filter(|(_, outcome)| *outcome == Ok(true));
        changed.all(|(name, _)| mirror.topics.get(name).is_none_or(|topic| topic.state != from))
    };
    Mirror::wait(admin, &mirror.name, "the brokers' metadata", PROPAGATION_TIMEOUT, is_shown).await?;
    Ok(outcomes)
}
