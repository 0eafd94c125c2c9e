//! The active controller's periodic tasks, and the responses that wait for a commit.

use std::collections::{BTreeMap, VecDeque};

use ottla_controller::{Controller, ControllerConfig, ELECTIONS_PER_ROUND, Random, TOKENS_PER_SWEEP};
use ottla_metadata::MetadataImage;
use ottla_model::{LeaderEpoch, Monotonic, NodeId, Offset};
use ottla_protocol::records::metadata::MetadataRecord;
use ottla_runtime::clock;

use super::handle::{ControllerError, Recipient, Release};
use crate::config::ServerConfig;

/// The intervals of the active controller's periodic tasks.
#[derive(Clone, Copy)]
pub struct Intervals {
    /// 0 disables no-op records.
    no_op_ms: i64,
    /// `None` disables automatic leader rebalancing.
    balance_ms: Option<i64>,
    unclean_ms: i64,
    /// `None` if delegation tokens are disabled.
    token_sweep_ms: Option<i64>,
}

impl Intervals {
    pub fn new(config: &ServerConfig) -> Self {
        let balance_ms = config.lifecycle.leader_imbalance_check_interval_seconds.saturating_mul(1000);
        Self {
            no_op_ms: config.metadata_log.idle_interval_ms_max.into(),
            balance_ms: config.lifecycle.auto_leader_rebalance.then_some(balance_ms),
            unclean_ms: config.lifecycle.unclean_leader_election_interval_ms,
            token_sweep_ms: config.tokens.secret.is_some().then_some(config.tokens.sweep_interval_ms),
        }
    }
}

/// Pending responses, each with the log end offset that it waits for.
type Pending = VecDeque<(Offset, Release)>;

/// A term as the active controller.
pub struct Active {
    pub epoch: LeaderEpoch,
    pub controller: Controller,
    /// Responses that wait for the commit.
    to_brokers: Pending,
    /// Responses that also wait until this node has applied the change.
    to_clients: Pending,
    pub last_append: Monotonic,
    next_balance: Monotonic,
    next_unclean: Monotonic,
    next_token_sweep: Monotonic,
}

impl Active {
    #[allow(clippy::too_many_arguments, reason = "the controller's initial state")]
    pub fn new(
        now: Monotonic,
        epoch: LeaderEpoch,
        config: ControllerConfig,
        image: MetadataImage,
        log_end: Offset,
        registered_at: BTreeMap<NodeId, Offset>,
        seed: [u64; 2],
        intervals: &Intervals,
    ) -> Self {
        Self {
            epoch,
            controller: Controller::new(now, config, image, log_end, registered_at, Random::from_seed(seed)),
            to_brokers: Pending::new(),
            to_clients: Pending::new(),
            last_append: now,
            next_balance: now + intervals.balance_ms.unwrap_or(0),
            next_unclean: now + intervals.unclean_ms,
            next_token_sweep: intervals.token_sweep_ms.map_or(Monotonic::MAX, |interval| now + interval),
        }
    }

    /// Returns the records of the next due task. Tasks run one at a time, because each must see the previous one's
    /// changes; call this until it returns nothing.
    pub fn due(&mut self, now: Monotonic, intervals: &Intervals) -> Vec<MetadataRecord> {
        let records = self.controller.fence_stale_broker(now);
        if !records.is_empty() {
            return records;
        }
        let records = self.controller.elect_best_logs(now);
        if !records.is_empty() {
            return records;
        }
        let records = self.controller.elect_for_maintenance();
        if !records.is_empty() {
            tracing::info!(partitions = records.len(), "moving leaders because of broker maintenance");
            return records;
        }
        if let Some(interval) = intervals.balance_ms.filter(|_| now >= self.next_balance) {
            let records = self.controller.balance_leaders();
            if records.len() < ELECTIONS_PER_ROUND {
                self.next_balance = now + interval;
            }
            if !records.is_empty() {
                return records;
            }
        }
        if now >= self.next_unclean {
            let records = self.controller.elect_uncleanly();
            if records.len() < ELECTIONS_PER_ROUND {
                self.next_unclean = now + intervals.unclean_ms;
            }
            if !records.is_empty() {
                return records;
            }
        }
        if let Some(interval) = intervals.token_sweep_ms.filter(|_| now >= self.next_token_sweep) {
            let records = self.controller.sweep_tokens(clock::now());
            if records.len() < TOKENS_PER_SWEEP {
                self.next_token_sweep = now + interval;
            }
            if !records.is_empty() {
                return records;
            }
        }
        match intervals.no_op_ms {
            0 => Vec::new(),
            interval if now - self.last_append < interval => Vec::new(),
            _ => self.controller.no_op(),
        }
    }

    /// Returns when [`Self::due`] next has work.
    pub fn deadline(&self, intervals: &Intervals) -> Monotonic {
        // A controller that has just been elected may have inherited a maintenance.
        if self.controller.is_maintenance_due() {
            return self.last_append;
        }
        let no_op = match intervals.no_op_ms {
            0 => Monotonic::MAX,
            interval => self.last_append + interval,
        };
        let balance = intervals.balance_ms.map_or(Monotonic::MAX, |_| self.next_balance);
        let session_end = self.controller.next_session_end().unwrap_or(Monotonic::MAX);
        let election = balance.min(self.next_unclean).min(self.controller.next_best_log_check());
        no_op.min(session_end).min(election).min(self.next_token_sweep)
    }

    pub fn pending(&mut self, recipient: Recipient) -> &mut Pending {
        match recipient {
            Recipient::Broker => &mut self.to_brokers,
            Recipient::Client => &mut self.to_clients,
        }
    }

    /// Releases responses to brokers up to `committed`, and responses to clients up to `published`.
    pub fn release(&mut self, committed: Offset, published: Offset) {
        for (pending, reached) in [(&mut self.to_brokers, committed), (&mut self.to_clients, published)] {
            while let Some((_, release)) = pending.pop_front_if(|(end, _)| *end <= reached) {
                release(Ok(()));
            }
        }
    }

    /// Fails all pending responses at the end of the term. Their records may or may not be committed later.
    pub fn abandon(self, error: ControllerError) {
        for (_, release) in self.to_brokers.into_iter().chain(self.to_clients) {
            release(Err(error));
        }
    }
}
