//! Keeps a dynamic config from hiding a change of the values.
//!
//! The cluster itself stores `min.insync.replicas` as a dynamic default when it first starts, so the roll updates that
//! copy. Any other dynamic config is an operator's, and the upgrade is rejected.

use std::env;

use ottla_client::Admin;
use ottla_client::admin::{ConfigChange, ConfigEntry, ConfigResourceType, Resource};

use crate::error::{Error, Result};
use crate::job::{Job, Poll};
use crate::pod::State;
use crate::release::{Release, Role};

const MIN_ISR: &str = "min.insync.replicas";
/// The entry with the value that the pods had before the roll.
const FORMER_MIN_ISR: &str = "former-min-insync-replicas";
const DEFAULT_SOURCE: &str = "DYNAMIC_DEFAULT_BROKER_CONFIG";

/// Fails if the upgrade changes a config that a dynamic one overrides.
pub async fn check(job: &Job, release: &Release, admin: &Admin) -> Result<()> {
    let metadata = admin.client().metadata();
    for pod in
        release.pods().filter(|pod| pod.state == State::Ready && metadata.brokers.contains_key(&pod.node))
    {
        let id = pod.node.to_string();
        let described = admin.describe_configs(&broker(&id)).await;
        let Ok(entries) = described.inspect_err(|error| {
            job.warn(&format!("cannot check the dynamic configs of broker {id}: {error}"));
        }) else {
            continue;
        };
        for entry in entries.iter().filter(|entry| entry.is_own(ConfigResourceType::Broker)) {
            check_entry(release, &id, entry)?;
        }
    }
    Ok(())
}

fn check_entry(release: &Release, id: &str, entry: &ConfigEntry) -> Result<()> {
    // A config with a listener's prefix leaves its synonyms in effect for the other listeners.
    let synonyms =
        entry.synonyms.iter().map(|(_, name, _)| name).filter(|_| !entry.name.starts_with("listener."));
    for name in synonyms.chain([&entry.name]) {
        let Some((former, new)) = change(release, name) else { continue };
        let is_default = entry.source == DEFAULT_SOURCE;
        let is_copy = is_default && name == MIN_ISR && entry.value == former;
        if is_copy || *name == entry.name && entry.value.as_ref() == Some(&new) {
            continue;
        }
        let command = match is_default {
            // The controller rejects its deletion.
            true if name == MIN_ISR => format!("set broker default {name}={new}"),
            true => format!("delete broker default {}", entry.name),
            false => format!("delete broker {id} {}", entry.name),
        };
        return Err(Error::rejected(
            format!(
                "the new value of {name} would have no effect: the dynamic config {} overrides it",
                entry.name
            ),
            format!("run `ottla configs {command}` in a pod, and repeat the upgrade"),
        ));
    }
    Ok(())
}

/// Records the `min.insync.replicas` of the pods before they are replaced, if it changes.
pub async fn remember(job: &Job) -> Result<()> {
    job.until(async || match change(&job.read_release()?, MIN_ISR) {
        Some((Some(former), _)) => job.remember(FORMER_MIN_ISR, &former).map(Poll::Ready),
        _ => Ok(Poll::Ready(())),
    })
    .await
}

/// Applies a changed `min.insync.replicas`, unless an operator has replaced the cluster's copy of the former one.
pub async fn apply(job: &Job, admin: &Admin) -> Result<()> {
    job.until(async || {
        let (Some(former), Ok(new)) = (job.recall(FORMER_MIN_ISR)?, env::var(variable(MIN_ISR))) else {
            return Ok(Poll::Ready(()));
        };
        let defaults = admin.describe_configs(&broker("")).await?;
        match defaults.into_iter().find(|it| it.name == MIN_ISR).and_then(|it| it.value).filter(|it| *it != new) {
            Some(copy) if copy == former => {
                admin.alter_configs(&broker(""), &[(MIN_ISR.into(), ConfigChange::Set(new.clone()))]).await?;
                job.done(&format!("changed the cluster's {MIN_ISR} from {former} to {new}"));
            }
            Some(other) => job.warn(&format!(
                "{MIN_ISR} stays {other}; `ottla configs set broker default {MIN_ISR}={new}` applies the values"
            )),
            None => {}
        }
        job.forget(FORMER_MIN_ISR).map(Poll::Ready)
    })
    .await
}

/// Returns the value of a config in a controller's pod, and the other value that this Job has for it.
fn change(release: &Release, name: &str) -> Option<(Option<String>, String)> {
    let name = variable(name);
    let new = env::var(&name).ok()?;
    let controllers = release.pods.iter().filter(|(role, _)| *role == Role::Controller).map(|(_, pod)| pod);
    // Kubernetes has expanded this Job's value, and has read one that comes from another object.
    let mut values = controllers.filter_map(|pod| match pod.variable(&name) {
        Some(value) => (!value.contains('$')).then_some(Some(value)),
        None => (!pod.has_variable(&name)).then_some(None),
    });
    let former = values.find(|value| *value != Some(&new))?;
    Some((former.map(str::to_owned), new))
}

fn variable(name: &str) -> String {
    format!("KAFKA_{}", name.replace('_', "__").replace('-', "___").replace('.', "_").to_ascii_uppercase())
}

fn broker(name: &str) -> Resource {
    Resource { kind: ConfigResourceType::Broker, name: name.to_owned() }
}
