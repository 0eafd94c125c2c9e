//! `ottla migrate-zookeeper` on clusters of Apache Kafka in ZooKeeper mode, and `ottla zk`.
//!
//! The commands of docs/operations/zookeeper.md run as they stand, except for the addresses.
//!
//! The full tier migrates three brokers of Apache Kafka 2.8.2 and of 3.9.1 from ZooKeeper 3.9.5, with ACLs, SCRAM
//! users, a token and an open transaction, and then hands the directories to Apache Kafka 4.4.0. The standard tier runs
//! `ottla zk`, and the migration of one broker, against Ottla's own ZooKeeper server.

mod commands;
mod single;
mod workload;

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use ottla_e2e::cluster::pause;
use ottla_e2e::disk::Disk;
use ottla_e2e::node::Implementation::{self, Apache, Ottla};
use ottla_e2e::node::{Node, Place, Roles, free_ports};
use ottla_e2e::old_broker::Release;
use ottla_e2e::zookeeper::Ensemble;
use ottla_e2e::zookeeper_mode::ZkModeCluster;
use ottla_e2e::{artifacts, process};
use ottla_zk_client::{Client, Config, Znodes};
use tempfile::TempDir;

use self::workload::Workload;
use crate::Named;

pub const TESTS: &[Named] = &[
    ("kafka_2_8", killed_cluster_follows_the_docs),
    ("kafka_3_9", cluster_survives_formatted_controllers_and_a_late_broker),
    ("kafka_2_8_without_topic_ids", single::old_protocol),
    ("dedicated_controller", single::controller_without_directories),
    ("zk_commands", || commands::run(Ottla)),
    ("tls_and_digest", || commands::secured(Ottla)),
    ("zk_commands_on_apache", || commands::run(Apache)),
    ("tls_and_digest_on_apache", || commands::secured(Apache)),
];

/// How long a command, or the start of a cluster, may take.
const LIMIT: Duration = Duration::from_secs(300);

/// The configs of the brokers before and after the migration.
const SHARED: &str = "inter.broker.listener.name=PLAINTEXT
listener.security.protocol.map=PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT,SASL:SASL_PLAINTEXT
sasl.enabled.mechanisms=SCRAM-SHA-256
listener.name.sasl.scram-sha-256.sasl.jaas.config=org.apache.kafka.common.security.scram.ScramLoginModule required;
super.users=User:ANONYMOUS
delegation.token.secret.key=token-secret
password.encoder.secret=encoder-secret
log.dirs={home}/data,{home}/more
auto.create.topics.enable=false
";
const ZOOKEEPER_MODE: &str = "listeners=PLAINTEXT://{broker},SASL://{spare}
authorizer.class.name=kafka.security.authorizer.AclAuthorizer
";

/// Runs commands in a directory that has the nodes' homes as `node1` and so on.
struct Shell {
    home: TempDir,
    zookeeper: String,
    bootstrap: String,
}

impl Shell {
    fn new(ensemble: &Ensemble) -> Result<Self> {
        let home = tempfile::tempdir().context("create a directory")?;
        fs::create_dir(home.path().join("bin"))?;
        std::os::unix::fs::symlink(artifacts::ottla_binary()?.canonicalize()?, home.path().join("bin/real"))?;
        let wrapper = home.path().join("bin/ottla");
        fs::write(&wrapper, "#!/bin/sh\nexec setpriv --pdeathsig KILL -- real \"$@\"\n")?;
        fs::set_permissions(&wrapper, std::os::unix::fs::PermissionsExt::from_mode(0o755))?;
        Ok(Self { home, zookeeper: ensemble.connect_string(), bootstrap: String::new() })
    }

    /// Returns the exit code, stdout and stderr of a script.
    fn output(&self, script: &str) -> Result<(Option<i32>, String, String)> {
        let script =
            script.replace("127.0.0.1:2181", &self.zookeeper).replace("127.0.0.1:9092", &self.bootstrap);
        let mut bash = process::bound("bash");
        bash.arg("-euc").arg(format!("PATH=$PWD/bin:$PATH\n{script}")).current_dir(self.home.path());
        bash.env("OTTLA_BOOTSTRAP", &self.bootstrap).env("OTTLA_ZOOKEEPER", &self.zookeeper);
        let output = process::output(bash, LIMIT)?;
        let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
        Ok((output.status.code(), text(&output.stdout), text(&output.stderr)))
    }

    /// Runs a script that must succeed, and returns its stdout.
    fn run(&self, script: &str) -> Result<String> {
        let (code, stdout, stderr) = self.output(script)?;
        ensure!(code == Some(0), "`{script}` exits with {code:?}:\n{stdout}{stderr}");
        Ok(stdout)
    }

    /// Runs a script that must exit with this code and print `cause` on stderr.
    fn fails(&self, script: &str, expected: i32, cause: &str) -> Result<()> {
        let (code, stdout, stderr) = self.output(script)?;
        ensure!(
            code == Some(expected) && stderr.contains(cause),
            "`{script}` exits with {code:?}:\n{stdout}{stderr}"
        );
        Ok(())
    }
}

/// Returns the first block of commands after a heading of the documentation.
fn documented(heading: &str) -> Result<String> {
    let page = fs::read_to_string(artifacts::crate_dir().join("../../../docs/operations/zookeeper.md"))?;
    let block = || page.split_once(&format!("# {heading}\n"))?.1.split_once("```sh\n")?.1.split_once("```");
    Ok(block().with_context(|| format!("find the commands of {heading:?}"))?.0.to_owned())
}

fn migrate(id: i32) -> String {
    format!("ottla migrate-zookeeper --zookeeper 127.0.0.1:2181/kafka --config node{id}/server.properties")
}

/// A cluster in ZooKeeper mode that has been put to use.
struct Setup {
    workload: Workload,
    shell: Shell,
    cluster: ZkModeCluster,
    ensemble: Ensemble,
}

impl Setup {
    fn start(release: Release) -> Result<Self> {
        let ensemble = Ensemble::start(Apache, 1, "")?;
        let connect = format!("{}/kafka", ensemble.connect_string());
        let cluster = ZkModeCluster::start(release, &connect, 3, &format!("{SHARED}{ZOOKEEPER_MODE}"))?;
        let shell = Shell { bootstrap: cluster.bootstrap(), ..Shell::new(&ensemble)? };
        for node in &cluster.nodes {
            std::os::unix::fs::symlink(node.home(), shell.home.path().join(format!("node{}", node.id())))?;
        }
        let workload = Workload::start(&shell, cluster.spare(1))?;
        Ok(Self { workload, shell, cluster, ensemble })
    }

    /// Writes the brokers' KRaft configs. Those among the voters are controllers too.
    fn configure(&self, voters: &[&Node]) -> Result<()> {
        for node in &self.cluster.nodes {
            let (roles, controller) = match voters.iter().any(|voter| voter.id() == node.id()) {
                true => ("broker,controller", ",CONTROLLER://{controller}"),
                false => ("broker", ""),
            };
            let listeners = format!("listeners=PLAINTEXT://{{broker}},SASL://{{spare}}{controller}");
            let config = format!(
                "{SHARED}process.roles={roles}\n{listeners}\nadvertised.{listeners}\n{}\n\
                 authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer",
                voters_config(voters)
            );
            node.configure(&self.cluster.expand(node.id(), &config))?;
        }
        Ok(())
    }

    fn znodes(&self) -> Result<Znodes> {
        let config = Config::new(&format!("{}/kafka", self.ensemble.connect_string()))?;
        Ok(Client::connect(&config)?.read_trees(&["/"])?)
    }

    /// Waits until the brokers' sessions have ended, and returns the znodes. Saves them in `target/e2e/znodes`, in the
    /// format of `crates/zk-migration/testdata`.
    fn await_rest(&self, name: &str) -> Result<Znodes> {
        let deadline = Instant::now() + LIMIT;
        while self.znodes()?.values().any(|znode| znode.stat.ephemeral_owner != 0) {
            ensure!(Instant::now() < deadline, "the brokers' sessions do not end");
            pause();
        }
        let znodes = self.znodes()?;
        let lines = znodes.iter().map(|(path, ottla_zk_client::Znode { data, stat })| {
            let data = String::from_utf8_lossy(data);
            format!("{path} {} {} {} {} {data}", stat.version, stat.czxid, stat.mzxid, stat.pzxid)
                .trim()
                .to_owned()
                + "\n"
        });
        let directory = artifacts::target_dir().join("e2e/znodes");
        fs::create_dir_all(&directory)?;
        fs::write(directory.join(name), lines.collect::<String>())?;
        Ok(znodes)
    }

    /// Returns every file in the brokers' log directories with its length, and with its content unless it is an index.
    fn files(&self) -> Result<BTreeMap<PathBuf, (u64, Vec<u8>)>> {
        fn add(path: &Path, files: &mut BTreeMap<PathBuf, (u64, Vec<u8>)>) -> Result<()> {
            if path.is_dir() {
                files.insert(path.to_owned(), (0, Vec::new()));
                return fs::read_dir(path)?.try_for_each(|entry| add(&entry?.path(), files));
            }
            // The index of a killed broker is a large sparse file.
            let content =
                if path.to_string_lossy().ends_with("index") { Vec::new() } else { fs::read(path)? };
            files.insert(path.to_owned(), (path.metadata()?.len(), content));
            Ok(())
        }
        let mut files = BTreeMap::new();
        let mut directories = self.cluster.nodes.iter().flat_map(|node| [node.data(), node.second()]);
        directories.try_for_each(|path| add(&path, &mut files))?;
        Ok(files)
    }

    /// Starts brokers together and waits until they are ready.
    fn launch(&mut self, ids: &[i32], implementation: Implementation) -> Result<()> {
        let nodes = self.cluster.nodes.iter_mut().filter(|node| ids.contains(&node.id()));
        let mut nodes: Vec<&mut Node> = nodes.collect();
        nodes.iter_mut().try_for_each(|node| node.spawn_as(implementation))?;
        let deadline = Instant::now() + LIMIT;
        for node in nodes {
            while !node.ready(deadline)? {
                pause();
            }
        }
        Ok(())
    }

    /// Checks the workload on the running Ottla nodes without ZooKeeper, and then on Apache Kafka 4.4.0.
    fn verify_and_hand_over(&mut self) -> Result<()> {
        self.ensemble.kill(1)?;
        self.workload.resume(&self.shell).map_err(|error| error.context(self.cluster.node(1).log_tail()))?;
        self.cluster.nodes.iter_mut().rev().try_for_each(|node| node.stop().map(drop))?;
        ensure!(self.shell.run(&migrate(1))?.contains("has run since"), "a started node was migrated again");
        self.shell.fails(&documented("Rolling back")?, 1, "cannot be undone")?;
        self.launch(&[1, 2, 3], Apache)?;
        self.workload.resume(&self.shell).map_err(|error| error.context(self.cluster.node(1).log_tail()))?;
        self.cluster.nodes.iter_mut().try_for_each(Node::kill)?;
        match self.files()?.keys().find(|path| path.to_string_lossy().ends_with("-stray")) {
            Some(stray) => bail!("{} is a stray", stray.display()),
            None => Ok(()),
        }
    }
}

fn voters_config(voters: &[&Node]) -> String {
    let voters: Vec<String> =
        voters.iter().map(|node| format!("{}@{}", node.id(), node.controller())).collect();
    format!("controller.quorum.voters={}", voters.join(","))
}

fn killed_cluster_follows_the_docs() -> Result<()> {
    let mut setup = Setup::start(Release::Kafka28)?;
    setup.configure(&setup.cluster.nodes.iter().collect::<Vec<_>>())?;
    for cause in ["these brokers are running: 1, 2, 3", "is locked by a running broker"] {
        setup.shell.fails(&documented("2. Check")?, 1, cause)?;
    }
    setup.shell.fails(&migrate(1), 1, "these brokers are running")?;
    setup.cluster.ids().into_iter().try_for_each(|id| setup.cluster.kill(id))?;
    let (znodes, files) = (setup.await_rest("kafka-2.8.2.txt")?, setup.files()?);

    let shell = &setup.shell;
    shell.fails("ottla server node1/zookeeper-mode.properties", 1, "ottla migrate-zookeeper")?;
    shell.fails("ottla server node1/server.properties", 1, "belongs to a broker in ZooKeeper mode")?;
    shell.fails(&migrate(1).replace("/kafka", ""), 1, "ZooKeeper has no Kafka cluster")?;
    shell.run("grep -v password.encoder node1/server.properties > node1/no-secret.properties")?;
    shell.fails(&migrate(1).replace("server.", "no-secret."), 1, "/config/brokers/1: cannot decrypt")?;
    shell.run("sed s/=encoder-secret/=wrong/ node1/server.properties > node1/wrong.properties")?;
    shell.fails(&migrate(1).replace("server.", "wrong."), 1, "is not the secret that encrypted it")?;
    let report = shell.run(&documented("2. Check")?)?;
    ensure!(report.contains("topics: 4\n") && report.contains("delegation tokens: 1\n"), "{report}");
    ensure!(setup.files()? == files, "a dry run or a rejected command has changed a log directory");
    shell.run(&documented("3. Migrate")?)?;
    shell.run(&documented("Rolling back")?)?;
    ensure!(setup.files()? == files, "--undo has not restored the log directories");

    shell.run(&documented("3. Migrate")?.repeat(2))?;
    ensure!(setup.znodes()? == znodes, "the migration has changed ZooKeeper");
    let started = shell.run(&(documented("4. Start")? + "kill $(cat node?/pid); wait"));
    started.with_context(|| shell.run("tail -n 20 node?/log").unwrap_or_default())?;
    setup.launch(&[1, 2, 3], Ottla)?;
    setup.verify_and_hand_over()
}

/// Returns the unformatted controller 100.
fn dedicated_controller() -> Result<Node> {
    let [broker, controller] = free_ports()?;
    let place =
        Place { id: 100, roles: Roles::Controller, broker, controller, namespace: None, disk: Disk::Plain };
    Node::create(Ottla, place, "")
}

/// Returns a dedicated controller, formatted as a new cluster with the migrated cluster's id. It and `others` vote.
fn formatted_controller(setup: &Setup, others: &[&Node]) -> Result<Node> {
    let node = dedicated_controller()?;
    let voters = [others, &[&node]].concat();
    // It is the first to stand for election.
    node.configure(&format!("{}\ncontroller.quorum.election.timeout.ms=200", voters_config(&voters)))?;
    setup.configure(&voters)?;
    let (id, config) = (&setup.workload.cluster_id, node.properties());
    setup.shell.run(&format!("ottla format --cluster-id={id} --config {}", config.display()))?;
    Ok(node)
}

fn cluster_survives_formatted_controllers_and_a_late_broker() -> Result<()> {
    let mut setup = Setup::start(Release::Kafka39)?;
    setup.cluster.ids().into_iter().rev().try_for_each(|id| setup.cluster.stop(id))?;
    setup.await_rest("kafka-3.9.1.txt")?;
    let files = setup.files()?;

    let mut only_voter = formatted_controller(&setup, &[])?;
    only_voter.launch()?;
    setup.shell.run(&migrate(1))?;
    setup.shell.fails("ottla server node1/server.properties", 1, "but the quorum's leader was not")?;
    setup.shell.run(&documented("Rolling back")?)?;
    let mut restored = setup.files()?;
    restored.retain(|path, _| !path.ends_with(".lock"));
    ensure!(restored == files, "a controller without the metadata has changed a broker's log directories");
    drop(only_voter);

    let mut minority = formatted_controller(&setup, &[setup.cluster.node(1), setup.cluster.node(2)])?;
    minority.launch()?;
    setup.shell.run(&format!("{}\n{}", migrate(1), migrate(2)))?;
    setup.launch(&[1, 2], Ottla)?;
    setup.shell.run(&migrate(3))?;
    setup.launch(&[3], Ottla)?;
    setup.verify_and_hand_over()
}
