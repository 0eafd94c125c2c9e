//! The worst requests that the limits allow, and those beyond them, sent to a node with little memory and few file
//! descriptors. `docs/limits.md` states the limits and the bounds on their cost.
//!
//! Every advertised API gets such requests. The tests check peak memory, CPU time and the delay of another client, so
//! they need an otherwise idle machine.

use std::collections::BTreeSet;
use std::io::Read;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use bytes::Bytes;
use ottla_e2e::artifacts;
use ottla_e2e::batch::{Batch, record, zigzag};
use ottla_e2e::wire::{Body, Connection, framed};
use ottla_model::{ErrorCode, Millis, Uuid};
use ottla_protocol::api::api_versions::ApiVersionsRequest;
use ottla_protocol::api::broker_registration::{BrokerRegistrationRequest, Feature};
use ottla_protocol::api::create_topics::{CreatableTopic, CreateTopicsRequest};
use ottla_protocol::api::delete_topics::DeleteTopicsRequest;
use ottla_protocol::api::describe_configs::{DescribeConfigsRequest, DescribeConfigsResource};
use ottla_protocol::api::fetch::{FetchPartition, FetchRequest, FetchTopic};
use ottla_protocol::api::find_coordinator::FindCoordinatorRequest;
use ottla_protocol::api::incremental_alter_configs::{
    AlterConfigsResource, AlterableConfig, IncrementalAlterConfigsRequest,
};
use ottla_protocol::api::init_producer_id::InitProducerIdRequest;
use ottla_protocol::api::join_group::{JoinGroupRequest, JoinGroupRequestProtocol};
use ottla_protocol::api::list_offsets::{ListOffsetsPartition, ListOffsetsRequest, ListOffsetsTopic};
use ottla_protocol::api::produce::{PartitionProduceData, ProduceRequest, TopicProduceData};
use ottla_protocol::api::sync_group::{SyncGroupRequest, SyncGroupRequestAssignment};
use ottla_protocol::{ApiKey, Records, Tree, decode_any_response};
use ottla_record::{BatchBuilder, Codec, Compression};

use super::confined::{Bounds, Confined, ONE_REQUEST, TIMEOUT, call, encode};
use super::members;
use super::oversized::{self, Fill, KNOWN, KNOWN_BROKER, KNOWN_PARTITIONS, Known, Shape};

/// The default of `socket.request.max.bytes`, less room for the header.
const BODY_BYTES_MAX: usize = (100 << 20) - 100;
const WARNING: &str = "a client reached a limit";

/// The arrays that a group or a session limits to fewer entries than the request does, with the most that are served.
const FURTHER_LIMITS: [(ApiKey, &str, usize); 11] = [
    (ApiKey::ConsumerGroupHeartbeat, "SubscribedTopicNames", 100_000),
    (ApiKey::ShareFetch, "Topics", 99_999),
    (ApiKey::ShareFetch, "Partitions", 99_999),
    (ApiKey::WriteShareGroupState, "StateBatches", 40_000),
    (ApiKey::StreamsGroupHeartbeat, "Subtopologies", 1_000),
    (ApiKey::StreamsGroupHeartbeat, "SourceTopics", 20_000),
    (ApiKey::StreamsGroupHeartbeat, "StateChangelogTopics", 19_999),
    (ApiKey::StreamsGroupHeartbeat, "RepartitionSinkTopics", 19_999),
    (ApiKey::StreamsGroupHeartbeat, "RepartitionSourceTopics", 19_999),
    (ApiKey::StreamsGroupHeartbeat, "ClientTags", 100),
    (ApiKey::StreamsGroupHeartbeat, "TaskOffsets", 100_000),
];

/// Sends each API that the node advertises every array at its limit and beyond it. `E2E_APIS=Fetch,Metadata` selects
/// APIs.
pub fn every_api() -> Result<()> {
    let selected = std::env::var("E2E_APIS").ok();
    let mut keys = BTreeSet::new();
    let confined = Confined::start()?;
    for address in [confined.node.address(), confined.node.controller()] {
        keys.extend(Connection::open(address, TIMEOUT)?.offered()?.into_keys());
    }
    drop(confined);
    let mut violations = Vec::new();
    for key in keys {
        let key = ApiKey::from_i16(key).context("find an advertised API key")?;
        if selected.as_ref().is_none_or(|names| names.split(',').any(|name| name == key.name())) {
            violations.extend(one_api(key).with_context(|| key.name())?);
        }
    }
    no_violations(&violations)
}

fn one_api(key: ApiKey) -> Result<Vec<String>> {
    let (entries_max, bytes_max) = documented_limits(key)?;
    let mut confined = Confined::start()?;
    let mut known = prepare(&confined)?;
    if key.name().contains("Txn") || key.name().contains("Transactions") {
        known.producer_id = init_transactions(&confined)?;
    }
    members::create_known_group(confined.node.address(), key)?;
    let is_on_broker = confined.connect()?.offered()?.contains_key(&(key as i16));
    let address = if is_on_broker { confined.node.address() } else { confined.node.controller() };
    let versions = key.stable_versions();
    let mut shapes = Vec::new();
    for fill in [Fill::Distinct, Fill::Repeated, Fill::RepeatedId, Fill::LongNames] {
        for version in BTreeSet::from([versions.min, versions.max]) {
            let paths = oversized::paths(key, version).into_iter();
            let paths = paths.filter(|path| fill == Fill::Distinct || !path.is_empty());
            shapes.extend(paths.map(|path| Shape { key, version, path, fill, known }));
        }
    }
    let mut send = |confined: &mut Confined, shape: &Shape, len: usize| {
        known.requests += 1;
        let mut shape = Shape { known, path: shape.path.clone(), ..*shape };
        let _session = members::prepare(address, &mut shape)?;
        let name =
            format!("{key:?} v{}, {len} of {:?}, {:?}", shape.version, shape.path.join("."), shape.fill);
        let request = shape.request(len);
        confined.measure(&name, ONE_REQUEST, || Connection::open(address, TIMEOUT)?.call(&request))
    };
    for shape in &shapes {
        let response = send(&mut confined, shape, shape.len_within(entries_max, bytes_max)?)?;
        // Repeated and long values count as more entries in some requests.
        if shape.fill == Fill::Distinct {
            let is_rejected =
                response.is_none() || confined.node.logged().contains("the request has at least");
            ensure!(!is_rejected, "{:?} is rejected at the limit:\n{}", shape.path, confined.node.log_tail());
        }
        let further =
            FURTHER_LIMITS.iter().filter(|(api, field, _)| *api == key && shape.path.last() == Some(field));
        for (.., len) in further {
            send(&mut confined, shape, shape.len_within(entries_max, bytes_max)?.min(*len))?;
        }
    }
    let mut beyond = Vec::new();
    for shape in shapes.iter().filter(|shape| shape.fill == Fill::Repeated || shape.path.is_empty()) {
        beyond.push((shape, shape.len_within(entries_max, usize::MAX)? + 1));
    }
    if let Some(&(shape, _)) = beyond.last() {
        beyond.push((shape, shape.len_within(usize::MAX, BODY_BYTES_MAX)?));
    }
    for (shape, len) in beyond {
        if let Some(response) = send(&mut confined, shape, len)? {
            let response = decode_any_response(key, response.into(), shape.version)?.1.tree(shape.version);
            let invalid = Tree::Int(ErrorCode::InvalidRequest.code().into());
            ensure!(response.field("ErrorCode") == Some(&invalid), "{len} of {:?} are served", shape.path);
        }
    }
    let names_all =
        |line: &str| [WARNING, "peer=127.0.0.1", "e2e", key.name()].iter().all(|text| line.contains(text));
    ensure!(
        shapes.is_empty() || confined.node.logged().lines().any(names_all),
        "no warning names the client and the API:\n{}",
        confined.node.log_tail()
    );
    Ok(std::mem::take(&mut confined.violations))
}

/// Returns the limits on entries and bytes. A test of the server checks this page against its API table.
fn documented_limits(key: ApiKey) -> Result<(usize, usize)> {
    let page = std::fs::read_to_string(artifacts::crate_dir().join("../../../docs/api-limits.md"))?;
    let row = page.lines().find_map(|line| line.strip_prefix(&format!("| {} | ", key.name())));
    let cells: Vec<&str> = row.context("find the API in docs/api-limits.md")?.split(" | ").collect();
    let bytes_max = if cells[1] == "any" { BODY_BYTES_MAX } else { cells[1].parse::<usize>()? << 20 };
    Ok((cells[0].replace(',', "").parse()?, bytes_max))
}

/// Creates the known topic, and registers the known broker.
fn prepare(confined: &Confined) -> Result<Known> {
    let created = call(confined.node.address(), &create_topics([KNOWN.to_owned()], KNOWN_PARTITIONS), 7)?;
    let feature =
        |name: &str| Feature { name: name.into(), min_supported_version: 0, max_supported_version: 99 };
    let registration = BrokerRegistrationRequest {
        broker_id: KNOWN_BROKER,
        cluster_id: ottla_e2e::node::CLUSTER_ID.into(),
        features: finalized_features(confined)?.iter().map(|name| feature(name)).collect(),
        log_dirs: vec![Uuid([7; 16])],
        ..Default::default()
    };
    let registered = call(confined.node.controller(), &registration, 4)?;
    ensure!(created.topics[0].error_code == 0 && registered.error_code == 0, "{created:?} {registered:?}");
    Ok(Known {
        topic_id: created.topics[0].topic_id,
        broker_epoch: registered.broker_epoch,
        ..Known::default()
    })
}

/// Creates the known transactional id, so that requests reach a loaded coordinator. Returns its producer id.
fn init_transactions(confined: &Confined) -> Result<i64> {
    let find = FindCoordinatorRequest { key: KNOWN.into(), key_type: 1, ..Default::default() };
    let init = InitProducerIdRequest {
        transactional_id: Some(KNOWN.into()),
        transaction_timeout_ms: 900_000,
        ..Default::default()
    };
    let deadline = Instant::now() + TIMEOUT;
    loop {
        call(confined.node.address(), &find, 3)?;
        let response = call(confined.node.address(), &init, 5)?;
        if response.error_code == 0 {
            return Ok(response.producer_id);
        }
        ensure!(Instant::now() < deadline, "InitProducerId still fails with error {}", response.error_code);
        ottla_e2e::cluster::pause();
    }
}

fn finalized_features(confined: &Confined) -> Result<Vec<String>> {
    let request = ApiVersionsRequest {
        client_software_name: "e2e".into(),
        client_software_version: "1".into(),
        ..Default::default()
    };
    let features = call(confined.node.address(), &request, 4)?.finalized_features;
    Ok(features.into_iter().map(|feature| feature.name.into()).collect())
}

/// Sends valid requests that cost far more than their size.
pub fn expensive_requests() -> Result<()> {
    let mut confined = Confined::start()?;
    prepare(&confined)?;
    confined.connect()?.create_topic("gzip", 100, &[("compression.type", "gzip")])?;
    let address = confined.node.address();
    let mut send = |name: &str, request: Vec<u8>| {
        confined.measure(name, ONE_REQUEST, || Connection::open(address, TIMEOUT)?.query(&request)).map(drop)
    };
    for (name, topic, batch) in expensive_batches()? {
        let data = |index| PartitionProduceData { index, records: Some(Records::Bytes(batch.clone())) };
        let partition_data = (0..100).map(data).collect();
        let topic_data = vec![TopicProduceData { name: topic.into(), partition_data, ..Default::default() }];
        let produce = ProduceRequest { acks: 1, timeout_ms: 10_000, topic_data, ..Default::default() };
        send(&format!("Produce, 100 batches of {name}"), encode(&produce, 9)?)?;
    }
    let brokers = |count, keys: bool| {
        let resource = |key: i32| DescribeConfigsResource {
            resource_type: 4,
            resource_name: "1".into(),
            configuration_keys: keys.then(|| vec![key.to_string().into()]),
        };
        describe_configs((0..count).map(resource).collect())
    };
    send("DescribeConfigs, one broker many times", encode(&brokers(250_000, false), 4)?)?;
    send("DescribeConfigs, one broker with different keys", encode(&brokers(125_000, true), 4)?)?;
    let config = |key: i32| AlterableConfig {
        name: key.to_string().into(),
        value: Some("1".into()),
        ..Default::default()
    };
    for (brokers, configs) in [(1, 4_500), (250, 9)] {
        let resource = |zeros| AlterConfigsResource {
            resource_type: 4,
            resource_name: format!("{}1", "0".repeat(zeros)).into(),
            configs: (0..configs).map(config).collect(),
        };
        let alter = IncrementalAlterConfigsRequest {
            resources: (0..brokers).map(resource).collect(),
            validate_only: true,
        };
        send(
            &format!("IncrementalAlterConfigs, {brokers} brokers with {configs} configs"),
            encode(&alter, 1)?,
        )?;
    }
    let topics = create_topics((0..10_000).map(|topic| format!("new-{topic}")), 1);
    send(
        "CreateTopics, validation of 10,000",
        encode(&CreateTopicsRequest { validate_only: true, ..topics }, 7)?,
    )?;
    join_and_sync(&mut confined)?;
    search_by_timestamp(&mut confined)?;
    describe_different_configs(&mut confined)?;
    no_violations(&confined.violations)?;
    create_and_delete(1, 9_999)?;
    create_and_delete(5_000, 1)
}

/// Searches 100 partitions for a record that follows 100 MiB of compressed zeros in its batch.
fn search_by_timestamp(confined: &mut Confined) -> Result<()> {
    let address = confined.node.address();
    confined.connect()?.create_topic("search", 100, &[])?;
    let mut builder = BatchBuilder::new(Compression::of(Codec::Zstd));
    builder.append(Millis(1), None, Some(&vec![0; 100 << 20]));
    builder.append(Millis(2), None, Some(b"wanted"));
    let records = Some(Records::Bytes(builder.build()));
    for index in 0..100 {
        let partition_data = vec![PartitionProduceData { index, records: records.clone() }];
        let topic_data =
            vec![TopicProduceData { name: "search".into(), partition_data, ..Default::default() }];
        let produce = ProduceRequest { acks: 1, timeout_ms: 10_000, topic_data, ..Default::default() };
        let error = call(address, &produce, 9)?.responses[0].partition_responses[0].error_code;
        ensure!(error == 0, "Produce: error {error}");
    }
    let partition =
        |partition_index| ListOffsetsPartition { partition_index, timestamp: 2, ..Default::default() };
    let topics =
        vec![ListOffsetsTopic { name: "search".into(), partitions: (0..100).map(partition).collect() }];
    let list = ListOffsetsRequest { replica_id: -1, topics, ..Default::default() };
    let listed =
        confined.measure("ListOffsets, 100 large batches", ONE_REQUEST, || call(address, &list, 7))?;
    let results: Vec<_> = listed.topics[0].partitions.iter().map(|it| (it.error_code, it.offset)).collect();
    let timed_out = (ErrorCode::RequestTimedOut.code(), -1);
    ensure!(results[0] == (0, 1) && results.iter().all(|it| [(0, 1), timed_out].contains(it)), "{results:?}");
    Ok(())
}

/// Describes 50,000 groups whose configs all differ.
fn describe_different_configs(confined: &mut Confined) -> Result<()> {
    const GROUP: i8 = 32;
    let address = confined.node.address();
    for first in (0..50_000).step_by(5_000) {
        let resource = |group: i32| AlterConfigsResource {
            resource_type: GROUP,
            resource_name: group.to_string().into(),
            configs: vec![AlterableConfig {
                name: "share.auto.offset.reset".into(),
                value: Some(format!("by_duration:PT{group}S").into()),
                ..Default::default()
            }],
        };
        let resources = (first..first + 5_000).map(resource).collect();
        let altered = call(address, &IncrementalAlterConfigsRequest { resources, validate_only: false }, 1)?;
        ensure!(altered.responses.iter().all(|it| it.error_code == 0), "{:?}", altered.responses[0]);
    }
    let resource = |group: i32| DescribeConfigsResource {
        resource_type: GROUP,
        resource_name: group.to_string().into(),
        configuration_keys: None,
    };
    let describe =
        DescribeConfigsRequest { resources: (0..50_000).map(resource).collect(), ..Default::default() };
    let name = "DescribeConfigs, 50,000 different sets of configs";
    let results = confined.measure(name, ONE_REQUEST, || call(address, &describe, 4))?.results;
    let described = results.iter().filter(|it| it.error_code == 0).count();
    ensure!(described == 20_000, "{described} groups are described");
    Ok(())
}

/// Creates as many partitions as one request may, on a new node, and deletes them.
fn create_and_delete(topics: usize, partitions: i32) -> Result<()> {
    let mut confined = Confined::start()?;
    let address = confined.node.address();
    let names = (0..topics).map(|topic| format!("new-{topic}"));
    let create = CreateTopicsRequest { timeout_ms: 60_000, ..create_topics(names.clone(), partitions) };
    let name = format!("{topics} topics with {partitions} partitions");
    confined.measure(&format!("CreateTopics, {name}"), ONE_REQUEST, || {
        let created = call(address, &create, 7)?;
        ensure!(created.topics.iter().all(|it| it.error_code == 0), "{:?}", created.topics[0]);
        Connection::open(address, TIMEOUT)?.await_leader(&format!("new-{}", topics - 1), partitions - 1)
    })?;
    let topic_names = names.map(Into::into).collect();
    let delete = DeleteTopicsRequest { topic_names, timeout_ms: 60_000, ..Default::default() };
    let deleted =
        confined.measure(&format!("DeleteTopics, {name}"), ONE_REQUEST, || call(address, &delete, 5))?;
    ensure!(deleted.responses.iter().all(|it| it.error_code == 0), "{:?}", deleted.responses[0]);
    no_violations(&confined.violations)
}

/// Returns batches of at most 1 MB that take long to validate, each with a name and its topic.
fn expensive_batches() -> Result<Vec<(&'static str, &'static str, Bytes)>> {
    let batch = |attributes, count, records| {
        let batch = Batch { attributes, count, last_offset_delta: count - 1, records, ..Batch::of(&[b""]) };
        Bytes::from(batch.encode())
    };
    let zstd = |records: &[u8]| zstd::encode_all(records, 1);
    let tiny: Vec<u8> = (0..100_000).flat_map(|delta| record(delta, None, b"")).collect();
    let headers = [vec![0, 0, 0, 1, 1], zigzag(100_000_000), vec![0; 200_000_000]].concat();
    let headers = [zigzag(headers.len() as i64), headers].concat();
    // The period exceeds gzip's window, so only zstd compresses this.
    let noise: Vec<u8> = (0..100_000u64)
        .map(|n| (n.wrapping_mul(n).wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 56) as u8)
        .collect();
    let empty_member = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast()).finish()?;
    Ok(vec![
        ("100,000 empty records", KNOWN, batch(0, 100_000, tiny)),
        ("15 MiB of zeros", KNOWN, batch(4, 1, zstd(&record(0, None, &vec![0; 15 << 20]))?)),
        ("500 MiB of zeros", KNOWN, batch(4, 1, zstd(&record(0, None, &vec![0; 500 << 20]))?)),
        ("100 million headers", KNOWN, batch(4, 1, zstd(&headers)?)),
        ("empty gzip members", KNOWN, batch(1, 1, empty_member.repeat(1_000_000 / empty_member.len()))),
        ("30 MB to recompress", "gzip", batch(4, 1, zstd(&record(0, None, &noise.repeat(300)))?)),
    ])
}

/// Forms a group with the largest subscription and the largest assignment.
fn join_and_sync(confined: &mut Confined) -> Result<()> {
    let address = confined.node.address();
    let topics =
        (0..100_000).fold(Body::new().i16(0).i32(100_000), |body, n| body.string(&format!("{n:0160}")));
    let join = JoinGroupRequest {
        group_id: "large".into(),
        session_timeout_ms: 60_000,
        rebalance_timeout_ms: 60_000,
        protocol_type: "consumer".into(),
        protocols: vec![JoinGroupRequestProtocol { name: "range".into(), metadata: topics.0.into() }],
        ..Default::default()
    };
    let joined = confined.measure("JoinGroup, 100,000 topics", ONE_REQUEST, || call(address, &join, 3))?;
    ensure!(joined.error_code == 0, "JoinGroup: error {}", joined.error_code);
    let member_id = joined.member_id;
    let sync = SyncGroupRequest {
        group_id: join.group_id,
        generation_id: joined.generation_id,
        assignments: vec![SyncGroupRequestAssignment {
            member_id: member_id.clone(),
            assignment: vec![7; 31 << 20].into(),
        }],
        member_id,
        ..Default::default()
    };
    confined.measure("SyncGroup, 31 MiB", ONE_REQUEST, || call(address, &sync, 3)).map(drop)
}

/// Opens many large fetch sessions, and requests many large responses without reading them. The node must stay within
/// the memory that it derives its budgets from, and keep serving.
pub fn many_clients() -> Result<()> {
    let bounds = Bounds { memory_mib: 2048, cpu: Duration::MAX, delay: Duration::from_secs(5) };
    let mut confined = Confined::start()?;
    let address = confined.node.address();
    let partitions =
        (0..100_000).map(|partition| FetchPartition { partition, ..Default::default() }).collect();
    let topics = vec![FetchTopic { topic: "bystander".into(), partitions, ..Default::default() }];
    let fetch = FetchRequest { session_epoch: 0, topics, ..Default::default() };
    let mut requests = Vec::new();
    for replica_id in [-1, KNOWN_BROKER] {
        let fetch = FetchRequest { replica_id, ..fetch.clone() };
        let ids =
            confined.measure(&format!("5 fetch sessions of replica {replica_id}"), ONE_REQUEST, || {
                (0..5).map(|_| Ok(call(address, &fetch, 11)?.session_id)).collect::<Result<Vec<_>>>()
            })?;
        ensure!(ids[0] != 0 && ids[4] == 0, "the first fetch must get a session, and the last none: {ids:?}");
        requests.push(framed(&encode(&fetch, 11)?));
    }
    let group = |n: i32| DescribeConfigsResource {
        resource_type: 32,
        resource_name: n.to_string().into(),
        configuration_keys: None,
    };
    requests.push(framed(&encode(&describe_configs((0..1_900).map(group).collect()), 4)?));
    confined.measure("150 clients that do not read", bounds, || {
        let stall = |request: &Vec<u8>| -> Result<Connection> {
            let mut connection = Connection::open(address, TIMEOUT)?;
            connection.send(request);
            // A response begins, or the node closes the connection.
            let _ = connection.stream.read(&mut [0]);
            Ok(connection)
        };
        std::thread::scope(|scope| {
            let clients: Vec<_> =
                requests.iter().cycle().take(150).map(|it| scope.spawn(|| stall(it))).collect();
            clients
                .into_iter()
                .map(|client| client.join().expect("a client does not panic"))
                .collect::<Result<Vec<_>>>()
        })
    })?;
    ensure!(
        confined.node.logged().contains(WARNING),
        "no client reached a limit:\n{}",
        confined.node.log_tail()
    );
    no_violations(&confined.violations)
}

fn create_topics(names: impl IntoIterator<Item = String>, num_partitions: i32) -> CreateTopicsRequest {
    let topic = |name: String| CreatableTopic {
        name: name.into(),
        num_partitions,
        replication_factor: 1,
        ..Default::default()
    };
    CreateTopicsRequest { topics: names.into_iter().map(topic).collect(), ..Default::default() }
}

fn describe_configs(resources: Vec<DescribeConfigsResource>) -> DescribeConfigsRequest {
    DescribeConfigsRequest { resources, include_synonyms: true, include_documentation: true }
}

pub fn no_violations(violations: &[String]) -> Result<()> {
    ensure!(violations.is_empty(), "these requests cost too much:\n{}", violations.join("\n"));
    Ok(())
}
