//! The state of each client instance that pushes metrics: when it may send its next request.

use std::collections::{BTreeMap, HashMap};
use std::sync::Weak;

use ottla_model::{ErrorCode, Monotonic, Uuid};
use ottla_protocol::Str;

use super::identity::Identity;
use super::subscriptions::Subscription;
use crate::counters::{ConnectionMeter, Usage, shortened};

/// Beyond this number, the least recently used instance is forgotten. Its next request is then not throttled.
pub const INSTANCES_MAX: usize = 16_384;
/// An idle instance is forgotten after three push intervals, but no sooner than this.
pub const IDLE_MS_MIN: i64 = 60_000;

/// The instance id and the principal. Clients choose their ids, and one user must not be able to throttle another.
type Key = (Uuid, Str);

/// The client instances of a broker.
#[derive(Default)]
pub struct Instances {
    /// Each instance with its key in `by_use`.
    pub by_key: HashMap<Key, (u64, Instance)>,
    pub by_use: BTreeMap<u64, Key>,
    uses: u64,
}

/// One client instance. It starts afresh when any subscription changes, or when its connection closes.
pub struct Instance {
    connection: Weak<ConnectionMeter>,
    version: u64,
    interval_ms: i64,
    used_at: Monotonic,
    /// The time of the last request that was not too early.
    accepted_at: Option<Monotonic>,
    /// Whether that request has fetched the subscription. The first push may be early, because clients add jitter.
    awaits_first_push: bool,
    /// Whether the last push has failed for a reason that a new subscription repairs.
    needs_subscription: bool,
    is_terminating: bool,
}

impl Instances {
    /// Returns the client's instance, which is created if there is no current one.
    pub fn touch(&mut self, now: Monotonic, client: &Identity, subscription: &Subscription) -> &mut Instance {
        let key = (client.instance_id, shortened(&client.principal));
        let known = self.by_key.remove(&key).map(|(position, instance)| {
            self.by_use.remove(&position);
            instance
        });
        let known = known.filter(|it| it.is_live(now) && it.version >= subscription.version);
        let mut instance = known.unwrap_or_else(|| Instance::new(now, client, subscription));
        instance.used_at = now;
        while let Some(oldest) = self.by_use.first_entry()
            && (self.by_key.len() >= INSTANCES_MAX || !self.by_key[oldest.get()].1.is_live(now))
        {
            self.by_key.remove(&oldest.remove());
        }
        self.uses += 1;
        self.by_use.insert(self.uses, key.clone());
        &mut self.by_key.entry(key).or_insert((self.uses, instance)).1
    }

    /// Returns the number of live instances, and its limit.
    pub fn usage(&self, now: Monotonic) -> Usage {
        (self.by_key.values().filter(|(_, instance)| instance.is_live(now)).count(), INSTANCES_MAX)
    }
}

impl Instance {
    pub fn new(now: Monotonic, client: &Identity, subscription: &Subscription) -> Self {
        Self {
            connection: Weak::clone(&client.connection),
            version: subscription.version,
            interval_ms: subscription.interval_ms.into(),
            used_at: now,
            accepted_at: None,
            awaits_first_push: false,
            needs_subscription: false,
            is_terminating: false,
        }
    }

    fn is_live(&self, now: Monotonic) -> bool {
        self.connection.strong_count() > 0 && now.0 - self.used_at.0 < IDLE_MS_MIN.max(3 * self.interval_ms)
    }

    fn is_due(&self, now: Monotonic) -> bool {
        self.accepted_at.is_none_or(|last| now.0 - last.0 >= self.interval_ms)
    }

    /// Admits a request for the subscription, or fails with THROTTLING_QUOTA_EXCEEDED.
    pub fn subscribe(&mut self, now: Monotonic) -> Result<(), ErrorCode> {
        if self.is_due(now) {
            (self.accepted_at, self.awaits_first_push) = (Some(now), true);
        } else if !self.needs_subscription {
            return Err(ErrorCode::ThrottlingQuotaExceeded);
        }
        self.needs_subscription = false;
        Ok(())
    }

    /// Admits a push, and returns `checked`, which is the result of validating its fields.
    ///
    /// # Errors
    /// INVALID_REQUEST after a terminating push. THROTTLING_QUOTA_EXCEEDED for an early push that is not terminating.
    pub fn push<T>(
        &mut self,
        now: Monotonic,
        is_terminating: bool,
        checked: Result<T, ErrorCode>,
    ) -> Result<T, ErrorCode> {
        let outcome = if std::mem::replace(&mut self.is_terminating, is_terminating) {
            Err(ErrorCode::InvalidRequest)
        } else if self.awaits_first_push || self.is_due(now) {
            (self.accepted_at, self.awaits_first_push) = (Some(now), false);
            checked
        } else if is_terminating {
            checked
        } else {
            Err(ErrorCode::ThrottlingQuotaExceeded)
        };
        self.needs_subscription =
            matches!(outcome, Err(ErrorCode::UnknownSubscriptionId | ErrorCode::UnsupportedCompressionType));
        outcome
    }
}
