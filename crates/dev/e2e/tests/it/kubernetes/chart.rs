//! Upgrades, rollbacks and evictions under the Helm chart.

use std::path::Path;
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use ottla_e2e::artifacts;
use ottla_e2e::cluster::eventually_within;
use ottla_e2e::kubernetes::Kubernetes;

use super::IMAGE;
use super::release::{DOMAIN, QUICK, Release, SERVICE, VALUES, upgrade};
use crate::packages::{package, source};

const RETENTION: &str = r"config.log\.retention\.hours";
const SIZE: &str = "/spec/resources/requests/storage";
const TIMEOUT: Duration = Duration::from_secs(180);

pub fn roll_restarts_one_node_at_a_time(kube: &Kubernetes) -> Result<()> {
    let release = Release::install(kube, "")?;
    let load = release.load("healthy-roll", "")?;
    let leader = release.json("quorum describe status")?[0]["leader"].as_i64().context("find the leader")?;
    let order = release.roll(&format!("{RETENTION}=48"))?;
    ensure!(order[2] == leader, "the active controller {leader} is not last in {order:?}");
    load.verify()?;

    let load = release.load("roll-with-a-pod-down", "")?;
    kube.shell(
        "kubectl set image pod/demo-ottla-controller-0 ottla=localhost/absent:1
         kubectl wait pod/demo-ottla-controller-0 --for condition=Ready=false",
    )?;
    let order = release.roll(&format!("{RETENTION}=72"))?;
    ensure!(order[0] == 0, "the pod that was down is not first in {order:?}");
    load.verify()
}

pub fn unsafe_changes_stop_no_pod(kube: &Kubernetes) -> Result<()> {
    let release = Release::install(kube, QUICK)?;
    let load = release.load("checks", "")?;
    create_secrets(kube)?;
    let expansion = |is_allowed| {
        kube.shell(&format!(
            r#"kubectl patch storageclass local --patch '{{"allowVolumeExpansion": {is_allowed}}}'"#
        ))
    };
    expansion(false)?;
    for (values, cause) in [
        (format!("{RETENTION}=day").as_str(), "log.retention.hours=day"),
        (
            r"brokers=1,config.listeners=CLIENT://:9092\,INTERNAL://:9094\,CONTROLLER://:9093",
            "controller.listener.names",
        ),
        ("tls.enabled=true,tls.secretName=tls", "INTERNAL from PLAINTEXT to SSL"),
        ("sasl.enabled=true,sasl.secretName=absent", "cannot read /etc/kafka/secrets/sasl/"),
        ("controllers=5", "controllers cannot change from 3 to 5"),
        ("clusterId=fBz4bTzOSm2pHzSsPgJDpA", "clusterId cannot change"),
        ("rack.enabled=true", "has no label topology.kubernetes.io/zone"),
        (r"config.log\.dirs=/var/lib/kafka/data/other", "would start without their logs"),
        ("storage.size=20Gi,resources.requests.memory=2Gi", "must be less than or equal to memory limit"),
        ("storage.size=5Gi", "a volume cannot shrink"),
        ("storage.size=20Gi", "allowVolumeExpansion"),
    ] {
        release.rejects(values, cause)?;
    }
    expansion(true)?;
    let before = (release.containers()?, release.field("pvc", "/metadata/uid")?);
    kube.shell(&upgrade("storage.size=20Gi"))?;
    ensure!(release.field("pvc", SIZE)?.values().all(|size| size == "20Gi"), "a claim has not grown");
    release.field("pods", "/metadata/ownerReferences/0/name")?;
    kube.shell(&upgrade(&format!("upgrade.enabled=false,{RETENTION}=48")))?;
    ensure!(
        (release.containers()?, release.field("pvc", "/metadata/uid")?) == before,
        "a pod or a claim has changed"
    );
    let left = kube.shell("kubectl get jobs,roles,rolebindings --output name")?;
    ensure!(left.is_empty(), "the upgrades have left {left}");
    load.verify()
}

pub fn roll_ends_at_a_failing_pod_and_a_rollback_repairs_it(kube: &Kubernetes) -> Result<()> {
    let release = Release::install(kube, QUICK)?;
    let (load, before) = (release.load("failed-roll", "")?, release.containers()?);
    // No check can see that the pod does not have this address.
    kube.fails(&upgrade(r"config.rest\.proxy\.listener=10.244.0.1:8082,storage.size=20Gi"), "restarts")?;
    kube.shell("helm rollback demo --wait")?;
    release.ottla("cluster health")?;
    let replaced = release.restarted_since(&before)?;
    ensure!(replaced == 1, "{replaced} nodes were restarted");
    load.verify()
}

pub fn brokers_are_updated_retired_and_unregistered(kube: &Kubernetes) -> Result<()> {
    let release = Release::install(kube, QUICK)?;
    kube.shell(&upgrade("brokers=2"))?;
    let (load, claims) = (release.load("brokers", "")?, release.field("pvc", "/metadata/uid")?);
    ensure!(release.roll(&format!("{RETENTION}=48"))?.len() == 5, "the further brokers were not restarted");

    release.ottla("topics create wide --replication-factor 5")?;
    release.rejects("brokers=1", "cannot retire broker 101")?;
    release.ottla("topics delete wide --yes")?;
    release.ottla("topics create single --assignment 101")?;
    kube.shell("seq 500000 | kubectl exec --stdin demo-ottla-controller-0 -- ottla produce single")?;
    release.ottla("configs set broker default balancer.throttle.bytes.per.second=20000")?;
    release.rejects("brokers=1,upgrade.timeout=10s", "timed out after 10 s")?;
    // Strimzi's Topic Operator deletes these configs.
    let lists = "leader.replication.throttled.replicas follower.replication.throttled.replicas";
    release.ottla(&format!("configs delete topic single {lists} --yes"))?;
    let moving = kube.shell("sleep 8; kubectl exec demo-ottla-controller-0 -- ottla reassign list")?;
    ensure!(moving.contains("single"), "the move has lost its throttle");
    release.ottla("configs set broker default balancer.throttle.bytes.per.second=100000000")?;
    for (count, expected) in [(1, &[0, 1, 2, 100][..]), (0, &[0, 1, 2]), (1, &[0, 1, 2, 100])] {
        kube.shell(&upgrade(&format!("brokers={count}")))?;
        ensure!(release.brokers()? == expected, "with brokers={count}: {:?}", release.brokers()?);
        release.ottla("cluster health")?;
    }
    load.verify()?;

    kube.shell("helm uninstall demo --wait --cascade foreground")?;
    let release = Release::install(kube, "brokers=1")?;
    ensure!(release.field("pvc", "/metadata/uid")? == claims, "a claim was deleted");
    let read = release.ottla("consume single -n 500000")?;
    ensure!(
        read.lines().eq((1..=500_000).map(|number| number.to_string())),
        "the only replica has lost records"
    );
    Ok(())
}

pub fn broker_outside_its_isrs_uses_up_the_budget(kube: &Kubernetes) -> Result<()> {
    const EVICT: &str = r#"echo '{"apiVersion":"policy/v1","kind":"Eviction","metadata":{"name":"demo-ottla-controller-1"}}' |
        kubectl create --filename - --raw '/api/v1/namespaces/default/pods/demo-ottla-controller-1/eviction?dryRun=All'"#;
    let release = Release::install(kube, &format!(r"{QUICK},config.replica\.lag\.time\.max\.ms=5000"))?;
    let load = release.load("budget", "")?;
    eventually_within(TIMEOUT, || kube.shell(EVICT))?;
    let address = &release.field("pods", "/status/podIP")?[&0];
    kube.shell(&format!(
        "nft add table ip cut
         nft add chain ip cut forward '{{ type filter hook forward priority 0; }}'
         nft add rule ip cut forward ip saddr {address} tcp dport 9094 drop"
    ))?;
    let can_stop = "kubectl exec demo-ottla-controller-1 -- ottla cluster can-stop 1";
    eventually_within(TIMEOUT, || kube.fails(can_stop, "min.insync.replicas"))?;
    eventually_within(Duration::from_secs(20), || kube.fails(EVICT, "disruption budget"))?;
    kube.shell("nft delete table ip cut")?;
    eventually_within(TIMEOUT, || kube.shell(EVICT))?;

    let values = format!("disruptionBudget.maxUnavailable=0,upgrade.timeout=15s,{RETENTION}=48");
    release.rejects(&values, "timed out after 15 s: cannot evict")?;
    // Helm does not know the objects that a failed upgrade has added.
    kube.fails(&upgrade(&format!("{values},brokers=1")), "timed out")?;
    kube.shell(&upgrade("brokers=0"))?;
    ensure!(release.brokers()? == [0, 1, 2] && release.containers()?.len() == 3, "a broker is left");
    load.verify()
}

/// Creates the Secrets `tls`, whose certificate expires in ten days, and `passwords`.
fn create_secrets(kube: &Kubernetes) -> Result<String> {
    kube.shell(&format!(
        "new() {{ openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes \"$@\"; }}
         new -subj /CN=ca -days 365 -keyout ca.key -out ca.crt
         new -subj /CN=node -days 10 -keyout tls.key -out tls.crt -CA ca.crt -CAkey ca.key \
             -addext basicConstraints=CA:FALSE -addext 'subjectAltName=DNS:{SERVICE},DNS:*.{DOMAIN}'
         kubectl create secret generic tls --from-file ca.crt --from-file tls.key --from-file tls.crt
         kubectl create secret generic passwords --from-literal admin-password=admin-secret \
             --from-literal node-password=first-secret"
    ))
}

pub fn secured_release_reloads_passwords_and_rolls(kube: &Kubernetes) -> Result<()> {
    create_secrets(kube)?;
    let security = "tls.enabled=true,tls.secretName=tls,sasl.enabled=true,sasl.secretName=passwords";
    let release = Release::install(kube, &format!("{QUICK},{security},brokers=1"))?;
    let load = release.load(
        "security",
        "security.protocol=SASL_SSL ssl.ca.location=ca.crt sasl.mechanism=PLAIN sasl.username=admin \
         sasl.password=admin-secret",
    )?;
    kube.shell(
        r#"kubectl patch secret passwords --patch '{"stringData": {"node-password": "second-secret"}}'
           kubectl annotate pods --selector ottla/voters rotated=1
           kubectl delete pod demo-ottla-controller-2"#,
    )?;
    release.ottla("cluster health --wait --brokers 4 --timeout 3m")?;
    // The balancer on node 0 has started with the first password.
    kube.shell(&upgrade("brokers=0"))?;
    let log = kube.shell("kubectl logs demo-ottla-controller-0")?;
    ensure!(log.matches("expires at").count() == 1 && log.contains("reloaded the passwords"), "{log}");
    ensure!(!log.contains("-secret") && !log.contains("a round failed"), "{log}");
    release.roll(&format!("{RETENTION}=48"))?;
    let before = release.containers()?;
    kube.fails(&upgrade(r"config.super\.users=User:node,upgrade.timeout=45s"), "denies this Job")?;
    kube.shell("helm rollback demo --wait")?;
    ensure!(
        release.restarted_since(&before)? == 1,
        "values that lock the Job out have reached a second node"
    );
    release.rejects("sasl.enabled=false,sasl.secretName=", "from SASL_SSL to SSL")?;
    load.verify()
}

/// This Kubernetes is older than 1.35, so the test sets the label itself.
pub fn single_node_needs_a_zone_for_its_rack(kube: &Kubernetes) -> Result<()> {
    let (chart, release) = (source("helm/ottla"), Release(kube));
    kube.shell(&format!(
        "helm install demo '{}' --set {VALUES},{QUICK},controllers=1,rack.enabled=true",
        chart.display()
    ))?;
    eventually_within(TIMEOUT, || {
        kube.shell("kubectl logs demo-ottla-controller-0 | grep 'has no label topology'")
    })?;
    kube.shell(&upgrade(r"podLabels.topology\.kubernetes\.io/zone=zone-a"))?;
    ensure!(release.json("cluster brokers")?[0]["rack"] == "zone-a", "the broker has no rack");
    let load = release.load("single-node", "")?;
    kube.shell("kubectl create priorityclass high --value 1000")?;
    release.roll("priorityClassName=high")?;
    ensure!(release.field("pods", "/spec/priorityClassName")?[&0] == "high", "the pod has no priority");
    release.field("pods", "/spec/topologySpreadConstraints/0/topologyKey")?;
    load.verify()
}

/// Puts the chart of a commit into the working directory, and imports its binary as the image `ottla:released`.
fn import_release(kube: &Kubernetes, commit: &str, binary: &Path) -> Result<()> {
    let mut dist = Command::new("cargo");
    dist.current_dir(artifacts::crate_dir()).args(["xtask", "dist", "image", "--output"]).arg(kube.home());
    artifacts::run(dist.arg("--binary").arg(binary))?;
    kube.shell(&format!(
        "git -C '{}' archive {commit} helm | tar -x
         ctr images import ottla-*.oci.tar
         ctr images tag docker.io/library/ottla:$(ls ottla-*.oci.tar | cut -d- -f2) docker.io/library/ottla:released",
        source("").display(),
    ))?;
    // Both images may have the same version.
    kube.import(&package(".oci.tar")?)
}

pub fn release_0_4_upgrades_with_its_values(kube: &Kubernetes) -> Result<()> {
    import_release(kube, "79aac3f", &artifacts::release_0_4_binary()?)?;
    create_secrets(kube)?;
    let values = format!("{QUICK},image.tag=released,brokers=1,sasl.enabled=true,sasl.secretName=passwords");
    let former = kube.home().join("helm/ottla");
    let release = Release::install_from(kube, &former, &values)?;
    let login = "security.protocol=SASL_PLAINTEXT sasl.mechanism=PLAIN sasl.username=admin sasl.password=admin-secret";
    let load = release.load("release-0-4", login)?;
    // The chart and the image may change in either order.
    release.roll("image.tag=released")?;
    release.roll("image.tag=,storage.size=20Gi")?;
    kube.shell(&format!("helm upgrade demo '{}' --reuse-values --set storage.size=30Gi", former.display()))?;
    kube.shell("helm rollback demo 1")?;
    release.ottla("cluster health --wait")?;
    load.verify()
}

pub fn release_0_3_upgrades_and_rolls_back(kube: &Kubernetes) -> Result<()> {
    import_release(kube, "43a12a8", &artifacts::release_0_3_binary()?)?;
    let policy = "networkPolicy.enabled=true,networkPolicy.clients[0].ipBlock.cidr=10.244.0.1/32";
    let values = format!("minReadySeconds=5,{policy},image.tag=released,brokers=1");
    let release = Release::install_from(kube, &kube.home().join("helm/ottla"), &values)?;
    let (load, released) = (release.load("release-0-3", "")?, release.ottla("--help")?);
    release.rejects("image.tag=,upgrade.enabled=false", "kubectl patch statefulset")?;
    release.roll("image.tag=")?;
    let images = release.field("pods", "/spec/containers/0/image")?;
    ensure!(
        images.values().all(|it| IMAGE.ends_with(it)) && release.ottla("--help")? != released,
        "{images:?}"
    );

    kube.shell(
        "helm rollback demo 1 && kubectl rollout status statefulset demo-ottla-controller --timeout 5m",
    )?;
    ensure!(release.ottla("--help")? == released, "the rollback has not restored the release");
    release.ottla("cluster health --wait")?;
    load.verify()
}
