//! What one Job leaves for the next: the annotations of a ConfigMap that belongs to the release's Service.
//!
//! Neither Helm nor Argo CD manages that ConfigMap, so it outlasts failed upgrades and rollbacks. Kubernetes deletes it
//! together with the Service. The Role of chart 0.4.0 does not cover it, and its Jobs keep the entries in memory.

use serde_json::{Value, json};

use crate::error::{Error, Result};
use crate::job::{Job, Poll};

const MAPS: &str = "configmaps";

impl Job {
    /// Returns an entry of the record.
    pub(crate) fn recall(&self, key: &str) -> Result<Option<String>> {
        let Some(name) = &self.record else { return Ok(self.memory.borrow().get(key).cloned()) };
        let map = self.find(MAPS, name)?.unwrap_or_default();
        Ok(map["metadata"]["annotations"][annotation(key)].as_str().map(str::to_owned))
    }

    /// Adds an entry, unless an earlier step has left one.
    pub(crate) fn remember(&self, key: &str, value: &str) -> Result<()> {
        if self.recall(key)?.is_none() { self.set(key, Some(value)) } else { Ok(()) }
    }

    pub(crate) fn forget(&self, key: &str) -> Result<()> {
        if self.recall(key)?.is_some() { self.set(key, None) } else { Ok(()) }
    }

    /// Records that the cluster has existed, if a node has joined it. A pod that starts later reads that as the
    /// variable `OTTLA_CLUSTER_FORMED`, and forms no new cluster if all volumes are empty.
    pub async fn record_cluster(&self) -> Result<()> {
        let Some(name) = &self.record else { return Ok(()) };
        self.until(async || {
            if self.read_release()?.is_running() {
                self.write(name, json!({"data": {"FORMED": "true"}}))?;
            }
            Ok(Poll::Ready(()))
        })
        .await
    }

    /// Returns whether an earlier Job has recorded that.
    pub(crate) fn has_recorded_cluster(&self) -> Result<bool> {
        let Some(name) = &self.record else { return Ok(false) };
        Ok(self.find(MAPS, name)?.is_some_and(|map| map["data"]["FORMED"].is_string()))
    }

    fn set(&self, key: &str, value: Option<&str>) -> Result<()> {
        if let Some(name) = &self.record {
            return self.write(name, json!({"metadata": {"annotations": {annotation(key): value}}}));
        }
        match value {
            Some(value) => self.memory.borrow_mut().insert(key.to_owned(), value.to_owned()),
            None => self.memory.borrow_mut().remove(key),
        };
        Ok(())
    }

    fn write(&self, name: &str, mut fields: Value) -> Result<()> {
        let written = match self.api.patch(&format!("{}/{name}", self.path(MAPS)), &fields) {
            Err(error) if error.is_not_found() => {
                fields["metadata"]["name"] = name.into();
                if let Some(service) = self.find("services", &self.name)? {
                    let uid = &service["metadata"]["uid"];
                    fields["metadata"]["ownerReferences"] =
                        json!([{"apiVersion": "v1", "kind": "Service", "name": self.name, "uid": uid}]);
                }
                self.api.post(&self.path(MAPS), &fields)
            }
            patched => patched,
        };
        written.map(drop).map_err(Error::api(format!("write ConfigMap {name}")))
    }
}

/// Returns the annotation that has an entry.
pub(crate) fn annotation(key: &str) -> String {
    format!("ottla/{key}")
}
