//! The OCI image, unpacked by umoci, which also verifies its digests.

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt;

use anyhow::{Context, Result, ensure};
use ottla_e2e::container::{Container, Process, succeed};
use ottla_e2e::network::Network;
use ottla_e2e::process;
use serde_json::Value;
use tempfile::TempDir;

use super::{BOOTSTRAP, package, pass_record, remap};

/// The words that Java's Testcontainers waits for.
pub const READY: &str = "Transitioning from RECOVERY to RUNNING";

pub struct Image {
    /// The name and tag.
    pub name: String,
    /// The `process` of the runtime's config.
    process: Value,
    home: TempDir,
}

impl Image {
    pub fn unpack() -> Result<Image> {
        let home = tempfile::tempdir().context("create a directory for the image")?;
        let script = r#"mkdir layout && tar -xf "$0" -C layout && name=$(umoci list --layout layout) &&
                        umoci unpack --image "layout:$name" bundle && echo "$name""#;
        let mut unpack = process::bound("sh");
        unpack.args(["-c", script]).arg(package(".oci.tar")?).current_dir(home.path());
        let name = succeed(unpack)?.trim().to_owned();
        let config: Value = serde_json::from_slice(&fs::read(home.path().join("bundle/config.json"))?)?;
        Ok(Image { name, process: config["process"].clone(), home })
    }

    /// Returns a container with the user and the variables of the image. The arguments are those of [`Container::new`].
    pub fn container(&self, network: &Network, host: usize, names: &[String]) -> Result<Container> {
        let mut container = Container::new(network, host, names, &self.home.path().join("bundle/rootfs"))?;
        container.user = format!("{}:{}", self.process["user"]["uid"], self.process["user"]["gid"]);
        container.variables = pairs(words(&self.process["env"])).collect();
        Ok(container)
    }

    /// Starts the command of the image with further arguments.
    pub fn start(&self, container: &Container, arguments: &[&str]) -> Result<Process> {
        container.start(&[&words(&self.process["args"]), arguments].concat())
    }
}

/// Returns the strings of a JSON array.
pub fn words(array: &Value) -> Vec<&str> {
    array.as_array().into_iter().flatten().filter_map(Value::as_str).collect()
}

/// Splits each `NAME=VALUE`.
fn pairs<'a>(variables: impl IntoIterator<Item = &'a str>) -> impl Iterator<Item = (String, String)> {
    let pairs = variables.into_iter().filter_map(|variable| variable.split_once('='));
    pairs.map(|(name, value)| (name.to_owned(), value.to_owned()))
}

/// Takes configs from the mounted file, from a variable and from an argument.
pub fn keeps_a_record_over_a_restart() -> Result<()> {
    let (image, network) = (Image::unpack()?, Network::make(1)?);
    let mut container = image.container(&network, 1, &["kafka".into()])?;
    ensure!(container.user == "1000:1000", "the user is {}", container.user);
    let file = "node.id=1\nprocess.roles=broker,controller\ncontroller.listener.names=CONTROLLER\n\
                listeners=PLAINTEXT://:7092,CONTROLLER://:7093\ncontroller.quorum.voters=5@kafka:7093\n\
                offsets.topic.replication.factor=1\ngroup.initial.rebalance.delay.ms=0\n";
    container.write("/mnt/shared/config/server.properties", file)?;
    container.variables.insert("KAFKA_LOG_DIRS".into(), "/var/lib/kafka/data".into());
    let mut node = image.start(&container, &["KAFKA_NODE_ID=5"])?;
    node.wait_for(READY)?;
    pass_record(&container, &format!("-b {BOOTSTRAP}"))?;
    node.stop()?;
    ensure!(
        container.path("/var/lib/kafka/data/.kafka_cleanshutdown").exists(),
        "the shutdown was not clean"
    );

    let mut node = image.start(&container, &["KAFKA_NODE_ID=5"])?;
    node.wait_for(READY)?;
    let read = container.shell(&format!(
        "/opt/kafka/bin/kafka-console-consumer.sh --bootstrap-server {BOOTSTRAP} --topic greetings --from-beginning \
         --max-messages 1"
    ))?;
    ensure!(read == "hello\n", "read {read:?}");
    let error = container.run(&["/etc/kafka/docker/run", "true"]).err().context("a command was accepted")?;
    ensure!(error.to_string().contains("NAME=VALUE"), "{error}");
    node.stop()
}

/// Repeats the steps of `org.testcontainers.kafka.KafkaContainer`: a command that waits for a script, and then the
/// script with the addresses that are known only once the container runs.
pub fn starts_as_testcontainers_does() -> Result<()> {
    const SCRIPT: &str = "/tmp/testcontainers_start.sh";
    const VARIABLES: &str = "\
        CLUSTER_ID=4L6g3nShT-eMCtK--X86sw KAFKA_NODE_ID=1 KAFKA_PROCESS_ROLES=broker,controller \
        KAFKA_LISTENERS=PLAINTEXT://:9092,BROKER://:9093,CONTROLLER://:9094 \
        KAFKA_LISTENER_SECURITY_PROTOCOL_MAP=BROKER:PLAINTEXT,PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT \
        KAFKA_INTER_BROKER_LISTENER_NAME=BROKER KAFKA_CONTROLLER_LISTENER_NAMES=CONTROLLER \
        KAFKA_CONTROLLER_QUORUM_VOTERS=1@localhost:9094 KAFKA_GROUP_INITIAL_REBALANCE_DELAY_MS=0 \
        KAFKA_OFFSETS_TOPIC_REPLICATION_FACTOR=1 KAFKA_OFFSETS_TOPIC_NUM_PARTITIONS=1 \
        KAFKA_TRANSACTION_STATE_LOG_REPLICATION_FACTOR=1 KAFKA_TRANSACTION_STATE_LOG_MIN_ISR=1 \
        KAFKA_LOG_FLUSH_INTERVAL_MESSAGES=9223372036854775807";
    let (image, network) = (Image::unpack()?, Network::make(2)?);
    let names = ["3f9c2a71d4e0".into(), "client".into()];
    let mut container = image.container(&network, 1, &names)?;
    container.variables.extend(pairs(remap(VARIABLES).split(' ')));
    container.run(&["sleep", "0.1"])?;
    let mut node =
        container.start(&["sh", "-c", &format!("while [ ! -f {SCRIPT} ]; do sleep 0.1; done; {SCRIPT}")])?;

    let outside = format!("{}:7092", network.address(1));
    let advertised = format!("PLAINTEXT://{outside},BROKER://{}:7093", names[0]);
    let script =
        format!("#!/bin/bash\nexport KAFKA_ADVERTISED_LISTENERS={advertised}\n/etc/kafka/docker/run \n");
    container.write("/tmp/copy", script)?;
    fs::set_permissions(container.path("/tmp/copy"), Permissions::from_mode(0o777))?;
    fs::rename(container.path("/tmp/copy"), container.path(SCRIPT))?;
    node.wait_for(READY)?;
    ensure!(
        node.log().contains("cluster 4L6g3nShT-eMCtK--X86sw") && !node.log().contains("WARN"),
        "{}",
        node.log()
    );
    pass_record(&image.container(&network, 2, &names)?, &format!("-b {outside}"))
}
