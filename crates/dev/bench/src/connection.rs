//! Requests, and a connection that waits for each response, for everything but the measured loads.

use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use bytes::Bytes;
use ottla_model::{ConfigResourceType, ErrorCode, Uuid};
use ottla_protocol::api::api_versions::{ApiVersion, ApiVersionsRequest};
use ottla_protocol::api::create_partitions::{CreatePartitionsRequest, CreatePartitionsTopic};
use ottla_protocol::api::create_topics::{CreatableTopic, CreatableTopicConfig, CreateTopicsRequest};
use ottla_protocol::api::delete_topics::DeleteTopicsRequest;
use ottla_protocol::api::fetch::{FetchPartition, FetchRequest, FetchTopic};
use ottla_protocol::api::incremental_alter_configs::{
    AlterConfigsResource, AlterableConfig, IncrementalAlterConfigsRequest,
};
use ottla_protocol::api::list_offsets::{ListOffsetsPartition, ListOffsetsRequest, ListOffsetsTopic};
use ottla_protocol::api::metadata::{MetadataRequest, MetadataRequestTopic, MetadataResponsePartition};
use ottla_protocol::api::produce::{PartitionProduceData, ProduceRequest, TopicProduceData};
use ottla_protocol::{Request, Segment, decode_response, encode_request};

use crate::wait;

/// The versions for Apache Kafka and Ottla. A peer may get lower ones.
pub const PRODUCE_VERSION: i16 = 13;
pub const FETCH_VERSION: i16 = 17;
/// The last version of Produce and Fetch that has topic names instead of ids.
const LAST_VERSION_WITH_NAMES: i16 = 12;
/// Apache Kafka writes at most 10,000 metadata records per request, so a larger topic is created in two steps.
const CREATED_PARTITIONS_MAX: i32 = 5000;

/// The timestamps with which ListOffsets returns the start and the end of a log.
pub const EARLIEST: i64 = -2;
pub const LATEST: i64 = -1;

/// How long a request with a retriable error is repeated.
const RETRY_TIMEOUT: Duration = Duration::from_secs(60);
/// The pause before a retry, which the Java producer also makes after CONCURRENT_TRANSACTIONS.
const RETRY_BACKOFF: Duration = Duration::from_millis(20);

/// A topic, and the versions of the requests for it.
#[derive(Clone, Debug)]
pub struct Topic {
    pub name: String,
    pub id: Uuid,
    pub partitions: i32,
    pub produce_version: i16,
    pub fetch_version: i16,
}

impl Topic {
    /// Returns a topic for the limit program, which ignores names and ids.
    pub fn unnamed(partitions: i32) -> Self {
        let (produce_version, fetch_version) = (PRODUCE_VERSION, FETCH_VERSION);
        Self { name: String::new(), id: Uuid::ZERO, partitions, produce_version, fetch_version }
    }

    pub fn produce_frame(&self, partition: i32, batch: &Bytes) -> Result<Frame> {
        frame(&produce_request(self, partition, batch), self.produce_version)
    }
}

/// A request as it is sent, in pieces that share their batches.
pub type Frame = Vec<Bytes>;

/// Encodes a request. Correlation ids are not checked, because responses arrive in order.
pub fn frame<R: Request>(request: &R, version: i16) -> Result<Frame> {
    let segments = encode_request(request, version, 1, Some("ottla-bench".into()))?;
    let pieces = segments.into_iter().map(|segment| match segment {
        Segment::Bytes(bytes) => Ok(bytes),
        Segment::External { .. } => bail!("a request has no external parts"),
    });
    pieces.collect()
}

pub fn produce_request(topic: &Topic, partition: i32, batch: &Bytes) -> ProduceRequest {
    let topic_data = vec![topic_data(topic, [partition], batch)];
    ProduceRequest { acks: -1, timeout_ms: 30_000, topic_data, ..ProduceRequest::default() }
}

/// Returns the part of a Produce request that sends the batch to each of these partitions.
pub fn topic_data(
    topic: &Topic,
    partitions: impl IntoIterator<Item = i32>,
    batch: &Bytes,
) -> TopicProduceData {
    let data = |index| PartitionProduceData { index, records: Some(batch.clone().into()) };
    let partition_data = partitions.into_iter().map(data).collect();
    TopicProduceData { name: topic.name.as_str().into(), topic_id: topic.id, partition_data }
}

/// Fails if the Produce response has an error.
pub fn check_produced(response: Bytes, version: i16) -> Result<()> {
    let (_, response) = decode_response::<ProduceRequest>(response, version)?;
    let mut partitions = response.responses.iter().flat_map(|topic| &topic.partition_responses);
    let partition = partitions.next().context("the response lacks the partition")?;
    ensure!(partition.error_code == 0, "produce: {} {:?}", partition.error_code, partition.error_message);
    Ok(())
}

pub fn fetch_request(topic: &Topic, partition: i32, offset: i64, max_bytes: i32) -> FetchRequest {
    FetchRequest {
        max_wait_ms: 500,
        min_bytes: 1,
        max_bytes: 64 << 20,
        topics: vec![FetchTopic {
            topic: topic.name.as_str().into(),
            topic_id: topic.id,
            partitions: vec![FetchPartition {
                partition,
                fetch_offset: offset,
                partition_max_bytes: max_bytes,
                ..FetchPartition::default()
            }],
        }],
        ..FetchRequest::default()
    }
}

pub fn list_offsets_request(topic: &Topic, partitions: &[i32], timestamp: i64) -> ListOffsetsRequest {
    let partition =
        |&partition_index| ListOffsetsPartition { partition_index, timestamp, ..Default::default() };
    let partitions = partitions.iter().map(partition).collect();
    let topics = vec![ListOffsetsTopic { name: topic.name.as_str().into(), partitions }];
    ListOffsetsRequest { replica_id: -1, topics, ..ListOffsetsRequest::default() }
}

pub fn is_retriable(error_code: i16) -> bool {
    ErrorCode::from_code(error_code).is_some_and(ErrorCode::is_retriable)
}

/// Repeats a request while its error code is retriable.
pub fn retry<T>(api: &str, mut attempt: impl FnMut() -> Result<(i16, T)>) -> Result<T> {
    let begun = Instant::now();
    loop {
        let (code, response) = attempt()?;
        if code == 0 {
            return Ok(response);
        }
        ensure!(is_retriable(code) && begun.elapsed() < RETRY_TIMEOUT, "{api}: error {code}");
        // tidy: thread::sleep, because a broker sends no notification when a retry will succeed.
        std::thread::sleep(RETRY_BACKOFF);
    }
}

/// A connection that waits for each response.
pub struct Connection<S = TcpStream> {
    stream: S,
    /// The node's versions, or empty until they are needed.
    versions: Vec<ApiVersion>,
}

impl<S: Read + Write> Connection<S> {
    /// Over a stream that is open.
    pub fn of(stream: S) -> Self {
        Self { stream, versions: Vec::new() }
    }

    /// Returns the highest version of a request that the node supports, up to `max`.
    fn version<R: Request>(&mut self, max: i16) -> Result<i16> {
        if self.versions.is_empty() {
            self.versions = self.call(&ApiVersionsRequest::default(), 0)?.api_keys;
        }
        let supported = self.versions.iter().find(|it| it.api_key == R::KEY as i16 && it.min_version <= max);
        let supported =
            supported.with_context(|| format!("the node lacks {} up to version {max}", R::KEY.name()))?;
        Ok(supported.max_version.min(max))
    }

    /// Like [`Self::call`], with the highest version that the node supports, up to `max`.
    pub fn call_up_to<R: Request>(&mut self, request: &R, max: i16) -> Result<R::Response> {
        let version = self.version::<R>(max)?;
        self.call(request, version)
    }

    pub fn call<R: Request>(&mut self, request: &R, version: i16) -> Result<R::Response> {
        self.send(request, version)?;
        self.receive::<R>(version)
    }

    pub fn send<R: Request>(&mut self, request: &R, version: i16) -> Result<()> {
        Ok(self.stream.write_all(&frame(request, version)?.concat())?)
    }

    /// Reads the response to the oldest request that has none yet.
    pub fn receive<R: Request>(&mut self, version: i16) -> Result<R::Response> {
        let (_, response) = decode_response::<R>(self.read_frame()?, version)?;
        Ok(response)
    }

    /// Reads one response, without its length prefix.
    pub fn read_frame(&mut self) -> Result<Bytes> {
        let mut length = [0; 4];
        self.stream.read_exact(&mut length).context("read a response")?;
        let mut response = vec![0; u32::from_be_bytes(length) as usize];
        self.stream.read_exact(&mut response).context("read a response")?;
        Ok(response.into())
    }
}

impl Connection {
    pub fn open(address: SocketAddr) -> Result<Self> {
        let stream = TcpStream::connect(address).with_context(|| format!("connect to {address}"))?;
        stream.set_nodelay(true)?;
        let mut connection = Self::of(stream);
        connection.set_timeout(Duration::from_secs(90))?;
        Ok(connection)
    }

    /// Sets the timeout for a response.
    pub fn set_timeout(&mut self, timeout: Duration) -> Result<()> {
        Ok(self.stream.set_read_timeout(Some(timeout))?)
    }

    pub fn into_stream(self) -> TcpStream {
        self.stream
    }

    /// Creates a topic. Its partitions get their leaders a little later.
    pub fn request_topic(
        &mut self,
        name: &str,
        partitions: i32,
        replicas: i16,
        configs: &[(&str, &str)],
    ) -> Result<Topic> {
        let config = |&(name, value): &(&str, &str)| CreatableTopicConfig {
            name: name.into(),
            value: Some(value.into()),
        };
        let id = self.create(CreatableTopic {
            name: name.into(),
            num_partitions: partitions.min(CREATED_PARTITIONS_MAX),
            replication_factor: replicas,
            configs: configs.iter().map(config).collect(),
            ..CreatableTopic::default()
        })?;
        if partitions > CREATED_PARTITIONS_MAX {
            let topics =
                vec![CreatePartitionsTopic { name: name.into(), count: partitions, assignments: None }];
            let request = CreatePartitionsRequest { topics, timeout_ms: 60_000, validate_only: false };
            let results = self.call_up_to(&request, 3)?.results;
            ensure!(results.iter().all(|result| result.error_code == 0), "add partitions: {results:?}");
        }
        let max = |version| if id.is_zero() { LAST_VERSION_WITH_NAMES } else { version };
        let produce_version = self.version::<ProduceRequest>(max(PRODUCE_VERSION))?;
        let fetch_version = self.version::<FetchRequest>(max(FETCH_VERSION))?;
        Ok(Topic { name: name.to_owned(), id, partitions, produce_version, fetch_version })
    }

    /// Sends CreateTopics for one topic, and returns its id.
    pub fn create(&mut self, topic: CreatableTopic) -> Result<Uuid> {
        let request =
            CreateTopicsRequest { topics: vec![topic], timeout_ms: 30_000, ..CreateTopicsRequest::default() };
        let response = self.call_up_to(&request, 7)?;
        let result = response.topics.first().context("the response lacks the topic")?;
        ensure!(
            result.error_code == 0,
            "create {}: {} {:?}",
            result.name,
            result.error_code,
            result.error_message
        );
        Ok(result.topic_id)
    }

    /// Waits until the node has become leader of these partitions.
    pub fn await_led(&mut self, topic: &Topic, partitions: &[i32], timeout: Duration) -> Result<()> {
        let request = list_offsets_request(topic, partitions, EARLIEST);
        wait::until(&format!("{} has leaders", topic.name), timeout, || {
            let response = self.call_up_to(&request, 7)?;
            Ok(response.topics.iter().flat_map(|topic| &topic.partitions).all(|it| it.error_code == 0))
        })
    }

    /// Returns the offset for `timestamp` in each of these partitions, which are in ascending order.
    pub fn offsets(&mut self, topic: &Topic, partitions: &[i32], timestamp: i64) -> Result<Vec<i64>> {
        let response = self.call_up_to(&list_offsets_request(topic, partitions, timestamp), 7)?;
        let mut found: Vec<_> = response.topics.into_iter().flat_map(|topic| topic.partitions).collect();
        found.sort_by_key(|partition| partition.partition_index);
        let failed = found.iter().find(|partition| partition.error_code != 0);
        ensure!(failed.is_none() && found.len() == partitions.len(), "ListOffsets: {failed:?}");
        Ok(found.iter().map(|partition| partition.offset).collect())
    }

    /// Returns a topic's partitions as the node knows them, or none if it does not know the topic.
    pub fn partitions_of(&mut self, topic: &str) -> Result<Vec<MetadataResponsePartition>> {
        let request = MetadataRequest {
            topics: Some(vec![MetadataRequestTopic { name: Some(topic.into()), ..Default::default() }]),
            allow_auto_topic_creation: false,
            ..MetadataRequest::default()
        };
        Ok(self.call_up_to(&request, 12)?.topics.pop().map(|topic| topic.partitions).unwrap_or_default())
    }

    pub fn set_configs(
        &mut self,
        kind: ConfigResourceType,
        name: &str,
        configs: &[(&str, &str)],
    ) -> Result<()> {
        let set = |&(name, value): &(&str, &str)| AlterableConfig {
            name: name.into(),
            value: Some(value.into()),
            ..Default::default()
        };
        let configs = configs.iter().map(set).collect();
        let resource =
            AlterConfigsResource { resource_type: kind as i8, resource_name: name.into(), configs };
        let request = IncrementalAlterConfigsRequest { resources: vec![resource], validate_only: false };
        let errors: Vec<i16> =
            self.call(&request, 1)?.responses.iter().map(|result| result.error_code).collect();
        ensure!(errors == [0], "alter {name}: errors {errors:?}");
        Ok(())
    }

    pub fn delete_topic(&mut self, topic: &Topic) -> Result<()> {
        let topic_names = vec![topic.name.as_str().into()];
        let request =
            DeleteTopicsRequest { topic_names, timeout_ms: 30_000, ..DeleteTopicsRequest::default() };
        let response = self.call_up_to(&request, 5)?;
        let error = response.responses.first().context("the response lacks the topic")?.error_code;
        ensure!(error == 0, "delete {}: {error}", topic.name);
        Ok(())
    }

    /// Appends a batch; the error code is the partition's.
    pub fn produce(&mut self, topic: &Topic, partition: i32, batch: &Bytes) -> Result<i16> {
        let response = self.call(&produce_request(topic, partition, batch), topic.produce_version)?;
        let mut partitions = response.responses.iter().flat_map(|topic| &topic.partition_responses);
        Ok(partitions.next().context("the response lacks the partition")?.error_code)
    }
}
