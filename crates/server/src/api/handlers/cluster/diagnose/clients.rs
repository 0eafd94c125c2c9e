//! The counters of the broker's connections, and of the clients that have closed theirs.

use std::collections::HashMap;

use ottla_auth::acl::Operation;
use ottla_protocol::Str;
use ottla_protocol::api::diagnose::ClientCounters;

use crate::api::access::Access;
use crate::counters::{ClientEntry, TopicMark};
use crate::roles::Node;

pub fn counters(node: &Node, access: Access<'_>) -> Vec<ClientCounters> {
    let entries = node.broker().context.load.clients.entries();
    // A topic that has been deleted, or that the sender may not describe, gets no name.
    let marks = entries.iter().flat_map(|entry| &entry.reading.topics);
    let mut names: HashMap<TopicMark, Option<Str>> = marks.map(|mark| (*mark, None)).collect();
    for topic in node.metadata().image().topics.iter() {
        if let Some(name) = names.get_mut(&TopicMark::of(topic.id))
            && access.allows_topic(Operation::Describe, &topic.name)
        {
            *name = Some(Str::from(&*topic.name));
        }
    }
    let counters = |ClientEntry { client, connection, reading }| {
        let (software, software_version) = reading.software.map(|it| (it.name, it.version)).unzip();
        ClientCounters {
            connection_id: connection.map_or(-1, |(id, _)| id as i64),
            client_id: client.client_id,
            principal: client.principal,
            host: client.host.to_string().into(),
            port: connection.map_or(-1, |(_, port)| port.into()),
            software,
            software_version,
            topics: reading.topics.iter().filter_map(|mark| names[mark].clone()).collect(),
            bytes_in: reading.bytes_in as i64,
            bytes_out: reading.bytes_out as i64,
            requests: reading.requests as i64,
            throttled_ms: reading.throttled_ms as i64,
        }
    };
    entries.into_iter().map(counters).collect()
}
