//! Clusters of one broker, whose topics have no ids.

use std::fs;
use std::os::unix::fs::symlink;

use anyhow::{Result, ensure};
use ottla_e2e::node::Implementation::{Apache, Ottla};
use ottla_e2e::node::{CLUSTER_ID, Node};
use ottla_e2e::old_broker::Release;
use ottla_e2e::zookeeper::Ensemble;
use ottla_e2e::zookeeper_mode::ZkModeCluster;

use super::{Shell, dedicated_controller, migrate, voters_config};

const TWO_DIRECTORIES: &str = "log.dirs={home}/data,{home}/more";

const POPULATE: &str = "
ottla topics create events -p 2 -r 1
for p in 0 1; do seq -f $p-%g 5 | ottla produce events -p $p; done
";

/// Checks that a broker has the records of [`POPULATE`].
fn check_events(shell: &Shell) -> Result<()> {
    let read = shell.run("for p in 0 1; do ottla consume events:$p -o 0 -e; done | xargs")?;
    ensure!(read == "0-1 0-2 0-3 0-4 0-5 1-1 1-2 1-3 1-4 1-5\n", "the topic has {read}");
    Ok(())
}

/// A broker with an old protocol version and an old message format becomes a combined node.
pub fn old_protocol() -> Result<()> {
    let ensemble = Ensemble::start(Apache, 1, "")?;
    let connect = format!("{}/kafka", ensemble.connect_string());
    let config = format!("inter.broker.protocol.version=2.4\n{TWO_DIRECTORIES}");
    let mut cluster = ZkModeCluster::start(Release::Kafka28, &connect, 1, &config)?;
    let shell = Shell { bootstrap: cluster.bootstrap(), ..Shell::new(&ensemble)? };
    symlink(cluster.node(1).home(), shell.home.path().join("node1"))?;
    shell.run(POPULATE)?;
    shell.run(
        "ottla topics create legacy -p 1 -r 1 --config message.format.version=0.10.2
         ottla topics create doomed -p 1 -r 1
         for topic in legacy doomed; do seq 9 | ottla produce $topic -X enable.idempotence=false; done
         ottla consume legacy -g reader -n 3",
    )?;
    cluster.stop(1)?;
    let node = &mut cluster.nodes[0];
    node.configure(&format!("{TWO_DIRECTORIES}\n{}", voters_config(&[node])))?;
    ensure!(!shell.run("ottla zk get /kafka/brokers/topics/events")?.contains("topic_id"), "there is an id");

    shell.run("ottla zk create /kafka/admin/delete_topics/doomed")?;
    shell.run(r#"ottla zk create /kafka/admin/reassign_partitions '{"version":1,"partitions":[]}'"#)?;
    shell.fails(&migrate(1), 1, "a reassignment is in progress")?;
    shell.run("ottla zk delete /kafka/admin/reassign_partitions")?;
    shell.run(&migrate(1))?;
    drop(ensemble);

    for (implementation, unread) in [(Ottla, "4 5 6\n"), (Apache, "7 8 9\n")] {
        node.launch_as(implementation)?;
        node.explained(check_events(&shell))?;
        let read = node.explained(shell.run("ottla consume legacy -g reader -n 3 | xargs"))?;
        ensure!(read == unread, "the group reads {read} on {implementation:?}");
        ensure!(!shell.run("ottla topics list")?.contains("doomed"), "a deleted topic is listed");
        node.stop()?;
    }
    let strays = shell.run("ls node1/data node1/more | grep stray")?;
    ensure!(strays.lines().all(|name| name.starts_with("doomed-0")), "the strays are {strays}");
    Ok(())
}

/// Turns the directories of a stopped KRaft node into those of ZooKeeper mode, and writes the cluster's znodes.
const TO_ZOOKEEPER_MODE: &str = r#"
rm -r node1/data/__cluster_metadata-0 node1/*/events-?/partition.metadata
for dir in data more; do printf 'version=0\nbroker.id=1\ncluster.id=%s\n' $id > node1/$dir/meta.properties; done
ottla zk create -p /kafka/cluster/id '{"version":"1","id":"'$id'"}'
ottla zk create -p /kafka/brokers/topics/events '{"version":2,"partitions":{"0":[1],"1":[1]}}'
for p in 0 1; do
  ottla zk create -p /kafka/brokers/topics/events/partitions/$p/state '{"leader":1,"leader_epoch":0,"isr":[1]}'
done
"#;

/// A broker gets a dedicated controller, which is first formatted by mistake and then migrated. Needs no Java.
pub fn controller_without_directories() -> Result<()> {
    let ensemble = Ensemble::start(Ottla, 1, "")?;
    let mut broker = Node::start(Ottla, TWO_DIRECTORIES)?;
    let shell = Shell { bootstrap: broker.bootstrap(), ..Shell::new(&ensemble)? };
    let mut controller = dedicated_controller()?;
    for node in [&broker, &controller] {
        symlink(node.home(), shell.home.path().join(format!("node{}", node.id())))?;
    }
    shell.run(POPULATE)?;
    broker.stop()?;
    shell.run(&format!("id={CLUSTER_ID}{TO_ZOOKEEPER_MODE}"))?;
    let (voters, address) = (voters_config(&[&controller]), broker.bootstrap());
    controller.configure(&voters)?;
    broker.configure(&format!(
        "{TWO_DIRECTORIES}\n{voters}\nprocess.roles=broker\n\
         listeners=PLAINTEXT://{address}\nadvertised.listeners=PLAINTEXT://{address}"
    ))?;

    controller.format(&[])?;
    controller.launch()?;
    shell.run(&migrate(1))?;
    shell.fails("ottla server node1/server.properties", 1, "but the quorum's leader was not")?;
    controller.kill()?;
    shell.fails(&migrate(100), 1, "was formatted for KRaft")?;

    fs::remove_dir_all(controller.data())?;
    shell.run(&format!("{0} --undo\n{0}\n{1}", migrate(1), migrate(100)))?;
    drop(ensemble);
    controller.launch()?;
    broker.launch()?;
    broker.explained(check_events(&shell))?;
    // The partition records of the snapshot have directories, and the broker has reported the real ones.
    shell.run(
        "ottla dump node100/data/__cluster_metadata-0/*.checkpoint --records | grep -q Directories=
         ottla dump node100/data/__cluster_metadata-0/*.log --records > records
         for dir in data more; do
           grep PartitionChangeRecord records | grep -qF -e $(sed -n 's/^directory.id=//p' node1/$dir/meta.properties)
         done",
    )?;
    Ok(())
}
