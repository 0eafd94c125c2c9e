//! The task that refreshes metadata on request and after `metadata.max.age.ms`. It falls back to the bootstrap servers
//! when no known broker responds (KIP-899, KIP-1102).

use std::sync::Arc;
use std::time::Duration;

use hashbrown::{HashMap, HashSet};
use ottla_model::{Backoff, ErrorCode, Uuid};
use ottla_protocol::Str;
use ottla_protocol::api::describe_cluster::DescribeClusterRequest;
use ottla_protocol::api::metadata::{MetadataRequest, MetadataRequestTopic, MetadataResponse};
use ottla_timers::Timer;
use parking_lot::Mutex;
use tokio::sync::{Notify, watch};
use tokio::time::{Instant, sleep, sleep_until};

use super::{Inner, Peers, random};
use crate::config::ClientConfig;
use crate::error::{Error, Result};
use crate::state::metadata::Metadata;

/// The state that the refresh task shares with the users of a client.
pub(super) struct Refresh {
    state: Mutex<State>,
    /// Wakes the task when an update is requested.
    wake: Notify,
    /// The number of the last fetch that succeeded.
    fetched: watch::Sender<u64>,
    /// The number and the error of the last fetch that failed in a way that retrying does not fix.
    rejected: watch::Sender<Option<(u64, Error)>>,
    max_age: Duration,
    rebootstrap_after: Duration,
    backoff: Backoff,
}

/// The topics of one [`Interest`].
#[derive(Default)]
struct Selection {
    /// Each topic with the time when it was last requested.
    topics: HashMap<Arc<str>, Instant>,
    all: bool,
    auto_create: bool,
}

/// The union of all interests.
#[derive(Default)]
struct Wanted {
    topics: HashSet<Arc<str>>,
    /// The topics that a metadata request may create.
    creatable: HashSet<Arc<str>>,
    all: bool,
}

#[derive(Default)]
struct State {
    /// Keyed by [`Interest::user`].
    users: HashMap<u64, Selection>,
    last_user: u64,
    /// The number of the fetch that must succeed to satisfy all requests so far.
    requested: u64,
    /// The number of fetches started.
    begun: u64,
    /// Topics were added since the last fetch started, so the next one skips the backoff.
    urgent: bool,
    /// A user found something missing from the metadata since the last fetch started.
    lacking: bool,
    failure: Option<Error>,
}

/// A set of topics that a [`Client`](super::Client) keeps in its cached metadata until this value is dropped.
///
/// Created by [`Client::interest`](super::Client::interest). Interests are independent of each other: the client
/// requests metadata for their union.
pub struct Interest {
    refresh: Arc<Refresh>,
    user: u64,
}

impl Interest {
    /// Returns a number that is unique among the client's interests.
    pub(crate) fn user(&self) -> u64 {
        self.user
    }

    /// Adds topics, and requests a metadata update if any is new. Has no effect while [`Self::want_all`] applies.
    pub fn want(&self, topics: impl IntoIterator<Item = Arc<str>>) {
        self.change(|selection| {
            let before = selection.topics.len();
            if !selection.all {
                selection.topics.extend(topics.into_iter().map(|topic| (topic, Instant::now())));
            }
            selection.topics.len() > before
        });
    }

    /// Replaces the set of topics, and requests a metadata update if any is new.
    pub fn want_only(&self, topics: impl IntoIterator<Item = Arc<str>>) {
        let topics: HashMap<_, _> = topics.into_iter().map(|topic| (topic, Instant::now())).collect();
        self.change(|selection| {
            let is_more = topics.keys().any(|topic| !selection.topics.contains_key(topic));
            (selection.topics, selection.all) = (topics, false);
            is_more
        });
    }

    /// Selects all topics of the cluster, including future ones. This interest then creates no topics.
    pub fn want_all(&self) {
        self.change(|selection| {
            selection.topics.clear();
            !std::mem::replace(&mut selection.all, true)
        });
    }

    /// Removes the topics that were not requested again within `idle_max`.
    pub(crate) fn forget_idle(&self, idle_max: Duration) {
        self.change(|selection| {
            selection.topics.retain(|_, wanted_at| wanted_at.elapsed() < idle_max);
            false
        });
    }

    /// Applies `change`, and requests an update if it returns true to report added topics.
    fn change(&self, change: impl FnOnce(&mut Selection) -> bool) {
        let mut state = self.refresh.state.lock();
        if state.users.get_mut(&self.user).is_some_and(change) {
            state.urgent = true;
            state.requested = state.begun + 1;
            self.refresh.wake.notify_one();
        }
    }
}

impl Drop for Interest {
    fn drop(&mut self) {
        self.refresh.state.lock().users.remove(&self.user);
    }
}

impl std::fmt::Debug for Interest {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Interest").field("user", &self.user).finish_non_exhaustive()
    }
}

impl State {
    fn wanted(&self) -> Wanted {
        let mut wanted = Wanted::default();
        for selection in self.users.values() {
            wanted.all |= selection.all;
            wanted.topics.extend(selection.topics.keys().cloned());
            if selection.auto_create {
                wanted.creatable.extend(selection.topics.keys().cloned());
            }
        }
        wanted
    }
}

impl Refresh {
    pub fn new(config: &ClientConfig) -> Self {
        Self {
            state: Mutex::default(),
            wake: Notify::new(),
            fetched: watch::Sender::new(0),
            rejected: watch::Sender::new(None),
            max_age: config.millis("metadata.max.age.ms"),
            rebootstrap_after: config.millis("metadata.recovery.rebootstrap.trigger.ms"),
            backoff: Backoff::new(config.millis("retry.backoff.ms"), config.millis("retry.backoff.max.ms")),
        }
    }

    /// Registers an empty interest.
    pub fn interest(self: &Arc<Self>, auto_create: bool) -> Interest {
        let mut state = self.state.lock();
        state.last_user += 1;
        let user = state.last_user;
        state.users.insert(user, Selection { auto_create, ..Default::default() });
        Interest { refresh: Arc::clone(self), user }
    }

    /// Requests a fetch that starts after this call, and returns its number.
    pub fn request(&self) -> u64 {
        let mut state = self.state.lock();
        state.requested = state.begun + 1;
        self.wake.notify_one();
        state.requested
    }

    /// Schedules a fetch because something is missing that may appear without notice. The retry backoff grows for as
    /// long as no fetch is requested for another reason.
    pub fn poll_for_missing(&self) {
        self.state.lock().lacking = true;
        self.wake.notify_one();
    }

    /// Waits until a fetch that began after this call succeeds, or fails in a way that retrying does not fix.
    pub async fn updated(&self) -> Result<()> {
        let (mut fetched, mut rejected) = (self.fetched.subscribe(), self.rejected.subscribe());
        let number = self.request();
        // The senders live as long as the client.
        tokio::select! {
            biased;
            _ = fetched.wait_for(|fetched| *fetched >= number) => Ok(()),
            last = rejected.wait_for(|last| last.as_ref().is_some_and(|(rejected, _)| *rejected >= number)) => {
                Err(last.ok().and_then(|last| last.clone()).map_or(Error::Closed, |(_, error)| error))
            }
        }
    }

    pub fn failure(&self) -> Option<Error> {
        self.state.lock().failure.clone()
    }

    pub fn authentication_failure(&self) -> Option<(u64, Error)> {
        self.failure().filter(Error::is_authentication).and_then(|_| self.rejected.borrow().clone())
    }

    pub fn subscribe_rejections(&self) -> watch::Receiver<Option<(u64, Error)>> {
        self.rejected.subscribe()
    }
}

/// Runs until the client's thread ends.
pub(super) async fn run(inner: Arc<Inner>) {
    let refresh = &inner.refresh;
    let mut fetched_at = Instant::now();
    let mut failures = 0;
    let mut failing_since = None;
    let mut polls = 0;
    let mut waiting = None;
    loop {
        wait_for_work(refresh, fetched_at, failures, polls).await;
        let (number, wanted) = {
            let mut state = refresh.state.lock();
            let is_poll = std::mem::take(&mut state.lacking) && state.requested <= state.begun;
            polls = if is_poll { polls + 1 } else { 0 };
            state.begun += 1;
            state.urgent = false;
            (state.begun, state.wanted())
        };
        let attempts = waiting.take().unwrap_or_else(|| inner.shared.waits.begin("fetching metadata"));
        match fetch(&inner, wanted).await {
            Ok(()) => {
                failures = 0;
                failing_since = None;
                fetched_at = Instant::now();
                refresh.state.lock().failure = None;
                refresh.fetched.send_replace(number);
            }
            Err(error) => {
                tracing::debug!(%error, "cannot fetch metadata");
                waiting.insert(attempts).failed(&error);
                let since = *failing_since.get_or_insert_with(Instant::now);
                if inner.rebootstraps
                    && (since.elapsed() >= refresh.rebootstrap_after
                        || error.code() == Some(ErrorCode::RebootstrapRequired))
                {
                    failing_since = None;
                    inner.forget_brokers();
                }
                {
                    let mut state = refresh.state.lock();
                    state.requested = state.begun + 1;
                    state.failure = Some(error.clone());
                }
                if error.is_unsupported()
                    || matches!(error, Error::Invalid(_) | Error::Authentication { .. })
                    || error.code() == Some(ErrorCode::ClusterAuthorizationFailed)
                {
                    refresh.rejected.send_replace(Some((number, error)));
                }
                // Every known server is tried once before the first pause.
                let known = inner.bootstrap.len() + inner.metadata.load().brokers.len();
                if failures >= known as u32 {
                    sleep(refresh.backoff.delay(failures - known as u32, random())).await;
                }
                failures += 1;
            }
        }
    }
}

async fn wait_for_work(refresh: &Refresh, fetched_at: Instant, failures: u32, polls: u32) {
    loop {
        let (wanted, urgent, lacking) = {
            let state = refresh.state.lock();
            (state.requested > state.begun, state.urgent, state.lacking)
        };
        if wanted && (urgent || failures > 0 || *refresh.fetched.borrow() == 0) {
            return;
        }
        // Repeated requests, as for a partition without a leader, are spaced by the retry backoff.
        let at = if wanted {
            fetched_at + Timer::MetadataSpacing.or(refresh.backoff.delay(0, random()))
        } else if lacking {
            fetched_at + refresh.backoff.delay(polls, random())
        } else {
            fetched_at + refresh.max_age.max(refresh.backoff.delay(0, random()))
        };
        if Instant::now() >= at {
            return;
        }
        let pause = sleep_until(at);
        tokio::select! {
            () = refresh.wake.notified() => {}
            () = pause => {}
        }
    }
}

/// Requests metadata for the named topics, or for all topics if `names` is `None`.
async fn describe(
    inner: &Inner,
    names: Option<&HashSet<Arc<str>>>,
    allow_auto_topic_creation: bool,
) -> Result<MetadataResponse> {
    let topic =
        |name: &Arc<str>| MetadataRequestTopic { name: Some(Str::from(&**name)), topic_id: Uuid::ZERO };
    let topics = names.map(|names| names.iter().map(topic).collect());
    let response = inner
        .request_any_node(MetadataRequest { topics, allow_auto_topic_creation, ..Default::default() })
        .await?;
    Error::check(response.error_code, None::<&str>)?;
    Ok(response)
}

async fn fetch(inner: &Inner, mut wanted: Wanted) -> Result<()> {
    if inner.peers == Peers::Controllers {
        return fetch_controllers(inner).await;
    }
    // The permission to create topics applies to a whole request. Unless all topics have it, the missing ones that do
    // are requested separately. A request for all topics creates none.
    let creates = !wanted.all && wanted.creatable.len() == wanted.topics.len();
    let names = (!wanted.all).then_some(&wanted.topics);
    let mut response = describe(inner, names, creates || wanted.all).await?;
    if !creates {
        let missing = ErrorCode::UnknownTopicOrPartition.code();
        for topic in response.topics.iter().filter(|topic| topic.error_code != missing) {
            wanted.creatable.remove(topic.name.as_deref().unwrap_or_default());
        }
        if !wanted.creatable.is_empty() {
            // A later entry for a topic replaces an earlier one.
            response.topics.extend(describe(inner, Some(&wanted.creatable), true).await?.topics);
        }
    }
    let wanted = (!wanted.all).then(|| {
        let now = inner.refresh.state.lock().wanted();
        // Keep the topics that were requested by name until a request for all topics has been made.
        if now.all { wanted.topics } else { now.topics }
    });
    let known = inner.metadata.load_full();
    inner.change_metadata(|known| Some(known.updated(&response, wanted.as_ref())));
    for topic in inner.metadata.load().topics.values() {
        if let Some(code) = topic.error.filter(|_| !inner.shared.is_quiet)
            && known.topic(&topic.name).is_none_or(|known| known.error != topic.error)
        {
            tracing::warn!(topic = %topic.name, %code, "metadata response has an error for the topic");
        }
    }
    Ok(())
}

/// Fetches the only metadata that controllers serve: their addresses and the id of the active one.
async fn fetch_controllers(inner: &Inner) -> Result<()> {
    let response =
        inner.request_any_node(DescribeClusterRequest { endpoint_type: 2, ..Default::default() }).await?;
    Error::check(response.error_code, response.error_message.as_deref())?;
    inner.change_metadata(|_| Some(Metadata::of_controllers(&response)));
    Ok(())
}

impl Inner {
    /// Forgets all brokers and connections, so that the next fetch goes to the bootstrap servers.
    fn forget_brokers(&self) {
        if !self.shared.is_quiet {
            tracing::info!("no known broker is responding; reconnecting to the bootstrap servers");
        }
        self.change_metadata(|known| Some(Metadata { brokers: Default::default(), ..known.clone() }));
        self.nodes.lock().clear();
    }
}
