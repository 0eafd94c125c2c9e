//! The task that drives the membership in a consumer group (KIP-848) or a share group (KIP-932).

use std::collections::BTreeMap;
use std::sync::Arc;

use ottla_model::{ErrorCode, NodeId, Uuid};
use ottla_protocol::api::consumer_group_heartbeat::{
    Assignment, ConsumerGroupHeartbeatRequest, ConsumerGroupHeartbeatResponse,
    ConsumerGroupHeartbeatResponseTopicPartitions,
};
use ottla_protocol::api::metadata::{MetadataRequest, MetadataRequestTopic};
use ottla_protocol::api::share_group_heartbeat::{self, ShareGroupHeartbeatRequest};
use tokio::sync::mpsc;

use super::command::Command;
use super::config::Protocol;
use super::group::{COORDINATOR_WAIT, InFlight, code_of, completion};
use super::leave;
use super::shared::{Identity, Notice, Shared};
use crate::client::{Client, CoordinatorKey, Interest, Target};
use crate::error::{Error, Result};
use crate::state::modern_membership::{Action, Event, ModernMembership};

/// Runs until the consumer is closed.
pub(super) async fn run(
    shared: Arc<Shared>,
    membership: ModernMembership,
    mut commands: mpsc::UnboundedReceiver<Command>,
) {
    let assigned = shared.client.interest(false);
    let mut task = HeartbeatTask { shared, membership, assigned, heartbeat: None, lookup: None };
    let mut waiting = None;
    loop {
        let wait = task.shared.time_until(task.membership.next_deadline());
        let mut cause = None;
        let event = tokio::select! {
            biased;
            response = completion(&mut task.heartbeat) => {
                cause = response.as_ref().err().cloned();
                task.shared.client.attempted(&mut waiting, COORDINATOR_WAIT, cause.as_ref());
                Event::Heartbeat(response.map_err(|error| code_of(&error)))
            }
            names = completion(&mut task.lookup) => Event::TopicNames(names),
            command = commands.recv() => match command {
                Some(Command::Subscribe(topics)) => Event::Subscribe(topics),
                Some(Command::SubscribeRegex(regex)) => Event::SubscribeRegex(regex),
                Some(Command::CoordinatorError(epoch, code)) => Event::CoordinatorError(epoch, code),
                Some(Command::Released) => Event::Released,
                Some(Command::Polled) => {
                    task.membership.polled(task.shared.now());
                    Event::Tick
                }
                // Only the task of the classic protocol sends these.
                Some(Command::Response(..)) => continue,
                Some(Command::Close(closed)) => {
                    task.close().await;
                    let _ = closed.send(());
                    return;
                }
                None => return,
            },
            () = tokio::time::sleep(wait) => Event::Tick,
        };
        task.step(event, cause.as_ref());
    }
}

struct HeartbeatTask {
    shared: Arc<Shared>,
    membership: ModernMembership,
    /// The assigned topics. With a regular expression, the client learns of them only from the coordinator.
    assigned: Interest,
    heartbeat: InFlight<Result<ConsumerGroupHeartbeatResponse>>,
    lookup: InFlight<BTreeMap<Uuid, Arc<str>>>,
}

impl HeartbeatTask {
    /// Passes an event to the membership. `cause` is the error behind the event's error code, if there is one.
    fn step(&mut self, event: Event, cause: Option<&Error>) {
        let (shared, membership) = (&self.shared, &mut self.membership);
        let (now, polls) = (shared.now(), shared.poll.begun());
        shared.poll.last_poll(now).into_iter().for_each(|at| membership.polled_at(at));
        let actions = membership.step(now, event);
        let topic_ids: BTreeMap<_, _> = membership.owned().map(|(id, of)| (of.topic.clone(), id)).collect();
        self.assigned.want_only(topic_ids.keys().cloned());
        shared.core.lock().identity = match membership.identity() {
            Some((generation, member_id)) => {
                Identity { generation, member_id: member_id.clone(), topic_ids: Some(Arc::new(topic_ids)) }
            }
            None => Identity::NONE,
        };
        for action in actions {
            match action {
                Action::Heartbeat(request) => {
                    self.heartbeat = Some(Box::pin(send(Arc::clone(shared), *request)))
                }
                Action::ResolveTopics(ids) => {
                    self.lookup = Some(Box::pin(topic_names(shared.client.clone(), ids)))
                }
                Action::Assign(added) => {
                    shared.notify(Notice::Assign(
                        added,
                        membership.owned().map(|(_, of)| of.clone()).collect(),
                    ));
                }
                Action::Revoke(partitions) => shared.notify(Notice::Revoke(partitions)),
                Action::Lose(partitions) => shared.notify(Notice::Lose(partitions)),
                Action::Fail(code) => shared.fail(cause.cloned().unwrap_or_else(|| code.into())),
            }
        }
        if membership.waits_for_poll() {
            shared.want_poll(polls);
        }
    }

    async fn close(&mut self) {
        self.step(Event::Close, None);
        if let Some(leave) = self.heartbeat.take()
            && let Ok(Err(error)) = tokio::time::timeout(self.shared.config.close_timeout, leave).await
        {
            tracing::debug!(%error, "failed to leave the group");
        }
    }
}

/// Sends a heartbeat. Only one that leaves the group is retried here, because the membership does not repeat it.
async fn send(
    shared: Arc<Shared>,
    request: ConsumerGroupHeartbeatRequest,
) -> Result<ConsumerGroupHeartbeatResponse> {
    let (client, key) = (&shared.client, CoordinatorKey::Group(request.group_id.clone()));
    if request.member_epoch < 0 {
        return leave::deliver(client, &key, shared.config.close_timeout, |node| {
            send_to(&shared, node, request.clone())
        })
        .await;
    }
    let node = client.coordinator(&key).await?;
    send_to(&shared, node, request).await.inspect_err(|error| {
        if error.is_retriable() && error.code() != Some(ErrorCode::CoordinatorLoadInProgress) {
            client.forget_coordinator(&key, node);
        }
    })
}

async fn send_to(
    shared: &Shared,
    node: NodeId,
    request: ConsumerGroupHeartbeatRequest,
) -> Result<ConsumerGroupHeartbeatResponse> {
    let client = &shared.client;
    let (response, needs) = match shared.config.protocol {
        Protocol::Share => (
            send_share_heartbeat(client, node, request).await,
            "share groups, which need Apache Kafka 4.1 or later and the feature share.version",
        ),
        _ => (
            client.request(Target::Node(node), request).await,
            "group.protocol=consumer, which needs Apache Kafka 4.0 or later and the feature group.version; \
             use group.protocol=classic",
        ),
    };
    let unsupported = || {
        Error::broker(ErrorCode::UnsupportedVersion, Some(format!("the cluster does not support {needs}")))
    };
    match response {
        Err(Error::Unsupported { .. }) => Err(unsupported()),
        Ok(response) if response.error_code == ErrorCode::UnsupportedVersion.code() => Err(unsupported()),
        Ok(response) => {
            Error::check(response.error_code, response.error_message.as_deref()).map(|()| response)
        }
        Err(error) => Err(error),
    }
}

/// Sends the fields that a share group's heartbeat has, and converts the response back.
async fn send_share_heartbeat(
    client: &Client,
    node: NodeId,
    request: ConsumerGroupHeartbeatRequest,
) -> Result<ConsumerGroupHeartbeatResponse> {
    let ConsumerGroupHeartbeatRequest {
        group_id,
        member_id,
        member_epoch,
        rack_id,
        subscribed_topic_names,
        ..
    } = request;
    let request =
        ShareGroupHeartbeatRequest { group_id, member_id, member_epoch, rack_id, subscribed_topic_names };
    let response = client.request(Target::Node(node), request).await?;
    let topic = |share_group_heartbeat::TopicPartitions { topic_id, partitions }| {
        ConsumerGroupHeartbeatResponseTopicPartitions { topic_id, partitions }
    };
    Ok(ConsumerGroupHeartbeatResponse {
        error_code: response.error_code,
        error_message: response.error_message,
        member_epoch: response.member_epoch,
        heartbeat_interval_ms: response.heartbeat_interval_ms,
        assignment: response.assignment.map(|assignment| Assignment {
            topic_partitions: assignment.topic_partitions.into_iter().map(topic).collect(),
        }),
        ..Default::default()
    })
}

/// Returns the names of topics from the cached metadata, or else from a broker. Topics that are not found are absent.
async fn topic_names(client: Client, mut ids: Vec<Uuid>) -> BTreeMap<Uuid, Arc<str>> {
    let metadata = client.metadata();
    let cached = ids.iter().filter_map(|id| Some((*id, metadata.topic_by_id(*id)?.name.clone())));
    let mut names: BTreeMap<_, _> = cached.collect();
    ids.retain(|id| !names.contains_key(id));
    if ids.is_empty() {
        return names;
    }
    let topics = ids.into_iter().map(|topic_id| MetadataRequestTopic { topic_id, name: None });
    let request = MetadataRequest {
        topics: Some(topics.collect()),
        allow_auto_topic_creation: false,
        ..Default::default()
    };
    match client.request(Target::Any, request).await {
        Ok(response) => {
            let found = response.topics.into_iter().filter(|topic| topic.error_code == 0);
            names.extend(found.filter_map(|topic| Some((topic.topic_id, topic.name?.as_str().into()))));
            // The cached metadata may have an earlier topic of the same name.
            client.refresh_metadata();
        }
        Err(error) => tracing::debug!(%error, "failed to look up the names of assigned topics"),
    }
    names
}
