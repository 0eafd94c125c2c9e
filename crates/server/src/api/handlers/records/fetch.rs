//! Fetch (1): versions 4 to 18. Version 7 added sessions, and version 13 added topic ids.
//!
//! Consumers and followers share the loop in [`passes`]. They differ in what they may read, and in that a follower's
//! fetch reports its progress. A follower that sends the hash of its object store may get references to it.
//!
//! A fetch that finds too little data waits until a partition grows, or on a delayed or scheduled topic until the next
//! due time. In a session, it reads the idle partitions only every 500 ms, and before it responds without records.

pub(crate) mod coalescing;
pub(crate) mod consumer;
mod follower;
mod passes;
mod repair;
mod response_builder;
mod responses;

use std::sync::Arc;

use ottla_auth::acl::Operation;
use ottla_commit_log::ReadLimit;
use ottla_protocol::api::fetch::FetchRequest;
use ottla_protocol::api::fetch_references::ExtendedFetchRequest;
use ottla_runtime::log_limit::unknown_error;

use self::consumer::Visible;
use self::follower::references;
use self::responses::FetchError;
use crate::api::access::Access;
use crate::api::context::RequestContext;
use crate::api::response::{EncodedResponse, Rejected};
use crate::broker::Broker;
use crate::broker::fetch_session::follower_of;

const READ_UNCOMMITTED: i8 = 0;
const READ_COMMITTED: i8 = 1;

/// Not an `async fn`, whose future would hold the request in both of its forms.
#[inline]
pub fn handle<'a>(
    broker: &'a Arc<Broker>,
    context: &'a RequestContext,
    request: ExtendedFetchRequest,
) -> impl Future<Output = Result<EncodedResponse, Rejected>> + 'a {
    let (request, store_hash, include_delayed) = request.split();
    serve(broker, context, request, store_hash, if include_delayed { Visible::All } else { Visible::Due })
}

async fn serve(
    broker: &Arc<Broker>,
    context: &RequestContext,
    request: FetchRequest,
    store_hash: i64,
    visible: Visible,
) -> Result<EncodedResponse, Rejected> {
    let isolation = match request.isolation_level {
        READ_UNCOMMITTED => ReadLimit::HighWatermark,
        READ_COMMITTED => ReadLimit::LastStableOffset,
        _ => {
            let reply = responses::failed_request(
                request,
                context.api_version,
                unknown_error("Fetch has an unknown isolation level"),
            );
            return EncodedResponse::new(context, reply);
        }
    };
    let follower = follower_of(&request);
    let fetched = match follower {
        None if repair::is_repair(broker, context, &request) => {
            repair::fetch(broker, context, &request, isolation)
        }
        None => consumer::fetch(broker, context, request, isolation, visible).await,
        Some(_) if !Access::new(broker, context).allows_cluster(Operation::ClusterAction) => {
            return EncodedResponse::new(context, responses::denied_to_follower(request));
        }
        Some(id) if store_hash != 0 && references::direct_cause(broker, id, store_hash).is_none() => {
            Box::pin(references::fetch(broker, context, request, (id, store_hash))).await
        }
        Some(id) => follower::fetch(broker, context, request, (id, store_hash)).await,
    };
    let mut response = match fetched {
        Ok(response) => response,
        Err(FetchError::Session(error)) => EncodedResponse::new(context, responses::failed(error))?,
        Err(FetchError::Rejected(rejected)) => return Err(rejected),
    };
    response.set_for_replica(follower.is_some());
    Ok(response)
}
