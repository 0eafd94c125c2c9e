//! The `balancer.` configs of a cluster, and edits of its two lists of brokers.
//!
//! Only Ottla's brokers show the values, and only an Ottla controller can append to the lists.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesOrdered;
use ottla_balancer::BalancerConfig;
use ottla_client::Admin;
use ottla_client::admin::ConfigResourceType;
use ottla_model::{ErrorCode, NodeId};
use ottla_protocol::api::describe_configs::DescribeConfigsResult;
use ottla_timers::Timer;
use tokio::time::{Instant, sleep};

use super::requests::{self, Operation};
use crate::error::list;
use crate::{Error, Result};

pub(super) const RETIRING: &str = "balancer.retiring.brokers";
pub(super) const MAINTENANCE: &str = "balancer.maintenance.brokers";
/// The loop sets this to its reason while it is stalled.
pub const STALLED: &str = "balancer.stalled.reason";
/// The time between two checks whether a broker has applied an edit.
const PAUSE: Duration = Duration::from_millis(50);
/// The time after which a rewritten list is read again, so that a concurrent rewrite has arrived.
const SETTLING: Duration = Duration::from_millis(500);

/// Values of `balancer.` configs by name. A name may lack the prefix.
pub type Configs = BTreeMap<String, String>;

/// What the brokers show of the balancer.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Settings {
    /// The values that are visible.
    pub values: Configs,
    /// The configs that are set, but whose values no broker shows.
    pub hidden: Vec<String>,
    /// The broker that showed the values. `None` if all run Apache Kafka.
    pub witness: Option<NodeId>,
    /// The live broker with the lowest id, if it does not have the balancer.
    pub unable_host: Option<NodeId>,
    /// Why the loop is stalled, if it has published that.
    pub stalled: Option<String>,
}

impl Settings {
    /// Reads the configs from the first broker that shows them.
    pub async fn read(admin: &Admin, timeout: Duration) -> Result<Self> {
        let brokers = requests::live_brokers(admin, timeout).await?;
        let keys = [&BalancerConfig::NAMES[..], &[STALLED]].concat();
        let mut calls = FuturesOrdered::new();
        for id in &brokers {
            calls.push_back(requests::describe_broker(admin, *id, &keys, timeout));
        }
        let (mut found, mut unable_host, mut failure) = (None, None, None);
        for id in &brokers {
            match calls.next().await.expect("invariant: each broker has a call") {
                Err(error) => failure = Some(error),
                Ok(described) => {
                    let settings = Self::of(*id, &described);
                    if settings.witness.is_some() {
                        return Ok(Self { unable_host, ..settings });
                    }
                    unable_host = unable_host.or(Some(*id).filter(|id| *id == brokers[0]));
                    found = Some(settings);
                }
            }
        }
        match failure {
            // The broker that did not respond may be the one that shows the values.
            Some(error) if found.as_ref().is_none_or(|it| !it.hidden.is_empty()) => Err(error.into()),
            _ => Ok(Self { unable_host: Some(brokers[0]), ..found.unwrap_or_default() }),
        }
    }

    fn of(broker: NodeId, described: &DescribeConfigsResult) -> Self {
        let mut settings = Self::default();
        for config in &described.configs {
            match (config.name.as_str(), config.value.as_deref()) {
                (STALLED, _) if config.is_sensitive => {
                    settings.stalled = Some("the bytes left to copy do not fall".into());
                }
                (STALLED, reason) => settings.stalled = reason.map(str::to_owned),
                (name, Some(value)) => drop(settings.values.insert(name.to_owned(), value.to_owned())),
                (name, None) => settings.hidden.push(name.to_owned()),
            }
        }
        Self { witness: (!settings.values.is_empty()).then_some(broker), ..settings }
    }

    /// Returns the config with `overrides` applied. They replace values, but add to the two lists of brokers.
    pub fn config(&self, overrides: &Configs) -> Result<BalancerConfig> {
        let mut config = parse(BalancerConfig::default(), &self.values)?;
        let (retiring, maintenance) = (config.retiring_brokers.clone(), config.maintenance_brokers.clone());
        config = parse(config, overrides)?;
        config.retiring_brokers.extend(retiring);
        config.maintenance_brokers.extend(maintenance);
        Ok(config)
    }

    /// Returns why no broker runs the loop, if none does.
    pub fn without_loop(&self) -> Option<String> {
        let id = self.unable_host?;
        Some(format!(
            "no broker runs the balancer, because broker {id} has the lowest id and runs Apache Kafka"
        ))
    }

    /// Returns the brokers of a list. An entry that is not an id does not count.
    pub(super) fn listed(&self, name: &str) -> BTreeSet<NodeId> {
        self.listed_in_order(name).into_iter().collect()
    }

    /// Returns the brokers of a list in the order in which the controller has appended them.
    pub(super) fn listed_in_order(&self, name: &str) -> Vec<NodeId> {
        let entries = self.values.get(name).into_iter().flat_map(|list| list.split(','));
        entries.filter_map(|entry| entry.trim().parse().ok().map(NodeId)).collect()
    }
}

pub(super) fn parse(mut config: BalancerConfig, values: &Configs) -> Result<BalancerConfig> {
    values.iter().try_for_each(|(name, value)| config.set(name, value))?;
    Ok(config)
}

/// An edit of a list of brokers.
pub(super) struct Edit<'a> {
    pub list: &'static str,
    /// `Append` or `Subtract`.
    pub operation: Operation,
    pub brokers: &'a BTreeSet<NodeId>,
}

impl Edit<'_> {
    /// Has the controller edit the list, which loses no concurrent edit. Returns false if it runs Apache Kafka and
    /// therefore cannot.
    pub async fn send(&self, admin: &Admin, timeout: Duration) -> Result<bool> {
        let value = list(&Vec::from_iter(self.brokers));
        match self.write(admin, self.operation, value, timeout).await {
            Err(Error::Client(error))
                if error.code() == Some(ErrorCode::InvalidConfig)
                    && error.to_string().contains("is not LIST") =>
            {
                return Ok(false);
            }
            written => written?,
        }
        // The caller's next read must see the edit. It never does if somebody has undone it.
        let deadline = Instant::now() + timeout;
        while Instant::now() < deadline && !self.is_visible(&Settings::read(admin, timeout).await?) {
            sleep(PAUSE).await;
        }
        Ok(true)
    }

    /// Edits the list under any controller. If that cannot edit it, rewrites it until the result stays.
    pub async fn apply(&self, admin: &Admin, timeout: Duration) -> Result<()> {
        if self.send(admin, timeout).await? {
            return Ok(());
        }
        let deadline = Instant::now() + timeout;
        loop {
            let settings = Settings::read(admin, timeout).await?;
            if self.is_visible(&settings) {
                return Ok(());
            }
            if Instant::now() > deadline {
                return Err(Error::ListContended(self.list));
            }
            let value = list(&Vec::from_iter(self.applied_to(&settings)));
            self.write(admin, Operation::Set, value, timeout).await?;
            sleep(Timer::ListRewrite.or(SETTLING)).await;
        }
    }

    async fn write(
        &self,
        admin: &Admin,
        operation: Operation,
        value: String,
        timeout: Duration,
    ) -> Result<()> {
        let change = requests::changes(ConfigResourceType::Broker, "", [(self.list, operation, value)]);
        let attempt = |_| async {
            // An Apache Kafka broker rejects an append before the controller sees it.
            match Settings::read(admin, timeout).await {
                Ok(Settings { witness: Some(broker), .. }) => {
                    requests::alter_one(admin, broker, change.clone(), timeout).await.map(Ok)
                }
                Ok(_) => Ok(Err(Error::BalancerConfigsHidden)),
                Err(Error::Client(error)) => Err(error),
                Err(error) => Ok(Err(error)),
            }
        };
        admin.client().retry(timeout * 3, &format!("changing {}", self.list), attempt).await?
    }

    fn applied_to(&self, settings: &Settings) -> BTreeSet<NodeId> {
        match self.operation {
            Operation::Append => &settings.listed(self.list) | self.brokers,
            _ => &settings.listed(self.list) - self.brokers,
        }
    }

    fn is_visible(&self, settings: &Settings) -> bool {
        self.applied_to(settings) == settings.listed(self.list)
    }

    /// Removes brokers from a list, and returns those that were in it.
    pub async fn remove(
        admin: &Admin,
        list: &'static str,
        brokers: &BTreeSet<NodeId>,
        timeout: Duration,
    ) -> Result<BTreeSet<NodeId>> {
        let listed = &Settings::read(admin, timeout).await?.listed(list) & brokers;
        if !listed.is_empty() {
            Edit { list, operation: Operation::Subtract, brokers: &listed }.apply(admin, timeout).await?;
        }
        Ok(listed)
    }
}

/// Removes an unregistered broker from both lists, so that they do not apply to a new broker with its id. An Ottla
/// controller has done that already.
pub async fn unlist(admin: &Admin, broker: NodeId, timeout: Duration) -> Result<()> {
    for list in [RETIRING, MAINTENANCE] {
        Edit::remove(admin, list, &[broker].into(), timeout).await?;
    }
    Ok(())
}
