//! The private items that `ottla-server-tests` uses.

pub use crate::api::envelope::{address_of, principal_of, seal};
pub use crate::api::handlers::cluster::diagnose::metrics::labels;
pub use crate::api::handlers::records::fetch::coalescing::is_exempt;
pub use crate::api::handlers::records::fetch::consumer::read_error_code;
pub use crate::api::handlers::records::produce::{drop_repeated, has_repeated};
pub use crate::api::handlers::shared::leaders::{
    add_to_produce_response, brokers, controller, leader, offline_replicas,
};
pub use crate::api::handlers::transactions::list_transactions::keep_matching;
pub use crate::api::long_poll::LongPoll;
pub use crate::api::table::{ANY_SIZE, Api, MIB, Route, row};
pub use crate::api::throttle_time::{FIELD, body_offset, field_index, in_memory, read_leading, write};
pub use crate::authorizer::commit_budget::CommitBudget;
pub use crate::authorizer::denial_budget::{DENIALS_MAX, DenialBudget, PRINCIPAL_DENIALS_MAX, WINDOW};
pub use crate::authorizer::{AclPublisher, Authorizer};
pub use crate::broker::context::auto_topics::{ERRORS_MAX, RecentErrors, automatic_topic};
pub use crate::broker::context::departures::Departures;
pub use crate::broker::context::session::Session;
pub use crate::broker::coordinators::coordinator_runtime::load::replay_log;
pub use crate::broker::fetch_session::session::{CONSUMER_RECHECK, Report, Reread};
pub use crate::broker::fetch_session::{
    FetchSessions, IDLE_BEFORE_EVICTION, IDLE_BEFORE_UNSUBSCRIBING, PARTITION_BYTES, SessionFetch, SessionIds,
};
pub use crate::broker::lag::cache::{COMPACTED_LIFETIME, Cleanup, ENTRIES_MAX, LIFETIME, RecordCache};
pub use crate::broker::log_dirs::moves::copy;
pub use crate::broker::log_dirs::requested::{REQUESTS_MAX, RequestedDirs};
pub use crate::broker::log_dirs::withdrawals::Replica;
pub use crate::broker::mirror::led::Problem;
pub use crate::broker::mirror::source::batches_of;
pub use crate::broker::mirror::throttle::Throttle;
pub use crate::broker::partition::follower_task::{QueuedTask, ShardResults};
pub use crate::broker::partition::shard::{Shard, ShardedPartition};
pub use crate::broker::peers::batches::{Erased, IN_FLIGHT_MAX, Queue, Queued, Replies, complete};
pub use crate::broker::remote_replication::probe::Backoff;
pub use crate::broker::replication::fetcher_count::FetcherCount;
pub use crate::broker::replication::isr_changes::State;
pub use crate::broker::replication::quota::{GRAIN_MS, Meter, SAMPLES_MAX};
pub use crate::broker::share_leader::batch_cache::{BatchCache, CachedBatches, Decoded};
pub use crate::broker::share_leader::schedule::Effort;
pub use crate::broker::share_leader::span_budget::{SPANS_MIN, SpanBudget};
pub use crate::config::authorizer::STANDARD_AUTHORIZER;
pub use crate::config::dynamic::READ_AT_START;
pub use crate::config::fragments::remove as remove_fragments;
pub use crate::config::protections::{ALIASES, RESTRICTIONS};
pub use crate::config::providers::{Reference, Unresolved, resolve};
pub use crate::config::resources::MIB as RESOURCES_MIB;
pub use crate::config::telemetry::metrics_url;
pub use crate::config::variables::{MOUNTED_FILE, SECRET_FILES, SECRETS, unescape};
pub use crate::controller::events::replay::{Replay, SAME_LEADER};
pub use crate::controller::known_controllers::KnownControllers;
pub use crate::counters::clients::{ClientEntry, ClientTable, ListedConnection};
pub use crate::counters::connection::{ConnectionMeter, Reading, TopicMark, shortened};
pub use crate::counters::load::Load;
pub use crate::counters::requests::{BUCKETS, RequestCounters, RequestKind, RequestTotals, VERSIONS};
pub use crate::counters::traffic::{TrafficTable, TrafficTotals};
pub use crate::metrics::groups::Series;
pub use crate::metrics::recent::Recent;
pub use crate::negotiation::{alter_partition, fetch, heartbeat};
pub use crate::net::descriptors::DescriptorShares;
pub use crate::net::limits::{ConnectionQuotas, OVERRIDES, Peers, RATE_MAX, Scope};
pub use crate::quotas::meters::{Meters, SHARD_METERS_MAX, SHARDS};
pub use crate::services::access::{OAUTHBEARER, as_opened};
pub use crate::storage::scram::base64;
pub use crate::telemetry::identity::Identity;
pub use crate::telemetry::instances::{IDLE_MS_MIN, INSTANCES_MAX, Instance, Instances};
pub use crate::telemetry::otlp::{labelled, put};
pub use crate::telemetry::subscriptions::Subscription;
