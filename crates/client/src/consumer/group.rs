//! The task that drives the membership in a classic group: it performs the state machine's actions and feeds it
//! responses, time and metadata.

use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use ottla_model::{ErrorCode, Monotonic, NodeId};
use ottla_protocol::api::leave_group::LeaveGroupRequest;
use tokio::sync::mpsc;

use super::command::Command;
use super::leave;
use super::shared::{Identity, Notice, Shared};
use crate::client::{CallOptions, CoordinatorKey, Interest, Lane, Portable, Target};
use crate::error::{Error, Result};
use crate::state::assignors::Topics;
use crate::state::membership::{Action, Event, Membership};
use crate::state::metadata::Metadata;

/// How much longer than the rebalance timeout a JoinGroup request may take.
const JOIN_GRACE: Duration = Duration::from_secs(5);
/// The name in [`Client::waits`](crate::Client::waits) of a member's requests while they fail.
pub(super) const COORDINATOR_WAIT: &str = "reaching the group coordinator";

/// A request in flight, if any. Replacing it discards its response, and cancels it if it has not been sent.
pub(super) type InFlight<T> = Option<Pin<Box<dyn Future<Output = T> + Send>>>;

/// Runs until the consumer is closed.
pub(super) async fn run(
    shared: Arc<Shared>,
    membership: Membership,
    mut commands: mpsc::UnboundedReceiver<Command>,
) {
    let Some(config) = &shared.config.group else { return };
    let key = CoordinatorKey::Group(config.group_id.clone());
    let mut group = GroupTask {
        membership,
        key,
        watched: None,
        found: None,
        leaving: None,
        join_timeout: Duration::from_millis(config.max_poll_interval_ms.max(0) as u64) + JOIN_GRACE,
        shared: Arc::clone(&shared),
    };
    let mut metadata = shared.client.subscribe_metadata();
    let mut waiting = None;
    loop {
        let wait = shared.time_until(group.membership.next_deadline());
        let mut cause = None;
        let event = tokio::select! {
            command = commands.recv() => match command {
                Some(Command::Close(closed)) => {
                    group.close().await;
                    let _ = closed.send(());
                    return;
                }
                Some(Command::Subscribe(topics)) => Event::Subscribe(topics),
                Some(Command::SubscribeRegex(_)) => continue,
                Some(Command::Released) => Event::Released,
                Some(Command::Polled) => {
                    group.membership.polled(shared.now());
                    Event::Tick
                }
                Some(Command::CoordinatorError(generation, code)) => Event::CoordinatorError(generation, code),
                Some(Command::Response(event, error)) => {
                    cause = error;
                    shared.client.attempted(&mut waiting, COORDINATOR_WAIT, cause.as_ref());
                    *event
                }
                None => return,
            },
            changed = metadata.changed() => match changed {
                Ok(()) => group.see_topics(),
                Err(_) => return,
            },
            () = completion(&mut group.leaving) => continue,
            () = tokio::time::sleep(wait) => Event::Tick,
        };
        group.step(event, cause.as_ref());
    }
}

/// Waits for the request in flight, or forever if there is none.
pub(super) async fn completion<T>(in_flight: &mut InFlight<T>) -> T {
    let Some(request) = in_flight else { return std::future::pending().await };
    let output = request.await;
    *in_flight = None;
    output
}

struct GroupTask {
    membership: Membership,
    key: CoordinatorKey,
    /// The topics that this member assigns as group leader. It never creates them automatically; only subscribers do.
    watched: Option<Interest>,
    /// The coordinator found last.
    found: Option<NodeId>,
    leaving: InFlight<()>,
    join_timeout: Duration,
    shared: Arc<Shared>,
}

impl GroupTask {
    /// Passes an event to the membership. `cause` is the error behind the event's error code, if there is one.
    fn step(&mut self, event: Event, cause: Option<&Error>) {
        let now = self.shared.now();
        let polls = self.shared.poll.begun();
        if let Some(at) = self.shared.poll.last_poll(now) {
            self.membership.polled_at(at);
        }
        if let Event::Coordinator(Ok(node)) = &event {
            self.found = Some(*node);
        }
        let actions = self.membership.step(now, event);
        self.shared.core.lock().identity = {
            let (generation, member_id) = self.membership.identity();
            Identity { generation, member_id: member_id.clone(), topic_ids: None }
        };
        for action in actions {
            self.perform(action, cause);
        }
        if self.membership.watched().is_empty() {
            self.watched = None;
        }
        if self.membership.waits_for_poll() {
            self.shared.want_poll(polls);
        }
    }

    fn perform(&mut self, action: Action, cause: Option<&Error>) {
        let own = Lane::Coordinator(self.shared.interest.user());
        match action {
            Action::FindCoordinator => self.find_coordinator(),
            Action::Join(attempt, request) => {
                let timeout = Some(self.join_timeout);
                self.send(request, own, timeout, move |response| Event::Joined(attempt, response));
            }
            Action::Sync(attempt, request) => {
                let timeout = Some(self.join_timeout);
                self.send(request, own, timeout, move |response| Event::Synced(attempt, response));
            }
            // Use the main lane: a broker responds in order, so a heartbeat would queue behind a pending JoinGroup.
            Action::Heartbeat(attempt, request) => {
                self.send(request, Lane::Main, None, move |response| Event::Heartbeat(attempt, response));
            }
            Action::Leave(request) => self.leave(request),
            Action::WatchTopics(topics) => self.watch(topics),
            Action::Revoke(partitions) => self.shared.notify(Notice::Revoke(partitions)),
            Action::Lose(partitions) => self.shared.notify(Notice::Lose(partitions)),
            Action::Assign(added) => {
                let owned = self.membership.owned().clone();
                self.shared.notify(Notice::Assign(added, owned));
            }
            Action::Fail(code) => self.shared.fail(cause.cloned().unwrap_or_else(|| code.into())),
        }
    }

    /// Sends a request to the coordinator and delivers the response as an event.
    fn send<R: Portable>(
        &self,
        request: R,
        lane: Lane,
        timeout: Option<Duration>,
        event: impl FnOnce(Result<R::Response, ErrorCode>) -> Event + Send + 'static,
    ) {
        let Some(node) = self.membership.coordinator() else { return };
        let shared = Arc::clone(&self.shared);
        self.shared.client.spawn(async move {
            let options = CallOptions { lane, timeout, ..Default::default() };
            let response = shared.client.request_with(Target::Node(node), request, options).await;
            shared.send_result(response, event);
        });
    }

    fn find_coordinator(&mut self) {
        if let Some(node) = self.found.take() {
            self.shared.client.forget_coordinator(&self.key, node);
            // If the same node is found again, new requests must not queue behind a response that may never arrive.
            self.shared.client.close_lane(Lane::Coordinator(self.shared.interest.user()));
        }
        let (shared, key) = (Arc::clone(&self.shared), self.key.clone());
        self.shared.client.spawn(async move {
            shared.send_result(shared.client.coordinator(&key).await, Event::Coordinator);
        });
    }

    /// Reports the current metadata of the topics that the leader assigns, and keeps refreshing it for missing topics.
    fn see_topics(&self) -> Event {
        let (metadata, watched) = (self.shared.client.metadata(), self.membership.watched());
        let may_come = |topic: &Arc<str>| {
            metadata.topic(topic).and_then(|known| known.error).is_some_and(ErrorCode::is_retriable)
        };
        if watched.iter().any(may_come) {
            self.shared.client.poll_for_missing_metadata();
        }
        Event::Topics(partitions_of(&metadata, watched))
    }

    /// Fetches the partitions of the group's topics for the group leader.
    fn watch(&mut self, topics: Vec<Arc<str>>) {
        let shared = Arc::clone(&self.shared);
        let interest = self.watched.get_or_insert_with(|| shared.client.interest(false));
        interest.want_only(topics.iter().cloned());
        self.shared.client.spawn(async move {
            let known = shared.client.metadata();
            let metadata = if topics.iter().all(|topic| known.topic(topic).is_some_and(|t| t.error.is_none()))
            {
                known
            } else {
                // Topics that cannot be described in time are assigned in a later rebalance.
                shared.client.updated_metadata().await.unwrap_or(known)
            };
            shared.send_event(Event::Topics(partitions_of(&metadata, &topics)), None);
        });
    }

    fn leave(&mut self, request: LeaveGroupRequest) {
        let (client, key) = (self.shared.client.clone(), self.key.clone());
        let close_timeout = self.shared.config.close_timeout;
        self.leaving = Some(Box::pin(async move {
            let send = |node| {
                let response = client.request(Target::Node(node), request.clone());
                async { Error::check(response.await?.error_code, None::<&str>) }
            };
            // A timeout closes the connection, which may be shared and busy. So the request may outlast the closing.
            let timeout = client.request_timeout().max(close_timeout);
            if let Err(error) = leave::deliver(&client, &key, timeout, send).await {
                tracing::debug!(%error, "failed to leave the group");
            }
        }));
    }

    async fn close(&mut self) {
        let now: Monotonic = self.shared.now();
        for action in self.membership.step(now, Event::Close) {
            if let Action::Leave(request) = action {
                self.leave(request);
            }
        }
        // The request may also be that of an earlier unsubscribe.
        if let Some(leaving) = self.leaving.take() {
            let _ = tokio::time::timeout(self.shared.config.close_timeout, leaving).await;
        }
    }
}

impl Shared {
    /// Passes the result of a request to the group task. The membership sees only the code of an error.
    fn send_result<T>(&self, result: Result<T>, event: impl FnOnce(Result<T, ErrorCode>) -> Event) {
        let cause = result.as_ref().err().cloned();
        self.send_event(event(result.map_err(|error| code_of(&error))), cause);
    }

    fn send_event(&self, event: Event, cause: Option<Error>) {
        self.send_command(Command::Response(Box::new(event), cause));
    }
}

/// Maps a failed call to the error code that the membership sees. The code is retriable if the error is.
pub(super) fn code_of(error: &Error) -> ErrorCode {
    match error {
        Error::Broker { code, .. } => *code,
        // The task is about to end with the client.
        Error::Closed => ErrorCode::NetworkException,
        error if error.is_retriable() => ErrorCode::NetworkException,
        _ => ErrorCode::UnknownServerError,
    }
}

fn partitions_of<'a>(metadata: &Metadata, topics: impl IntoIterator<Item = &'a Arc<str>>) -> Topics {
    let rack = |replica: &NodeId| metadata.broker(*replica)?.rack.clone().filter(|rack| !rack.is_empty());
    let partitions = |topic: &Arc<str>| {
        let known = metadata.topic(topic).filter(|known| known.error.is_none())?;
        let racks =
            known.partitions.iter().map(|partition| partition.replicas.iter().filter_map(rack).collect());
        Some((topic.clone(), racks.collect()))
    };
    topics.into_iter().filter_map(partitions).collect()
}
