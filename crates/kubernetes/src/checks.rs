//! Rejects the changes that a cluster cannot take one node at a time. These checks change nothing.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::Duration;

use ottla_admin::balancer::{Settings, TIMEOUT};
use ottla_admin::health::{Health, NodeState};
use ottla_client::Admin;
use serde_json::Value;
use tokio::time::timeout;

use crate::error::{Error, Result};
use crate::job::{Job, Poll};
use crate::pod::{Pod, State};
use crate::release::{Release, Role};
use crate::volumes::{CLAIMS, claim_name};

/// The label with the number of static voters. Unlike `replicas`, it does not change with `kubectl scale`.
const VOTERS: &str = "ottla/voters";
/// The highest number of controllers that the chart accepts.
const VOTERS_MAX: i32 = 7;
/// How long the Job tries to reach a cluster whose pods are ready.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(45);

/// The new configs that must agree with those of the running nodes.
#[derive(Clone, Debug)]
pub struct NodeConfigs {
    /// `CLUSTER_ID`.
    pub cluster_id: Option<String>,
    /// `log.dirs`.
    pub log_dirs: Vec<PathBuf>,
    /// The directory of the metadata log.
    pub metadata_log_dir: PathBuf,
    /// The security protocol of each listener, both in upper case.
    pub protocols: BTreeMap<String, String>,
    /// The listeners through which a node reaches the others.
    pub between_nodes: Vec<String>,
}

/// Fails unless the release has this number of controllers, and so had an earlier one that has left its claims.
pub async fn controllers(job: &Job, release: &Release, count: u16) -> Result<()> {
    let read = |node| job.find(CLAIMS, &claim_name(job, Role::Controller, node));
    let claims: Vec<_> =
        job.until(async || (0..VOTERS_MAX).map(read).collect::<Result<_>>().map(Poll::Ready)).await?;
    let of_claims = claims.iter().flatten().map(|claim| claim["metadata"]["labels"][VOTERS].as_str());
    // The claims of a running release prove nothing more, and chart 0.4.0 has accepted other labels on them.
    let of_claims = of_claims.filter(|_| release.is_empty());
    let of_sets =
        release.sets.iter().map(|set| set.object["spec"]["selector"]["matchLabels"][VOTERS].as_str());
    let mut numbers = of_sets.chain(release.pods().map(|pod| pod.label(VOTERS))).chain(of_claims).flatten();
    let Some(installed) = numbers.find(|number| number.parse() != Ok(count)) else { return Ok(()) };
    Err(Error::rejected(
        format!(
            "controllers cannot change from {installed} to {count}: changing static voters can lose metadata"
        ),
        format!("set controllers={installed}; the value `brokers` adds and removes nodes"),
    ))
}

/// Fails unless a node with the `new` configs can join the running ones.
pub fn configs(job: &Job, release: &Release, new: &NodeConfigs) -> Result<()> {
    for pod in release.pods().filter(|pod| pod.has_joined()) {
        if let (Some(old), Some(new)) = (pod.variable("CLUSTER_ID"), &new.cluster_id)
            && old != new
        {
            let cause =
                format!("clusterId cannot change from {old} to {new}: the volumes belong to the former");
            return Err(Error::rejected(cause, format!("set clusterId={old}")));
        }
        compare_directories(pod, new)?;
        match protocols_of(pod) {
            Some(old) => compare_protocols(&old, new)?,
            None => job
                .warn(&format!("cannot compare the listeners: pod {} does not show its protocols", pod.name)),
        }
    }
    Ok(())
}

/// Fails if the pods of the new `specs` need a variable from a Secret or a ConfigMap that this Job has not received.
/// Under Argo CD the Job starts without them, because it also runs before they are first created.
pub fn variables(specs: &Value) -> Result<()> {
    let pods = specs.as_object().into_iter().flatten().map(|(_, spec)| &spec["template"]["spec"]);
    for variable in pods.filter_map(|pod| pod["containers"][0]["env"].as_array()).flatten() {
        let (name, from) = (variable["name"].as_str().unwrap_or_default(), &variable["valueFrom"]);
        let source = from.get("secretKeyRef").or(from.get("configMapKeyRef"));
        if let Some(source) = source.filter(|it| it["optional"] != true && std::env::var_os(name).is_none()) {
            let cause = format!(
                "the variable {name} needs the key {} of {}, which does not exist",
                source["key"], source["name"]
            );
            return Err(Error::rejected(cause, "create it first, or correct the value `env`"));
        }
    }
    Ok(())
}

/// Fails if a node would no longer find its logs. It would format the new directory, and start empty.
fn compare_directories(pod: &Pod, new: &NodeConfigs) -> Result<()> {
    let variable = |name| pod.variable(name).filter(|it| !it.contains('$'));
    let Some(old) = variable("KAFKA_LOG_DIRS") else { return Ok(()) };
    let mut paths = old.split(',').map(str::trim);
    let metadata = variable("KAFKA_METADATA_LOG_DIR").or(paths.clone().next());
    let left = paths.find(|old| !new.log_dirs.iter().any(|new| new == Path::new(old)));
    let Some(left) = left.or(metadata.filter(|old| new.metadata_log_dir != Path::new(old))) else {
        return Ok(());
    };
    Err(Error::rejected(
        format!(
            "log.dirs and metadata.log.dir cannot change: the nodes would start without their logs in {left}"
        ),
        "keep the former values of both configs",
    ))
}

fn protocols_of(pod: &Pod) -> Option<BTreeMap<String, String>> {
    let map = pod.variable("KAFKA_LISTENER_SECURITY_PROTOCOL_MAP").filter(|it| !it.contains('$'))?;
    let word = |text: &str| text.trim().to_ascii_uppercase();
    let entries = map.trim_matches(['"', '\'']).split(',').filter_map(|entry| entry.split_once(':'));
    Some(entries.map(|(listener, protocol)| (word(listener), word(protocol))).collect())
}

fn compare_protocols(old: &BTreeMap<String, String>, new: &NodeConfigs) -> Result<()> {
    let changed = new.protocols.iter().filter_map(|(listener, protocol)| {
        let former = old.get(listener).filter(|former| *former != protocol)?;
        Some(format!("{listener} from {former} to {protocol}"))
    });
    let changed = Vec::from_iter(changed).join(", ");
    if !changed.is_empty() {
        return Err(Error::rejected(
            format!("the protocol of a listener cannot change in a running cluster: {changed}"),
            "choose TLS and SASL at the installation, because nodes with different protocols cannot reach each \
             other; to change them with an outage, uninstall the release and install it again, which keeps the claims",
        ));
    }
    let Some(added) = new.between_nodes.iter().find(|listener| !old.contains_key(*listener)) else {
        return Ok(());
    };
    Err(Error::rejected(
        format!(
            "a restarted node would connect to the listener {added}, which the running nodes do not have"
        ),
        "add the listener in one upgrade, and use it between the nodes in the next",
    ))
}

/// Fails if pods are ready, but the Job cannot use the cluster as the roll must.
pub async fn access(job: &Job, release: &Release, admin: &Admin) -> Result<()> {
    if release.pods().all(|pod| pod.state != State::Ready) {
        return Ok(());
    }
    let reached = job.until(async || {
        let health = Health::check(admin, TIMEOUT).await?;
        if health.nodes.values().all(|node| node.state != NodeState::Up) {
            return Ok(Poll::Pending("no broker responds at its advertised address".into()));
        }
        Ok(Poll::Ready(Settings::read(admin, TIMEOUT).await?))
    });
    let cause = match timeout(CONNECT_TIMEOUT, reached).await {
        Ok(Ok(_)) => return Ok(()),
        Ok(Err(error)) => error.to_string(),
        Err(_) => job.awaited().unwrap_or_default(),
    };
    Err(Error::rejected(
        format!("this Job cannot administer the running cluster: {cause}"),
        "check the network policies, and that sasl.secretName has the passwords of the running nodes\n\
         the value clientConfig selects another listener or login; or set \
         upgrade.enabled=false, and replace the pods yourself",
    ))
}
