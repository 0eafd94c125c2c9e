//! Changes a StatefulSet that Helm could not update, and keeps its pods.
//!
//! Helm must find a StatefulSet that has been replaced. It would otherwise count it as its own creation, which a
//! failed upgrade may delete with all pods, or fail before it creates it. So Kubernetes first accepts the successor in
//! a dry run, and the successor is in the record until it exists. A Job that is killed in between starts again, and
//! creates it.

use serde_json::{Value, json};

use crate::error::{Error, Result};
use crate::job::{Job, Poll};
use crate::pod::{Pod, State};
use crate::quantity::Quantity;
use crate::release::{Role, StatefulSet};
use crate::step::by_revision;

const SETS: &str = "statefulsets";

/// A StatefulSet as it runs, but with another size of new claims, and with the strategy `OnDelete`.
#[derive(Debug)]
pub(crate) struct Successor {
    role: Role,
    /// `object`, the `uid` of the StatefulSet that it replaces, and the `managers` of its fields.
    entry: Value,
}

impl Successor {
    /// Fails unless Kubernetes would create the successor.
    pub fn of(job: &Job, set: &StatefulSet, size: &Quantity) -> Result<Self> {
        let (metadata, mut spec) = (&set.object["metadata"], set.object["spec"].clone());
        spec["volumeClaimTemplates"][0]["spec"]["resources"]["requests"]["storage"] = size.to_string().into();
        spec["updateStrategy"] = json!({"type": "OnDelete"});
        let object = with_spec(set, spec);
        // Kubernetes reports the conflict of the names only after validation and admission.
        if job.record.is_some()
            && let Err(error) = job.api.post(&format!("{}?dryRun=All", job.path(SETS)), &object)
            && !error.is_conflict()
        {
            return Err(Error::api(format!("create StatefulSet {} again", set.name))(error));
        }
        let entry = json!({"object": object, "uid": metadata["uid"], "managers": metadata["managedFields"]});
        Ok(Self { role: set.role, entry })
    }

    /// Replaces the StatefulSet. No signal or timeout ends the Job before that is complete.
    pub async fn install(&self, job: &Job) -> Result<()> {
        let (name, key) = (self.role.set_name(&job.name), key(self.role));
        job.until(async || job.remember(&key, &self.entry.to_string()).map(Poll::Ready)).await?;
        job.is_replacing.set(true);
        job.delete_set(&name, &self.entry["uid"], "Orphan").await?;
        if job.record.is_some() {
            self.create(job).await?;
        }
        job.is_replacing.set(false);
        job.done(&match job.record {
            Some(_) => format!("replaced StatefulSet {name}, and kept its pods"),
            None => format!("deleted StatefulSet {name} without its pods; the upgrade creates it again"),
        });
        Ok(())
    }

    /// Waits out every failure, because the pods have no StatefulSet. A quota, for one, is released with a delay.
    async fn create(&self, job: &Job) -> Result<()> {
        let name = self.role.set_name(&job.name);
        let (path, managers) = (format!("{}/{name}", job.path(SETS)), &self.entry["managers"]);
        job.until(async || {
            Ok(match job.api.apply(&path, applier(managers).unwrap_or("helm"), &self.entry["object"]) {
                Ok(_) => Poll::Ready(()),
                Err(error) => Poll::Pending(format!("cannot create StatefulSet {name} again: {error}")),
            })
        })
        .await?;
        // Helm's next apply would otherwise remove what other programs have added.
        let patch = json!({"metadata": {"managedFields": managers}});
        let restore =
            || job.api.patch(&path, &patch).map_err(Error::api(format!("patch StatefulSet {name}")));
        job.until(async || restore().map(Poll::Ready)).await?;
        job.until(async || job.forget(&key(self.role)).map(Poll::Ready)).await
    }
}

/// Completes the replacements that an earlier Job has begun.
pub async fn restore(job: &Job) -> Result<()> {
    let release = job.release().await?;
    for role in Role::ALL {
        let key = key(role);
        let Some(entry) = job.until(async || job.recall(&key).map(Poll::Ready)).await? else { continue };
        let successor = Successor { role, entry: serde_json::from_str(&entry).unwrap_or_default() };
        let has_pods = release.pods.iter().any(|(of, _)| *of == role);
        let is_deleted = release.set(role).is_none_or(StatefulSet::is_terminating);
        match has_pods && is_deleted && successor.entry["object"].is_object() {
            true => successor.install(job).await?,
            false => job.until(async || job.forget(&key).map(Poll::Ready)).await?,
        }
    }
    Ok(())
}

/// Applies the new specs, by name, to the StatefulSets that have a crashing pod, as Helm will.
///
/// With `--wait`, Helm 4 gives up before the roll if it sees such a pod before Kubernetes has processed its change.
pub async fn apply_early(job: &Job, specs: &Value) -> Result<()> {
    if specs.is_null() {
        return Ok(());
    }
    let release = job.release().await?;
    for set in release.sets.iter().filter(|set| specs[&set.name].is_object()) {
        let fails = |pod: &Pod| {
            matches!(pod.state, State::Down(_)) || pod.state == State::Starting && pod.restarts > 0
        };
        let has_failing = release.pods.iter().any(|(role, pod)| *role == set.role && fails(pod));
        let (path, spec) = (format!("{}/{}", job.path(SETS), set.name), specs[&set.name].clone());
        let managers = &set.object["metadata"]["managedFields"];
        let is_helm = |name: Option<&str>| name.is_some_and(|it| it.starts_with("helm"));
        let mut of_spec =
            managers.as_array().into_iter().flatten().filter(|it| it["fieldsV1"]["f:spec"].is_object());
        let applied = match applier(managers) {
            _ if !has_failing => continue,
            Some(manager) if is_helm(Some(manager)) => job.api.apply(&path, manager, &with_spec(set, spec)),
            // This patch replaces whole lists, to which no other program must have added.
            None if of_spec.all(|it| is_helm(it["manager"].as_str())) => {
                job.api.patch(&format!("{path}?fieldManager=helm"), &json!({"spec": spec}))
            }
            _ => continue,
        };
        if let Err(error) = applied {
            job.warn(&format!("cannot update StatefulSet {} before Helm does: {error}", set.name));
        }
    }
    job.until(async || Ok(by_revision(&job.read_release()?).map_or_else(Poll::Pending, |_| Poll::Ready(()))))
        .await
}

/// Returns a new object with the metadata of a StatefulSet.
fn with_spec(set: &StatefulSet, spec: Value) -> Value {
    let mut object = json!({"apiVersion": "apps/v1", "kind": "StatefulSet", "spec": spec});
    for field in ["name", "labels", "annotations", "ownerReferences"] {
        if let Some(value) = set.object["metadata"].get(field) {
            object["metadata"][field] = value.clone();
        }
    }
    object
}

/// Returns the manager that applies the spec on the server's side. Its next apply conflicts with any other's fields.
fn applier(managers: &Value) -> Option<&str> {
    let applies =
        |it: &&Value| it["operation"] == "Apply" && it["fieldsV1"]["f:spec"]["f:selector"].is_object();
    managers.as_array()?.iter().find(applies)?["manager"].as_str()
}

fn key(role: Role) -> String {
    role.set_name("successor")
}
