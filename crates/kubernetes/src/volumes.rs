//! Enlarges the claims of a release.
//!
//! The claim template of a StatefulSet is immutable, so the StatefulSet gets a successor.

use serde_json::{Value, json};

use crate::error::{Error, Result};
use crate::job::{Job, Poll};
use crate::quantity::Quantity;
use crate::release::{Release, Role};
use crate::sets::Successor;

pub(crate) const CLAIMS: &str = "persistentvolumeclaims";

/// The volumes that the new values describe.
#[derive(Clone, Debug)]
pub struct Storage {
    /// The number of nodes with both roles.
    pub controllers: u16,
    /// The number of further brokers.
    pub brokers: u16,
    /// The size of each volume.
    pub size: Quantity,
    /// `None` for the default class.
    pub class: Option<String>,
    /// Whether a smaller size is accepted. It then applies only to new claims.
    pub is_rollback: bool,
}

/// The changes that lead to a [`Storage`]. Kubernetes has accepted them in a dry run.
#[derive(Debug)]
pub struct VolumePlan {
    size: Quantity,
    claims: Vec<String>,
    sets: Vec<Successor>,
}

/// Returns the name of a node's claim.
pub(crate) fn claim_name(job: &Job, role: Role, node: i32) -> String {
    format!("data-{}-{node}", role.set_name(&job.name))
}

impl VolumePlan {
    /// Plans the changes without making any. Fails for a smaller size, another class, or a claim that cannot grow.
    pub async fn new(job: &Job, release: &Release, new: &Storage) -> Result<Self> {
        job.until(async || Self::read(job, release, new).map(Poll::Ready)).await
    }

    fn read(job: &Job, release: &Release, new: &Storage) -> Result<Self> {
        let mut plan = Self { size: new.size.clone(), claims: Vec::new(), sets: Vec::new() };
        // Helm deletes a StatefulSet that has no nodes left, together with its pods.
        let counts = [(Role::Controller, new.controllers), (Role::Broker, new.brokers)];
        for (role, count) in counts.into_iter().filter(|(_, count)| *count > 0) {
            let set = release.set(role);
            let is_resized =
                set.map(|set| is_other_size(&set.object["spec"]["volumeClaimTemplates"][0], new));
            let is_resized = is_resized.transpose()? == Some(true);
            if let Some(set) = set.filter(|set| is_resized || set.rolls_itself() || set.is_terminating()) {
                plan.sets.push(Successor::of(job, set, &new.size)?);
            }
            // A broker that returns finds the claim that it once had.
            let returns = |node: &i32| set.is_none_or(|set| !set.nodes.contains(node));
            for node in release.ids(role, count).filter(|node| is_resized || returns(node)) {
                let name = claim_name(job, role, node);
                let Some(claim) = job.find(CLAIMS, &name)? else { continue };
                if size_of(&claim)?.bytes < new.size.bytes {
                    plan.patch(job, &name, "?dryRun=All")?;
                    plan.claims.push(name);
                }
            }
        }
        Ok(plan)
    }

    /// Enlarges the claims, and replaces the StatefulSets that Helm cannot update. Their pods keep running.
    pub async fn apply(&self, job: &Job) -> Result<()> {
        for claim in &self.claims {
            job.until(async || self.patch(job, claim, "").map(Poll::Ready)).await?;
            job.done(&format!("requested {} for claim {claim}", self.size));
        }
        for successor in &self.sets {
            successor.install(job).await?;
        }
        Ok(())
    }

    fn patch(&self, job: &Job, claim: &str, query: &str) -> Result<()> {
        let patch = json!({"spec": {"resources": {"requests": {"storage": self.size.to_string()}}}});
        let patched = job.api.patch(&format!("{}/{claim}{query}", job.path(CLAIMS)), &patch);
        patched.map(drop).map_err(Error::api(format!("enlarge claim {claim} to {}", self.size))).map_err(|error| {
            let remedy = "a claim can grow only if it is bound, and its StorageClass has allowVolumeExpansion: true";
            if error.is_transient() { error } else { Error::rejected(error.to_string(), remedy) }
        })
    }
}

/// Returns whether the new size differs from that of a claim template, and rejects what cannot change.
fn is_other_size(template: &Value, new: &Storage) -> Result<bool> {
    let (size, class) = (size_of(template)?, template["spec"]["storageClassName"].as_str());
    if class != new.class.as_deref() {
        let remedy = format!("set storage.className={:?}", class.unwrap_or_default());
        return Err(Error::rejected("storage.className cannot change: a claim keeps its class", remedy));
    }
    if new.size.bytes < size.bytes && !new.is_rollback {
        return Err(Error::rejected(
            format!(
                "storage.size {} is smaller than the current {size}, and a volume cannot shrink",
                new.size
            ),
            format!("set storage.size={size}"),
        ));
    }
    Ok(new.size.bytes != size.bytes)
}

fn size_of(claim: &Value) -> Result<Quantity> {
    let size = claim["spec"]["resources"]["requests"]["storage"].as_str().unwrap_or_default();
    size.parse().map_err(|cause| {
        Error::rejected(
            format!("claim {}: {cause}", claim["metadata"]["name"]),
            "check the object with kubectl",
        )
    })
}
