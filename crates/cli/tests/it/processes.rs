//! A cluster of real nodes, with separate controllers and two brokers.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::net::SocketAddr;
use std::process::Child;

use ottla_poll::until;
use serde_json::Value;

use crate::commands::{json, prints, produce, run};
use crate::node::Home;

pub const BROKERS: [usize; 2] = [4, 5];

/// Up to three controllers from id 1 on, and the brokers 4 and 5 with the topic `t`. Each node logs to a file.
pub struct Cluster {
    home: Home,
    pub bootstrap: String,
    running: BTreeMap<usize, Child>,
}

impl Cluster {
    /// Each node has these log directories, with its id appended.
    pub fn start(voters: usize, log_dirs: &[&str]) -> Self {
        let addresses: [SocketAddr; 5] = ottla_ports::free_ports().unwrap();
        let quorum = Vec::from_iter((1..=voters).map(|id| format!("{id}@{}", addresses[id - 1]))).join(",");
        let (home, nodes) = (Home::new(), Vec::from_iter((1..=voters).chain(BROKERS)));
        for id in &nodes {
            let (role, listener) =
                if *id <= voters { ("controller", "CONTROLLER") } else { ("broker", "PLAINTEXT") };
            let dirs = Vec::from_iter(log_dirs.iter().map(|dir| format!("{dir}{id}"))).join(",");
            let properties = format!(
                "node.id={id}\nprocess.roles={role}\nlog.dirs={dirs}\nlisteners={listener}://{}\n\
                 controller.listener.names=CONTROLLER\ncontroller.quorum.voters={quorum}\n\
                 broker.heartbeat.interval.ms=200\nbroker.session.timeout.ms=4000\nreplica.fetch.backoff.ms=50\n",
                addresses[id - 1]
            );
            fs::write(home.path().join(id.to_string()), properties).unwrap();
        }
        let bootstrap = format!("{},{}", addresses[3], addresses[4]);
        let mut cluster = Self { home, bootstrap, running: BTreeMap::new() };
        for id in &nodes {
            cluster.shell(&format!("ottla format --cluster-id fBz4bTzOSm2pHzSsPgJDpA --config {id}"));
        }
        cluster.launch(&nodes);
        until(|| cluster.passes("cluster health --brokers 2"));
        prints(&cluster.bootstrap, "topics create t --assignment 4:5");
        cluster.write();
        cluster
    }

    pub fn shell(&self, script: &str) {
        let output = self.home.shell(script).output().unwrap();
        assert!(output.status.success(), "{script}: {output:?}");
    }

    pub fn launch(&mut self, ids: &[usize]) {
        for id in ids {
            let log = File::create(self.home.path().join(format!("log{id}"))).unwrap();
            let mut command = self.home.shell(&format!("exec ottla server {id}"));
            self.running.insert(*id, command.stderr(log).spawn().unwrap());
        }
    }

    pub fn kill(&mut self, ids: &[usize]) {
        let mut children = Vec::from_iter(ids.iter().filter_map(|id| self.running.remove(id)));
        children.iter_mut().for_each(|child| drop(child.kill()));
        children.iter_mut().for_each(|child| drop(child.wait()));
    }

    pub fn log(&self, id: usize) -> String {
        fs::read_to_string(self.home.path().join(format!("log{id}"))).unwrap()
    }

    pub fn passes(&self, words: &str) -> bool {
        run(&self.bootstrap, words).status.success()
    }

    pub fn partition(&self) -> Value {
        json(&self.bootstrap, "topics describe t")[0]["partitions"][0].take()
    }

    pub fn write(&self) {
        produce(&self.bootstrap, "produce t", "x\n");
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        self.kill(&[1, 2, 3, 4, 5]);
        if std::thread::panicking() {
            eprintln!("{}{}", self.log(4), self.log(5));
        }
    }
}
