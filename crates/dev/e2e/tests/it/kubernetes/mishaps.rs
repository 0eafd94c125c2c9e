//! The chart after lost volumes and failed upgrades, and under other tools than `helm upgrade`.

use std::time::Duration;

use anyhow::{Result, ensure};
use ottla_e2e::cluster::eventually_within;
use ottla_e2e::kubernetes::Kubernetes;
use serde_json::json;

use super::release::{QUICK, Release, VALUES, upgrade};
use crate::packages::source;

const TIMEOUT: Duration = Duration::from_secs(180);
const OWNER: &str = "/metadata/ownerReferences/0/uid";

fn helm(verb: &str, options: &str) -> String {
    format!("helm {verb} demo '{}' --set {VALUES},{QUICK} {options}", source("helm/ottla").display())
}

/// Deletes the claims and the pods of these controllers.
fn lose_volumes(kube: &Kubernetes, nodes: &str) -> Result<String> {
    kube.shell(&format!(
        "for n in {nodes}; do echo pvc/data-demo-ottla-controller-$n pod/demo-ottla-controller-$n; done |
             xargs kubectl delete --wait=false
         sleep 10"
    ))
}

/// Checks that these controllers run on empty volumes, and have not become ready for ten election timeouts.
fn wait_without_a_quorum(kube: &Kubernetes, nodes: &[i32]) -> Result<()> {
    for node in nodes {
        let log = format!("kubectl logs demo-ottla-controller-{node} | grep 'the metadata log is empty'");
        eventually_within(TIMEOUT, || kube.shell(&log))?;
    }
    let pod = format!("pod/demo-ottla-controller-{}", nodes[0]);
    kube.fails(&format!("kubectl wait {pod} --for condition=Ready --timeout 20s"), "timed out")
}

fn write_and_check(release: &Release<'_>) -> Result<impl Fn(&Release<'_>) -> Result<()> + use<>> {
    release.ottla("cluster health --wait")?;
    release.ottla("produce kept --create --value record")?;
    Ok(|release: &Release<'_>| {
        eventually_within(TIMEOUT, || release.ottla("cluster health --wait"))?;
        let read = release.ottla("consume kept -n 1")?;
        ensure!(read == "record\n", "read {read:?}");
        Ok(())
    })
}

pub fn empty_voters_form_no_quorum(kube: &Kubernetes) -> Result<()> {
    let release = Release::install(kube, QUICK)?;
    let check = write_and_check(&release)?;
    lose_volumes(kube, "2")?;
    check(&release)?;

    kube.shell("kubectl set image pod/demo-ottla-controller-0 ottla=localhost/absent:1")?;
    lose_volumes(kube, "1 2")?;
    wait_without_a_quorum(kube, &[1, 2])?;
    kube.shell("kubectl delete pod demo-ottla-controller-0")?;
    for node in 0..3 {
        let ready = format!("kubectl wait pod/demo-ottla-controller-{node} --for condition=Ready");
        eventually_within(TIMEOUT, || kube.shell(&ready))?;
    }
    // Broker 0 is not eligible if it left the ISR before the others stopped. The election must still choose its log.
    if let Err(error) = release.ottla("cluster health --wait") {
        ensure!(format!("{error:#}").contains("`ottla elect unclean --all`"), "{error:#}");
        release.ottla("elect unclean --all --yes")?;
    }
    check(&release)?;

    lose_volumes(kube, "0 1 2")?;
    wait_without_a_quorum(kube, &[0, 1, 2])?;
    kube.shell("helm uninstall demo --wait --cascade foreground")?;
    kube.fails(&helm("install", "--set controllers=5"), "controllers cannot change from 3 to 5")?;
    Release::install(kube, QUICK)?.ottla("cluster health --wait").map(drop)
}

pub fn failed_upgrades_leave_each_pod_its_statefulset(kube: &Kubernetes) -> Result<()> {
    let release = Release::install(kube, QUICK)?;
    let load = release.load("failed-upgrades", "")?;
    let policy = "networkPolicy.enabled=true,networkPolicy.clients[0].ipBlock.cidr=192.0.2.7";
    release.rejects(&format!("storage.size=12Gi,{policy}"), "cidr")?;
    release.field("pods", OWNER)?;

    kube.shell("kubectl create quota sets --hard count/statefulsets.apps=1")?;
    let before = release.field("pods", OWNER)?;
    release.rejects("storage.size=13Gi", "cannot create StatefulSet")?;
    ensure!(release.field("pods", OWNER)? == before, "the StatefulSet has been deleted");
    kube.shell("kubectl delete quota sets")?;

    let unschedulable = upgrade("storage.size=15Gi,resources.requests.cpu=900,upgrade.timeout=25s");
    let before = release.containers()?;
    // The later attempts begin with a pod that is down.
    for options in ["--cleanup-on-fail", "--cleanup-on-fail", "--cleanup-on-fail --rollback-on-failure"] {
        kube.fails(&format!("{unschedulable} {options}"), "is not running")?;
        ensure!(release.field("pods", OWNER)?.len() == 3, "{options} has deleted a pod");
    }
    kube.shell(&upgrade("storage.size=15Gi"))?;
    ensure!(release.restarted_since(&before)? == 1, "a second pod has stopped");

    kube.shell(&upgrade(r"storage.size=15Gi,config.min\.insync\.replicas=1"))?;
    let configs = release.ottla("configs describe broker default")?;
    let has = |line: &str| line.split_whitespace().take(2).eq(["min.insync.replicas", "1"]);
    ensure!(configs.lines().any(has), "{configs}");
    load.verify()
}

/// Returns the values for a store in the directory `/tier/NAME`.
fn store(name: &str) -> String {
    format!(
        r"config.remote\.log\.storage\.system\.enable=true,config.remote\.storage\.url=file:///tier/{name}"
    )
}

/// Installs a release whose topic `tiered` has segments in the store `demo`, on a further claim that all pods mount.
fn install_tiered(kube: &Kubernetes) -> Result<Release<'_>> {
    let release = Release::install(kube, QUICK)?;
    let storage = json!({"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}});
    kube.apply(&json!({"apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": {"name": "tier"}, "spec": storage}))?;
    let pod = json!({
        "volumes": [{"name": "tier", "persistentVolumeClaim": {"claimName": "tier"}}],
        "containers": [{"name": "ottla", "volumeMounts": [{"name": "tier", "mountPath": "/tier"}]}],
    });
    let patch = json!({"spec": {"template": {"spec": pod}}});
    kube.shell(&format!("kubectl patch statefulset demo-ottla-controller --patch '{patch}'"))?;
    release.roll(&format!(r"{},config.remote\.log\.manager\.task\.interval\.ms=1000", store("demo")))?;
    release
        .ottla("topics create tiered --config remote.storage.enable=true --config segment.bytes=1048576")?;
    kube.shell("seq 500000 | kubectl exec --stdin demo-ottla-controller-0 -- ottla produce tiered")?;
    eventually_within(TIMEOUT, || {
        kube.shell("kubectl exec demo-ottla-controller-0 -- find /tier -name '*.log' | grep tiered")
    })?;
    Ok(release)
}

pub fn roll_stops_at_an_incomplete_store_but_not_at_an_object_that_was_missing(
    kube: &Kubernetes,
) -> Result<()> {
    let release = install_tiered(kube)?;
    let in_pod =
        |script: &str| kube.shell(&format!("kubectl exec demo-ottla-controller-0 -- sh -ec '{script}'"));
    eventually_within(TIMEOUT, || {
        let partition = &release.json("topics describe tiered")?[0]["partitions"][0];
        ensure!(
            partition["copy_lag_segments"] == 0 && partition["last_tiered"].as_i64() > Some(0),
            "{partition}"
        );
        Ok(())
    })?;
    let load = release.load("incomplete-store", "")?;

    // Nothing has noticed this loss when the roll begins.
    in_pod("set -- /tier/demo/tiered-*/0/*.log; test $# -gt 1; rm $1")?;
    let before = release.containers()?;
    kube.shell(&upgrade("podAnnotations.restart=a"))?;
    ensure!(release.restarted_since(&before)? == 3, "a pod is still old");

    // The copy has the marker and the leases, and lacks more than that object.
    in_pod("cp -r /tier/demo /tier/copy; rm -r /tier/copy/tiered-*")?;
    let before = release.containers()?;
    for _ in 0..2 {
        kube.fails(&upgrade(&format!("{},upgrade.timeout=2m", store("copy"))), "the store lacks")?;
        ensure!(release.restarted_since(&before)? == 1, "the incomplete store has reached a second pod");
    }
    kube.shell(&upgrade(&format!("{},podAnnotations.restart=b", store("demo"))))?;
    ensure!(release.restarted_since(&before)? == 3, "a pod is still old");
    load.verify()
}

pub fn roll_stops_at_a_pod_that_adds_a_problem(kube: &Kubernetes) -> Result<()> {
    let release = install_tiered(kube)?;
    let (load, before) = (release.load("wrong-store", "")?, release.containers()?);
    // The successor of the StatefulSet keeps the mount.
    kube.shell(&upgrade("storage.size=12Gi"))?;
    ensure!(release.containers()? == before, "a larger size has restarted a node");
    for name in ["dmeo", "dmeo", "deom"] {
        kube.fails(&upgrade(&format!("{},upgrade.timeout=40s", store(name))), "adds a problem")?;
        ensure!(release.restarted_since(&before)? == 1, "{name} has reached a second pod");
    }
    kube.shell(&upgrade(&store("demo")))?;
    release.ottla("cluster health --wait")?;

    // All brokers have this problem before the roll.
    kube.shell("kubectl exec demo-ottla-controller-0 -- chmod 0 /tier/demo")?;
    eventually_within(TIMEOUT, || {
        kube.fails("kubectl exec demo-ottla-controller-0 -- ottla cluster health", "object store")
    })?;
    let before = release.containers()?;
    kube.shell(&upgrade("podAnnotations.restart=a"))?;
    ensure!(release.restarted_since(&before)? == 3, "a pod is still old");
    load.verify()
}

/// The store is a closed port on the pod's loopback address.
pub fn failed_start_of_tiered_storage_is_rolled_back(kube: &Kubernetes) -> Result<()> {
    let release = Release::install(kube, &format!("{QUICK},controllers=1"))?;
    let check = write_and_check(&release)?;
    kube.shell("kubectl create secret generic keys --from-literal AWS_ACCESS_KEY_ID=a --from-literal AWS_SECRET_ACCESS_KEY=b")?;
    let store = "tieredStorage.enabled=true,tieredStorage.url=s3://bucket/prefix,\
                 tieredStorage.endpoint=http://127.0.0.1:1,tieredStorage.secretName=keys";
    // The added broker has the problem too, which does not excuse it.
    kube.fails(&upgrade(&format!("{store},brokers=1")), "adds a problem")?;
    kube.shell("helm rollback demo 1 --wait")?;
    ensure!(
        release.field("pods", "/spec/serviceAccountName")?[&0] == "default",
        "the pod has another account"
    );
    check(&release)
}

pub fn rollback_passes_a_crashing_pod_without_server_side_apply(kube: &Kubernetes) -> Result<()> {
    kube.shell(&helm("install", "--server-side=false --set controllers=1"))?;
    let check = write_and_check(&Release(kube))?;
    kube.fails(&upgrade(r"config.rest\.proxy\.listener=10.244.0.1:8082"), "restarts")?;
    kube.shell("helm rollback demo 1 --wait")?;
    check(&Release(kube))
}

pub fn rendered_manifests_start_a_cluster_but_run_no_job(kube: &Kubernetes) -> Result<()> {
    let (release, apply) = (Release(kube), "| kubectl apply --filename -");
    kube.shell(&helm("template", &format!("--set controllers=1,brokers=2 {apply}")))?;
    for job in ["prepare", "roll"] {
        kube.shell(&format!(
            "kubectl wait job/demo-ottla-{job} --for condition=Failed --timeout 2m
             kubectl logs job/demo-ottla-{job} | grep 'does not run as a hook'"
        ))?;
    }
    eventually_within(TIMEOUT, || release.ottla("cluster health --wait --brokers 3"))?;
    ensure!(release.field("pods", OWNER)?.len() == 3, "a pod has no StatefulSet");

    let remove =
        "kubectl delete all,pdb,configmaps,sa --selector app.kubernetes.io/instance=demo --cascade=foreground
                  kubectl delete pvc --all";
    for install in [
        helm("template", &format!("--no-hooks {apply}")),
        helm("install", "--no-hooks && helm get notes demo | grep controller-2"),
    ] {
        kube.shell(remove)?;
        kube.shell(&install)?;
        eventually_within(TIMEOUT, || release.ottla("cluster health --wait --brokers 3"))?;
    }
    Ok(())
}
