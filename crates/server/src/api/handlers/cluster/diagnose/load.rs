//! The counters and sizes of the broker and of its replicas.

use ottla_auth::acl::Operation;
use ottla_protocol::Str;
use ottla_protocol::api::diagnose::{NodeLoad, PartitionLoad, TopicLoad};

use crate::api::access::Access;
use crate::broker::Broker;

pub fn counters(broker: &Broker, access: Access<'_>) -> NodeLoad {
    let (totals, mut size_bytes, mut topics) = (broker.context.load.totals(), 0, Vec::<TopicLoad>::new());
    for handle in broker.partitions.table().partitions() {
        let partition = PartitionLoad {
            partition_index: handle.name.partition,
            is_leader: handle.leadership().leads,
            size_bytes: handle.view().size_bytes() as i64,
            records_in: handle.traffic.messages_in.get() as i64,
            bytes_in: handle.traffic.bytes_in.get() as i64,
            bytes_out: handle.traffic.bytes_out.get() as i64,
        };
        size_bytes += partition.size_bytes;
        match topics.last_mut().filter(|topic| topic.topic_id == handle.topic_id) {
            Some(topic) => topic.partitions.push(partition),
            None => {
                let name = Str::from(&*handle.name.topic);
                topics.push(TopicLoad { name, topic_id: handle.topic_id, partitions: vec![partition] });
            }
        }
    }
    topics.retain(|topic| access.allows_topic(Operation::Describe, &topic.name));
    NodeLoad {
        bytes_in: totals.bytes_in as i64,
        bytes_out: totals.bytes_out as i64,
        records_in: totals.records_in as i64,
        requests: totals.requests as i64,
        size_bytes,
        topics,
    }
}
