//! The release `demo` of the chart, in a namespace that enforces the restricted pod security standard.

use std::collections::BTreeMap;
use std::path::Path;

use anyhow::{Context, Result, ensure};
use ottla_e2e::kubernetes::{Kubernetes, Load};
use serde_json::Value;

use crate::packages::source;

pub const SERVICE: &str = "demo-ottla.default.svc.cluster.local";
pub const DOMAIN: &str = "demo-ottla-nodes.default.svc.cluster.local";
/// The values of every release. One machine has to fit all pods.
pub const VALUES: &str = "image.pullPolicy=Never,resources.requests.cpu=10m,resources.requests.memory=64Mi";
/// Shortens the rolls of the tests that do not report the producer's waits.
pub const QUICK: &str = "minReadySeconds=2";

pub struct Release<'a>(pub &'a Kubernetes);

/// Returns the command that upgrades the release to these further values.
pub fn upgrade(values: &str) -> String {
    let chart = source("helm/ottla");
    format!("helm upgrade demo '{}' --reuse-values --wait --timeout 10m --set '{values}'", chart.display())
}

impl<'a> Release<'a> {
    pub fn install(kube: &'a Kubernetes, values: &str) -> Result<Self> {
        Self::install_from(kube, &source("helm/ottla"), values)
    }

    pub fn install_from(kube: &'a Kubernetes, chart: &Path, values: &str) -> Result<Self> {
        kube.shell(&format!(
            "kubectl label namespace default pod-security.kubernetes.io/enforce=restricted
             helm install demo '{}' --wait --set {VALUES} --set '{values}'
             kubectl wait pods --selector app.kubernetes.io/component=controller --for condition=Ready --timeout 5s",
            chart.display()
        ))?;
        Self(kube).await_pods().map(|()| Self(kube))
    }

    /// Waits until each StatefulSet has all its pods, and they are ready.
    fn await_pods(&self) -> Result<()> {
        let script = r#"for set in $(kubectl get statefulsets --output name); do
                            count=$(kubectl get "$set" --output 'jsonpath={.spec.replicas}')
                            kubectl wait "$set" --timeout 5m --for "jsonpath={.status.readyReplicas}=$count"
                        done"#;
        self.0.shell(script).map(drop)
    }

    /// Runs `ottla` in the first pod.
    pub fn ottla(&self, words: &str) -> Result<String> {
        self.0.shell(&format!("kubectl exec demo-ottla-controller-0 -- ottla {words}"))
    }

    pub fn json(&self, words: &str) -> Result<Value> {
        Ok(serde_json::from_str(&self.ottla(&format!("{words} --output json"))?)?)
    }

    /// Returns the ids of the registered brokers.
    pub fn brokers(&self) -> Result<Vec<i64>> {
        let listed = self.json("cluster brokers")?;
        Ok(listed.as_array().into_iter().flatten().filter_map(|it| it["broker"].as_i64()).collect())
    }

    /// Creates a topic, and starts a load on it with further client configs.
    pub fn load(&self, topic: &str, configs: &str) -> Result<Load> {
        self.ottla("cluster health --wait")?;
        self.ottla(&format!("topics create {topic} --partitions 6"))?;
        self.0.load(topic, &format!("bootstrap.servers={SERVICE} {configs}"))
    }

    /// Returns a field of the nodes' objects of one kind, by node id.
    pub fn field(&self, kind: &str, pointer: &str) -> Result<BTreeMap<i64, String>> {
        let list = self.0.json(&format!("kubectl get {kind} --selector ottla/voters --output json"))?;
        let entry = |it: &Value| {
            let id = it["metadata"]["name"].as_str()?.rsplit('-').next()?.parse().ok()?;
            Some((id, it.pointer(pointer)?.as_str()?.to_owned()))
        };
        let fields: Option<BTreeMap<_, _>> =
            list["items"].as_array().into_iter().flatten().map(entry).collect();
        fields.filter(|it| !it.is_empty()).with_context(|| format!("find {pointer} of the {kind}"))
    }

    /// Returns the ids of the nodes' containers, which change with every restart.
    pub fn containers(&self) -> Result<BTreeMap<i64, String>> {
        self.field("pods", "/status/containerStatuses/0/containerID")
    }

    /// Returns the number of nodes whose [container](Self::containers) is no longer the one in `before`.
    pub fn restarted_since(&self, before: &BTreeMap<i64, String>) -> Result<usize> {
        Ok(self.containers()?.iter().filter(|(id, container)| before.get(id) != Some(container)).count())
    }

    /// Checks that an upgrade fails, that Helm prints `cause`, and that no node has stopped.
    pub fn rejects(&self, values: &str, cause: &str) -> Result<()> {
        let before = self.containers()?;
        self.0.fails(&upgrade(values), cause)?;
        ensure!(self.containers()? == before, "{values} has stopped a node");
        Ok(())
    }

    /// Runs an upgrade that must replace every pod, each only after the previous one has started. Returns their order.
    pub fn roll(&self, values: &str) -> Result<Vec<i64>> {
        let before = self.field("pods", "/metadata/uid")?;
        self.0.shell(&upgrade(values))?;
        let after = self.field("pods", "/metadata/uid")?;
        ensure!(
            before.iter().all(|(id, uid)| after.get(id).is_some_and(|new| new != uid)),
            "a pod is still old"
        );
        let created = self.field("pods", "/metadata/creationTimestamp")?;
        let started = self.field("pods", "/status/containerStatuses/0/state/running/startedAt")?;
        let mut order = Vec::from_iter(created.keys().copied());
        order.sort_by_key(|id| &created[id]);
        ensure!(
            order.windows(2).all(|pair| started[&pair[0]] < created[&pair[1]]),
            "{created:?}, {started:?}"
        );
        self.ottla("cluster health")?;
        Ok(order)
    }
}
