//! The node's authorizer: the ACLs of the metadata image as an index that requests read without a lock.
//!
//! Invariants: a request sees the ACLs of exactly one image, also when a snapshot replaces all metadata. They are in
//! force before that image is visible. Until the node has caught up with the quorum, only super users are allowed.

pub mod commit_budget;
pub(crate) mod denial_budget;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI64, Ordering};
use std::time::Duration;

use arc_swap::{ArcSwap, Guard};
use ottla_auth::acl::{AclIndex, GROUP_PREFIX, Policy};
use ottla_controller::acl_binding;
use ottla_metadata::{AclsImage, MetadataChanges, MetadataImage};
use ottla_runtime::log_limit::LogLimit;
use ottla_runtime::watch;

use self::denial_budget::DenialBudget;
use crate::controller::ControllerHandle;
use crate::metadata::Publisher;

/// The ACLs in force on this node.
pub struct Authorizer {
    index: ArcSwap<AclIndex>,
    /// The offset of the last image that changed ACLs. It is stored before the index.
    changed_at: AtomicI64,
    is_loaded: AtomicBool,
    names_hosts: AtomicBool,
    policy: Policy,
    /// Limits the denials that the audit log records.
    pub denials: DenialBudget,
    /// Rate-limits, per principal, the warning that a request which only brokers and controllers send was denied. A
    /// denied node retries at once, so it would otherwise flood the log.
    pub denied_nodes: LogLimit<String>,
}

impl Authorizer {
    /// Returns an authorizer that allows only super users.
    pub fn new(policy: &Policy) -> Arc<Self> {
        let closed = Policy { allow_everyone_if_no_acl_found: false, ..policy.clone() };
        Arc::new(Self {
            index: ArcSwap::from_pointee(AclIndex::new(&closed)),
            changed_at: AtomicI64::new(-1),
            is_loaded: AtomicBool::new(false),
            names_hosts: AtomicBool::new(false),
            policy: policy.clone(),
            denials: DenialBudget::default(),
            denied_nodes: LogLimit::with_keys_max(Duration::from_secs(10), 32),
        })
    }

    /// Returns the current index. Hold the guard only briefly.
    pub fn index(&self) -> Guard<Arc<AclIndex>> {
        self.index.load()
    }

    /// Returns whether `image` has all ACLs of the index. The index is replaced before its image becomes visible.
    pub fn is_reflected_by(&self, image: &MetadataImage) -> bool {
        image.provenance.offset.0 >= self.changed_at.load(Ordering::Acquire)
    }

    /// Returns whether any ACL applies only to some addresses.
    pub fn names_hosts(&self) -> bool {
        self.names_hosts.load(Ordering::Acquire)
    }

    /// Returns whether the index has the cluster's ACLs.
    pub fn is_loaded(&self) -> bool {
        self.is_loaded.load(Ordering::Acquire)
    }
}

/// The initial load of the ACLs. Without an authorizer it is complete from the start.
#[derive(Clone)]
pub struct AclLoad(Option<watch::Receiver<bool>>);

impl AclLoad {
    /// Makes the authorizer follow the node's metadata.
    pub async fn start(authorizer: Option<&Arc<Authorizer>>, controller: &ControllerHandle) -> Self {
        let Some(authorizer) = authorizer else { return Self(None) };
        let (publisher, loaded) = AclPublisher::new(authorizer);
        // If the quorum thread has exited, the load never completes, and the node reports that fault.
        let _ = controller.add_publisher(Box::new(publisher)).await;
        Self(Some(loaded))
    }

    /// Waits until the ACLs are loaded. Returns `false` if the node stops first.
    pub async fn completed(self) -> bool {
        match self.0 {
            Some(mut loaded) => loaded.wait_for(|is_loaded| *is_loaded).await.is_ok(),
            None => true,
        }
    }
}

/// Applies each image's changes to a private index, and then replaces the authorizer's index with a clone of it.
pub struct AclPublisher {
    authorizer: Arc<Authorizer>,
    index: AclIndex,
    /// The ACLs that `index` contains.
    indexed: AclsImage,
    /// The number of those that name a host.
    with_host: usize,
    loaded: watch::Sender<bool>,
}

impl AclPublisher {
    pub fn new(authorizer: &Arc<Authorizer>) -> (Self, watch::Receiver<bool>) {
        let (loaded, receiver) = watch::channel(false);
        let index = AclIndex::new(&authorizer.policy);
        let (authorizer, indexed) = (Arc::clone(authorizer), AclsImage::default());
        (Self { authorizer, index, indexed, with_host: 0, loaded }, receiver)
    }
}

impl Publisher for AclPublisher {
    fn publish(&mut self, changes: &MetadataChanges, image: &Arc<MetadataImage>) {
        if changes.acls.is_empty() {
            return;
        }
        for id in &changes.acls {
            let (before, after) = (self.indexed.get(*id), image.acls.get(*id));
            if before != after {
                if let Some(acl) = before {
                    self.index.remove(&acl_binding(acl));
                }
                self.index.extend(after.map(|acl| acl_binding(acl)));
                let [removed, added] = [before, after].map(|acl| acl.is_some_and(|acl| &*acl.host != "*"));
                self.with_host = self.with_host + usize::from(added) - usize::from(removed);
            }
        }
        self.indexed = image.acls.clone();
        self.authorizer.names_hosts.store(self.with_host > 0, Ordering::Release);
        self.authorizer.changed_at.store(image.provenance.offset.0, Ordering::Release);
        if self.authorizer.is_loaded() {
            self.authorizer.index.store(Arc::new(self.index.clone()));
        }
    }

    fn precedes_image(&self) -> bool {
        true
    }

    fn caught_up(&mut self) {
        self.authorizer.index.store(Arc::new(self.index.clone()));
        self.authorizer.is_loaded.store(true, Ordering::Release);
        self.loaded.send_replace(true);
        tracing::info!("the authorizer has loaded {} ACLs", self.indexed.iter().count());
        let count = self.indexed.iter().filter(|(_, acl)| acl.principal.starts_with(GROUP_PREFIX)).count();
        if count > 0 {
            tracing::info!(
                "{count} ACLs name a Group: principal; they apply to logins with sasl.oauthbearer.groups.claim.name"
            );
        }
    }
}
