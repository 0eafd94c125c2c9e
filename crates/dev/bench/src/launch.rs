//! The configs, formatting and command line of a broker.

use std::fs;
use std::net::SocketAddr;
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use ottla_e2e::{artifacts, process};
use ottla_model::Uuid;

use crate::bench::Bench;
use crate::peer;
use crate::subject::{Implementation, Subject, free_ports};

pub const CLUSTER_ID: &str = "AAAAAAAAQACAAAAAAAAAAA";

/// The JVM options of Apache's start scripts.
pub const JVM: [&str; 9] = [
    "-Xmx1G",
    "-Xms1G",
    "-server",
    "-XX:+UseG1GC",
    "-XX:MaxGCPauseMillis=20",
    "-XX:InitiatingHeapOccupancyPercent=35",
    "-XX:+ExplicitGCInvokesConcurrent",
    "-XX:MaxInlineLevel=15",
    "-Djava.awt.headless=true",
];

/// Without these, a deleted topic's files remain for a minute, and later runs would pay for writing them back.
const PROMPT_DELETION: &str = "log.segment.delete.delay.ms=200\nlog.initial.task.delay.ms=200\n";

const SINGLE_NODE: &str = "offsets.topic.replication.factor=1\n\
                           transaction.state.log.replication.factor=1\n\
                           transaction.state.log.min.isr=1\n\
                           share.coordinator.state.topic.replication.factor=1\n\
                           share.coordinator.state.topic.min.isr=1\n";

/// Formats this many nodes with the usual configs.
pub fn usual(bench: &Bench<'_>, nodes: usize) -> Result<Vec<Subject>> {
    if nodes == 1 { Ok(vec![single(bench, "")?]) } else { cluster(bench, nodes) }
}

/// Formats a single node. `configs` override the usual ones.
pub fn single(bench: &Bench<'_>, configs: &str) -> Result<Subject> {
    single_on(bench, free_ports()?, configs, &[])
}

/// Formats a single node with this client and controller address. `format` are further options of the format command,
/// which may name another cluster id with `-t`.
pub fn single_on(
    bench: &Bench<'_>,
    ports: [SocketAddr; 2],
    configs: &str,
    format: &[&str],
) -> Result<Subject> {
    let configs =
        format!("node.id=1\ncontroller.quorum.bootstrap.servers={}\n{SINGLE_NODE}{configs}", ports[1]);
    node(bench, ports, &configs, &[&["--standalone"], format].concat())
}

/// Formats the combined nodes of a cluster, whose ids start at 1.
pub fn cluster(bench: &Bench<'_>, nodes: usize) -> Result<Vec<Subject>> {
    cluster_with(bench, &vec![String::new(); nodes])
}

/// Like [`cluster`], with further configs for each node.
pub fn cluster_with(bench: &Bench<'_>, configs: &[String]) -> Result<Vec<Subject>> {
    let ports = configs.iter().map(|_| free_ports()).collect::<Result<Vec<_>>>()?;
    let controllers: Vec<String> = ports.iter().map(|[_, controller]| controller.to_string()).collect();
    let voter = |(id, controller)| format!("{id}@{controller}:{}", Uuid::from_u128(id << 64 | 1u128 << 63));
    let voters = (1u128..).zip(&controllers).map(voter).collect::<Vec<_>>().join(",");
    let shared =
        format!("controller.quorum.bootstrap.servers={}\nmin.insync.replicas=2\n", controllers.join(","));
    let format = ["--initial-controllers", &voters];
    (1..)
        .zip(ports.into_iter().zip(configs))
        .map(|(id, (ports, own))| node(bench, ports, &format!("node.id={id}\n{shared}{own}"), &format))
        .collect()
}

fn node(
    bench: &Bench<'_>,
    [address, controller]: [SocketAddr; 2],
    configs: &str,
    format: &[&str],
) -> Result<Subject> {
    let home = bench.home.join(format!("{}-{}", bench.implementation.name(), address.port()));
    let [data, file] = ["data", "server.properties"].map(|name| home.join(name).display().to_string());
    let owned = |words: &[&str]| words.iter().map(|word| (*word).to_owned()).collect::<Vec<_>>();
    let (formatter, server) = match bench.implementation {
        Implementation::Limit => bail!("the limit program has no configs"),
        Implementation::Kafka => {
            let jars = artifacts::jars("broker")?;
            let log4j = format!("-Dlog4j2.configurationFile={}", ottla_e2e::tools::log4j_file()?.display());
            let server = [&["java"], &JVM[..], &[&log4j, "-cp", &jars, "kafka.Kafka", &file]].concat();
            (owned(&["java", "-cp", &jars, "kafka.tools.StorageTool"]), owned(&server))
        }
        Implementation::Ottla | Implementation::Baseline => {
            let ottla = bench.ottla.display().to_string();
            (owned(&[&ottla]), owned(&[&ottla, "server", &file]))
        }
        Implementation::Peer => {
            let values = [
                ("port", address.port().to_string()),
                ("controller_port", controller.port().to_string()),
                ("dir", data.clone()),
                ("config", file.clone()),
                ("cluster_id", CLUSTER_ID.to_owned()),
            ];
            let command = peer::expand(bench.options.peer.as_deref().context("--peer is missing")?, &values)?;
            (Vec::new(), owned(&["sh", "-c", &command]))
        }
    };
    let subject = Subject::new(bench.implementation, home, address, server)?;
    fs::create_dir(&data).with_context(|| format!("create {data}"))?;
    let properties = format!(
        "process.roles=broker,controller\n\
         listeners=PLAINTEXT://{address},CONTROLLER://{controller}\n\
         advertised.listeners=PLAINTEXT://{address},CONTROLLER://{controller}\n\
         controller.listener.names=CONTROLLER\n\
         listener.security.protocol.map=PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT\n\
         log.dirs={data}\n\
         {PROMPT_DELETION}{configs}"
    );
    fs::write(&file, properties).with_context(|| format!("write {file}"))?;
    if let Some((program, arguments)) = formatter.split_first() {
        let mut command = process::bound(program);
        command.args(arguments).args(["format", "-c", &file]).args(format);
        if !format.contains(&"-t") {
            command.args(["-t", CLUSTER_ID]);
        }
        let output = process::output(command, Duration::from_secs(60))?;
        let [stdout, stderr] = [&output.stdout, &output.stderr].map(|bytes| String::from_utf8_lossy(bytes));
        ensure!(output.status.success(), "format {data}: {stdout}{stderr}");
    }
    Ok(subject)
}
