//! DescribeTiering (20002, private): version 0. Reports the state of the object store and of each tiered replica.
//!
//! A topic that is unknown, not tiered or not to be described by the sender is omitted. The store's state needs
//! DESCRIBE on the cluster, and so does the cause of a replica's problem, which may quote the store.

use std::collections::{BTreeMap, HashSet};
use std::sync::Arc;

use ottla_auth::acl::Operation;
use ottla_model::{ErrorCode, Offset};
use ottla_protocol::Str;
use ottla_protocol::api::describe_tiering::{
    ExtendedDescribeTieringRequest, ExtendedDescribeTieringResponse, ExtendedTieringStore, TieringPartition,
    TieringRemote, TieringTopic,
};

use crate::api::access::Access;
use crate::api::context::RequestContext;
use crate::broker::Broker;
use crate::broker::tiering::{TierStatus, Tiering};

const HIDDEN_CAUSE: &str = "showing the cause needs the DESCRIBE permission on the cluster";

pub async fn handle(
    broker: &Arc<Broker>,
    context: &RequestContext,
    request: ExtendedDescribeTieringRequest,
) -> ExtendedDescribeTieringResponse {
    let (Some(tiering), Some(location)) = (&broker.tiering, &broker.context.config.store) else {
        return ExtendedDescribeTieringResponse {
            error_code: ErrorCode::UnsupportedVersion.code(),
            ..Default::default()
        };
    };
    let access = Access::new(broker, context).quiet();
    let sees_store = access.allows_cluster(Operation::Describe);
    let wanted: Option<HashSet<&str>> =
        request.topics.as_ref().map(|names| names.iter().map(Str::as_str).collect());
    let mut topics = BTreeMap::<Arc<str>, Vec<TieringPartition>>::new();
    for mut status in tiering.statuses() {
        let topic = Arc::clone(&status.handle.name.topic);
        if (status.problem.is_some() || !request.problems_only)
            && wanted.as_ref().is_none_or(|wanted| wanted.contains(&*topic))
            && access.allows_topic(Operation::Describe, &topic)
        {
            status.problem = status.problem.map(|cause| if sees_store { cause } else { HIDDEN_CAUSE.into() });
            topics.entry(topic).or_default().push(partition(&status));
        }
    }
    let topics =
        topics.into_iter().map(|(name, partitions)| TieringTopic { name: Str::from(&*name), partitions });
    ExtendedDescribeTieringResponse {
        store: sees_store.then(|| store(&location.to_string(), tiering)),
        topics: topics.collect(),
        ..Default::default()
    }
}

fn store(location: &str, tiering: &Tiering) -> ExtendedTieringStore {
    let cache = tiering.storage().cache_usage();
    ExtendedTieringStore {
        location: location.into(),
        outage: tiering.store_problem().as_deref().map(Str::from),
        damages: tiering.damages().iter().map(|damage| Str::from(&**damage)).collect(),
        cache_used_bytes: cache.used_bytes as i64,
        cache_limit_bytes: cache.limit_bytes as i64,
        is_split: tiering.is_store_split(),
    }
}

fn partition(status: &TierStatus) -> TieringPartition {
    let view = status.handle.view();
    TieringPartition {
        partition_index: status.handle.name.partition,
        is_leader: status.handle.leadership().leads,
        local_bytes: view.size_bytes() as i64,
        local_start_offset: view.local_start_offset().0,
        remote: status.tier.as_ref().map(|tier| TieringRemote {
            bytes: tier.size_bytes() as i64,
            last_tiered_offset: tier.last_offset().unwrap_or(Offset::NONE).0,
            lag_segments: status.lag_segments as i32,
            lag_bytes: status.lag_bytes as i64,
        }),
        problem: status.problem.as_deref().map(Str::from),
    }
}
