//! The use and the size of each budget and table that clients share. `docs/limits.md` describes them.

use ottla_commit_log::LogContext;
use ottla_controller::{TOKEN_BYTES_MAX, TOKENS_MAX, token_bytes};
use ottla_protocol::Listener;
use ottla_transport::Budget;

use crate::broker::Broker;
use crate::counters::{Throttled, Usage};
use crate::net::{ListenerUsage, Network};
use crate::roles::Node;
use ottla_http::metrics::{Labels, Page};

/// The effect on a client when a limit is reached.
#[derive(Clone, Copy)]
pub enum WhenFull {
    /// Older entries make room, or the client is served without an entry. It is normal for such a limit to be reached.
    Evict,
    Wait,
    Reject,
}

use WhenFull::{Evict, Reject, Wait};

/// The limits of a node.
#[derive(Default)]
pub struct Limits(Vec<(Labels, Usage)>);

/// Returns the use of a budget in bytes.
pub fn bytes_of(budget: &Budget) -> Usage {
    (budget.used_bytes() as usize, budget.capacity_bytes() as usize)
}

impl Limits {
    pub fn add(&mut self, limit: &str, when_full: WhenFull, usage: Usage) {
        self.add_in("node", limit, when_full, usage);
    }

    /// Adds a limit of which the node has several, each with its own `scope`.
    pub fn add_in(&mut self, scope: &str, limit: &str, when_full: WhenFull, usage: Usage) {
        let when_full = match when_full {
            Evict => "evict",
            Wait => "wait",
            Reject => "reject",
        };
        self.0.push((Labels::of("limit", limit).and("scope", scope).and("when_full", when_full), usage));
    }

    /// Adds a limit that each coordinator has, with the use of the fullest one.
    pub fn add_fullest(&mut self, limit: &str, usages: impl Iterator<Item = Usage>) {
        if let Some(fullest) = usages.max() {
            self.add(limit, Reject, fullest);
        }
    }

    pub fn add_network(&mut self, network: &Network, listeners: &[ListenerUsage], pools: Usage) {
        self.add("receive_buffer_bytes", Evict, pools);
        self.add("frame_bytes", Wait, bytes_of(&network.budget));
        self.add("connection_descriptors", Reject, network.quotas.descriptor_usage());
        self.add("client_connections", Reject, network.quotas.client_usage());
        for listener in listeners {
            self.add_in(&listener.name, "listener_connections", Reject, listener.connections);
            if let Some(logins) = &listener.logins {
                self.add_in(&listener.name, "unauthenticated_connections", Evict, logins.unauthenticated);
                self.add_in(&listener.name, "pending_logins", Wait, logins.pending);
                self.add_in(&listener.name, "large_logins", Wait, logins.large);
            }
        }
    }

    pub fn add_node(&mut self, node: &Node, logs: &LogContext) {
        let context = &node.broker().context;
        let roles = context.config.roles;
        for (scope, kind, has_role) in [
            ("broker", Listener::Broker, roles.broker),
            ("controller", Listener::Controller, roles.controller),
        ] {
            if has_role {
                let capacity = node.capacity(kind);
                self.add_in(scope, "decoded_bytes", Wait, bytes_of(&capacity.decoded));
                self.add_in(scope, "response_bytes", Wait, bytes_of(&capacity.responses));
                self.add_in(scope, "small_request_threads", Wait, capacity.threads.usage());
                self.add_in(scope, "large_request_threads", Wait, capacity.large_threads.usage());
            }
        }
        self.add("recent_log_files", Evict, logs.files.recent_usage());
        self.add("unsynced_log_files", Wait, logs.files.unsynced_usage());
        self.add("tail_cache_bytes", Evict, (logs.tails.used(), logs.tails.limit()));
        for quota in Throttled::ALL {
            self.add_in(quota.name(), "quota_meters", Evict, context.quotas.meter_usage(quota));
        }
        if roles.controller {
            self.add("controller_inbox", Reject, node.controller().inbox_usage());
            self.add(
                "delegation_tokens",
                Reject,
                (node.image().delegation_tokens.iter().count(), TOKENS_MAX),
            );
            let bytes = node.image().delegation_tokens.iter().map(|(_, token)| token_bytes(token)).sum();
            self.add("delegation_token_bytes", Reject, (bytes, TOKEN_BYTES_MAX));
        }
    }

    pub fn add_broker(&mut self, broker: &Broker) {
        self.add("closed_clients", Evict, broker.context.load.clients.closed_usage());
        self.add("next_records", Evict, broker.lag.cache.lock().usage());
        self.add("consumer_reads", Wait, broker.partitions.reads.usage());
        self.add("fetch_sessions", Evict, broker.consumer_sessions.slot_usage());
        self.add_in("consumers", "fetch_session_bytes", Evict, bytes_of(broker.consumer_sessions.budget()));
        self.add_in("followers", "fetch_session_bytes", Evict, bytes_of(broker.follower_sessions.budget()));
        self.add("pending_verifications", Reject, broker.verifier.usage());
        let [sessions, session_partitions, partitions, spans] = broker.share_leader.usage();
        self.add("share_sessions", Reject, sessions);
        self.add("share_session_partitions", Reject, session_partitions);
        self.add("share_partitions", Reject, partitions);
        self.add("share_spans", Wait, spans);
        let states = broker.share_state.coordinators.inspect(|it| (it.memory_usage(), it.queue_usage()));
        let (memories, queues): (Vec<_>, Vec<_>) = states.map(|(_, usages)| usages).unzip();
        self.add_fullest("share_state_bytes", memories.into_iter());
        self.add_fullest("share_state_queue", queues.into_iter());
        let groups = &broker.groups.config().memory;
        self.add("group_bytes", Reject, (groups.bytes(), groups.bytes_max()));
    }

    pub fn write(&self, page: &mut Page) {
        page.gauge("ottla_limit_used", "The current use of a budget or table.")
            .samples(self.0.iter().map(|(labels, (used, _))| (labels, *used)));
        page.gauge("ottla_limit_capacity", "The size of a budget or table.")
            .samples(self.0.iter().map(|(labels, (_, capacity))| (labels, *capacity)));
    }
}
