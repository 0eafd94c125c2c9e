//! The image's side of Strimzi's contract.

use std::time::Duration;

use anyhow::{Result, ensure};
use ottla_e2e::cluster::eventually_within;
use ottla_e2e::kubernetes::{self, Kubernetes, Load};
use serde_json::{Value, json};

use super::IMAGE;
use super::strimzi_pods::{Pods, host, name};

const KAFKA_IMAGE: &str = "localhost/kafka:4.3.1";
const CURL: &str = "curl --silent --show-error --fail --noproxy '*' --cacert ca.crt";
const TIMEOUT: Duration = Duration::from_secs(300);

fn await_health(pods: &Pods<'_>) -> Result<()> {
    pods.await_ready()?;
    let health = format!("cluster health --wait --timeout 1m --brokers {}", pods.with_role("broker").len());
    eventually_within(TIMEOUT, || pods.ottla(&health)).map(drop)
}

fn start_load(pods: &Pods<'_>) -> Result<Load> {
    await_health(pods)?;
    pods.ottla("topics create strimzi --partitions 6")?;
    pods.kube.load("strimzi", &format!("bootstrap.servers={}", pods.bootstrap()))
}

/// Apache Kafka formats the volumes, Ottla takes them over node by node, and Kafka takes them back.
pub fn migrates_and_rolls_back(kube: &Kubernetes) -> Result<()> {
    kube.import(&kubernetes::kafka_image()?)?;
    let pods = Pods { kube, roles: &["controller", "controller", "broker,controller", "broker", "broker"] };
    pods.prepare()?;
    (0..5).try_for_each(|id| pods.replace(id, KAFKA_IMAGE, |_| ()))?;
    let load = start_load(&pods)?;
    for image in [IMAGE, KAFKA_IMAGE] {
        // Each kind of controller is active for each kind of broker.
        for id in [3, 0, 1, 2, 4] {
            pods.ottla(&format!("cluster can-stop {id} --wait --timeout 5m"))?;
            pods.replace(id, image, |_| ())?;
            await_health(&pods)?;
        }
        let brokers: Vec<Value> = serde_json::from_str(&pods.ottla("cluster brokers --output json")?)?;
        ensure!(
            brokers.iter().map(|it| &it["rack"]).eq(["zone-2", "zone-3", "zone-4"].iter()),
            "{brokers:?}"
        );
        let on_both =
            "for volume in 0 1; do cat /var/lib/kafka/data-$volume/*/strimzi-*/partition.metadata; done";
        kube.shell(&format!("kubectl exec {} -- /bin/sh -ec '{on_both}'", name(3)))?;
        if image == IMAGE {
            (0..5).try_for_each(|id| check_ports_and_log(kube, id))?;
        }
    }
    load.verify()
}

fn check_ports_and_log(kube: &Kubernetes, id: usize) -> Result<()> {
    let (name, host) = (name(id), host(id));
    let state = format!("{CURL} https://{host}:8443/v1/broker-state");
    let reported = kube.json(&format!("{state} --cert operator.crt --key operator.key"))?;
    ensure!(reported == json!({"brokerState": 3}), "{name}: {reported}");
    kube.fails(&state, "curl: ")?;
    kube.fails(&format!("{CURL} http://{host}:8080/v1/ready"), "connect")?;
    ensure!(
        kube.shell(&format!("{CURL} http://{host}:9404/metrics"))?.contains("\nkafka_"),
        "{name} has no metrics"
    );
    kube.fails(&format!("{CURL} http://{host}:9404/topics"), "404")?;
    let log = kube.shell(&format!("kubectl logs {name}"))?;
    ensure!(!log.contains("BEGIN") && !log.contains("formatted"), "{log}");
    let pod = kube.json(&format!("kubectl get pod {name} --output json"))?;
    ensure!(pod["status"]["containerStatuses"][0]["restartCount"] == 0, "{name} has restarted");
    kube.shell(&format!(
        "kubectl exec {name} -- sh -c '! grep -rs \"PRIVATE KEY\" /tmp /var/lib/kafka/*/kafka-log*'"
    ))
    .map(drop)
}

/// Ottla formats the volumes under an arbitrary user, as on OpenShift.
pub fn mistakes_stop_the_start_and_lose_nothing(kube: &Kubernetes) -> Result<()> {
    let pods = Pods { kube, roles: &["broker,controller"; 3] };
    let as_user = |spec: &mut Value| {
        spec["securityContext"] = json!({"runAsUser": 54321, "runAsGroup": 0, "fsGroup": 0})
    };
    let logs = |cause: &str| {
        eventually_within(TIMEOUT, || kube.shell(&format!("kubectl logs {} | grep '{cause}'", name(0))))
    };
    pods.prepare()?;
    (0..3).try_for_each(|id| pods.replace(id, IMAGE, as_user))?;
    let load = start_load(&pods)?;

    pods.replace(0, IMAGE, |spec| spec["serviceAccountName"] = "default".into())?;
    logs("cannot read the Secret default/demo-pool-0: .* is forbidden")?;
    pods.replace(0, IMAGE, |spec| spec["securityContext"] = json!({}))?;
    logs("set runAsUser: 54321")?;
    // The steps in the error move the log, and move it back.
    for volume in [1, 0] {
        kube.apply(&pods.config_map(0, volume))?;
        pods.replace(0, IMAGE, as_user)?;
        let hint = logs("mkdir -p")?;
        let steps = hint.rsplit(": ").next().unwrap_or_default().trim();
        let command = json!(["sh", "-c", format!("{steps} && exec /opt/kafka/kafka_run.sh")]);
        pods.replace(0, IMAGE, |spec| spec["containers"][0]["args"] = command)?;
        await_health(&pods)?;
    }
    load.verify()
}
