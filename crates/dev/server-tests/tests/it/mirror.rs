//! Mirroring between two clusters in this process. The tests change the states themselves, as the sync loop would.

mod configs;
mod copying;
mod deposed;
mod divergence;
mod evidence;
mod replicated;
mod services;
mod switching;

use std::net::SocketAddr;

use bytes::Bytes;
use ottla_model::{ErrorCode, Millis, ProducerEpoch, ProducerId, Uuid};
use ottla_poll::until_async;
use ottla_protocol::api::fetch::{FetchRequest, PartitionData};
use ottla_protocol::api::mirrors::{MirrorPartition, MirrorsRequest, MirrorsResponse};
use ottla_protocol::api::produce::ProduceRequest;
use ottla_protocol::{Records, Request};
use ottla_record::{Batch, BatchBuilder, Batches};
use ottla_runtime::clock;
use ottla_server::node::RunningNode;

use crate::cluster::within;
use crate::configs::alter;
use crate::node::{Client, TestNode};
use crate::requests::transactions::error;
use crate::requests::{create_with, delete_records, delete_topic, fetch_committed, produce_batch, resource};
use crate::tiering_state;

/// Lets a test write transactions without a coordinator.
const UNVERIFIED: &str = "transaction.partition.verification.enable=false\n";
const MIRRORING: [(&str, &str); 2] = [("mirror.name", "m"), ("mirror.state", "MIRRORING")];
const ALIGNING: [(&str, &str); 2] = [("mirror.name", "m"), ("mirror.state", "LOG_ALIGNMENT")];

type Configs<'a> = &'a [(&'a str, &'a str)];

/// One broker, with the requests for partition 0 of the topic `t` and for the mirror `m`.
#[derive(Clone)]
pub struct Site {
    address: SocketAddr,
    cluster_id: String,
}

/// Two clusters of one node each. The destination has a mirror of the source.
struct Pair {
    source: Site,
    destination: Site,
    nodes: [TestNode; 2],
}

impl Pair {
    async fn start(extra: &str) -> Self {
        let extra = format!("{UNVERIFIED}{extra}");
        let (source, destination) = tokio::join!(TestNode::start(&extra), TestNode::start(&extra));
        Self::of([source, destination]).await
    }

    async fn of(nodes: [TestNode; 2]) -> Self {
        let [source, destination] = [&nodes[0], &nodes[1]].map(|node| Site::of(&node.running));
        destination.create_mirror(&source, &[]).await;
        Self { source, destination, nodes }
    }

    /// Creates the topic with `configs` on both sides, and mirrors it.
    async fn mirror(&self, configs: Configs<'_>) {
        let id = self.source.create(configs).await.unwrap().to_string();
        self.destination
            .create(&[configs, &MIRRORING, &[("mirror.source.topic.id", &id)]].concat())
            .await
            .unwrap();
    }
}

/// Returns a batch with one record for each letter.
fn batch(mut builder: BatchBuilder, letters: &str) -> Bytes {
    letters.bytes().for_each(|letter| builder.append(clock::now(), Some(&[letter]), Some(&[letter])));
    builder.build()
}

fn of_producer(id: i64, epoch: i16) -> BatchBuilder {
    BatchBuilder::default().producer(ProducerId(id), ProducerEpoch(epoch), 0)
}

fn large(bytes: usize) -> Bytes {
    let mut builder = BatchBuilder::default();
    builder.append(Millis(1), None, Some(&vec![b'x'; bytes]));
    builder.build()
}

impl Site {
    pub fn of(running: &RunningNode) -> Self {
        let (_, address) = running.addresses.iter().find(|(name, _)| name == "PLAINTEXT").unwrap();
        Self { address: *address, cluster_id: running.node.cluster_id().to_owned() }
    }

    async fn client(&self) -> Client {
        Client::connect(self.address).await.unwrap()
    }

    async fn send<R: Request>(&self, request: &R, version: i16) -> R::Response {
        within(self.client().await.send(request, version)).await
    }

    /// Sets configs of a resource. An empty value deletes one.
    async fn alter(&self, (kind, name): (i8, &str), configs: Configs<'_>) -> Result<(), (ErrorCode, String)> {
        let change =
            |(name, value): &(_, &'_ str)| (*name, i8::from(value.is_empty()), Some(value.to_string()));
        let changes: Vec<(&str, _, _)> = configs.iter().map(change).collect();
        let changes: Vec<_> =
            changes.iter().map(|(name, how, value)| (*name, *how, value.as_deref())).collect();
        match alter(&mut self.client().await, vec![resource(kind, name, &changes)]).await.remove(0) {
            (0, _) => Ok(()),
            (code, message) => Err((error(code), message)),
        }
    }

    async fn configure(&self, configs: Configs<'_>) -> Result<(), (ErrorCode, String)> {
        self.alter((2, "t"), configs).await
    }

    pub async fn configure_mirror(&self, configs: Configs<'_>) -> Result<(), (ErrorCode, String)> {
        let names: Vec<_> = configs.iter().map(|(key, _)| format!("mirrors.m.{key}")).collect();
        let configs: Vec<_> = names.iter().zip(configs).map(|(name, (_, value))| (&**name, *value)).collect();
        self.alter((4, ""), &configs).await
    }

    pub async fn create_mirror(&self, source: &Site, configs: Configs<'_>) {
        let own =
            [("bootstrap.servers", &*source.address.to_string()), ("source.cluster.id", &source.cluster_id)];
        self.configure_mirror(&own).await.unwrap();
        self.configure_mirror(configs).await.unwrap();
    }

    pub async fn create(&self, configs: Configs<'_>) -> Result<Uuid, (ErrorCode, String)> {
        let created = self.send(&create_with("t", -1, configs), 7).await.topics.remove(0);
        match created.error_code {
            0 => Ok(created.topic_id),
            code => Err((error(code), created.error_message.unwrap_or_default().to_string())),
        }
    }

    pub async fn create_mirrored(&self) {
        self.create(&MIRRORING).await.unwrap();
    }

    /// Deletes the topic, and creates it again with one batch for each word.
    async fn recreate(&self, words: &str) -> Uuid {
        assert_eq!(self.send(&delete_topic(Some("t"), Uuid::ZERO), 6).await.responses[0].error_code, 0);
        let id = self.create(&[]).await.unwrap();
        self.write(words).await;
        id
    }

    async fn produce(&self, batch: Bytes) -> Result<i64, ErrorCode> {
        self.produce_to(0, batch).await
    }

    async fn produce_to(&self, index: i32, batch: Bytes) -> Result<i64, ErrorCode> {
        let request =
            ProduceRequest { transactional_id: Some("x".into()), ..produce_batch(("t", index), -1, batch) };
        let result = self.send(&request, 11).await.responses.remove(0).partition_responses.remove(0);
        if result.error_code == 0 { Ok(result.base_offset) } else { Err(error(result.error_code)) }
    }

    /// Writes one batch for each word.
    pub async fn write(&self, words: &str) {
        for word in words.split_whitespace() {
            self.produce(batch(BatchBuilder::default(), word)).await.unwrap();
        }
    }

    async fn delete_records(&self, offset: i64) -> ErrorCode {
        let response = self.send(&delete_records("t", offset), 2).await;
        error(response.topics[0].partitions[0].error_code)
    }

    async fn fetch(&self, offset: i64, isolation_level: i8) -> PartitionData {
        let request = FetchRequest { isolation_level, ..fetch_committed(0, offset, 0) };
        self.send(&request, 12).await.responses.remove(0).partitions.remove(0)
    }

    /// Returns the committed batches from `offset` on.
    async fn batches(&self, mut offset: i64) -> Vec<Batch> {
        let mut all = Vec::new();
        loop {
            let data = self.fetch(offset, 0).await;
            let (0, Some(Records::Bytes(bytes))) = (data.error_code, data.records.clone()) else {
                panic!("{data:?}")
            };
            all.extend(Batches::new(bytes).map(Result::unwrap).inspect(|it| it.verify_crc().unwrap()));
            offset = all.last().map_or(offset, |last: &Batch| last.header.next_offset().0);
            if offset >= data.high_watermark {
                return all;
            }
        }
    }

    /// Returns the first letter of each value from `offset` on, with one word for each batch.
    async fn words(&self, offset: i64) -> String {
        let word = |batch: &Batch| -> String {
            batch
                .records()
                .unwrap()
                .map(|record| record.unwrap().value.map_or('-', |it| it[0] as char))
                .collect()
        };
        let batches = self.batches(offset).await;
        let words: Vec<_> = batches.iter().filter(|it| !it.header.is_control()).map(word).collect();
        words.join(" ")
    }

    async fn call(&self, request: MirrorsRequest) -> MirrorsResponse {
        within(tiering_state::send(&mut self.client().await, &request)).await
    }

    async fn describe(&self) -> MirrorsResponse {
        self.call(MirrorsRequest::default()).await
    }

    /// Waits until this broker leads the partition and reports it as expected.
    pub async fn await_report(&self, is_expected: impl Fn(&MirrorPartition) -> bool) -> MirrorPartition {
        until_async(async || {
            let report = self.describe().await.topics.pop()?.partitions.into_iter().next()?;
            // It is shown if the test fails.
            eprintln!("{report:?}");
            is_expected(&report).then_some(report)
        })
        .await
    }

    pub async fn await_end(&self, end: i64) -> MirrorPartition {
        self.await_report(|it| (it.source_end_offset, it.high_watermark) == (end, end)).await
    }

    pub async fn await_error(&self, text: &str) -> MirrorPartition {
        self.await_report(|it| it.error.as_ref().is_some_and(|error| error.contains(text))).await
    }

    /// Changes the topic's state, and waits until this broker leads in it.
    async fn enter(&self, state: &str) -> MirrorPartition {
        self.configure(&[("mirror.name", "m"), ("mirror.state", state)]).await.unwrap();
        until_async(async || {
            let topic = self.describe().await.topics.pop().filter(|it| it.state.as_deref() == Some(state))?;
            topic.partitions.into_iter().next()
        })
        .await
    }

    /// Runs the step of `state` to its end, and enters `next`. Returns the last report of the step.
    async fn step(&self, state: &str, next: &str) -> MirrorPartition {
        self.enter(state).await;
        let done = self.await_report(|it| it.is_step_done).await;
        self.enter(next).await;
        done
    }

    async fn realign(&self) -> MirrorPartition {
        self.step("LOG_ALIGNMENT", "MIRRORING").await
    }

    async fn stop(&self) -> MirrorPartition {
        self.step("STOPPING", "STOPPED").await
    }

    async fn preview(&self) -> MirrorPartition {
        let (mirror, topics) = (Some("m".into()), Some(vec!["t".into()]));
        let request = MirrorsRequest { mirror, topics, preview_alignment: true, ..Default::default() };
        self.call(request).await.topics.remove(0).partitions.remove(0)
    }
}
