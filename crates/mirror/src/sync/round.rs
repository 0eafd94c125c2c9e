//! The rounds of one mirror: when they run, how long they wait for the source, and what they publish.

use std::collections::BTreeMap;
use std::future::pending;
use std::mem::take;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join3;
use ottla_admin::utc::Timestamp;
use ottla_client::{Admin, ClientConfig};
use ottla_metadata::configs::mirrors::{MirrorConfigs, STATE};
use ottla_mirroring::patterns::Patterns;
use ottla_mirroring::snapshot::{Destination, Source};
use ottla_mirroring::status::{
    Finding, Items, REQUEST, SERVED, SyncRequest, UNCHECKED, VERIFIED, Verification,
};
use ottla_mirroring::{Memory, Scope, plan};
use ottla_model::Millis;
use parking_lot::Mutex;
use tokio::time::{Instant, sleep, sleep_until, timeout};
use tracing::{info, warn};

use super::apply::Applier;
use super::check::check;
use super::groups::SourceGroups;
use super::node::{Node, Orders, all_mirrors};
use super::read::{self, SourceReader};
use super::steps::{Findings, REQUEST_TIMEOUT};
use crate::changes::set_configs;
use crate::configs::{SOURCE_CLUSTER_ID, is_connection_key};
use crate::{Mirror, MirrorState};

/// How long a round reads the source. It then continues with what it has.
const SOURCE_TIMEOUT: Duration = Duration::from_secs(60);
/// How long a topic whose markers are committed waits for the last offsets of a source that has not failed.
const STOPPING_GRACE: Duration = Duration::from_secs(3);
/// As [`STOPPING_GRACE`], for a source that has not even returned its metadata.
const STOPPING_CONTACT_GRACE: Duration = Duration::from_secs(1);
/// The time between two checks whether the leaders have aligned or stopped a topic.
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// The least time between two rounds that only repeat a failed step, or renew a timestamp.
const BACKOFF: Duration = Duration::from_secs(1);
/// The least time between two versions of an error's text, which can name another broker in each round.
const REWORD_INTERVAL: Duration = Duration::from_secs(60);

/// How the rounds of a mirror fare.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct SyncStatus {
    /// When the last round without an error began, if this broker has run one.
    pub synced_at: Option<Millis>,
    /// Whether the last round had an error.
    pub has_failed: bool,
}

/// The loop of one mirror.
pub struct Rounds<N> {
    node: N,
    name: String,
    /// `None` while the mirror has nothing to sync.
    status: Arc<Mutex<Option<SyncStatus>>>,
    /// The clients exist only while the mirror has work, because each has a thread.
    local: Option<Admin>,
    source: Option<(MirrorConfigs, Admin)>,
    has_source_failed: bool,
    memory: Memory,
    reworded_at: Option<Instant>,
    /// When the current round began to read.
    began: Instant,
}

/// When the next round runs, unless the orders change first.
#[derive(Clone, Copy)]
struct Due {
    at: Instant,
    /// From when a topic whose leaders have finished their step starts a round.
    step_at: Instant,
}

/// What a round has read from the source.
#[derive(Default)]
struct Visit {
    snapshot: Option<Source>,
    /// The id of a source that has passed its first check.
    checked_id: Option<String>,
}

impl<N: Node> Rounds<N> {
    pub fn new(node: N, name: String, status: Arc<Mutex<Option<SyncStatus>>>) -> Self {
        let memory = Memory::default();
        Self {
            node,
            name,
            status,
            local: None,
            source: None,
            has_source_failed: false,
            memory,
            reworded_at: None,
            began: Instant::now(),
        }
    }

    /// Runs rounds until it is cancelled.
    pub async fn run(mut self) {
        let (mut watch, mut due, mut earlier) = (self.node.clone(), None, Orders::default());
        loop {
            let (orders, findings, name) =
                (Orders::read(&self.node, &self.name), Findings::default(), self.name.clone());
            // Orders that have arrived while the last round applied its changes have not had a round yet.
            due.take_if(|_| earlier != orders);
            earlier.clone_from(&orders);
            let changed = async {
                while Orders::read(&watch, &name) == orders {
                    watch.changed().await;
                }
            };
            // New orders cancel the wait and the reading of the source, but not the changes.
            let read = tokio::select! {
                biased;
                () = changed => None,
                read = Box::pin(self.read(&orders, due, &findings)) => Some(read),
            };
            due = match read {
                None => None,
                Some(Ok((admin, visit))) => {
                    // The offsets in a new or resumed topic can be copied as soon as its leaders have fetched.
                    let interval = if due.is_none() { orders.interval.min(BACKOFF) } else { orders.interval };
                    Some(Box::pin(self.finish(&admin, (&orders, interval), visit, &findings)).await)
                }
                Some(Err(reason)) => {
                    warn!(mirror = self.name, "cannot sync the mirror: {reason}");
                    let at = Instant::now() + REQUEST_TIMEOUT;
                    Some(Due { at, step_at: at })
                }
            };
        }
    }

    /// Returns the mirror's keys as they are now, with the published ones.
    fn stored(&self) -> MirrorConfigs {
        all_mirrors(&self.node.configs()).remove(&self.name).unwrap_or_default()
    }

    fn is_requested(&self, orders: &Orders) -> bool {
        let number = |value| SyncRequest::parse(value).number;
        number(orders.configs.get(REQUEST)) != number(self.stored().get(SERVED))
    }

    /// Returns the scope of a round. Only the round that serves a request verifies topics.
    fn scope(&self, orders: &Orders) -> Result<Scope, String> {
        let scope = Scope::new(&orders.configs)?;
        Ok(if self.is_requested(orders) { scope } else { Scope { verified: Patterns::default(), ..scope } })
    }

    fn local(&mut self) -> Result<Admin, String> {
        if self.local.is_none() {
            self.local = Some(connect(self.node.client())?);
        }
        Ok(self.local.clone().expect("invariant: it was just set"))
    }

    /// Waits until a round is due, and reads the source.
    async fn read(
        &mut self,
        orders: &Orders,
        due: Option<Due>,
        findings: &Findings,
    ) -> Result<(Admin, Visit), String> {
        let has_work = is_active(orders) || (orders.exists() && self.is_requested(orders));
        if !has_work {
            return self.rest(orders).await;
        }
        let (admin, name) = (self.local()?, self.name.clone());
        if let Some(due) = due {
            let step = async {
                sleep_until(due.step_at).await;
                await_step(&admin, &name, orders, &[MirrorState::LogAlignment, MirrorState::Stopping]).await;
            };
            let _ = tokio::time::timeout_at(due.at, step).await;
        }
        self.began = Instant::now();
        if !needs_source(orders) && !self.is_requested(orders) {
            self.source = None;
            return Ok((admin, Visit::default()));
        }
        let source = match self.source(orders).await {
            Ok(source) => source,
            Err(reason) => {
                findings.add(Finding::Source, reason);
                return Ok((admin, Visit::default()));
            }
        };
        let (has_failed, snapshot, mut visit) = (self.has_source_failed, Mutex::new(None), Visit::default());
        let stopping = async {
            await_step(&admin, &name, orders, &[MirrorState::Stopping]).await;
            let began = Instant::now();
            loop {
                sleep(POLL_INTERVAL / 2).await;
                let grace = match snapshot.lock().is_some() {
                    true => STOPPING_GRACE,
                    false if source.client().metadata_failure().is_some() => Duration::ZERO,
                    false if has_failed => POLL_INTERVAL * 2,
                    false => STOPPING_CONTACT_GRACE,
                };
                if began.elapsed() >= grace {
                    break;
                }
            }
        };
        let scope = self.scope(orders);
        let visiting = visit_source((&self.node, &admin), &source, (orders, scope), &snapshot, findings);
        let outcome = tokio::select! {
            outcome = timeout(SOURCE_TIMEOUT, visiting) => outcome.ok(),
            () = stopping => None,
        };
        visit.snapshot = snapshot.into_inner().map(|shared: Arc<Mutex<Source>>| take(&mut *shared.lock()));
        match outcome {
            Some(Ok(checked_id)) => visit.checked_id = checked_id,
            None if visit.snapshot.is_some() => {
                findings.failed("read all of the source", "it responds too slowly")
            }
            failure => {
                let cause = failure
                    .and_then(Result::err)
                    .or(source.client().metadata_failure().map(|it| it.to_string()));
                findings.add(Finding::Source, cause.unwrap_or_else(|| "it does not respond".to_owned()));
                // The next client reads the key stores and the providers again, and starts at the bootstrap servers.
                (visit.snapshot, self.source) = (None, None);
            }
        }
        self.has_source_failed = visit.snapshot.is_none();
        Ok((admin, visit))
    }

    /// Releases the clients of a mirror without work, and waits for new orders.
    async fn rest<T>(&mut self, orders: &Orders) -> T {
        let (was_active, stored) = (self.status.lock().take().is_some(), self.stored());
        let stale = Finding::ALL.iter().map(|finding| finding.key()).filter(|key| stored.get(key).is_some());
        let edits: Vec<_> = stale.map(|key| (key.to_owned(), None)).collect();
        // The findings about a paused topic still apply.
        if let Some(admin) = self.local.take().filter(|_| was_active && !orders.has(MirrorState::Paused))
            && !edits.is_empty()
            && let Err(error) = set_configs(&admin, &self.name, edits).await
        {
            warn!(mirror = self.name, "cannot remove the mirror's status: {error}");
        }
        self.source = None;
        pending().await
    }

    /// Returns the client of the source, which is replaced when the configs of its connections change.
    async fn source(&mut self, orders: &Orders) -> Result<Admin, String> {
        let mut configs = orders.configs.clone();
        configs.0.retain(|key, _| is_connection_key(key));
        if let Some((_, source)) = self.source.as_ref().filter(|(known, _)| *known == configs) {
            return Ok(source.clone());
        }
        let (node, copy) = (self.node.clone(), configs.clone());
        let source = tokio::task::spawn_blocking(move || connect(node.source_client(&copy)?)).await;
        let source = source.map_err(|error| error.to_string())??;
        self.source = Some((configs, source.clone()));
        Ok(source)
    }

    /// Reads the destination, applies the plan and publishes the findings.
    async fn finish(
        &mut self,
        admin: &Admin,
        (orders, mut interval): (&Orders, Duration),
        visit: Visit,
        findings: &Findings,
    ) -> Due {
        let (began, mut edits) = (Millis(Timestamp::now().0), Vec::new());
        if let Some(id) = visit.checked_id {
            edits = vec![(SOURCE_CLUSTER_ID.to_owned(), Some(id)), (UNCHECKED.to_owned(), None)];
        } else {
            match self.sync(admin, orders, visit.snapshot.as_ref(), findings).await {
                Ok((timestamps, verification)) => {
                    interval = timestamps.map_or(interval, |it| interval.min(it.max(BACKOFF)));
                    let number = SyncRequest::parse(orders.configs.get(REQUEST)).number;
                    edits.extend(verification.map(|it| (VERIFIED.to_owned(), Some(it.encode(number)))));
                }
                Err(error) => {
                    // The request stays open, because its findings are missing.
                    warn!(mirror = self.name, "cannot sync the mirror: {error}");
                    self.status.lock().get_or_insert_default().has_failed = true;
                    let at = Instant::now() + BACKOFF;
                    return Due { at, step_at: at };
                }
            }
        }
        let found = take(&mut *findings.0.lock());
        let has_failed = found.keys().any(|finding| *finding <= Finding::Errors);
        if is_active(orders) {
            let mut status = self.status.lock();
            let status = status.get_or_insert_default();
            *status =
                SyncStatus { synced_at: if has_failed { status.synced_at } else { Some(began) }, has_failed };
        }
        if let Err(error) = self.publish(admin, orders, &found, edits).await {
            warn!(mirror = self.name, "cannot publish the mirror's status: {error}");
            interval = BACKOFF;
        }
        let now = Instant::now();
        Due { at: now + interval, step_at: now + if has_failed { BACKOFF } else { POLL_INTERVAL } }
    }

    /// Plans and applies the changes. Returns the interval that the timestamps of compacted topics need, and the
    /// verification if one is requested.
    async fn sync(
        &mut self,
        admin: &Admin,
        orders: &Orders,
        source: Option<&Source>,
        findings: &Findings,
    ) -> ottla_admin::Result<(Option<Duration>, Option<Verification>)> {
        // The topics of a mirror with an invalid expression can still be stopped.
        let scope = self.scope(orders).or_else(|_| Scope::new(&MirrorConfigs::default()));
        let scope = scope.expect("invariant: the defaults are valid");
        let mut topics = read::local_topics(admin, &self.name, &self.node.configs()).await?;
        for (name, topic) in &mut topics {
            // The source must be read after a change of state, so this round treats such a topic as paused.
            if topic.state_in(&self.name).is_some_and(|state| orders.states.get(name) != Some(&state)) {
                topic.configs.insert(STATE.to_owned(), MirrorState::Paused.to_string());
            }
        }
        if let Some(source) = source {
            read::common_prefixes(admin, &self.name, source, &mut topics).await;
        }
        let is_fsync_default = self.node.is_fsync_default();
        let mut destination = Destination { topics, is_fsync_default, ..Destination::default() };
        read::local_details(admin, (source, orders), &mut destination, findings).await;
        let now = Millis(Timestamp::now().0);
        let mut plan = plan(&self.name, &scope, source, &destination, &self.memory, now);
        for (finding, items) in take(&mut plan.findings) {
            findings.0.lock().entry(finding).or_default().extend(items);
        }
        let errors = || findings.0.lock().get(&Finding::Errors).cloned().unwrap_or_default();
        let applier =
            Applier { node: &self.node, admin, mirror: &self.name, orders, began: self.began, findings };
        applier.check_fresh(&plan)?;
        let (is_read, moved) = (errors().is_empty(), applier.apply(&plan).await);
        self.memory.realigned_at.retain(|topic, _| orders.states.contains_key(topic));
        for topic in
            moved.into_iter().filter(|topic| plan.changes[topic].to == Some(MirrorState::LogAlignment))
        {
            warn!(mirror = self.name, topic, "truncating a failed mirror topic, as its config allows");
            self.memory.realigned_at.insert(topic, now);
        }
        if plan.is_recommit && !findings.0.lock().contains_key(&Finding::Errors) {
            self.memory.recommitted_at = Some(now);
        }
        let verification = (!scope.verified.is_empty()).then(|| {
            let mut verification = plan.verification;
            // A change that has failed concerns the selected topics only if they differ.
            if !is_read || !verification.differences.is_empty() {
                verification.differences.splice(..0, errors());
            }
            let found = findings.0.lock();
            for finding in [Finding::GroupsDenied, Finding::GroupsHidden] {
                verification.obstacles.extend(found.get(&finding).map(|all| finding.about(all)));
            }
            // The finding ends with the stop, which is when the topics begin to acknowledge writes.
            let unsynced = found.get(&Finding::ConfigsDurability).into_iter().flatten();
            let unsynced = Vec::from_iter(unsynced.filter(|topic| scope.verified.may_match(topic)));
            verification
                .notes
                .extend((!unsynced.is_empty()).then(|| Finding::ConfigsDurability.about(unsynced)));
            verification
        });
        Ok((plan.timestamp_interval_ms.map(|ms| Duration::from_millis(ms.unsigned_abs())), verification))
    }

    /// Writes the findings that have changed, with the number of the request that this round has served.
    async fn publish(
        &mut self,
        admin: &Admin,
        orders: &Orders,
        found: &BTreeMap<Finding, Vec<String>>,
        mut edits: Vec<(String, Option<String>)>,
    ) -> ottla_client::Result<()> {
        let (stored, is_requested) = (self.stored(), self.is_requested(orders));
        let may_reword = is_requested || self.reworded_at.is_none_or(|at| at.elapsed() >= REWORD_INTERVAL);
        for finding in Finding::ALL {
            let mut items = found.get(finding).cloned().unwrap_or_default();
            items.sort();
            items.dedup();
            let (old, new) = (stored.get(finding.key()), (!items.is_empty()).then(|| Items::encode(&items)));
            let is_error = *finding <= Finding::Errors;
            // Without the source, the other findings of earlier rounds are the best that is known.
            let is_unknown = found.contains_key(&Finding::Source) && !is_error && new.is_none();
            if old == new.as_deref()
                || is_unknown
                || (is_error && old.is_some() && new.is_some() && !may_reword)
            {
                continue;
            }
            match &new {
                Some(new) => warn!(mirror = self.name, "{}", finding.describe(&Items::parse(new))),
                None if *finding == Finding::Source => {
                    info!(mirror = self.name, "the mirror's source responds again")
                }
                None => {}
            }
            self.reworded_at = if is_error { Some(Instant::now()) } else { self.reworded_at };
            edits.push((finding.key().to_owned(), new));
        }
        if is_requested && stored.get(REQUEST) == orders.configs.get(REQUEST) {
            edits.push((
                SERVED.to_owned(),
                Some(SyncRequest::parse(orders.configs.get(REQUEST)).number.to_string()),
            ));
        }
        if edits.is_empty() || !Orders::read(&self.node, &self.name).exists() {
            return Ok(());
        }
        set_configs(admin, &self.name, edits).await
    }
}

fn needs_check(orders: &Orders) -> bool {
    orders.configs.get(UNCHECKED).is_some() || orders.configs.get(SOURCE_CLUSTER_ID).is_none()
}

/// Returns whether the mirror needs rounds that no command has requested.
fn is_active(orders: &Orders) -> bool {
    needs_source(orders) || (orders.exists() && !orders.pending.is_empty())
}

/// Returns whether the mirror has topics to sync or to discover.
fn needs_source(orders: &Orders) -> bool {
    let discovers = || Scope::new(&orders.configs).map_or(true, |scope| !scope.selection.started.is_empty());
    let is_paused = orders.has(MirrorState::Paused);
    let has_topics = orders.states.keys().any(|topic| orders.is_synced(topic));
    orders.exists() && (has_topics || (!is_paused && discovers()))
}

pub fn connect(config: ClientConfig) -> Result<Admin, String> {
    let timeout_ms = REQUEST_TIMEOUT.as_millis();
    let config = config
        .with("client.id", "ottla-mirror-sync")
        .and_then(|it| it.with("default.api.timeout.ms", timeout_ms))
        .and_then(|it| it.with("request.timeout.ms", timeout_ms))
        .and_then(|it| it.with("socket.connection.setup.timeout.ms", timeout_ms / 2));
    Admin::new(&config.map_err(|error| error.to_string())?).map_err(|error| error.to_string())
}

/// Waits until the leaders of a topic in one of these states have finished their step.
async fn await_step(admin: &Admin, name: &str, orders: &Orders, states: &[MirrorState]) {
    if !states.iter().any(|state| orders.has(*state)) {
        return pending().await;
    }
    let (began, is_done) = (Instant::now(), |mirror: Mirror| {
        let mut topics =
            mirror.topics.iter().filter(|(name, topic)| orders.states.get(*name) == Some(&topic.state));
        topics.any(|(_, topic)| states.contains(&topic.state) && topic.can_advance())
    });
    while !Mirror::fetch(admin, name).await.is_ok_and(is_done) {
        sleep((began.elapsed() / 10).clamp(POLL_INTERVAL / 4, BACKOFF)).await;
    }
}

/// Reads the source into `snapshot`, or checks the source of a new mirror and returns its cluster id.
async fn visit_source(
    (node, local): (&impl Node, &Admin),
    admin: &Admin,
    (orders, scope): (&Orders, Result<Scope, String>),
    slot: &Mutex<Option<Arc<Mutex<Source>>>>,
    findings: &Findings,
) -> Result<Option<String>, String> {
    let scope @ Scope { selection, inspected, verified, .. } = &scope?;
    let metadata = read::contact(admin, orders).await?;
    let local_metadata = match local.client().metadata() {
        known if known.cluster_id.is_some() => known,
        _ => local.metadata().await.map_err(|error| error.to_string())?,
    };
    let local_id = local_metadata.cluster_id.as_deref().unwrap_or_default();
    if needs_check(orders) {
        node.check_source_id(metadata.cluster_id.as_deref().unwrap_or_default())?;
        for missing in check(admin, &metadata, selection).await? {
            findings.add(Finding::Rights, missing);
        }
        return Ok(metadata.cluster_id.as_deref().map(str::to_owned));
    }
    let snapshot = Arc::new(Mutex::new(read::topics_of(&metadata)));
    *slot.lock() = Some(Arc::clone(&snapshot));
    let mut topics: Vec<_> = metadata.topics.keys().map(|name| &**name).collect();
    topics.retain(|name| {
        let is_selected = scope.starts(name) || inspected.matches(name);
        orders.is_synced(name) || (is_selected && !selection.excludes_topic(name))
    });
    if !topics.is_empty() {
        let reader = SourceReader { admin, snapshot: &snapshot, findings };
        let is_verifying = !verified.is_empty();
        let groups = SourceGroups { admin, local, selection, snapshot: &snapshot, findings, is_verifying };
        let ((), denied, ()) = join3(reader.configs(&topics, local_id), groups.read(), reader.acls()).await;
        groups.check_rights(denied).await;
    }
    // A new connection may have led to another cluster.
    read::check_id(&admin.client().metadata(), orders).map(|()| None)
}
