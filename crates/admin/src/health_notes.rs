//! What the status of a health check does not show: unfinished work, and the parts that could not be checked.
//!
//! A note never changes the status. It ends with its remedy, which is a command where one exists.

mod dead_letters;
mod delays;
mod group_configs;
mod groups;
mod mirrors;
mod remote_replication;
pub(crate) mod voters;

use std::collections::BTreeMap;
use std::path::Path;
use std::time::Duration;

use futures_util::future::{join_all, join3};
use ottla_client::admin::{ConfigResourceType, LogDir, VoterEndpoint};
use ottla_client::{Admin, CallOptions, Client, Peers, Target};
use ottla_model::NodeId;
use ottla_model::lists::abridged;
use ottla_protocol::api::describe_configs::{DescribeConfigsRequest, DescribeConfigsResource};
use ottla_protocol::api::list_partition_reassignments::ListPartitionReassignmentsRequest;
use ottla_protocol::api::scrub::{KEPT_JOURNAL, KEPT_RECORDS};

use crate::error::list;
use crate::health::{Health, NodeState, QUORUM_LANE, Quorum};
use crate::quorum::parse_endpoint;
use crate::reassign::log_dirs::{are_cordoned, is_nearly_full};
use crate::reassign::throttle::RATES;
use crate::scrub::{self, Damage, Replicas, State};
use crate::survey::Storage;
use crate::units::{self, plural};

/// The source in DescribeConfigs of a value that was set on one running broker.
const DYNAMIC_BROKER_CONFIG: i8 = 2;
/// A broker without replicas is reported if the brokers have this many on average. Fewer can miss it by chance.
const REPLICAS_PER_BROKER_MIN: usize = 3;
/// The number of kept files that are named for a log directory.
const KEPT_NAMED_MAX: usize = 5;

/// Returns one line for each note about a checked cluster, in at most `timeout`.
pub async fn collect(admin: &Admin, health: &Health, timeout: Duration) -> Vec<String> {
    let expiring = health.certificates.iter().filter(|certificate| !certificate.has_expired);
    let mut notes: Vec<_> = expiring.map(|certificate| format!("{certificate}; replace it")).collect();
    notes.extend(health.findings.iter().filter(|it| !it.is_problem).map(|it| it.message.to_string()));
    notes.extend(partial_backup(health));
    notes.extend(health.scrub.describe(State::Repairing));
    notes.extend(health.scrub.describe_overdue());
    let replicas = Replicas::all(&health.metadata);
    let (kept, (others, low_dirs)) = tokio::join!(
        health.scrub.kept_files(admin.client(), &replicas, timeout),
        of_cluster(admin, health, timeout)
    );
    notes.extend(health.scrub.describe_kept(&kept).into_iter().chain(others));
    notes.extend(low_dirs.iter().filter_map(|(broker, dir)| deletable(*broker, dir, &kept)));
    notes
}

/// Names the kept files that take space in a log directory which is nearly full.
fn deletable(broker: NodeId, dir: &str, kept: &[Damage]) -> Option<String> {
    let takes_space = |it: &&Damage| {
        it.node == broker
            && Path::new(&it.file).starts_with(dir)
            && matches!(&*it.kind, KEPT_RECORDS | KEPT_JOURNAL)
    };
    let files = kept.iter().filter(takes_space).map(|it| it.file.escape_debug());
    let named = abridged(files, KEPT_NAMED_MAX);
    (!named.is_empty()).then(|| {
        format!(
            "broker {broker} keeps files aside on a nearly full disk, which you can move or delete: {named}"
        )
    })
}

/// It is no problem, because a rolling restart that enables backups waits for a healthy cluster after each broker.
fn partial_backup(health: &Health) -> Option<String> {
    let backups = &health.tiers.backups;
    let without: Vec<_> =
        backups.iter().filter(|(_, it)| it.interval_ms == 0).map(|(id, _)| format!("broker {id}")).collect();
    (1..backups.len()).contains(&without.len()).then(|| {
        format!(
            "the backup lacks the group offsets, log start offsets and schemas of the partitions on {}; set \
             remote.backup.interval.ms on every broker",
            without.join(", ")
        )
    })
}

/// Returns the notes, and the log directories that are nearly full.
async fn of_cluster(
    admin: &Admin,
    health: &Health,
    timeout: Duration,
) -> (Vec<String>, Vec<(NodeId, String)>) {
    let mut low_dirs = Vec::new();
    let notes = match &health.quorum {
        // The metadata is out of date, and no remedy works without a controller.
        Quorum::Missing => Vec::new(),
        Quorum::Unknown(reason) => {
            let scope = match health.peers {
                Peers::Brokers => "the brokers, and the topics that this principal may describe",
                Peers::Controllers => "whether the controllers respond",
            };
            let mut unchecked =
                format!("the quorum was not checked, so the status covers only {scope}: {reason}");
            if health.scrub.failures.values().any(scrub::is_denied) {
                unchecked += ", as does the check for damaged replicas";
            }
            displaced_leaders(health).into_iter().chain([unchecked]).collect()
        }
        Quorum::Active(view) if health.peers == Peers::Controllers => {
            let mut notes = voters::notes(health, view, |_| None);
            notes.push("brokers and partitions were not checked; connect to a broker to include them".into());
            notes
        }
        Quorum::Active(view) => {
            let up: Vec<_> =
                health.metadata.brokers.keys().copied().filter(|id| is_up(health, *id)).collect();
            let (details, of_mirrors, of_delays, of_dead_letters, of_uploads, of_groups) = tokio::join!(
                Details::fetch(admin, health, timeout),
                mirrors::notes(admin.client(), &up, timeout),
                delays::notes(admin.client(), &health.metadata, &up, timeout),
                dead_letters::notes(admin.client(), &up, timeout),
                remote_replication::note(admin.client(), &up, timeout),
                groups::notes(admin.client(), &up, timeout),
            );
            let mut notes = voters::notes(health, view, |id| Some(&details.configs.get(&id)?.values));
            notes.extend(displaced_leaders(health));
            notes.extend(details.reassignments());
            for (id, directories) in &details.storage.brokers {
                notes.extend(directories.iter().filter_map(|directory| log_directory(*id, directory)));
                let low = directories.iter().filter(|it| it.error_code == 0 && is_nearly_full(it));
                low_dirs.extend(low.map(|it| (*id, it.log_dir.to_string())));
            }
            notes.extend(details.unused_brokers(health));
            notes.extend(of_mirrors.into_iter().chain(of_delays).chain(of_dead_letters).chain(of_uploads));
            notes.extend(of_groups.into_iter().chain(details.unchecked()));
            notes
        }
    };
    (notes, low_dirs)
}

/// The responses that only the notes need. A broker that is missing from a map did not respond, or denied the request.
struct Details {
    /// The brokers that were queried.
    up: Vec<NodeId>,
    configs: BTreeMap<NodeId, BrokerConfigs>,
    storage: Storage,
    /// The number of partitions that are being reassigned.
    moving: Option<usize>,
}

struct BrokerConfigs {
    values: voters::Configs,
    /// Whether the broker has a replication throttle of its own, as a reassignment sets it.
    is_throttled: bool,
}

impl Details {
    async fn fetch(admin: &Admin, health: &Health, timeout: Duration) -> Self {
        let (client, mut reachable) = (admin.client(), (*health.metadata).clone());
        reachable.brokers.retain(|id, _| is_up(health, *id));
        let up: Vec<_> = reachable.brokers.keys().copied().collect();
        let configs: Vec<_> = up.iter().map(|id| fetch_configs(client, *id, timeout)).collect();
        let (configs, storage, moving) =
            join3(join_all(configs), Storage::fetch(admin, &reachable, Some(&[]), timeout), async {
                count_reassignments(client, *up.first()?, timeout).await
            })
            .await;
        let configs = up.iter().zip(configs).filter_map(|(id, configs)| Some((*id, configs?))).collect();
        Self { up, configs, storage, moving }
    }

    /// Reports the reassignments in progress, or the throttle that earlier ones have left.
    fn reassignments(&self) -> Option<String> {
        let throttled: Vec<_> =
            self.configs.iter().filter(|(_, it)| it.is_throttled).map(|(id, _)| *id).collect();
        match self.moving? {
            0 if throttled.is_empty() => None,
            0 => Some(format!(
                "a replication throttle is set on {} although no reassignment is in progress; remove it with \
                 `ottla reassign throttle none`",
                brokers(&throttled)
            )),
            moving => Some(format!(
                "the reassignment of {} is in progress; follow it with `ottla reassign wait`",
                plural(moving, "partition")
            )),
        }
    }

    /// Reports the brokers that are cordoned, and those that have been added but have received no replicas.
    fn unused_brokers(&self, health: &Health) -> Vec<String> {
        let mut replicas = BTreeMap::<NodeId, usize>::new();
        for partition in health.metadata.topics.values().flat_map(|topic| &topic.partitions) {
            partition.replicas.iter().for_each(|id| *replicas.entry(*id).or_default() += 1);
        }
        let are_many = replicas.values().sum::<usize>() >= REPLICAS_PER_BROKER_MIN * health.nodes.len();
        let (mut notes, mut empty) = (Vec::new(), Vec::new());
        for (id, directories) in &self.storage.brokers {
            let count = replicas.get(id).copied().unwrap_or(0);
            if are_cordoned(directories) {
                notes.push(format!(
                    "broker {id} is cordoned and has {}; finish retiring it, or run \
                     `ottla configs set broker {id} cordoned.log.dirs=`",
                    plural(count, "replica")
                ));
            } else if count == 0 && are_many {
                empty.push(*id);
            }
        }
        if !empty.is_empty() {
            notes.push(format!(
                "there are no replicas on {}; `ottla balancer run` moves some there",
                brokers(&empty)
            ));
        }
        notes
    }

    fn unchecked(&self) -> Option<String> {
        let lacking = |what: &str, is_known: &dyn Fn(&NodeId) -> bool| {
            let ids: Vec<_> = self.up.iter().copied().filter(|id| !is_known(id)).collect();
            (!ids.is_empty()).then(|| format!("the {what} of {}", brokers(&ids)))
        };
        let parts = [
            self.moving.is_none().then(|| "the reassignments".to_owned()),
            lacking("roles and throttles", &|id| self.configs.contains_key(id)),
            lacking("log directories", &|id| self.storage.brokers.contains_key(id)),
        ];
        let parts: Vec<_> = parts.into_iter().flatten().collect();
        (!parts.is_empty())
            .then(|| format!("not checked, because a request was denied or failed: {}", parts.join("; ")))
    }
}

/// Returns the controller endpoint of a node that is also a broker at `host`, or `None` if its configs do not show it.
pub(crate) async fn controller_endpoint(
    client: &Client,
    broker: NodeId,
    host: &str,
) -> Option<VoterEndpoint> {
    let configs = fetch_configs(client, broker, client.api_timeout()).await?;
    parse_endpoint(&voters::endpoint(&configs.values, host)?)
}

async fn fetch_configs(client: &Client, broker: NodeId, timeout: Duration) -> Option<BrokerConfigs> {
    let resource = DescribeConfigsResource {
        resource_type: ConfigResourceType::Broker as i8,
        resource_name: broker.to_string().into(),
        configuration_keys: Some(voters::CONFIGS.into_iter().chain(RATES).map(Into::into).collect()),
    };
    let request = DescribeConfigsRequest { resources: vec![resource], ..Default::default() };
    let response =
        client.within(timeout, "DescribeConfigs", client.call(Target::Node(broker), request)).await;
    let configs = response.ok()?.results.into_iter().find(|result| result.error_code == 0)?.configs;
    let is_throttled =
        configs.iter().any(|it| it.config_source == DYNAMIC_BROKER_CONFIG && RATES.contains(&&*it.name));
    let values = configs.into_iter().filter_map(|it| Some((it.name.to_string(), it.value?.to_string())));
    Some(BrokerConfigs { values: values.collect(), is_throttled })
}

async fn count_reassignments(client: &Client, broker: NodeId, timeout: Duration) -> Option<usize> {
    let timeout_ms = i32::try_from(timeout.as_millis()).unwrap_or(i32::MAX);
    let request = ListPartitionReassignmentsRequest { timeout_ms, topics: None };
    // The broker forwards this request to the active controller.
    let options = CallOptions { lane: QUORUM_LANE, timeout: Some(timeout), version_max: None };
    let call = client.call_with(Target::Node(broker), request, options);
    let response = client.within(timeout, "ListPartitionReassignments", call).await.ok()?;
    (response.error_code == 0).then(|| response.topics.iter().map(|topic| topic.partitions.len()).sum())
}

/// Reports the partitions whose leader a preferred election would change.
fn displaced_leaders(health: &Health) -> Option<String> {
    let partitions = health.metadata.topics.values().flat_map(|topic| &topic.partitions);
    let displaced = partitions.filter(|partition| {
        partition.leader.zip(partition.replicas.first()).is_some_and(|(leader, preferred)| {
            leader != *preferred && partition.isr.contains(preferred) && is_up(health, *preferred)
        })
    });
    let count = displaced.count();
    (count > 0).then(|| {
        format!(
            "the leader is not the preferred replica in {count} of {}; balance the leaders with \
             `ottla elect preferred --all`",
            plural(health.partitions(), "partition")
        )
    })
}

/// Reports a log directory that is offline or nearly full.
pub fn log_directory(broker: NodeId, directory: &LogDir) -> Option<String> {
    let state = if directory.error_code != 0 {
        "is offline; fix the cause that the broker has logged, such as a failed disk, and restart the broker"
            .to_owned()
    } else if is_nearly_full(directory) {
        format!(
            "is nearly full, with {} left; find the largest replicas with `ottla log-dirs describe --replicas`",
            units::bytes(directory.usable_bytes as f64)
        )
    } else {
        return None;
    };
    Some(format!("log directory {} of broker {broker} {state}", directory.log_dir.escape_debug()))
}

fn is_up(health: &Health, id: NodeId) -> bool {
    health.nodes.get(&id).is_some_and(|node| node.state == NodeState::Up)
}

fn brokers(ids: &[NodeId]) -> String {
    format!("{} {}", if ids.len() == 1 { "broker" } else { "brokers" }, list(ids))
}
