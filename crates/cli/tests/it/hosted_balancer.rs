//! The balancer on real nodes: it runs on one broker with that broker's login, and only while it has work.

use std::fs;
use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};

use ottla_poll::until_value;
use rustix::process::Signal;

use crate::commands::{prints, produce, run};
use crate::node::{Home, Node};
use crate::stdout;

/// Three combined nodes. Only the user `node` may use their inter-broker listener.
struct Cluster {
    home: Home,
    /// The client, inter-broker, controller and HTTP address of each node.
    addresses: Vec<[SocketAddr; 4]>,
}

impl Cluster {
    fn format() -> Self {
        let addresses: Vec<[SocketAddr; 4]> = (0..3).map(|_| ottla_ports::free_ports().unwrap()).collect();
        let voters: Vec<_> = (1..).zip(&addresses).map(|(id, [_, _, at, _])| format!("{id}@{at}")).collect();
        let (home, voters) = (Home::new(), voters.join(","));
        for (id, [client, internal, controller, http]) in (1..).zip(&addresses) {
            let properties = format!(
                "node.id={id}\nprocess.roles=broker,controller\nlog.dirs=data{id}\nhttp.listener={http}\n\
                 listeners=CLIENT://{client},INTERNAL://{internal},CONTROLLER://{controller}\n\
                 listener.security.protocol.map=CLIENT:PLAINTEXT,INTERNAL:SASL_PLAINTEXT,CONTROLLER:PLAINTEXT\n\
                 controller.listener.names=CONTROLLER\ncontroller.quorum.voters={voters}\n\
                 inter.broker.listener.name=INTERNAL\nsasl.mechanism.inter.broker.protocol=PLAIN\n\
                 sasl.enabled.mechanisms=PLAIN\nlistener.name.internal.plain.sasl.jaas.config=\
                 org.apache.kafka.common.security.plain.PlainLoginModule required username=\"node\" \
                 password=\"secret\" user_node=\"secret\";\nhttp.console.mode=off\nreplica.fetch.max.bytes=16384\n\
                 broker.heartbeat.interval.ms=200\nbalancer.throttle.bytes.per.second=1000\n\
                 balancer.disk.max.percent=100\n"
            );
            fs::write(home.path().join(id.to_string()), properties).unwrap();
            let format = format!("ottla format --cluster-id fBz4bTzOSm2pHzSsPgJDpA --config {id}");
            assert!(home.shell(&format).output().unwrap().status.success());
        }
        Self { home, addresses }
    }

    fn spawn(&self, id: usize) -> Node {
        Node::spawn(&mut self.home.shell(&format!("exec ottla server {id}")))
    }

    fn metrics(&self, id: usize) -> String {
        let (mut stream, mut page) = (TcpStream::connect(self.addresses[id - 1][3]).unwrap(), String::new());
        stream.write_all(b"GET /metrics HTTP/1.0\r\n\r\n").unwrap();
        stream.read_to_string(&mut page).unwrap();
        page
    }

    /// Waits until the node's metrics have this line, and returns them.
    #[track_caller]
    fn await_line(&self, id: usize, line: &str) -> String {
        until_value(|| self.metrics(id), |page| page.lines().any(|it| it == line))
    }
}

#[test]
fn loop_starts_with_a_retirement_and_the_next_broker_cleans_up_after_a_killed_one() {
    let cluster = Cluster::format();
    let mut nodes = [1, 2, 3].map(|id| cluster.spawn(id));
    nodes.iter_mut().for_each(|node| node.wait_for("(CONTROLLER)"));
    let at = cluster.addresses[1][0].to_string();
    prints(&at, "topics create t --assignment 3:1");
    produce(&at, "produce t -X batch.size=1", &format!("{}\n", "x".repeat(9999)).repeat(200));
    let idle = cluster.await_line(1, r#"ottla_balancer_state{state="off"} 1"#);
    assert!(!idle.contains("ListPartitionReassignments"), "an idle balancer sent a request");
    assert!(!cluster.metrics(2).contains("ottla_balancer"));

    prints(&at, "cluster retire 3 --yes");
    let moving = cluster.await_line(1, "ottla_balancer_moves 1");
    assert!(moving.contains("ottla_balancer_state{state=\"moving\"} 1\n"), "{moving}");
    assert!(moving.contains("ottla_balancer_goal_violations{goal=\"racks\"} 0\n"), "{moving}");
    assert!(!moving.contains("ottla_balancer_bytes_left 0\n"), "{moving}");
    assert!(moving.contains("ListPartitionReassignments"), "{moving}");

    nodes[0].stop(Signal::KILL);
    cluster.await_line(2, "ottla_balancer_moves 1");
    prints(&at, "topics delete t --yes");
    prints(&at, "cluster retire 3 --cancel");
    nodes[1].wait_for("the balancer has nothing left to do");
    cluster.await_line(2, r#"ottla_balancer_state{state="off"} 1"#);

    // Only its own throttle, which no other broker could remove, shows this broker that there is work.
    nodes[0] = cluster.spawn(1);
    nodes[0].wait_for("the balancer has nothing left to do");
    for id in 1..=3 {
        let configs = run(&at, &format!("configs describe broker {id}"));
        assert!(configs.status.success() && !stdout(&configs).contains("throttled.rate"), "{configs:?}");
    }
    assert!(!cluster.metrics(2).contains("ottla_balancer"));
}
