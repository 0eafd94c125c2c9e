//! Typed requests and responses on a blocking connection, without the retries of a client.

use anyhow::{Result, bail, ensure};
use ottla_e2e::wire::{Connection, Reply};
use ottla_protocol::api::create_topics::{
    CreatableReplicaAssignment, CreatableTopic, CreatableTopicConfig, CreateTopicsRequest,
};
use ottla_protocol::{Request, Segment, decode_response, encode_request};

/// The partitions of each topic.
pub const PARTITIONS: i32 = 3;

pub fn create_topic(
    connection: &mut Connection,
    name: &str,
    replicas: &[i32],
    configs: &[(&str, &str)],
) -> Result<()> {
    let assign =
        |partition_index| CreatableReplicaAssignment { partition_index, broker_ids: replicas.to_vec() };
    let config =
        |&(name, value): &(&str, &str)| CreatableTopicConfig { name: name.into(), value: Some(value.into()) };
    let topic = CreatableTopic {
        name: name.into(),
        num_partitions: -1,
        replication_factor: -1,
        assignments: (0..PARTITIONS).map(assign).collect(),
        configs: configs.iter().map(config).collect(),
    };
    let response = call(connection, &CreateTopicsRequest { topics: vec![topic], ..Default::default() }, 7)?;
    ensure!(response.topics[0].error_code == 0, "create {name}: {response:?}");
    Ok(())
}

pub fn call<R: Request>(connection: &mut Connection, request: &R, version: i16) -> Result<R::Response> {
    connection.send(&frame(encode_request(request, version, 1, None)?));
    match connection.read() {
        Reply::Frame(frame) => Ok(decode_response::<R>(frame.into(), version)?.1),
        other => bail!("no response: {other:?}"),
    }
}

/// Joins the segments of an encoded message.
pub fn frame(segments: impl IntoIterator<Item = Segment>) -> Vec<u8> {
    let bytes = segments.into_iter().map(|segment| match segment {
        Segment::Bytes(bytes) => bytes,
        Segment::External { .. } => panic!("unexpected file segment in a message"),
    });
    bytes.collect::<Vec<_>>().concat()
}
