//! A member that uses the consumer protocol (KIP-848). It changes its subscription, revokes partitions slowly, loses
//! responses, and commits with epochs that it has left.

use std::collections::BTreeSet;

use ottla_model::ErrorCode;
use ottla_protocol::api::consumer_group_heartbeat::{
    ConsumerGroupHeartbeatRequest, ConsumerGroupHeartbeatRequestTopicPartitions as OwnedTopic,
};

use super::consumer::{Consumer, Exit, SUBSCRIPTIONS};
use super::requests::by_topic;
use crate::cluster::combined::configs::TIMEOUT_MS;
use crate::cluster::combined::ownership::{Committer, TenureNumber};
use crate::cluster::combined::state::now;
use crate::cluster::findings::Event;
use crate::cluster::session::Partition;
use crate::cluster::topics::{EXTRA_TOPIC, LATE_TOPIC};

const REGEX: &str = "extra-.*";
const LEAVE_EPOCH: i32 = -1;
const STATIC_LEAVE_EPOCH: i32 = -2;

struct Member {
    consumer: Consumer,
    names: &'static [&'static str],
    has_regex: bool,
    assignor: Option<&'static str>,
    assigned: BTreeSet<Partition>,
    /// Whether the next heartbeat has all fields.
    is_full: bool,
    /// The partitions that the coordinator knows the member to hold.
    reported: BTreeSet<Partition>,
    /// When the member gives up the partitions that are no longer assigned to it.
    revokes_at: Option<i64>,
    /// Revoked partitions, with the epoch in which the member held them.
    former: Vec<(Partition, TenureNumber, i32)>,
}

/// Runs a member until it leaves or vanishes.
pub async fn run(mut consumer: Consumer) {
    consumer.id = format!("member-{}", consumer.name.number).into();
    let mut member = Member {
        assignor: consumer.session.pick(&[None, None, Some("uniform"), Some("range")]),
        consumer,
        names: &[],
        has_regex: false,
        assigned: BTreeSet::new(),
        is_full: true,
        reported: BTreeSet::new(),
        revokes_at: None,
        former: Vec::new(),
    };
    member.subscribe();
    loop {
        member.heartbeat().await;
        if member.revokes_at.is_some_and(|at| at <= now()) {
            member.revoke().await;
            continue;
        }
        member.consumer.work().await;
        member.commit_late().await;
        if member.consumer.session.misbehaves(40) {
            member.consumer.session.count(Event::SubscriptionChange);
            member.subscribe();
        }
        match member.consumer.exit() {
            Some(Exit::Leave) => return member.leave().await,
            Some(Exit::Vanish) => return,
            None => {}
        }
    }
}

impl Member {
    fn subscribe(&mut self) {
        let session = &mut self.consumer.session;
        self.has_regex = session.chance(300);
        self.names = if self.has_regex && session.chance(500) { &[] } else { session.pick(&SUBSCRIPTIONS) };
        let matched = [EXTRA_TOPIC, LATE_TOPIC].into_iter().filter(|_| self.has_regex);
        self.consumer.topics = self.names.iter().copied().chain(matched).collect();
        self.is_full = true;
        self.consumer.note(&format!("subscribes to {:?}, with regex: {}", self.names, self.has_regex));
    }

    fn request(&self, member_epoch: i32) -> ConsumerGroupHeartbeatRequest {
        ConsumerGroupHeartbeatRequest {
            group_id: self.consumer.name.group.into(),
            member_id: self.consumer.id.clone(),
            member_epoch,
            instance_id: self.consumer.instance_id.clone(),
            ..Default::default()
        }
    }

    async fn heartbeat(&mut self) {
        let mut request = self.request(self.consumer.epoch);
        let held: BTreeSet<_> = self.consumer.held.keys().copied().collect();
        if self.is_full || held != self.reported {
            let topic = |(topic, partitions)| OwnedTopic {
                topic_id: self.consumer.session.topic_id(topic),
                partitions,
            };
            request.topic_partitions = Some(by_topic(held.clone()).into_iter().map(topic).collect());
        }
        if self.is_full {
            request.rebalance_timeout_ms = TIMEOUT_MS;
            request.subscribed_topic_names = Some(self.names.iter().map(|name| (*name).into()).collect());
            request.subscribed_topic_regex = Some(if self.has_regex { REGEX } else { "" }.into());
            request.server_assignor = self.assignor.map(Into::into);
        }
        let consumer = &mut self.consumer;
        if consumer.epoch == 0 {
            consumer.session.state().ownership.join(consumer.name);
        }
        self.is_full = true;
        let result =
            consumer.session.send_to_coordinator(consumer.name.group, &request, |it| it.error_code).await;
        let (response, receipt) = match result {
            Ok(_) if consumer.session.misbehaves(50) => return consumer.note("loses a response"),
            Ok(received) => received,
            Err(error) => return self.handle_error(error),
        };
        consumer.check_heartbeat(receipt);
        (consumer.epoch, self.is_full, self.reported) = (response.member_epoch, false, held);
        if let Some(assignment) = response.assignment {
            let topics = assignment.topic_partitions.into_iter().map(|it| (it.topic_id, it.partitions));
            self.assigned = consumer.session.resolve(topics.collect()).await;
        }
        for _ in self.assigned.difference(&self.reported).filter(|it| !self.names.contains(&it.topic)) {
            consumer.session.state().history.findings.events.count(Event::RegexGrant, self.has_regex.into());
        }
        if consumer.assign(&self.assigned, receipt).is_empty() {
            self.revokes_at = None;
        } else if self.revokes_at.is_none() {
            let is_slow = consumer.session.misbehaves(300);
            let delay_ms =
                if is_slow { consumer.session.client.random.below(i64::from(TIMEOUT_MS) * 3 / 2) } else { 0 };
            self.revokes_at = Some(now() + delay_ms);
        }
    }

    fn handle_error(&mut self, error: ErrorCode) {
        match error {
            // The group is not found if it was downgraded after the member had been removed.
            ErrorCode::UnknownMemberId
            | ErrorCode::FencedMemberEpoch
            | ErrorCode::FencedInstanceId
            | ErrorCode::GroupIdNotFound
                if self.consumer.epoch > 0 =>
            {
                self.consumer.fence(error);
                (self.consumer.epoch, self.revokes_at) = (0, None);
                self.former.clear();
            }
            // The predecessor has vanished, and its session has not expired yet.
            ErrorCode::UnreleasedInstanceId => {}
            _ => self.consumer.check_error("ConsumerGroupHeartbeat", error),
        }
    }

    /// Commits the partitions that are no longer assigned, and gives them up.
    async fn revoke(&mut self) {
        self.revokes_at = None;
        for (partition, tenure) in
            self.consumer.held.clone().into_iter().filter(|(it, _)| !self.assigned.contains(it))
        {
            if let Some(tenure) = tenure {
                self.consumer.commit(partition, Committer::Owner(tenure), self.consumer.epoch).await;
                self.former.push((partition, tenure, self.consumer.epoch));
            }
            self.consumer.revoke(partition);
        }
    }

    /// Sends a commit that was delayed until its partition had another owner and the member another epoch.
    async fn commit_late(&mut self) {
        let is_stale = |(_, tenure, epoch): &(Partition, TenureNumber, i32)| {
            *epoch < self.consumer.epoch && self.consumer.session.state().ownership.is_superseded(*tenure)
        };
        if let Some(at) = self.former.iter().position(is_stale) {
            let (partition, tenure, epoch) = self.former.remove(at);
            self.consumer.commit(partition, Committer::Owner(tenure), epoch).await;
        }
    }

    async fn leave(mut self) {
        let will_return = self.consumer.instance_id.is_some() && self.consumer.session.chance(800);
        let request = self.request(if will_return { STATIC_LEAVE_EPOCH } else { LEAVE_EPOCH });
        // If this fails, the session expires.
        let _ = self
            .consumer
            .session
            .send_to_coordinator(self.consumer.name.group, &request, |it| it.error_code)
            .await;
    }
}
