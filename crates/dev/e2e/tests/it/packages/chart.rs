//! The Helm chart. Its rendered pods run in containers, with their variables, Secrets, user, read-only root and probes.

use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::symlink;

use anyhow::{Context, Result, bail, ensure};
use ottla_e2e::container::{Container, succeed};
use ottla_e2e::network::Network;
use ottla_e2e::security::pki::{Authority, StoreType, Subject};
use ottla_e2e::{artifacts, process};
use serde_json::{Value, json};

use super::image::Image;
use super::{pass_record, remap, source};
use crate::transactions::observer::eventually;

/// The names of the release `demo` in the namespace `data`.
const SERVICE: &str = "demo-ottla.data.svc.cluster.local";
const DOMAIN: &str = "demo-ottla-nodes.data.svc.cluster.local";

const TLS: &str = "tls.enabled=true,tls.secretName=certificate";
const SASL: &str = "sasl.enabled=true,sasl.secretName=passwords";
const TIERED: &str = "tieredStorage.enabled=true,tieredStorage.url=s3://bucket/prefix";
const TRUST: &str = "-X ssl.truststore.type=PEM -X ssl.truststore.location=/etc/kafka/secrets/tls/ca.crt";
const ADMIN: &str = "-X sasl.mechanism=PLAIN -X sasl.username=admin -X sasl.password=admin-secret";

/// The entries of each Secret.
type Secrets = BTreeMap<&'static str, Vec<(&'static str, Vec<u8>)>>;

struct Pod<'a> {
    name: String,
    index: u64,
    spec: &'a Value,
}

pub fn passes_lint_and_rejects_wrong_values() -> Result<()> {
    for values in [String::new(), format!("{TLS},{SASL},{TIERED},brokers=2")] {
        helm(&["lint", "--strict", "--set", &values])?;
    }
    for (values, cause) in [
        ("tls.enabled=true", "tls.enabled needs tls.secretName"),
        ("sasl.enabled=true", "sasl.enabled needs sasl.secretName"),
        ("sasl.enable=true", "enable"),
        ("controllers=2", "controllers"),
        ("upgrade.timeout=1d", "pattern"),
        ("upgrade.timeout=0s", "must not be zero"),
        ("podLabels.ottla/voters=x", "one of the chart's own labels"),
        (r"rack.enabled=true,config.broker\.rack=a", "rack.enabled sets broker.rack"),
        ("tieredStorage.enabled=true", "tieredStorage.enabled needs tieredStorage.url"),
        ("tieredStorage.url=s3://bucket", "set tieredStorage.enabled=true"),
        ("tieredStorage.enabled=true,tieredStorage.url=file:///tier", "pattern"),
        ("tls.secretName=certificate", "set tls.enabled=true"),
        ("sasl.secretName=passwords", "set sasl.enabled=true"),
        ("networkPolicy.http[0].ipBlock.cidr=10.0.0.0/8", "set networkPolicy.enabled=true"),
        ("networkPolicy.enabled=true,networkPolicy.clients[0].podSelector.matchLabel.a=b", "matchLabel"),
        ("podSecurityContext.runAsNonroot=true", "runAsNonroot"),
        ("config.KAFKA_SSL_CLIENT_AUTH=required", "move it to env"),
        (r"config.listener\.name\.CLIENT\.ssl\.client\.auth=required", "needs tls.enabled"),
        (&format!(r"{TLS},{SASL},config.ssl\.client\.auth=required"), "listener.name.client.ssl.client.auth"),
        (
            &format!(r"{TLS},config.listener\.security\.protocol\.map=CLIENT:PLAINTEXT"),
            "tls.enabled is set, but",
        ),
        (
            &format!(r"{SASL},config.listener\.security\.protocol\.map=INTERNAL:SSL"),
            "sasl.enabled is set, but",
        ),
        (&format!("{SASL},env[0].name=KAFKA_AUTHORIZER_CLASS_NAME"), "empties authorizer.class.name"),
    ] {
        let error =
            helm(&["template", "demo", "--set", values]).err().context("wrong values were accepted")?;
        ensure!(error.to_string().contains(cause), "{values}: {error}");
    }
    let rounded = helm(&["template", "demo", "--set-json", r#"config={"a": 9223372036854775807}"#]);
    ensure!(rounded.is_err_and(|error| error.to_string().contains("in quotes")), "a number was rounded");
    let config = r#"config={"log.retention.ms": 604800000, "min.insync.replicas": 1, "a_b-c": "\\"}"#;
    let objects = render(&["--set-json", config])?;
    let variables = variables(&pods(&objects)?[0])?;
    let values = ["KAFKA_LOG_RETENTION_MS", "KAFKA_MIN_INSYNC_REPLICAS", "KAFKA_A__B___C"]
        .map(|name| variables.get(name));
    ensure!(json!(values) == json!(["604800000", "1", r"\\"]), "{variables:?}");
    let budget = objects.iter().find(|object| object["kind"] == "PodDisruptionBudget");
    ensure!(budget.is_some_and(|budget| budget["spec"]["maxUnavailable"] == 1), "{budget:?}");
    check_rolling_update()?;
    check_tiered_storage()?;
    check_exposure()
}

/// A pod is ready only once it is in sync. It waits for that without being restarted, and without holding back others.
fn check_rolling_update() -> Result<()> {
    let objects = render(&["--set", "brokers=1"])?;
    for pod in pods(&objects)? {
        let (startup, readiness) =
            ["startupProbe", "readinessProbe"].map(|it| &pod.spec["containers"][0][it]).into();
        ensure!(startup["httpGet"]["path"] == "/health/in-sync", "{startup}");
        ensure!(readiness["httpGet"]["path"] == "/health/ready?in-sync=true", "{readiness}");
        let seconds = startup["periodSeconds"].as_u64().zip(startup["failureThreshold"].as_u64());
        ensure!(seconds.is_some_and(|(period, failures)| period * failures > 7 * 24 * 3600), "{startup}");
    }
    for set in objects.iter().filter(|object| object["kind"] == "StatefulSet") {
        ensure!(set["spec"]["podManagementPolicy"] == "Parallel", "{}", set["metadata"]);
        ensure!(set["spec"]["updateStrategy"] == json!({"type": "OnDelete"}), "{}", set["metadata"]);
        ensure!(
            set["spec"]["template"]["spec"]["automountServiceAccountToken"] == false,
            "a node has a token"
        );
    }
    let phase = |name: &str| {
        let job = objects.iter().find(|it| it["kind"] == "Job" && it["metadata"]["name"] == name);
        job.map(|job| &job["metadata"]["annotations"]["argocd.argoproj.io/hook"])
    };
    ensure!(
        phase("demo-ottla-roll") == Some(&json!("Sync")),
        "Argo CD would wait for the pods before the roll"
    );
    let role = objects.iter().find(|object| object["kind"] == "Role").context("find the Role")?;
    let of_claims = items(&role["rules"]).filter(|rule| rule["resources"].to_string().contains("claims"));
    ensure!(of_claims.map(|rule| &rule["verbs"]).eq([&json!(["get", "patch"])]), "{role}");
    Ok(())
}

/// Every pod gets the store's configs, its credentials and its identity, and has none of them by default.
fn check_tiered_storage() -> Result<()> {
    let values = r#"tieredStorage={"enabled": true, "url": "s3://bucket/prefix", "endpoint": "http://127.0.0.1:1",
        "secretName": "keys", "serviceAccountAnnotations": {"eks.amazonaws.com/role-arn": "role"},
        "cacheBytes": 268435456, "backupIntervalMs": 60000}"#;
    let objects = render(&["--set", "brokers=1", "--set-json", &values.replace('\n', "")])?;
    let account =
        objects.iter().find(|object| object["kind"] == "ServiceAccount").context("find the account")?;
    ensure!(account["metadata"]["annotations"]["eks.amazonaws.com/role-arn"] == "role", "{account}");
    let names = [
        "LOG_STORAGE_SYSTEM_ENABLE",
        "STORAGE_URL",
        "STORAGE_ENDPOINT",
        "STORAGE_CACHE_BYTES",
        "BACKUP_INTERVAL_MS",
    ];
    for pod in pods(&objects)? {
        let variables = variables(&pod)?;
        let values = names.map(|name| variables.get(&format!("KAFKA_REMOTE_{name}")));
        let expected = json!(["true", "s3://bucket/prefix", "http://127.0.0.1:1", "268435456", "60000"]);
        ensure!(json!(values) == expected, "{variables:?}");
        ensure!(pod.spec["serviceAccountName"] == account["metadata"]["name"], "{}", pod.spec);
        ensure!(
            pod.spec["containers"][0]["envFrom"][0] == json!({"secretRef": {"name": "keys"}}),
            "{}",
            pod.spec
        );
    }
    let plain = helm(&["template", "demo", "--set", "upgrade.enabled=false"])?;
    ensure!(
        !["KAFKA_REMOTE", "kind: ServiceAccount", "envFrom", "kind: Job", "kind: Role"]
            .iter()
            .any(|it| plain.contains(it)),
        "{plain}"
    );
    Ok(())
}

/// The console shows records without a login only if every pod can read them from port 9092 too.
fn check_exposure() -> Result<()> {
    let restricted = "networkPolicy.enabled=true,networkPolicy.clients[0].podSelector.matchLabels.app=shop";
    for (values, mode) in [(TLS, "read-only"), (SASL, "read-write"), (restricted, "auto")] {
        let variables = variables(&pods(&render(&["--set", values])?)?[0])?;
        ensure!(variables["KAFKA_HTTP_CONSOLE_MODE"] == mode, "{values}: {variables:?}");
    }
    let objects = render(&["--set", "networkPolicy.enabled=true"])?;
    let policy =
        objects.iter().find(|object| object["kind"] == "NetworkPolicy").context("find the policy")?;
    let nodes = json!([{"podSelector": policy["spec"]["podSelector"]}]);
    let open = items(&policy["spec"]["ingress"]).filter(|rule| rule["from"] != nodes);
    let ports: Vec<_> =
        open.flat_map(|rule| items(&rule["ports"])).map(|it| it["port"].to_string()).collect();
    ensure!(ports == [remap("9092"), remap("9404")], "{policy}");
    Ok(())
}

pub fn plaintext() -> Result<()> {
    with_cluster("", "", |_, _| Ok(()))
}

/// The listeners between the nodes reject a client without a certificate.
pub fn tls() -> Result<()> {
    with_cluster(
        &format!("{TLS},tls.keystore=combined.pem"),
        &format!("-X security.protocol=SSL {TRUST}"),
        |pod, options| {
            for (option, port) in [("--bootstrap-controller", 7093), ("--bootstrap", 7094)] {
                let options =
                    options.replace(&format!("-b {SERVICE}:7092"), &format!("{option} {SERVICE}:{port}"));
                fails_to_authenticate(pod, &options)?;
            }
            Ok(())
        },
    )
}

pub fn sasl() -> Result<()> {
    with_cluster(SASL, &format!("-X security.protocol=SASL_PLAINTEXT {ADMIN}"), check_logins)
}

/// Also has a node that is only a broker.
pub fn tls_and_sasl() -> Result<()> {
    let options = format!("-X security.protocol=SASL_SSL {TRUST} {ADMIN}");
    with_cluster(&format!("{TLS},{SASL},brokers=1"), &options, check_logins)
}

fn check_logins(pod: &Container, options: &str) -> Result<()> {
    fails_to_authenticate(pod, &format!("{options} -X sasl.password=wrong"))?;
    pod.shell(&format!("echo alice-secret | ottla users set alice {options}"))?;
    let alice = "-X sasl.mechanism=SCRAM-SHA-512 -X sasl.username=alice -X sasl.password=alice-secret";
    let topics = eventually(|| pod.shell(&format!("ottla topics list {options} {alice}")))?;
    ensure!(!topics.contains("greetings"), "a user without ACLs sees {topics}");
    Ok(())
}

fn fails_to_authenticate(pod: &Container, options: &str) -> Result<()> {
    let error = pod.shell(&format!("ottla cluster id {options}")).err().context("the client was accepted")?;
    ensure!(error.to_string().contains("exit status: 4"), "{error}");
    Ok(())
}

/// Starts the pods, passes a record with the client's `options`, and calls `check` with a pod and all options.
fn with_cluster(values: &str, options: &str, check: impl Fn(&Container, &str) -> Result<()>) -> Result<()> {
    let objects = render(&["--set", values])?;
    let pods = pods(&objects)?;
    let mut names: Vec<_> = pods.iter().map(|pod| format!("{}.{DOMAIN}", pod.name)).collect();
    names[0] += &format!(" {SERVICE}");
    let (image, network, secrets) = (Image::unpack()?, Network::make(pods.len())?, secrets()?);
    let mut nodes = Vec::new();
    for (pod, host) in pods.iter().zip(1..) {
        ensure!(pod.spec["containers"][0]["image"] == image.name, "the image is not {}", image.name);
        let mut container = image.container(&network, host, &names)?;
        prepare(&mut container, pod, &secrets, &objects)?;
        nodes.push((image.start(&container, &[])?, container));
    }
    let logs = || nodes.iter().map(|(node, _)| node.log()).collect::<Vec<_>>().join("\n");
    let (client, options) = (&nodes[1].1, format!("-b {SERVICE}:7092 {options}"));
    let run = || {
        for (pod, host) in pods.iter().zip(1..) {
            for kind in ["startupProbe", "livenessProbe", "readinessProbe"] {
                eventually(|| probe(&pod.spec["containers"][0], kind, &network.address(host).to_string()))?;
            }
        }
        ensure!(
            !logs().contains("ignored") && !logs().contains("-secret"),
            "an ignored config or a password"
        );
        check_cluster(client, &options, pods.len())?;
        // The chart gives the commands in a pod their address and login.
        pass_record(client, "")?;
        check(client, &options)
    };
    run().with_context(logs)
}

/// Checks that three voters have elected a leader, and that all brokers are active.
pub fn check_cluster(client: &Container, options: &str, brokers: usize) -> Result<()> {
    eventually(|| {
        let listed = client.shell(&format!("ottla cluster brokers --output json {options}"))?;
        let listed: Vec<Value> = serde_json::from_str(&listed)?;
        ensure!(listed.iter().filter(|broker| broker["fenced"] == false).count() == brokers, "{listed:?}");
        let quorum = client.shell(&format!("ottla quorum describe replication {options}"))?;
        ensure!(quorum.matches("leader").count() == 1 && quorum.matches("follower").count() == 2, "{quorum}");
        Ok(())
    })
}

fn helm(arguments: &[&str]) -> Result<String> {
    let mut helm = process::bound("helm");
    // Neither `lint` nor `template` needs the user's cluster.
    helm.env("KUBECONFIG", "/dev/null");
    helm.args(arguments).args(["--namespace", "data"]).arg(source("helm/ottla"));
    succeed(helm)
}

/// Renders the chart, and validates its objects against the schemas of the oldest Kubernetes that it supports.
fn render(arguments: &[&str]) -> Result<Vec<Value>> {
    let file = tempfile::Builder::new().suffix(".yaml").tempfile()?;
    fs::write(
        &file,
        remap(&helm(&[&["template", "demo", "--kube-version", "1.28.0"], arguments].concat())?),
    )?;
    let programs = artifacts::kubernetes_validate()?;
    let run = |program: &str, arguments: &[&str]| {
        let mut command = process::bound(&programs.join(program).to_string_lossy());
        command.args(arguments).arg(file.path());
        succeed(command)
    };
    let report = run("kubernetes-validate", &["--strict", "--kubernetes-version", "1.28"])?;
    ensure!(!report.contains("WARN"), "{report}");
    let to_json = "import json, sys, yaml; print(json.dumps(list(yaml.safe_load_all(open(sys.argv[1])))))";
    Ok(serde_json::from_str(&run("python", &["-c", to_json])?)?)
}

fn pods(objects: &[Value]) -> Result<Vec<Pod<'_>>> {
    let mut pods = Vec::new();
    for set in objects.iter().filter(|object| object["kind"] == "StatefulSet") {
        let (name, spec) = (text(&set["metadata"]["name"])?, &set["spec"]);
        let service = objects.iter().find(|object| object["metadata"]["name"] == spec["serviceName"]);
        ensure!(
            DOMAIN.starts_with(&format!("{}.", text(&spec["serviceName"])?))
                && service.is_some_and(|service| service["spec"]["publishNotReadyAddresses"] == true),
            "the pods of {name} have no names while they start"
        );
        let first = spec["ordinals"]["start"].as_u64().unwrap_or(0);
        let indexes = first..first + spec["replicas"].as_u64().context("a StatefulSet has no replicas")?;
        pods.extend(indexes.map(|index| Pod {
            name: format!("{name}-{index}"),
            index,
            spec: &spec["template"]["spec"],
        }));
    }
    Ok(pods)
}

/// Resolves the references to fields and to earlier variables, as the kubelet does.
fn variables(pod: &Pod<'_>) -> Result<BTreeMap<String, String>> {
    let mut variables = BTreeMap::<String, String>::new();
    for variable in items(&pod.spec["containers"][0]["env"]) {
        let expand =
            |value: String, (name, known): (&String, &String)| value.replace(&format!("$({name})"), known);
        let value = match variable["valueFrom"]["fieldRef"]["fieldPath"].as_str() {
            None => variables.iter().fold(text(&variable["value"])?.to_owned(), expand),
            Some("metadata.name") => pod.name.clone(),
            Some("metadata.labels['apps.kubernetes.io/pod-index']") => pod.index.to_string(),
            Some(other) => bail!("unknown field {other}"),
        };
        variables.insert(text(&variable["name"])?.to_owned(), value);
    }
    Ok(variables)
}

fn prepare(container: &mut Container, pod: &Pod<'_>, secrets: &Secrets, objects: &[Value]) -> Result<()> {
    let context = &pod.spec["securityContext"];
    container.user = format!("{}:{}", context["runAsUser"], context["runAsGroup"]);
    container.variables.extend(variables(pod)?);
    let mut claim = None;
    for mount in items(&pod.spec["containers"][0]["volumeMounts"]) {
        let directory = text(&mount["mountPath"])?;
        let Some(volume) = items(&pod.spec["volumes"]).find(|volume| volume["name"] == mount["name"]) else {
            claim = Some(directory);
            continue;
        };
        let is_mounted =
            |it: &&Value| it["kind"] == "ConfigMap" && it["metadata"]["name"] == volume["configMap"]["name"];
        if let Some(map) = objects.iter().find(is_mounted) {
            container
                .write(&format!("{directory}/client.properties"), text(&map["data"]["client.properties"])?)?;
            continue;
        }
        for (name, bytes) in &secrets[text(&volume["secret"]["secretName"])?] {
            container.write(&format!("{directory}/..version/{name}"), bytes)?;
            symlink(format!("..data/{name}"), container.path(directory).join(name))?;
        }
        // The kubelet replaces this link to update all entries at once.
        symlink("..version", container.path(directory).join("..data"))?;
    }
    let claim = claim.context("the pod has no persistent volume")?;
    fs::create_dir(container.path(claim).join("lost+found"))?;
    container.protect_except(claim)
}

fn secrets() -> Result<Secrets> {
    let authority = Authority::new("chart")?;
    let hosts = vec![SERVICE.to_owned(), format!("*.{DOMAIN}")];
    let identity = authority.issue(&Subject { hosts, ..Subject::client("node") })?;
    let certificate = vec![
        ("ca.crt", fs::read(authority.certificate())?),
        ("tls.key", fs::read(&identity.key)?),
        ("tls.crt", fs::read(&identity.chain)?),
        ("combined.pem", fs::read(identity.store(StoreType::Pem)?)?),
    ];
    let passwords = vec![("admin-password", "admin-secret".into()), ("node-password", "node-secret".into())];
    Ok([("certificate", certificate), ("passwords", passwords)].into())
}

/// Sends a probe as the kubelet does: to the pod's address, and without verifying its certificate.
fn probe(container: &Value, kind: &str, address: &str) -> Result<String> {
    let request = &container[kind]["httpGet"];
    let port =
        items(&container["ports"]).find(|port| port["name"] == request["port"]).context("find the port")?;
    let (scheme, path) = (text(&request["scheme"])?, text(&request["path"])?);
    let mut curl = process::bound("curl");
    curl.args(["--fail-with-body", "--silent", "--show-error", "--insecure", "--noproxy", "*"]);
    curl.arg(format!("{scheme}://{address}:{}{path}", port["containerPort"]));
    succeed(curl)
}

fn items(array: &Value) -> impl Iterator<Item = &Value> {
    array.as_array().into_iter().flatten()
}

fn text(value: &Value) -> Result<&str> {
    value.as_str().with_context(|| format!("{value} is not a string"))
}
