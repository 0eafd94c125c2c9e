//! Log directories that were emptied with `rm -rf DIRECTORY/*`, which leaves the dot files.

use std::fs;

use rustix::process::Signal;

use crate::commands::{json, prints};
use crate::node::Home;
use crate::processes::{COMBINED, Cluster};

/// Runs a node with a topic whose record is in the journal, and stops it with `signal`.
fn used(signal: Signal) -> Home {
    let home = Home::new();
    let mut node = home.start(&[]);
    prints(node.address(), "topics create t --config acks.durability=fsync");
    prints(node.address(), "produce t --value v");
    node.stop(signal);
    home
}

fn run(home: &Home, script: &str) {
    assert!(home.shell(script).status().unwrap().success(), "{script}");
}

#[test]
fn single_node_starts_afresh_after_a_stop_or_a_kill() {
    for signal in [Signal::TERM, Signal::KILL] {
        let home = used(signal);
        run(
            &home,
            "rm -rf ottla-data/* && mkdir ottla-data/lost+found && touch ottla-data/.keep ottla-data/.ottla-restore",
        );
        let mut node = home.start(&[]);
        assert_eq!(json(node.address(), "topics list").as_array().unwrap().len(), 0);
        prints(node.address(), "cluster health --timeout 60s");
        assert!(node.stop(Signal::TERM).success() && !node.log.contains("ERROR"), "{}", node.log);
        assert!(home.data().join(".keep").exists() && !home.data().join(".ottla-restore").exists());
    }
}

#[test]
fn directory_that_still_has_a_partition_keeps_its_dot_files() {
    let home = used(Signal::TERM);
    let listing = fs::read(home.data().join(".ottla-checks")).unwrap();
    run(&home, "cd ottla-data && rm -rf meta.properties __cluster_metadata-0");
    assert!(!home.startup_error(&[]).is_empty());
    assert_eq!(fs::read(home.data().join(".ottla-checks")).unwrap(), listing);
    assert!(home.data().join("t-0").exists());
}

#[test]
fn three_nodes_form_a_new_cluster() {
    let mut cluster = Cluster::new("voters", &[(1, COMBINED), (2, COMBINED), (3, COMBINED)]);
    cluster.format();
    cluster.start();
    cluster.run("topics create t -r 3");
    cluster.write();
    cluster.stop_all();
    cluster.shell("rm -rf [123].data/[ab]/*");
    cluster.format();
    cluster.start();
    assert!(!cluster.passes("topics describe t"));
}
