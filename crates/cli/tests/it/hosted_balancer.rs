//! The balancer on real nodes: it runs on one broker with that broker's login, and only while it has work.

use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};

use ottla_poll::until_value;

use crate::commands::{prints, produce, run};
use crate::processes::{COMBINED, Cluster};
use crate::stdout;

/// Starts three combined nodes, and returns their HTTP addresses. Only the user `node` may use their inter-broker
/// listener.
fn start() -> (Cluster, [SocketAddr; 3]) {
    let mut cluster = Cluster::new("voters", &[1, 2, 3].map(|id| (id, COMBINED)));
    cluster.configure_brokers(
        "inter.broker.listener.name=SASL\nsasl.mechanism.inter.broker.protocol=PLAIN\n\
         sasl.enabled.mechanisms=PLAIN\nlistener.name.sasl.plain.sasl.jaas.config=\
         org.apache.kafka.common.security.plain.PlainLoginModule required username=\"node\" \
         password=\"secret\" user_node=\"secret\";\nhttp.console.mode=off\nreplica.fetch.max.bytes=16384\n\
         balancer.throttle.bytes.per.second=1000\nbalancer.disk.max.percent=100",
    );
    let http = ottla_ports::free_ports().unwrap();
    (1..).zip(http).for_each(|(id, at)| cluster.configure(id, &format!("http.listener={at}")));
    cluster.format();
    // A health check would send the requests that an idle balancer must not.
    cluster.launch(&[1, 2, 3]);
    cluster.await_brokers();
    (cluster, http)
}

fn metrics(node: SocketAddr) -> String {
    let (mut stream, mut page) = (TcpStream::connect(node).unwrap(), String::new());
    stream.write_all(b"GET /metrics HTTP/1.0\r\n\r\n").unwrap();
    stream.read_to_string(&mut page).unwrap();
    page
}

/// Waits until the node's metrics have this line, and returns them.
#[track_caller]
fn await_line(node: SocketAddr, line: &str) -> String {
    until_value(|| metrics(node), |page| page.lines().any(|it| it == line))
}

#[test]
fn loop_starts_with_a_retirement_and_the_next_broker_cleans_up_after_a_killed_one() {
    let (mut cluster, [first, second, _]) = start();
    let at = cluster.nodes[1].plain.clone();
    prints(&at, "topics create t --assignment 3:1");
    produce(&at, "produce t -X batch.size=1", &format!("{}\n", "x".repeat(9999)).repeat(200));
    let idle = await_line(first, r#"ottla_balancer_state{state="off"} 1"#);
    assert!(!idle.contains("ListPartitionReassignments"), "an idle balancer sent a request");
    assert!(!metrics(second).contains("ottla_balancer"));

    prints(&at, "cluster retire 3 --yes");
    let moving = await_line(first, "ottla_balancer_moves 1");
    assert!(moving.contains("ottla_balancer_state{state=\"moving\"} 1\n"), "{moving}");
    assert!(moving.contains("ottla_balancer_goal_violations{goal=\"racks\"} 0\n"), "{moving}");
    assert!(!moving.contains("ottla_balancer_bytes_left 0\n"), "{moving}");
    assert!(moving.contains("ListPartitionReassignments"), "{moving}");

    cluster.kill(&[1]);
    await_line(second, "ottla_balancer_moves 1");
    prints(&at, "topics delete t --yes");
    prints(&at, "cluster retire 3 --cancel");
    cluster.await_log(2, "the balancer has nothing left to do");
    await_line(second, r#"ottla_balancer_state{state="off"} 1"#);

    // Only its own throttle, which no other broker could remove, shows this broker that there is work.
    cluster.launch(&[1]);
    cluster.await_log(1, "the balancer has nothing left to do");
    for id in 1..=3 {
        let configs = run(&at, &format!("configs describe broker {id}"));
        assert!(configs.status.success() && !stdout(&configs).contains("throttled.rate"), "{configs:?}");
    }
    assert!(!metrics(second).contains("ottla_balancer"));
}
