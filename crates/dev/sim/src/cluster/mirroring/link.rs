//! The requests with which the commands and the sync loop control a mirror.
//!
//! Configs go straight to the controller, and the client waits for each response however long it takes. A request that
//! arrived late could otherwise repeat a change of state.

use std::future::poll_fn;
use std::time::Duration;

use ottla_metadata::mirrors::{self, MirrorState};
use ottla_model::{ConfigResourceType, Uuid};
use ottla_protocol::api::incremental_alter_configs::{
    AlterConfigsResource, AlterableConfig, IncrementalAlterConfigsRequest,
};
use ottla_protocol::api::mirrors::{MirrorPartition, MirrorsRequest, MirrorsResponse};
use ottla_protocol::{Segment, decode_private_response, encode_private_request};
use ottla_transport::Stream;
use tokio::io::AsyncReadExt;
use tokio::time::timeout;

use super::state::Actor;
use crate::cluster::layout::{BROKERS, CLIENT_PORT};
use crate::cluster::net::Net;
use crate::cluster::session::{Partition, error_code};
use crate::cluster::world::CLIENTS;
use crate::node::CONTROLLER_PORT;

const CONTROLLER: i32 = BROKERS + 1;
const POLL_MS_MAX: i64 = 150;

/// The destination's side of a mirror, which has the name of the source's site.
pub struct Link {
    pub actor: Actor,
    /// The client of the controller.
    admin: Actor,
}

/// What a leader has reported about a partition.
pub struct Status {
    pub partition: Partition,
    pub state: Option<MirrorState>,
    pub leader: MirrorPartition,
}

impl Link {
    pub fn new(mut actor: Actor) -> Self {
        let mut admin = actor.fork();
        admin.session.client.request_timeout = Duration::from_secs(3600);
        Self { actor, admin }
    }

    /// Stores the configs of the mirror.
    pub async fn create(&mut self) {
        let source = self.actor.site.other();
        let servers: Vec<String> = (1..=BROKERS).map(|broker| source.address(broker)).collect();
        let configs =
            [("bootstrap.servers", servers.join(",")), ("source.cluster.id", source.cluster_id().to_owned())];
        let configs = configs.map(|(key, value)| (mirrors::config_name(source.name(), key), value));
        self.alter(ConfigResourceType::Broker, "", &configs).await;
    }

    /// Returns the configs that make a topic a mirror of the source's topic with this id.
    fn topic_configs(&self, source_id: Uuid, state: MirrorState) -> [(String, String); 3] {
        [
            (mirrors::NAME.to_owned(), self.actor.site.other().name().to_owned()),
            (mirrors::STATE.to_owned(), state.name().to_owned()),
            (mirrors::SOURCE_TOPIC_ID.to_owned(), source_id.to_string()),
        ]
    }

    /// Creates a mirror topic.
    pub async fn create_topic(
        &mut self,
        topic: &str,
        partitions: i32,
        configs: &[(&str, &str)],
        source_id: Uuid,
    ) {
        let own = self.topic_configs(source_id, MirrorState::Mirroring);
        let all: Vec<_> =
            own.iter().map(|(name, value)| (&**name, &**value)).chain(configs.iter().copied()).collect();
        self.actor.session.client.create_with(topic, partitions, &all).await;
    }

    /// Makes an existing topic a mirror topic, which begins with its alignment.
    pub async fn adopt(&mut self, topic: &str, source_id: Uuid) {
        let configs = self.topic_configs(source_id, MirrorState::LogAlignment);
        self.alter(ConfigResourceType::Topic, topic, &configs).await;
    }

    pub async fn set_state(&mut self, topics: &[&str], state: MirrorState) {
        for topic in topics {
            let config = (mirrors::STATE.to_owned(), state.name().to_owned());
            self.alter(ConfigResourceType::Topic, topic, &[config]).await;
        }
    }

    async fn alter(&mut self, kind: ConfigResourceType, name: &str, configs: &[(String, String)]) {
        self.actor.begin_step(format!("the controller has not set {configs:?} for {name:?}"));
        let config = |(name, value): &(String, String)| AlterableConfig {
            name: name.as_str().into(),
            config_operation: 0,
            value: Some(value.as_str().into()),
        };
        let resource = AlterConfigsResource {
            resource_type: kind as i8,
            resource_name: name.into(),
            configs: configs.iter().map(config).collect(),
        };
        let request = [IncrementalAlterConfigsRequest { resources: vec![resource], validate_only: false }];
        loop {
            let response =
                self.admin.session.client.ask_all(CONTROLLER, CONTROLLER_PORT, &request, None).await.pop();
            match response.and_then(|mut response| response.responses.pop()) {
                Some(result) if result.error_code == 0 => return,
                Some(result) if !error_code(result.error_code).is_retriable() => {
                    return self.actor.fail(format!("the controller rejects {configs:?}: {result:?}"));
                }
                _ => self.actor.pause(POLL_MS_MAX).await,
            }
        }
    }

    /// Returns what the brokers that respond report about these partitions. A partition may have no leader, or several.
    pub async fn poll(&mut self, partitions: &[Partition]) -> Vec<Status> {
        self.actor.pause(POLL_MS_MAX).await;
        let mut found = Vec::new();
        for broker in 1..=BROKERS {
            let response =
                timeout(self.actor.session.client.request_timeout, describe(&self.actor.net, broker)).await;
            for topic in response.into_iter().flatten().flat_map(|response| response.topics) {
                let state = topic.state.as_deref().and_then(MirrorState::parse);
                for leader in topic.partitions {
                    let is_same =
                        |it: &&Partition| topic.name == it.topic && it.index == leader.partition_index;
                    if let Some(&partition) = partitions.iter().find(is_same) {
                        found.push(Status { partition, state, leader });
                    }
                }
            }
        }
        found
    }

    /// Polls until each partition has a status that satisfies `is_reached`, and returns those.
    pub async fn wait(
        &mut self,
        partitions: &[Partition],
        obstacle: &str,
        is_reached: impl Fn(&Status) -> bool,
    ) -> Vec<Status> {
        self.actor.begin_step(format!("the mirror in the {} {obstacle}", self.actor.site.name()));
        loop {
            let mut found = self.poll(partitions).await;
            found.retain(&is_reached);
            if partitions.iter().all(|partition| found.iter().any(|status| status.partition == *partition)) {
                return found;
            }
        }
    }

    /// Waits until all leaders have finished the work of a state, and then sets the next, as the sync loop does.
    pub async fn finish_step(&mut self, partitions: &[Partition], state: MirrorState, next: MirrorState) {
        let obstacle = format!("has not finished {state}");
        self.wait(partitions, &obstacle, |it| it.state == Some(state) && it.leader.is_step_done).await;
        let mut topics: Vec<&str> = partitions.iter().map(|partition| partition.topic).collect();
        topics.dedup();
        self.set_state(&topics, next).await;
    }
}

/// Sends a Mirrors request on a connection of its own, because the client of nodes has no private APIs.
async fn describe(net: &Net, broker: i32) -> Option<MirrorsResponse> {
    let mut stream = net.of(CLIENTS).connect(&format!("node{broker}"), CLIENT_PORT).await.ok()?;
    for segment in
        encode_private_request(&MirrorsRequest::default(), 0, 0, None).expect("the request is valid")
    {
        // An empty pipe accepts a small request at once.
        let (Stream::Pipe(pipe), Segment::Bytes(bytes)) = (&stream, segment) else { return None };
        poll_fn(|cx| pipe.poll_write(cx, &bytes)).await.ok()?;
    }
    let mut frame = vec![0; stream.read_u32().await.ok()? as usize];
    stream.read_exact(&mut frame).await.ok()?;
    Some(decode_private_response::<MirrorsRequest>(frame.into(), 0).expect("the response is valid").1)
}
