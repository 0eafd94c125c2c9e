//! Replaces a StatefulSet that Helm cannot update, and keeps its pods.
//!
//! Helm must find the StatefulSet afterwards. It would otherwise count it as its own creation, which a failed upgrade
//! may delete with all pods, or fail before it creates it. So Kubernetes first accepts the successor in a dry run, and
//! the successor is in the record until it exists. A Job that is killed in between starts again, and creates it.

use serde_json::{Value, json};

use crate::error::{Error, Result};
use crate::job::{Job, Poll};
use crate::quantity::Quantity;
use crate::release::{Role, StatefulSet};

const SETS: &str = "statefulsets";

/// A StatefulSet as it runs, but with another size of new claims, and with the strategy `OnDelete`.
#[derive(Debug)]
pub struct Successor {
    role: Role,
    /// `object`, the `uid` of the StatefulSet that it replaces, and the `manager` of its fields.
    entry: Value,
}

impl Successor {
    /// Fails unless Kubernetes would create the successor.
    pub fn of(job: &Job, set: &StatefulSet, size: &Quantity) -> Result<Self> {
        let (metadata, mut spec) = (&set.object["metadata"], set.object["spec"].clone());
        spec["volumeClaimTemplates"][0]["spec"]["resources"]["requests"]["storage"] = size.to_string().into();
        spec["updateStrategy"] = json!({"type": "OnDelete"});
        let mut object = json!({"apiVersion": "apps/v1", "kind": "StatefulSet", "spec": spec});
        for field in ["name", "labels", "annotations", "ownerReferences"] {
            if let Some(value) = metadata.get(field) {
                object["metadata"][field] = value.clone();
            }
        }
        // A server-side apply conflicts with the fields of any other manager.
        let mut managers = metadata["managedFields"].as_array().into_iter().flatten();
        let applier = managers.find(|it| it["operation"] == "Apply" && it["fieldsV1"]["f:spec"].is_object());
        let manager = applier.and_then(|it| it["manager"].as_str()).unwrap_or("helm");
        // Kubernetes reports the conflict of the names only after validation and admission.
        if job.record.is_some()
            && let Err(error) = job.api.post(&format!("{}?dryRun=All", job.path(SETS)), &object)
            && !error.is_conflict()
        {
            return Err(Error::api(format!("create StatefulSet {} again", set.name))(error));
        }
        Ok(Self {
            role: set.role,
            entry: json!({"object": object, "uid": metadata["uid"], "manager": manager}),
        })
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
        let (path, manager) = (format!("{}/{name}", job.path(SETS)), self.entry["manager"].as_str());
        job.until(async || {
            Ok(match job.api.apply(&path, manager.unwrap_or_default(), &self.entry["object"]) {
                Ok(_) => Poll::Ready(()),
                Err(error) => Poll::Pending(format!("cannot create StatefulSet {name} again: {error}")),
            })
        })
        .await?;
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

fn key(role: Role) -> String {
    role.set_name("successor")
}
