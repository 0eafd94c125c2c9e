//! A cluster of real nodes. Node 1 has the files `1.properties` and `1.log` in the cluster's directory.

use std::fs::{self, File};
use std::path::PathBuf;
use std::process::{Child, Output, Stdio};

use ottla_client::blocking::block_on;
use ottla_client::{Client, ClientConfig, Target};
use ottla_model::NodeId;
use ottla_poll::{until, until_eq};
use ottla_protocol::api::metadata::MetadataRequest;
use serde_json::Value;

use crate::commands::{json, prints, produce, run, terminate};
use crate::node::Home;

pub const COMBINED: &str = "broker,controller";
/// The brokers of [`Cluster::with_separate_controllers`].
pub const BROKERS: [i32; 2] = [4, 5];

/// A node and the addresses of its listeners.
pub struct Member {
    pub id: i32,
    roles: &'static str,
    pub plain: String,
    pub sasl: String,
    pub controller: String,
    process: Option<Child>,
}

/// The nodes of one cluster. Dropping it kills them and deletes their disks.
pub struct Cluster {
    home: Home,
    pub nodes: Vec<Member>,
}

impl Cluster {
    /// Writes the configs of nodes with these ids and roles. `quorum` is `voters` or `bootstrap.servers`.
    ///
    /// Each node has the log directories `a` and `b` in `<id>.data`. Brokers have the listeners `PLAIN` and `SASL`.
    pub fn new(quorum: &str, nodes: &[(i32, &'static str)]) -> Self {
        let member = |&(id, roles): &(i32, &'static str)| {
            let [plain, sasl, controller] = ottla_ports::free_ports().unwrap().map(|it| it.to_string());
            Member { id, roles, plain, sasl, controller, process: None }
        };
        let cluster = Self { home: Home::new(), nodes: nodes.iter().map(member).collect() };
        let voter = |it: &Member| match quorum {
            "voters" => format!("{}@{}", it.id, it.controller),
            _ => it.controller.clone(),
        };
        let voters =
            Vec::from_iter(cluster.nodes.iter().filter(|it| it.roles != "broker").map(voter)).join(",");
        for Member { id, roles, plain, sasl, controller, .. } in &cluster.nodes {
            let listeners = match *roles {
                "broker" => format!("PLAIN://{plain},SASL://{sasl}"),
                "controller" => format!("CONTROLLER://{controller}"),
                _ => format!("PLAIN://{plain},SASL://{sasl},CONTROLLER://{controller}"),
            };
            let text = format!(
                "node.id={id}\nprocess.roles={roles}\nlog.dirs={0}/a,{0}/b\ncontroller.quorum.{quorum}={voters}\n\
                 listeners={listeners}\ncontroller.listener.names=CONTROLLER\n\
                 listener.security.protocol.map=PLAIN:PLAINTEXT,SASL:SASL_PLAINTEXT,CONTROLLER:PLAINTEXT\n\
                 controller.quorum.election.timeout.ms=200\ncontroller.quorum.election.backoff.max.ms=100\n",
                cluster.path(*id, "data").display()
            );
            fs::write(cluster.path(*id, "properties"), text).unwrap();
        }
        cluster.configure_brokers(
            "inter.broker.listener.name=PLAIN\nsasl.enabled.mechanisms=SCRAM-SHA-256\n\
             listener.name.sasl.scram-sha-256.sasl.jaas.config=\
             org.apache.kafka.common.security.scram.ScramLoginModule required;\n\
             broker.heartbeat.interval.ms=200\nreplica.fetch.backoff.ms=50",
        );
        cluster
    }

    /// Starts up to three controllers from id 1 on, and the [`BROKERS`] with one record in the topic `t`. Each node
    /// has these log directories, with its id appended.
    pub fn with_separate_controllers(voters: i32, log_dirs: &[&str]) -> Self {
        let nodes = (1..=voters).map(|id| (id, "controller")).chain(BROKERS.map(|id| (id, "broker")));
        let mut cluster = Self::new("voters", &Vec::from_iter(nodes));
        for id in cluster.ids() {
            let dirs = Vec::from_iter(log_dirs.iter().map(|dir| format!("{dir}{id}"))).join(",");
            cluster.configure(id, &format!("log.dirs={dirs}\nbroker.session.timeout.ms=2000"));
        }
        cluster.format();
        cluster.start();
        cluster.run("topics create t --assignment 4:5");
        cluster.write();
        cluster
    }

    pub fn ids(&self) -> Vec<i32> {
        self.nodes.iter().map(|it| it.id).collect()
    }

    pub fn brokers(&self) -> impl Iterator<Item = &Member> {
        self.nodes.iter().filter(|it| it.roles != "controller")
    }

    pub fn bootstrap(&self) -> String {
        Vec::from_iter(self.brokers().map(|it| it.plain.as_str())).join(",")
    }

    pub fn path(&self, id: i32, name: &str) -> PathBuf {
        self.home.path().join(format!("{id}.{name}"))
    }

    /// Adds lines to a node's config. A line replaces an earlier one with its name.
    pub fn configure(&self, id: i32, lines: &str) {
        let path = self.path(id, "properties");
        fs::write(&path, fs::read_to_string(&path).unwrap() + lines + "\n").unwrap();
    }

    pub fn configure_brokers(&self, lines: &str) {
        self.brokers().for_each(|broker| self.configure(broker.id, lines));
    }

    /// Runs a command with a node's config.
    pub fn offline(&self, id: i32, words: &str) -> Output {
        let mut command = self.home.ottla();
        command.args(words.split_whitespace()).arg("-c").arg(self.path(id, "properties")).output().unwrap()
    }

    pub fn format(&self) {
        for id in self.ids() {
            let output = self.offline(id, "format --cluster-id 6XNTQ4fEQAaDabDiSpW6Rw");
            assert!(output.status.success(), "{output:?}");
        }
    }

    /// Starts all nodes, and waits until every broker knows the others and the cluster is healthy.
    pub fn start(&mut self) {
        self.launch(&self.ids());
        self.await_brokers();
        self.run(&format!("cluster health --wait 60s --brokers {}", self.brokers().count()));
    }

    /// Waits until every broker has started, and lists all brokers in its metadata.
    pub fn await_brokers(&self) {
        for broker in self.brokers() {
            self.await_log(broker.id, "listening on");
            let client = Client::new(&ClientConfig::new(&broker.plain)).unwrap();
            let list = || client.call(Target::Node(NodeId(broker.id)), MetadataRequest::default());
            until_eq(Ok(self.brokers().count()), || block_on(list()).map(|it| it.brokers.len()));
        }
    }

    /// Starts these nodes with empty logs, and waits for nothing.
    pub fn launch(&mut self, ids: &[i32]) {
        for id in ids {
            let (mut command, log) = (self.home.ottla(), File::create(self.path(*id, "log")).unwrap());
            command.arg("server").arg(self.path(*id, "properties")).stdout(Stdio::null()).stderr(log);
            assert!(self.process(*id).replace(command.spawn().unwrap()).is_none(), "node {id} was running");
        }
    }

    /// Shuts a node down, and returns whether it exited with success.
    pub fn stop(&mut self, id: i32) -> bool {
        terminate(self.process(id).take().unwrap()).status.success()
    }

    pub fn stop_all(&mut self) {
        self.nodes.iter_mut().filter_map(|it| it.process.take()).for_each(|it| drop(terminate(it)));
    }

    pub fn kill(&mut self, ids: &[i32]) {
        let mut children = Vec::from_iter(ids.iter().filter_map(|id| self.process(*id).take()));
        children.iter_mut().for_each(|child| drop(child.kill()));
        children.iter_mut().for_each(|child| drop(child.wait()));
    }

    fn process(&mut self, id: i32) -> &mut Option<Child> {
        &mut self.nodes.iter_mut().find(|it| it.id == id).unwrap().process
    }

    pub fn log(&self, id: i32) -> String {
        String::from_utf8_lossy(&fs::read(self.path(id, "log")).unwrap_or_default()).into_owned()
    }

    pub fn logs(&self) -> String {
        self.nodes.iter().map(|it| self.log(it.id)).collect()
    }

    #[track_caller]
    pub fn await_log(&self, id: i32, text: &str) {
        until(|| self.log(id).contains(text));
    }

    /// Runs a script that must succeed in the cluster's directory.
    pub fn shell(&self, script: &str) {
        let output = self.home.shell(script).output().unwrap();
        assert!(output.status.success(), "{script}: {output:?}");
    }

    /// Runs a command that must succeed, and returns its stdout.
    pub fn run(&self, words: &str) -> String {
        prints(&self.bootstrap(), words)
    }

    pub fn passes(&self, words: &str) -> bool {
        run(&self.bootstrap(), words).status.success()
    }

    /// Describes the first partition of a topic.
    pub fn partition(&self, topic: &str) -> Value {
        json(&self.bootstrap(), &format!("topics describe {topic}"))[0]["partitions"][0].take()
    }

    /// Sends one record to the topic `t`.
    pub fn write(&self) {
        produce(&self.bootstrap(), "produce t", "x\n");
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        self.kill(&self.ids());
        if std::thread::panicking() {
            eprintln!("{}", self.logs());
        }
    }
}
