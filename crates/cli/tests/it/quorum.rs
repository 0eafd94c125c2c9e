//! `ottla quorum add-voter` and `remove-voter` with only a node id, and `ottla quorum recover`.

use std::fs;
use std::net::TcpListener;

use ottla_client::blocking::block_on;
use ottla_poll::{until, until_value};
use ottla_testing::TestCluster;
use ottla_timers::Timer;
use rustix::process::Signal;

use crate::commands::{json, prints, remarks, run};
use crate::node::{Home, Node};
use crate::stderr;

/// Repeats a change of the voters, which fails until the observer has caught up and the previous change is committed.
fn change(bootstrap: &str, words: &str) {
    until_value(|| run(bootstrap, words), |output| output.status.success());
}

fn directory_of_voter(bootstrap: &str, id: i64) -> Option<String> {
    let replicas = json(bootstrap, "quorum describe replication");
    let voter = replicas.as_array()?.iter().find(|it| it["controller"] == id && it["role"] != "observer")?;
    Some(voter["directory"].as_str()?.to_owned())
}

/// Returns the status of a node's `/health/ready`.
fn readiness(node: &Node, query: &str) -> u16 {
    let url = node.log.split_once("serving HTTP at ").unwrap().1.split_whitespace().next().unwrap();
    let request =
        ureq::get(format!("{url}/health/ready{query}")).config().proxy(None).http_status_as_error(false);
    request.build().call().unwrap().status().as_u16()
}

#[test]
fn combined_node_is_removed_and_added_by_its_id() {
    let mut cluster = block_on(TestCluster::start());
    let bootstrap = cluster.bootstrap_servers();
    remarks(
        &bootstrap,
        "quorum remove-voter 7 --yes",
        1,
        "controller 7 is not a voter; the voters are 1, 2, 3",
    );
    remarks(&bootstrap, "quorum add-voter 7", 1, "no controller 7 is replicating the metadata log");
    remarks(&bootstrap, "quorum add-voter 3", 1, "controller 3 is already a voter");
    let directory = directory_of_voter(&bootstrap, 3);
    for via in [String::new(), format!(" --bootstrap-controller {}", cluster.broker(1).controller_address())]
    {
        change(&bootstrap, &format!("quorum remove-voter 3 --yes{via}"));
        assert_eq!(directory_of_voter(&bootstrap, 3), None);
        change(&bootstrap, &format!("quorum add-voter 3{via}"));
        assert_eq!(directory_of_voter(&bootstrap, 3), directory);
    }
}

#[test]
fn controller_that_lost_its_disk_is_replaced_by_its_id() {
    let _timers = [Timer::QuorumFetch.set_ms(1000), Timer::QuorumLongPoll.set_ms(100)];
    let mut cluster = block_on(TestCluster::start());
    let (bootstrap, quorum) = (cluster.bootstrap_servers(), cluster.broker(1).controller_address());
    let cluster_id = prints(&bootstrap, "cluster id");
    let start = || {
        let (home, [address]) = (Home::new(), ottla_ports::free_ports().unwrap());
        let properties = format!(
            "http.listener=127.0.0.1:0\nnode.id=4\nprocess.roles=controller\ncontroller.listener.names=CONTROLLER\nlog.dirs=data\n\
             listeners=CONTROLLER://{address}\ncontroller.quorum.bootstrap.servers={quorum}\n"
        );
        fs::write(home.path().join("p"), properties).unwrap();
        let format =
            format!("ottla format --cluster-id={} --no-initial-controllers --config p", cluster_id.trim());
        let mut node = Node::spawn(&mut home.shell(&format!("{format} && exec ottla server p")));
        node.wait_for("(CONTROLLER)");
        let meta = fs::read_to_string(home.path().join("data/meta.properties")).unwrap();
        let directory = meta.lines().find_map(|line| line.strip_prefix("directory.id=")).unwrap().to_owned();
        until(|| {
            assert!(!node.has_ended());
            prints(&bootstrap, "quorum describe replication").contains(&directory)
        });
        (node, directory, home)
    };
    let (mut old, old_directory, _home) = start();
    until(|| readiness(&old, "?in-sync=true") == 200);
    change(&bootstrap, "quorum add-voter 4");
    assert_eq!(directory_of_voter(&bootstrap, 4).as_ref(), Some(&old_directory));
    old.stop(Signal::KILL);

    let (mut new, new_directory, _home) = start();
    // The command overlooks an observer that does not fetch within its one second of observation.
    let cause = format!("has the former directory {old_directory}");
    let output = until_value(|| run(&bootstrap, "quorum add-voter 4"), |it| stderr(it).contains(&cause));
    assert_eq!(output.status.code(), Some(1), "{output:?}");
    until(|| readiness(&new, "") == 200);
    assert_eq!(readiness(&new, "?in-sync=true"), 503);
    change(&bootstrap, "quorum remove-voter 4 --yes");
    until(|| readiness(&new, "?in-sync=true") == 200);
    let (_twin, twin_directory, _home) = start();
    let output = run(&bootstrap, "quorum add-voter 4");
    let named = [&old_directory, &new_directory, &twin_directory].map(|id| stderr(&output).contains(id));
    assert_eq!((output.status.code(), named), (Some(1), [false, true, true]), "{output:?}");

    // The leader still lists all three directories as observers.
    new.stop(Signal::KILL);
    change(&bootstrap, "quorum add-voter 4");
    assert_eq!(directory_of_voter(&bootstrap, 4), Some(twin_directory));
}

#[test]
fn recover_rejects_running_nodes_and_turns_a_static_quorum_into_one_voter() {
    let [own, second] = ottla_ports::free_ports().unwrap();
    let (home, other) = (Home::new(), TcpListener::bind(second).unwrap());
    let configure = |more_voters: &str| {
        let properties = format!(
            "node.id=1\nprocess.roles=controller\ncontroller.listener.names=CONTROLLER\nlog.dirs=data\n\
             listeners=CONTROLLER://{own}\ncontroller.quorum.voters=1@{own}{more_voters}\n"
        );
        fs::write(home.path().join("p"), properties).unwrap();
    };
    let start = || {
        let mut node = Node::spawn(&mut home.shell("exec ottla server p"));
        node.wait_for("(CONTROLLER)");
        node
    };
    let shell = |script: &str| home.shell(script).output().unwrap();
    let rejects = |options: &str, code, cause: &str| {
        let output = shell(&format!("ottla quorum recover p {options}"));
        assert!(output.status.code() == Some(code) && stderr(&output).contains(cause), "{output:?}");
    };
    configure("");
    assert!(shell("ottla format --cluster-id DFF4aVFKT9OXlxhwrJUsDg --config p").status.success());
    let mut node = start();
    rejects("--yes", 1, "data is locked");
    assert!(node.stop(Signal::TERM).success());

    configure(&format!(",2@{second}"));
    let files = || shell("find data | sort; find data -type f -exec cksum {} + | sort").stdout;
    let before = files();
    let position = shell("ottla quorum recover p --dry-run --output json -b unused").stdout;
    let position: serde_json::Value = serde_json::from_slice(&position).unwrap();
    assert!(position["last_epoch"] == 1 && position["log_end_offset"].as_i64() > Some(3), "{position}");
    assert!(position["topics"].is_u64(), "{position}");
    rejects("--yes", 1, "voter 2 responds");
    drop(other);
    rejects("", 2, "pass --yes");
    assert_eq!(files(), before);

    let output = shell("ottla quorum recover p --from ./data --yes");
    assert!(output.status.success(), "{output:?}");
    let _node = start();
    let quorum = json("", &format!("quorum describe --bootstrap-controller {own}"));
    assert_eq!((&quorum[0]["voters"], &quorum[0]["leader_epoch"]), (&serde_json::json!([1]), &1002.into()));
}
