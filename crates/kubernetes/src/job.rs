//! What all steps share: the release's objects in the API, the reports, and the loop that waits.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::time::Duration;

use ottla_kubernetes_api::{Api, ApiError, is_name};
use ottla_timers::Timer;
use serde_json::{Value, json};
use tokio::time::Instant;

use crate::error::{Error, Result};
use crate::release::{Release, Role};

/// The time between two checks.
const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// The same while pods lack their StatefulSet.
const REPLACEMENT_POLL_INTERVAL: Duration = Duration::from_millis(20);
/// Kubernetes kills a Job 30 seconds after its signal.
const GRACE_PERIOD: Duration = Duration::from_secs(25);

/// One run of a command for one release.
pub struct Job {
    pub(crate) api: Api,
    /// The prefix of the names of the release's objects.
    pub(crate) name: String,
    namespace: String,
    /// The ConfigMap of the [record](crate::record). Without one, `memory` has the entries.
    pub(crate) record: Option<String>,
    pub(crate) memory: RefCell<BTreeMap<String, String>>,
    /// Whether pods may lack their StatefulSet until the current step is complete.
    pub(crate) is_replacing: Cell<bool>,
    sink: fn(Report<'_>),
    awaited: RefCell<Option<String>>,
}

/// A line for the Job's log.
#[derive(Clone, Copy, Debug)]
pub enum Report<'a> {
    /// Something has been changed or confirmed.
    Done(&'a str),
    /// The Job waits until this obstacle is gone.
    Waiting(&'a str),
    /// The Job continues despite this.
    Warning(&'a str),
}

/// The result of one check of a wait.
pub(crate) enum Poll<T> {
    Ready(T),
    /// The obstacle.
    Pending(String),
}

impl Job {
    /// Returns the Job for the release whose objects start with `name`, in the namespace of this pod.
    pub fn in_pod(name: &str, record: Option<&str>, sink: fn(Report<'_>)) -> Result<Self> {
        if let Some(name) = record.into_iter().chain([name]).find(|name| !is_name(name)) {
            let cause = format!("{name:?} is not a name in Kubernetes");
            return Err(Error::rejected(cause, "pass the name of the release's Service"));
        }
        let api = Api::in_pod().map_err(Error::api("use the Kubernetes API"))?;
        let namespace = api.namespace().map_err(Error::api("find the namespace"))?;
        let (name, record) = (name.to_owned(), record.map(str::to_owned));
        let (memory, is_replacing, awaited) = Default::default();
        Ok(Self { api, name, namespace, record, memory, is_replacing, sink, awaited })
    }

    /// Returns once the Job can end without leaving pods that lack their StatefulSet, or after 25 seconds.
    pub async fn may_end(&self) {
        let started = Instant::now();
        while self.is_replacing.get() && started.elapsed() < GRACE_PERIOD {
            tokio::time::sleep(Timer::JobPoll.or(POLL_INTERVAL)).await;
        }
    }

    /// Returns the obstacle for which the Job is waiting.
    pub fn awaited(&self) -> Option<String> {
        self.awaited.borrow().clone()
    }

    /// Reads the release's StatefulSets and pods, and waits out an unavailable API server.
    pub async fn release(&self) -> Result<Release> {
        self.until(async || self.read_release().map(Poll::Ready)).await
    }

    pub(crate) fn read_release(&self) -> Result<Release> {
        let mut sets = Vec::new();
        for role in Role::ALL {
            sets.extend(self.find("statefulsets", &role.set_name(&self.name))?.map(|set| (role, set)));
        }
        // No label with a version may select the pods, because it changes during an upgrade.
        let list =
            self.api.get(&format!("{}?labelSelector=app.kubernetes.io/name%3Dottla", self.path("pods")));
        let incomplete = || ApiError::Unavailable("its response is incomplete".into());
        let release = list.and_then(|list| Release::parse(&self.name, &sets, &list).ok_or_else(incomplete));
        release.map_err(Error::api("list the pods"))
    }

    /// Returns the path of a kind of resource in the namespace.
    pub(crate) fn path(&self, resource: &str) -> String {
        let group = if resource == "statefulsets" { "apis/apps" } else { "api" };
        format!("/{group}/v1/namespaces/{}/{resource}", self.namespace)
    }

    /// Reads an object. Returns `None` only if the server reports that it does not exist.
    pub(crate) fn find(&self, resource: &str, name: &str) -> Result<Option<Value>> {
        match self.api.get(&format!("{}/{name}", self.path(resource))) {
            Err(error) if error.is_not_found() => Ok(None),
            found => found.map(Some).map_err(Error::api(format!("read {resource}/{name}"))),
        }
    }

    /// Deletes a StatefulSet with this propagation policy, and waits until it is gone. Its claims stay.
    pub(crate) async fn delete_set(&self, name: &str, uid: &Value, policy: &str) -> Result<()> {
        self.until(async || {
            if self.find("statefulsets", name)?.is_none_or(|set| set["metadata"]["uid"] != *uid) {
                return Ok(Poll::Ready(()));
            }
            let options = json!({"propagationPolicy": policy, "preconditions": {"uid": uid}});
            match self.api.delete(&format!("{}/{name}", self.path("statefulsets")), &options) {
                Err(error) if !error.is_not_found() => {
                    Err(Error::api(format!("delete StatefulSet {name}"))(error))
                }
                _ => Ok(Poll::Pending(format!("StatefulSet {name} is being deleted"))),
            }
        })
        .await
    }

    /// Repeats `check` until it is ready, or fails with an error that waiting cannot remove.
    pub(crate) async fn until<T>(&self, mut check: impl AsyncFnMut() -> Result<Poll<T>>) -> Result<T> {
        loop {
            match check().await {
                Ok(Poll::Ready(value)) => {
                    self.awaited.take();
                    return Ok(value);
                }
                Ok(Poll::Pending(obstacle)) => self.waiting(obstacle),
                Err(error) if error.is_transient() => self.waiting(error.to_string()),
                Err(error) => return Err(error),
            }
            let interval = if self.is_replacing.get() { REPLACEMENT_POLL_INTERVAL } else { POLL_INTERVAL };
            tokio::time::sleep(Timer::JobPoll.or(interval)).await;
        }
    }

    /// Reports an obstacle, unless it is the previous one.
    pub(crate) fn waiting(&self, obstacle: String) {
        if self.awaited.replace(Some(obstacle.clone())).is_none_or(|last| last != obstacle) {
            (self.sink)(Report::Waiting(&obstacle));
        }
    }

    pub(crate) fn done(&self, text: &str) {
        (self.sink)(Report::Done(text));
    }

    pub(crate) fn warn(&self, text: &str) {
        (self.sink)(Report::Warning(text));
    }
}
