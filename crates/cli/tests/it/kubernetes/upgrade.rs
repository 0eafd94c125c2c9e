//! `ottla kubernetes prepare` and `roll`. The brokers are real, and keep running when their fake pods are replaced.

use std::ops::RangeInclusive;

use ottla_client::blocking::block_on;
use ottla_timers::Timer;
use serde_json::{Value, json};

use super::api_server::ApiServer;
use crate::balancer::cluster;
use crate::commands::{json, prints};
use crate::stderr;

const PREPARE: &str = "prepare demo --controllers 3";
const PROTOCOLS: &str = "KAFKA_LISTENER_SECURITY_PROTOCOL_MAP";
const NO_CHANGE: [&str; 0] = [];

struct Release {
    api: ApiServer,
    bootstrap: String,
}

fn ready(status: &str) -> Value {
    let container = json!({"name": "ottla", "started": true, "state": {"running": {}}});
    json!({"conditions": [{"type": "Ready", "status": status}], "containerStatuses": [container]})
}

fn down() -> Value {
    json!({"containerStatuses": [{"name": "ottla", "state": {"waiting": {"reason": "ImagePullBackOff"}}}]})
}

impl Release {
    /// Returns a release with the controllers 1 to 3, whose pods are old and ready.
    fn new(bootstrap: &str) -> Self {
        let release = Self { api: ApiServer::start(), bootstrap: bootstrap.to_owned() };
        release.api.state().new_status = ready("True");
        release.add_set("controller", 1..=3);
        release
    }

    fn add_set(&self, role: &str, nodes: RangeInclusive<i32>) {
        let objects = &mut self.api.state().objects;
        let claim = json!({"spec": {"resources": {"requests": {"storage": "10Gi"}}}});
        let set = json!({
            "metadata": {"name": format!("demo-{role}"), "uid": role, "generation": 2},
            "spec": {
                "replicas": nodes.clone().count(),
                "ordinals": {"start": nodes.start()},
                "volumeClaimTemplates": [claim],
            },
            "status": {"observedGeneration": 2, "updateRevision": "new"},
        });
        objects.insert(format!("statefulsets/demo-{role}"), set);
        for name in nodes.map(|id| format!("demo-{role}-{id}")) {
            let labels = json!({"controller-revision-hash": "old", "ottla/voters": "3"});
            let variable = json!({"name": PROTOCOLS, "value": "PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT"});
            let pod = json!({
                "metadata": {"name": name, "uid": name, "labels": labels},
                "spec": {"containers": [{"name": "ottla", "env": [variable]}]},
                "status": ready("True"),
            });
            objects.insert(format!("pods/{name}"), pod);
            objects.insert(format!("persistentvolumeclaims/data-{name}"), claim.clone());
        }
    }

    fn set_status(&self, path: &str, status: Value) {
        self.api.state().objects.get_mut(path).unwrap()["status"] = status;
    }

    fn command(&self, words: &str) -> std::process::Command {
        let mut command = self.api.command(&format!("kubernetes {words} -b {}", self.bootstrap));
        command.env("KAFKA_LOG_DIRS", self.api.account.path().join("logs")).envs([
            ("KAFKA_NODE_ID", "1"),
            ("KAFKA_PROCESS_ROLES", "broker,controller"),
            ("KAFKA_LISTENERS", "PLAINTEXT://127.0.0.1:1,CONTROLLER://127.0.0.1:2"),
            ("KAFKA_CONTROLLER_LISTENER_NAMES", "CONTROLLER"),
            ("KAFKA_CONTROLLER_QUORUM_VOTERS", "1@127.0.0.1:2"),
        ]);
        command
    }

    /// Checks the exit code and a remark of a command, and returns what it has changed in Kubernetes.
    #[track_caller]
    fn run(&self, words: &str, variables: &[(&str, &str)], code: i32, remark: &str) -> Vec<String> {
        let output = self.command(words).envs(variables.iter().copied()).output().unwrap();
        let log = stderr(&output);
        assert!(
            output.status.code() == Some(code) && log.contains(remark),
            "{words}: {}\n{log}",
            output.status
        );
        self.api.changes()
    }

    fn roll_until(&self, obstacle: &str) -> Vec<String> {
        self.run_until("roll demo", obstacle)
    }

    /// Runs a command until it waits for `obstacle`, and returns what it has changed.
    fn run_until(&self, words: &str, obstacle: &str) -> Vec<String> {
        let mut job = crate::node::Node::spawn(&mut self.command(&format!("{words} --timeout 2m")));
        job.wait_for(obstacle);
        assert!(
            !job.stop(rustix::process::Signal::TERM).success() && job.log.contains("interrupted"),
            "{}",
            job.log
        );
        self.api.changes()
    }
}

#[test]
fn roll_replaces_the_pod_that_is_down_first_and_the_active_controller_last() {
    let (_cluster, at) = cluster(3);
    let (release, leader) =
        (Release::new(&at), json(&at, "quorum describe status")[0]["leader"].as_i64().unwrap());
    let [first, second, last] =
        [0, 1, 2].map(|step| format!("pods/demo-controller-{}", (leader + step) % 3 + 1));
    release.set_status(&first, down());
    release.api.state().failures = vec![("GET pods", 503), ("DELETE", 409), ("POST", 429), ("POST", 409)];
    let expected =
        [format!("DELETE {first}"), format!("POST {second}/eviction"), format!("POST {last}/eviction")];
    assert_eq!(release.run("roll demo", &[], 0, "waiting: cannot evict pod"), expected);
    assert_eq!(release.run("roll demo", &[], 0, "up to date"), NO_CHANGE);
}

#[test]
fn roll_ends_at_a_pod_that_never_starts_also_when_it_is_repeated() {
    let (_cluster, at) = cluster(3);
    let release = Release::new(&at);
    release.api.state().new_status = down();
    assert_eq!(release.roll_until("is not running: ImagePullBackOff").len(), 1);
    assert_eq!(release.run("roll demo --timeout 2s", &[], 1, "timed out after 2 s: pod demo-"), NO_CHANGE);
}

#[test]
fn roll_gives_an_old_pod_limited_time_to_restart_while_a_new_one_is_not_ready() {
    let (_cluster, at) = cluster(3);
    let release = Release::new(&at);
    let labels = json!({"controller-revision-hash": "new", "ottla/voters": "3"});
    release.api.state().objects.get_mut("pods/demo-controller-1").unwrap()["metadata"]["labels"] = labels;
    release.set_status("pods/demo-controller-1", ready("False"));
    release.set_status("pods/demo-controller-2", down());
    let _timer = Timer::JobContact.set_ms(100);
    let mut job = crate::node::Node::spawn(&mut release.command("roll demo --timeout 2m"));
    job.wait_for("may restart with its former values");
    job.wait_for("deleted it");
    assert_eq!(release.api.changes(), ["DELETE pods/demo-controller-2"]);
}

#[test]
fn roll_stops_no_running_node_without_evidence() {
    let _timer = Timer::QuorumFetch.set_ms(1000);
    let (mut cluster, at) = cluster(3);
    let release = Release::new(&at);
    for request in ["GET statefulsets/demo-broker", "GET pods", "POST"] {
        release.api.state().failures = vec![(request, 403)];
        assert_eq!(release.run("roll demo", &[], 1, "Forbidden (HTTP status 403)"), NO_CHANGE);
    }
    // Node 1 is down, although its pod looks ready. Node 3 is not ready, but the quorum needs it.
    block_on(cluster.broker(1).stop());
    release.set_status("pods/demo-controller-3", ready("False"));
    assert_eq!(release.roll_until("pod demo-controller-3 cannot stop"), NO_CHANGE);
    release.set_status(
        "statefulsets/demo-controller",
        json!({"observedGeneration": 1, "updateRevision": "old"}),
    );
    assert_eq!(release.roll_until("Kubernetes is updating StatefulSet"), NO_CHANGE);
}

#[test]
fn roll_replaces_all_pods_of_a_cluster_that_has_never_formed() {
    let _timer = Timer::JobContact.set_ms(100);
    let [address] = ottla_ports::free_ports().unwrap();
    let release = Release::new(&address.to_string());
    let starting =
        json!({"containerStatuses": [{"name": "ottla", "started": false, "state": {"running": {}}}]});
    (1..=3).for_each(|id| release.set_status(&format!("pods/demo-controller-{id}"), starting.clone()));
    assert_eq!(release.run(&format!("{PREPARE} --brokers 0 --storage-size 10Gi"), &[], 0, ""), NO_CHANGE);
    assert_eq!(release.roll_until("all pods are up to date").len(), 3);
}

#[test]
fn installation_only_warns_of_a_failing_pod_but_a_rollback_to_it_replaces_that_pod() {
    let [address] = ottla_ports::free_ports().unwrap();
    let (release, set, mut failing) =
        (Release::new(&address.to_string()), "statefulsets/demo-controller", down());
    failing["containerStatuses"][0]["restartCount"] = 1.into();
    release.set_status("pods/demo-controller-1", failing);
    release.api.state().objects.get_mut(set).unwrap()["metadata"]["generation"] = 1.into();
    release.set_status(set, json!({"observedGeneration": 1, "updateRevision": "old"}));
    assert_eq!(
        release.run("roll demo --first-revision", &[], 0, "warning: the cluster is not ready"),
        NO_CHANGE
    );
    release.set_status(set, json!({"observedGeneration": 1, "updateRevision": "new"}));
    let changes = release.run("roll demo --first-revision --timeout 2s", &[], 1, "timed out");
    assert_eq!(changes, ["DELETE pods/demo-controller-1"]);
}

#[test]
fn prepare_changes_nothing_before_all_checks_have_passed() {
    let (_cluster, at) = cluster(1);
    let (release, grow) = (Release::new(&at), format!("{PREPARE} --brokers 0 --storage-size 20Gi"));
    let secret = json!({"name": "PASSWORD", "valueFrom": {"secretKeyRef": {"name": "absent", "key": "a"}}});
    let specs = json!({"demo-controller": {"template": {"spec": {"containers": [{"env": [secret]}]}}}});
    for (words, variable, cause) in [
        (grow.replace('3', "5"), ("A", ""), "controllers cannot change from 3 to 5"),
        (grow.replace("20Gi", "10G"), ("A", ""), "a volume cannot shrink"),
        (format!("{grow} --storage-class fast"), ("A", ""), "storage.className cannot change"),
        (format!("{grow} --broker-override process.roles=broker"), ("A", ""), "controller.listener.names"),
        (grow.clone(), ("KAFKA_LOG_RETENTION_HOURS", "day"), "log.retention.hours=day"),
        (grow.clone(), (PROTOCOLS, "PLAINTEXT:PLAINTEXT,CONTROLLER:SSL"), "CONTROLLER from PLAINTEXT to SSL"),
        (grow.clone(), ("OTTLA_SPECS", &specs.to_string()), "the variable PASSWORD needs the key"),
        (grow.clone(), ("KUBERNETES_SERVICE_HOST", ""), "does not run in a pod"),
    ] {
        assert_eq!(release.run(&words, &[variable], 1, cause), NO_CHANGE);
    }
    release.api.state().failures = vec![("PATCH persistentvolumeclaims/data-demo-controller-3", 403)];
    assert_eq!(release.run(&grow, &[], 1, "allowVolumeExpansion"), NO_CHANGE);

    release.api.state().failures = vec![("PATCH", 409), ("DELETE", 409)];
    let mut expected =
        Vec::from_iter((1..=3).map(|id| format!("PATCH persistentvolumeclaims/data-demo-controller-{id}")));
    expected.push("DELETE statefulsets/demo-controller".into());
    assert_eq!(release.run(&grow, &[], 0, "without its pods"), expected);
    assert_eq!(release.run(&grow, &[], 0, ""), NO_CHANGE);
    assert_eq!(release.run("roll demo", &[], 1, "run the upgrade again"), NO_CHANGE);

    release.add_set("controller", 1..=3);
    let changes = release.run(&grow.replace("20Gi", "5Gi"), &[("OTTLA_ROLLBACK", "true")], 0, "");
    assert_eq!(changes, ["DELETE statefulsets/demo-controller"]);
}

#[test]
fn statefulset_is_replaced_only_if_kubernetes_accepts_its_successor_and_also_after_a_kill() {
    let (_cluster, at) = cluster(1);
    let (release, set) = (Release::new(&at), "statefulsets/demo-controller");
    let grow = format!("{PREPARE} --brokers 0 --storage-size 20Gi --record demo-state");
    release.set_status("pods/demo-controller-1", down());
    assert_eq!(release.run(&grow.replace("20Gi", "10Gi"), &[], 0, ""), NO_CHANGE);
    release.api.state().failures = vec![("POST statefulsets", 403)];
    assert_eq!(release.run(&grow, &[], 1, "cannot create StatefulSet demo-controller again"), NO_CHANGE);

    release.api.state().failures = vec![("PATCH statefulsets", 403); 100_000];
    let mut job = crate::node::Node::spawn(&mut release.command(&grow));
    job.wait_for("waiting: cannot create StatefulSet");
    job.stop(rustix::process::Signal::KILL);
    release.api.state().failures.clear();
    assert!(
        release.api.changes().ends_with(&["CREATE configmaps/demo-state".into(), format!("DELETE {set}")])
    );
    assert_eq!(release.run(&grow, &[], 0, "kept its pods")[0], format!("CREATE {set}"));
    let size = "/spec/volumeClaimTemplates/0/spec/resources/requests/storage";
    assert_eq!(release.api.state().objects[set].pointer(size).unwrap(), "20Gi");
    assert_eq!(release.run(&grow, &[], 0, ""), NO_CHANGE);
}

#[test]
fn job_that_is_no_hook_changes_nothing_and_an_installation_rejects_claims_of_other_voters() {
    let release = Release::new("127.0.0.1:1");
    let prepare = format!("{PREPARE} --brokers 0 --storage-size 20Gi");
    release.set_status("pods/demo-controller-1", down());
    for words in [&prepare, "roll demo"] {
        assert_eq!(
            release.run(words, &[("OTTLA_NO_HOOK", "demo-no-hook")], 1, "does not run as a hook"),
            NO_CHANGE
        );
    }
    release.api.state().objects.retain(|path, _| path.starts_with("persistentvolumeclaims"));
    assert_eq!(release.run(&prepare, &[("KAFKA_LOG_RETENTION_HOURS", "${file:absent:a}")], 0, ""), NO_CHANGE);
    let claim = json!({"metadata": {"labels": {"ottla/voters": "1"}}});
    release.api.state().objects.insert("persistentvolumeclaims/data-demo-controller-0".into(), claim);
    assert_eq!(release.run(&prepare, &[], 1, "controllers cannot change from 1 to 3"), NO_CHANGE);
}

#[test]
fn changed_config_is_applied_or_rejected_if_a_dynamic_one_overrides_it() {
    const MIN_ISR: &str = "KAFKA_MIN_INSYNC_REPLICAS";
    let (_cluster, at) = cluster(3);
    let (release, prepare) = (Release::new(&at), format!("{PREPARE} --brokers 0 --storage-size 10Gi"));
    for (_, pod) in release.api.state().objects.iter_mut().filter(|(path, _)| path.starts_with("pods/")) {
        let variables = pod["spec"]["containers"][0]["env"].as_array_mut().unwrap();
        variables.push(json!({"name": MIN_ISR, "value": "2"}));
    }
    let set = |config: &str| {
        prints(&at, &format!("configs set broker default {config} --yes"));
        prints(&at, "cluster health --wait");
    };
    set("min.insync.replicas=3 log.retention.ms=7200000");
    let hours = [("KAFKA_LOG_RETENTION_HOURS", "48")];
    release.run(&prepare, &hours, 1, "`ottla configs delete broker default log.retention.ms`");
    release.run(&prepare, &[(MIN_ISR, "2")], 0, "");
    release.run(&prepare, &[(MIN_ISR, "1")], 1, "`ottla configs set broker default min.insync.replicas=1`");
    set("min.insync.replicas=2");
    release.run(&prepare, &[(MIN_ISR, "1")], 0, "");
    release.run("roll demo --record demo-state", &[(MIN_ISR, "1")], 0, "min.insync.replicas from 2 to 1");
    assert_eq!(release.api.state().objects["configmaps/demo-state"]["data"], json!({"FORMED": "true"}));
}

#[test]
fn broker_is_unregistered_only_after_its_replicas_and_its_pod_are_gone() {
    let (mut cluster, at) = cluster(4);
    let (release, shrink) = (Release::new(&at), format!("{PREPARE} --brokers 0 --storage-size"));
    let registered = || json(&at, "cluster brokers").as_array().unwrap().len();
    // Broker 5 has never registered.
    release.add_set("broker", 4..=5);
    prints(&at, "topics create wide --replication-factor 4");
    prints(&at, "topics create single --assignment 4");
    prints(&at, "cluster health --wait");
    assert_eq!(release.run(&format!("{shrink} 20Gi"), &[], 1, "cannot retire brokers 4 5"), NO_CHANGE);
    prints(&at, "topics delete wide --yes");
    prints(&at, "cluster health --wait");
    // Brokers inside a test do not run the balancer.
    let mark = ["PATCH persistentvolumeclaims/data-demo-broker-4"];
    assert_eq!(release.run_until(&format!("{shrink} 20Gi"), "waiting: 1 replica"), mark);
    assert_eq!(release.run(&format!("{shrink} 20Gi --timeout 300ms"), &[], 1, "timed out after"), NO_CHANGE);
    release.api.state().objects.remove("pods/demo-broker-5");
    release.api.state().objects.get_mut("statefulsets/demo-broker").unwrap()["spec"]["replicas"] = 1.into();
    release.run("roll demo", &[], 0, "cancelled the retirement of broker 4");
    prints(&at, "cluster retire 4 --yes");
    assert_eq!(release.run("roll demo", &[], 0, "up to date"), NO_CHANGE);
    prints(&at, "balancer run");
    assert_eq!(release.run(&format!("{shrink} 10Gi"), &[], 0, "no replica is left"), NO_CHANGE);

    release.api.state().objects.retain(|path, _| !path.contains("/demo-broker"));
    release.roll_until("the retired broker 4 has not stopped yet");
    assert_eq!(registered(), 4);
    block_on(cluster.broker(4).stop());
    assert_eq!(release.run("roll demo", &[], 0, "unregistered broker 4"), mark);
}
