//! The objects that Strimzi 1.2.0 creates for a `Kafka` resource named `demo`: the file layout, Secrets, probes,
//! volumes and user of its pods. Its operator is not on Maven Central.

use std::fs;

use anyhow::Result;
use ottla_e2e::kubernetes::Kubernetes;
use ottla_e2e::security::pki::{Authority, Subject};
use serde_json::{Value, json};

use super::IMAGE;

const DOMAIN: &str = "demo-kafka-brokers.default.svc";
const LOG_CONFIG: &str = "appender.out.type=Console\nappender.out.name=out\nrootLogger.appenderRef.out.ref=out\n\
                          rootLogger.level=INFO\n";

/// A cluster whose node `id` has the roles `roles[id]`, and two volumes.
pub struct Pods<'a> {
    pub kube: &'a Kubernetes,
    pub roles: &'a [&'a str],
}

pub fn name(id: usize) -> String {
    format!("demo-pool-{id}")
}

pub fn host(id: usize) -> String {
    format!("{}.{DOMAIN}", name(id))
}

impl Pods<'_> {
    /// Creates all but the pods, and leaves `ca.crt`, `operator.crt` and `operator.key` in the working directory.
    pub fn prepare(&self) -> Result<()> {
        let (authority, home) = (Authority::new("cluster-ca")?, self.kube.home());
        let operator = authority.issue(&Subject::client("operator"))?;
        for (from, to) in [
            (authority.certificate(), "ca.crt"),
            (operator.chain, "operator.crt"),
            (operator.key, "operator.key"),
        ] {
            fs::copy(from, home.join(to))?;
        }
        let object = |kind: &str, name: &str, field: &str, value: Value| json!({"apiVersion": "v1", "kind": kind, "metadata": {"name": name}, field: value});
        let trusted =
            json!({"ca.crt": fs::read_to_string(authority.certificate())?, "ca.password": "no certificate"});
        let service =
            json!({"clusterIP": "None", "publishNotReadyAddresses": true, "selector": {"cluster": "demo"}});
        let mut items = vec![
            object("Secret", "demo-cluster-ca-cert", "stringData", trusted),
            object("Service", "demo-kafka-brokers", "spec", service),
        ];
        for id in 0..self.roles.len() {
            let subject = Subject { hosts: vec![host(id)], is_rsa: true, ..Subject::client("demo-kafka") };
            let (identity, name) = (authority.issue(&subject)?, name(id));
            let (key, chain) = (fs::read_to_string(identity.key)?, fs::read_to_string(identity.chain)?);
            let entries = json!({format!("{name}.key"): key, format!("{name}.crt"): chain});
            items.extend([object("Secret", &name, "stringData", entries), self.config_map(id, 0)]);
            let claim =
                json!({"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}});
            items.extend([0, 1].map(|at| {
                object("PersistentVolumeClaim", &format!("data-{at}-{name}"), "spec", claim.clone())
            }));
        }
        self.kube.apply(&json!({"apiVersion": "v1", "kind": "List", "items": items}))?;
        let secrets =
            Vec::from_iter((0..self.roles.len()).map(|id| format!("--resource-name {}", name(id)))).join(" ");
        self.kube.shell(&format!(
            "kubectl create serviceaccount demo-kafka
             kubectl create role demo-kafka --verb get --resource secrets --resource-name demo-cluster-ca-cert {secrets}
             kubectl create rolebinding demo-kafka --role demo-kafka --serviceaccount default:demo-kafka
             kubectl run tools --image {IMAGE} --image-pull-policy Never -- sleep 1d
             kubectl wait pod/tools --for condition=Ready --timeout 2m"
        ))?;
        Ok(())
    }

    pub fn with_role(&self, role: &str) -> Vec<usize> {
        (0..self.roles.len()).filter(|id| self.roles[*id].contains(role)).collect()
    }

    /// Returns the addresses of the plaintext listener.
    pub fn bootstrap(&self) -> String {
        Vec::from_iter(self.with_role("broker").into_iter().map(|id| format!("{}:9092", host(id)))).join(",")
    }

    /// Runs `ottla` in a pod of its own.
    pub fn ottla(&self, words: &str) -> Result<String> {
        self.kube.shell(&format!("kubectl exec tools -- ottla {words} -b {}", self.bootstrap()))
    }

    /// Returns a node's files, with its metadata log on this volume.
    pub fn config_map(&self, id: usize, metadata_volume: usize) -> Value {
        let data = json!({
            "server.config": self.server_config(id, metadata_volume),
            "cluster.id": "fBz4bTzOSm2pHzSsPgJDpA",
            "metadata.version": "4.3-IV0",
            "log4j2.properties": LOG_CONFIG,
            "metrics-config.json": "{}",
        });
        json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": name(id)}, "data": data})
    }

    fn server_config(&self, id: usize, metadata_volume: usize) -> String {
        let (name, roles, replicas) = (name(id), self.roles[id], self.with_role("broker").len());
        let all = [
            ("controller", "CONTROLPLANE", 9090),
            ("broker", "REPLICATION", 9091),
            ("broker", "PLAIN", 9092),
        ];
        let listeners = |host: &str| {
            let own = all.iter().filter(|(role, ..)| roles.contains(role));
            Vec::from_iter(own.map(|(_, listener, port)| format!("{listener}-{port}://{host}:{port}")))
                .join(",")
        };
        let voters = Vec::from_iter(
            self.with_role("controller").into_iter().map(|id| format!("{id}@{}:9090", host(id))),
        );
        let mut text = format!(
            "node.id={id}\nprocess.roles={roles}\ncontroller.listener.names=CONTROLPLANE-9090\n\
             controller.quorum.voters={}\nlisteners={}\nadvertised.listeners={}\n\
             listener.security.protocol.map=CONTROLPLANE-9090:SSL,REPLICATION-9091:SSL,PLAIN-9092:PLAINTEXT\n\
             sasl.enabled.mechanisms=\nssl.endpoint.identification.algorithm=HTTPS\n\
             metadata.log.dir=/var/lib/kafka/data-{metadata_volume}/kafka-log{id}\n\
             log.dirs=/var/lib/kafka/data-0/kafka-log{id},/var/lib/kafka/data-1/kafka-log{id}\n\
             authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer\n\
             super.users=User:CN=demo-kafka,O=Ottla;User:ANONYMOUS\n\
             config.providers=strimzisecrets,strimzidir\n\
             config.providers.strimzisecrets.class=io.strimzi.kafka.KubernetesSecretConfigProvider\n\
             config.providers.strimzidir.class=org.apache.kafka.common.config.provider.DirectoryConfigProvider\n\
             config.providers.strimzidir.param.allowed.paths=/opt/kafka\n\
             default.replication.factor={replicas}\noffsets.topic.replication.factor={replicas}\n\
             min.insync.replicas={}\nlog.cleaner.dedupe.buffer.size=2097152\n\
             initial.broker.registration.timeout.ms=300000\n",
            voters.join(","),
            listeners("0.0.0.0"),
            listeners(&host(id)),
            replicas.min(2),
        );
        if roles.contains("broker") {
            text += "inter.broker.listener.name=REPLICATION-9091\nbroker.rack=${strimzidir:/opt/kafka/init:rack.id}\n";
        }
        for ssl in ["listener.name.controlplane-9090.ssl", "listener.name.replication-9091.ssl"] {
            text += &format!(
                "{ssl}.keystore.type=PEM\n{ssl}.truststore.type=PEM\n{ssl}.client.auth=required\n\
                 {ssl}.keystore.key=${{strimzisecrets:default/{name}:{name}.key}}\n\
                 {ssl}.keystore.certificate.chain=${{strimzisecrets:default/{name}:{name}.crt}}\n\
                 {ssl}.truststore.certificates=${{strimzisecrets:default/demo-cluster-ca-cert:*.crt}}\n"
            );
        }
        text
    }

    /// Replaces a node's pod, after `edit` has changed its spec. Does not wait for the new one.
    pub fn replace(&self, id: usize, image: &str, edit: impl FnOnce(&mut Value)) -> Result<()> {
        let name = name(id);
        let probe = |script: &str, period: u32| json!({"exec": {"command": [format!("/opt/kafka/{script}")]}, "timeoutSeconds": 15, "periodSeconds": period});
        let rack = json!({"name": "rack", "mountPath": "/opt/kafka/init"});
        let mut spec = json!({
            "hostname": name,
            "subdomain": "demo-kafka-brokers",
            "serviceAccountName": "demo-kafka",
            "securityContext": {"fsGroup": 0},
            "initContainers": [{
                "name": "kafka-init",
                "image": image,
                "imagePullPolicy": "Never",
                "args": ["/bin/sh", "-c", format!("echo zone-{id} > /opt/kafka/init/rack.id")],
                "volumeMounts": [rack],
            }],
            "containers": [{
                "name": "kafka",
                "image": image,
                "imagePullPolicy": "Never",
                "args": ["/opt/kafka/kafka_run.sh"],
                "env": [
                    {"name": "KAFKA_JMX_EXPORTER_ENABLED", "value": "true"},
                    {"name": "KAFKA_CLUSTER_NAME", "value": "demo"},
                    {"name": "KAFKA_HEAP_OPTS", "value": "-Xms128M"},
                ],
                "livenessProbe": probe("kafka_liveness.sh", 10),
                "readinessProbe": probe("kafka_readiness.sh", 3),
                "securityContext": {"readOnlyRootFilesystem": true},
                "volumeMounts": [
                    rack,
                    {"name": "tmp", "mountPath": "/tmp"},
                    {"name": "config", "mountPath": "/opt/kafka/custom-config"},
                    {"name": "data-0", "mountPath": "/var/lib/kafka/data-0"},
                    {"name": "data-1", "mountPath": "/var/lib/kafka/data-1"},
                ],
            }],
            "volumes": [
                {"name": "rack", "emptyDir": {}},
                {"name": "tmp", "emptyDir": {"medium": "Memory", "sizeLimit": "5Mi"}},
                {"name": "config", "configMap": {"name": name}},
                {"name": "data-0", "persistentVolumeClaim": {"claimName": format!("data-0-{name}")}},
                {"name": "data-1", "persistentVolumeClaim": {"claimName": format!("data-1-{name}")}},
            ],
        });
        edit(&mut spec);
        self.kube.shell(&format!("kubectl delete pod {name} --ignore-not-found"))?;
        let metadata = json!({"name": name, "labels": {"cluster": "demo"}});
        self.kube.apply(&json!({"apiVersion": "v1", "kind": "Pod", "metadata": metadata, "spec": spec}))
    }

    /// Waits until all pods are ready.
    pub fn await_ready(&self) -> Result<()> {
        self.kube
            .shell("kubectl wait pods --selector cluster=demo --for condition=Ready --timeout 8m")
            .map(drop)
    }
}
