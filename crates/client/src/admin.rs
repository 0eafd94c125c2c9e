//! The admin client: topics, replica placement, configs, groups, offsets, producers, security and the cluster itself.
//!
//! An [`Admin`] routes each request to the right node (any broker, the partition leader, the coordinator or the
//! controller), retries retriable errors and converts error codes to [`Error`]s. It has no state apart from its
//! [`Client`].

mod acls;
mod cluster;
mod configs;
mod features;
mod groups;
mod offsets;
mod ownership;
mod quotas;
mod reassignments;
mod scram;
mod share_groups;
mod streams_groups;
mod tokens;
mod topics;
mod transactions;

use std::any::Any;
use std::collections::BTreeMap;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use ottla_model::{ErrorCode, NodeId, TopicPartition};
use ottla_protocol::ApiKey;

use crate::client::{Client, Interest, Portable, Target};
use crate::config::ClientConfig;
use crate::error::{Error, Result};
use crate::state::metadata::Metadata;

pub use crate::consumer::{Committed, OffsetAndTimestamp};
pub use crate::state::reset_policy::OffsetSpec;
pub use cluster::{ClusterDescription, LogDir, QuorumDescription, VoterEndpoint};
pub use configs::{ConfigChange, ConfigEntry, ListEdit, Resource};
pub use features::{FeatureUpdate, Features, UpgradeType};
pub use groups::{GroupDescription, GroupFilter, GroupListing, GroupMember, GroupType, MemberName};
pub use ottla_auth::acl::{AclBinding, AclFilter, Operation, PatternType, PermissionType, ResourceType};
pub use ottla_auth::{ScramMechanism, Secret};
pub use ottla_model::ConfigResourceType;
pub use ownership::GroupOwnership;
pub use quotas::{QuotaEntity, QuotaMatch};
pub use reassignments::{ElectionType, OngoingReassignment, ReplicationFactorChange};
pub use scram::ScramIterations;
pub use share_groups::ShareOffset;
pub use streams_groups::{StreamsGroupDescription, StreamsMember, Subtopology, TaskId, Tasks};
pub use tokens::{DelegationToken, NewDelegationToken};
pub use topics::NewTopic;
pub use transactions::{
    ActiveProducer, OpenTransaction, TransactionDescription, TransactionFilter, TransactionListing,
};

/// The result of an operation for each partition in the request.
pub type PartitionResults = BTreeMap<TopicPartition, Result<()>>;

/// A client for administering a cluster. Clones share the same connections.
///
/// # Errors
/// Methods retry retriable errors for up to `default.api.timeout.ms` (default 60 seconds) and then return
/// [`Error::TimedOut`]. A method that sends several requests applies the timeout to each. Other error codes in a
/// response are returned as [`Error::Broker`], and an API that the broker does not support as [`Error::Unsupported`].
/// An option that the broker is too old for fails with UNSUPPORTED_VERSION.
///
/// A change that exceeds the controller mutation quota is retried after the broker's throttle time. If the timeout
/// expires first, the error is THROTTLING_QUOTA_EXCEEDED.
///
/// # Cancel safety
/// Dropping a method's future stops the retries. A request that was already sent may still take effect.
#[derive(Clone, Debug)]
pub struct Admin {
    client: Client,
    /// Keeps all topics in the client's metadata while a clone exists.
    _interest: Arc<Interest>,
}

impl Admin {
    /// Creates an admin client with its own connections, without waiting for any I/O.
    ///
    /// Idle connections are closed after `connections.max.idle.ms`, which defaults to five minutes for an admin client.
    ///
    /// # Errors
    /// Fails like [`Client::new`], for example if the bootstrap addresses are missing or malformed.
    pub fn new(config: &ClientConfig) -> Result<Self> {
        let name = "connections.max.idle.ms";
        if config.is_set(name) {
            return Ok(Self::with_client(Client::new(config)?));
        }
        Ok(Self::with_client(Client::new(&config.clone().with(name, 300_000)?)?))
    }

    /// Creates an admin client that shares the connections of `client`.
    ///
    /// While the admin client exists, `client` fetches metadata for all topics. This never creates a topic
    /// automatically.
    pub fn with_client(client: Client) -> Self {
        let interest = client.interest(false);
        interest.want_all();
        Self { client, _interest: Arc::new(interest) }
    }

    /// Returns the underlying client, which producers and consumers can share.
    pub fn client(&self) -> &Client {
        &self.client
    }

    /// Fetches current metadata: the cluster's brokers and all its topics.
    pub async fn metadata(&self) -> Result<Arc<Metadata>> {
        self.client.updated_metadata().await
    }

    fn timeout_ms(&self) -> i32 {
        i32::try_from(self.client.api_timeout().as_millis()).unwrap_or(i32::MAX)
    }

    /// Sends a request and retries retriable errors. `check` extracts the error from a response.
    async fn request<R: Portable>(
        &self,
        target: Target,
        request: R,
        check: impl Fn(&R::Response) -> Result<()> + Sync,
    ) -> Result<R::Response> {
        let send = |target| self.attempt(target, &request, &check);
        self.retry_at(target, R::KEY, &send).await.map(downcast)
    }

    /// Sends a request once, and checks its response.
    fn attempt<'a, R: Portable>(
        &'a self,
        target: Target,
        request: &'a R,
        check: &'a (dyn Fn(&R::Response) -> Result<()> + Sync),
    ) -> Attempt<'a> {
        Box::pin(async move {
            let response = self.client.request(target, request.clone()).await?;
            check(&response)?;
            Ok(Box::new(response) as AnyResponse)
        })
    }

    /// Runs the attempts of [`Self::request`].
    async fn retry_at<'a>(
        &self,
        target: Target,
        key: ApiKey,
        send: &(dyn Fn(Target) -> Attempt<'a> + Sync),
    ) -> Result<AnyResponse> {
        let attempt = async |_| {
            let checked = send(target.clone()).await;
            if let (Err(error), Target::Coordinator(key)) = (&checked, &target)
                && error.is_retriable()
                && let Ok(node) = self.client.coordinator(key).await
            {
                self.client.forget_coordinator(key, node);
            }
            if let (Err(error), Target::Controller) = (&checked, &target)
                && let Some(ErrorCode::NotController | ErrorCode::NotLeaderOrFollower) = error.code()
            {
                // An Apache Kafka broker keeps forwarding requests to a controller that is no longer a voter. Fresh
                // metadata names another broker to try. If the refresh fails, the next attempt reports it.
                let _ = self.client.updated_metadata().await;
            }
            match checked {
                // Do not retry for a minute on a topic that may never exist. Only partition leaders learn of a new
                // topic late.
                Err(error)
                    if matches!(target, Target::Controller | Target::Any)
                        && error.code() == Some(ErrorCode::UnknownTopicOrPartition) =>
                {
                    Ok(Err(error))
                }
                checked => checked.map(Ok),
            }
        };
        match self.client.retry(self.client.api_timeout(), &format!("{key:?}"), attempt).await {
            Err(Error::TimedOut { last: Some(last), .. })
                if last.code() == Some(ErrorCode::ThrottlingQuotaExceeded) =>
            {
                Err(Arc::unwrap_or_clone(last))
            }
            result => result?,
        }
    }

    /// Sends a request to the partition's current leader. Fails immediately if the partition does not exist or has no
    /// leader.
    async fn request_leader<R: Portable>(
        &self,
        partition: &TopicPartition,
        request: R,
        check: impl Fn(&R::Response) -> Result<()>,
    ) -> Result<R::Response> {
        let attempt = async |attempts| {
            // Cached metadata is enough for the first attempt: a former leader rejects the request.
            let known = self.client.metadata();
            let metadata = match attempts == 0 && offsets::leader(&known, partition).is_ok() {
                true => known,
                false => self.metadata().await?,
            };
            let leader = match offsets::leader(&metadata, partition) {
                Err(error) => return Ok(Err(error)),
                Ok(leader) => leader,
            };
            let response = self.client.request(Target::Node(leader), request.clone()).await?;
            check(&response).map(|()| Ok(response))
        };
        self.client.retry(self.client.api_timeout(), &format!("{:?}", R::KEY), attempt).await?
    }

    /// Sends a request to every broker, and returns the responses by broker id. Starts over if a broker leaves the
    /// cluster meanwhile, because other brokers have taken over its state.
    async fn request_all<R: Portable>(
        &self,
        request: R,
        check: impl Fn(&R::Response) -> Result<()> + Sync,
    ) -> Result<BTreeMap<NodeId, R::Response>> {
        'all: loop {
            let mut responses = BTreeMap::new();
            for broker in self.metadata().await?.brokers.keys() {
                let response = tokio::select! {
                    response = self.request(Target::Node(*broker), request.clone(), &check) => response?,
                    () = self.has_left(*broker) => continue 'all,
                };
                responses.insert(*broker, response);
            }
            return Ok(responses);
        }
    }

    /// Waits until the broker is no longer in the metadata.
    async fn has_left(&self, broker: NodeId) {
        loop {
            self.client.sleep(LEAVING_CHECK_INTERVAL).await;
            match self.client.updated_metadata().await {
                Ok(metadata) if !metadata.brokers.contains_key(&broker) => return,
                // The pending request to the broker fails with the same error.
                Err(Error::Closed) => std::future::pending().await,
                _ => {}
            }
        }
    }
}

/// One attempt of a request. Its type names no API, so that the retry loop is compiled once instead of for each method.
type Attempt<'a> = Pin<Box<dyn Future<Output = Result<AnyResponse>> + Send + Sync + 'a>>;
type AnyResponse = Box<dyn Any + Send + Sync>;

fn downcast<T: 'static>(response: AnyResponse) -> T {
    *response.downcast().expect("invariant: an attempt returns the response to its request")
}

/// Whether a request makes its change.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Effect {
    Apply,
    ValidateOnly,
}

/// How often to check whether an unresponsive broker has left the cluster.
const LEAVING_CHECK_INTERVAL: Duration = Duration::from_secs(1);

fn missing<T>() -> Result<T> {
    Err(Error::Invalid("the broker's response has no result for a requested item".into()))
}

/// Converts an error code without a message to a result.
fn checked(code: i16) -> Result<()> {
    Error::check(code, None::<&str>)
}

/// Groups partition numbers by topic, as requests do.
fn by_topic<'a>(partitions: impl IntoIterator<Item = &'a TopicPartition>) -> BTreeMap<&'a str, Vec<i32>> {
    let mut topics = BTreeMap::<_, Vec<i32>>::new();
    for TopicPartition { topic, partition } in partitions {
        topics.entry(&**topic).or_default().push(*partition);
    }
    topics
}
