//! `ottla zookeeper` with real clients: Curator, kazoo, and Apache Kafka in ZooKeeper mode.
//!
//! - `documented_commands`: the commands for running an ensemble in `docs/operations/zookeeper.md`.
//! - `import_from_apache`: three ZooKeeper servers take snapshots under load, change their leader, and are killed at
//!   different times. Ottla serves the same znodes from their directories and changes no file, and kazoo keeps its
//!   sessions.
//! - `recipes_from_apache`: Curator's lock, leader latch and cache, and kazoo's lock and watch, through a takeover and
//!   five leader kills.
//! - `kafka_3_9`: Apache Kafka 3.9.1 creates topics and keeps its records through the death of its controller and of
//!   two leaders.

mod import;

use std::fs;
use std::process::{Child, Command};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use ottla_e2e::cluster::pause;
use ottla_e2e::node::Implementation::{Apache, Ottla};
use ottla_e2e::node::free_ports;
use ottla_e2e::old_broker::Release;
use ottla_e2e::wire::{Body, Cursor, Header, Metadata, request};
use ottla_e2e::zookeeper::Ensemble;
use ottla_e2e::zookeeper_mode::ZkModeCluster;
use ottla_e2e::{artifacts, process};
use tempfile::TempDir;

use crate::Named;

pub const TESTS: &[Named] = &[
    ("documented_commands", documented_commands_start_a_server),
    ("import_from_apache", import::ottla_continues_from_the_directories_of_an_ensemble),
    ("recipes_from_apache", recipes_survive_the_takeover_and_leader_kills),
    ("kafka_3_9", kafka_survives_the_loss_of_its_controller_and_of_the_leader),
];

const LIMIT: Duration = Duration::from_secs(180);

fn wait_until(what: &str, mut is_done: impl FnMut() -> Result<bool>) -> Result<()> {
    let deadline = Instant::now() + LIMIT;
    while !is_done()? {
        ensure!(Instant::now() < deadline, "timed out waiting for {what}");
        pause();
    }
    Ok(())
}

fn documented_commands_start_a_server() -> Result<()> {
    let page = fs::read_to_string(artifacts::crate_dir().join("../../../docs/operations/zookeeper.md"))?;
    let block = || page.split_once("# Running an ensemble\n")?.1.split_once("```sh\n")?.1.split_once("```");
    let [address] = free_ports()?;
    let script = block().context("find the commands")?.0.replace("2181", &address.port().to_string());
    let home = tempfile::tempdir()?;
    let mut bash = process::bound("bash");
    // The server runs in the background, and ends with the script.
    let function = "ottla() { exec setpriv --pdeathsig KILL -- \"$OTTLA\" \"$@\"; }";
    bash.arg("-euc").arg(format!("{function}\n{script}")).current_dir(home.path());
    bash.env("OTTLA", artifacts::ottla_binary()?.canonicalize()?);
    let output = process::output(bash, LIMIT)?;
    let (stdout, stderr) = (String::from_utf8_lossy(&output.stdout), String::from_utf8_lossy(&output.stderr));
    ensure!(output.status.success() && stdout.contains("Mode: standalone"), "{stdout}{stderr}");
    Ok(())
}

/// A running program of clients/recipes.
struct Recipes {
    child: Child,
    home: TempDir,
}

impl Recipes {
    fn curator(ensemble: &Ensemble) -> Result<Self> {
        let mut java = process::java(&artifacts::zookeeper_clients()?.0);
        java.arg("Recipes");
        Self::start(java, ensemble)
    }

    fn kazoo(ensemble: &Ensemble) -> Result<Self> {
        let mut python = process::bound(&artifacts::zookeeper_clients()?.1.display().to_string());
        python.arg(artifacts::crate_dir().join("clients/recipes/recipes.py"));
        Self::start(python, ensemble)
    }

    fn start(mut command: Command, ensemble: &Ensemble) -> Result<Self> {
        let home = tempfile::tempdir()?;
        command.arg(ensemble.connect_string()).arg(home.path().join("stop"));
        Ok(Self { child: process::spawn_logged(command, &home.path().join("log"))?, home })
    }

    fn log(&self) -> String {
        fs::read_to_string(self.home.path().join("log")).unwrap_or_default()
    }

    fn await_rounds(&mut self) -> Result<()> {
        let rounds = |log: String| log.lines().filter(|line| *line == "round").count();
        let wanted = rounds(self.log()) + 5;
        let result = wait_until("more rounds", || {
            ensure!(self.child.try_wait()?.is_none(), "the program has exited");
            Ok(rounds(self.log()) >= wanted)
        });
        result.with_context(|| self.log().replace("round\n", ""))
    }

    fn finish(mut self) -> Result<()> {
        fs::write(self.home.path().join("stop"), "")?;
        let status = process::wait(&mut self.child, LIMIT)?;
        ensure!(status.is_some_and(|status| status.success()), "{}", self.log().replace("round\n", ""));
        Ok(())
    }
}

impl Drop for Recipes {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// The clients begin on Apache ZooKeeper, and keep their sessions to the end.
fn recipes_survive_the_takeover_and_leader_kills() -> Result<()> {
    let mut ensemble = Ensemble::start(Apache, 3, "snapCount=100")?;
    let mut programs = [Recipes::curator(&ensemble)?, Recipes::kazoo(&ensemble)?];
    let mut await_rounds = || programs.iter_mut().try_for_each(Recipes::await_rounds);
    await_rounds()?;
    // The directory of the server that dies first is shorter than the others.
    for id in ensemble.ids() {
        ensemble.kill(id)?;
        if id == 1 {
            await_rounds()?;
        }
    }
    ensemble.launch_as(&ensemble.ids(), Ottla)?;
    for _ in 0..5 {
        await_rounds()?;
        let leader = ensemble.leader()?;
        ensemble.kill(leader)?;
        await_rounds()?;
        ensemble.launch_as(&[leader], Ottla)?;
    }
    programs.into_iter().try_for_each(Recipes::finish)
}

/// Returns the controller that a broker names in its metadata.
fn controller_of(cluster: &ZkModeCluster, broker: i32) -> Result<i32> {
    let response =
        cluster.node(broker).connect(LIMIT)?.query(&request(3, 1, 2, Header::Plain, Body::new().i32(0)))?;
    // Without topics, the response ends with the controller and an empty list.
    Cursor(&response[response.len().saturating_sub(8)..]).i32()
}

/// Runs `ottla` commands against a cluster, and returns their output.
fn run(bootstrap: &str, script: &str) -> Result<String> {
    let mut bash = process::bound("bash");
    bash.arg("-ec").arg(format!("set -o pipefail; ottla() {{ \"$0\" \"$@\"; }}; {script}"));
    bash.arg(artifacts::ottla_binary()?).env("OTTLA_BOOTSTRAP", bootstrap);
    let output = process::output(bash, LIMIT)?;
    ensure!(output.status.success(), "{script}: {}", String::from_utf8_lossy(&output.stderr));
    Ok(String::from_utf8(output.stdout)?)
}

/// Writes the number `round` to each partition of the topic `first`, and reads the numbers of all rounds back.
fn pass_records(bootstrap: &str, round: usize) -> Result<()> {
    run(bootstrap, &format!("for p in 0 1 2; do echo {round} | ottla produce first -p $p; done"))?;
    let read = run(bootstrap, "ottla consume first --until-end | sort")?;
    let expected: String = (1..=round).map(|round| format!("{round}\n").repeat(3)).collect();
    ensure!(read == expected, "round {round}: the topic has {read:?}");
    Ok(())
}

fn kafka_survives_the_loss_of_its_controller_and_of_the_leader() -> Result<()> {
    let mut ensemble = Ensemble::start(Ottla, 3, "")?;
    let connect = format!("{}/kafka", ensemble.connect_string());
    let mut cluster = ZkModeCluster::start(Release::Kafka39, &connect, 3, "")?;
    let metadata = |cluster: &ZkModeCluster, id| cluster.node(id).connect(LIMIT)?.metadata();
    // Creates a topic on the brokers that run, and waits until they lead all partitions of all topics.
    let create_topic = |cluster: &ZkModeCluster, running: &[i32], topic: &str| {
        let is_led = |known: &Metadata| known.partitions.values().all(|it| running.contains(&it.leader));
        let mut controller = -1;
        wait_until("a controller", || {
            let known = metadata(cluster, running[0])?;
            controller = controller_of(cluster, running[0])?;
            Ok(running.contains(&controller) && known.brokers.keys().eq(running) && is_led(&known))
        })?;
        let command = format!("ottla topics create {topic} -p 3 -r {}", running.len());
        run(&cluster.node(controller).bootstrap(), &command)?;
        wait_until("leaders", || {
            metadata(cluster, running[0])
                .map(|known| known.partitions.contains_key(&(topic.to_owned(), 2)) && is_led(&known))
        })?;
        anyhow::Ok(controller)
    };
    let controller = create_topic(&cluster, &[1, 2, 3], "first")?;
    pass_records(&cluster.bootstrap(), 1)?;

    let leader = ensemble.leader()?;
    ensemble.kill(leader)?;
    ensemble.leader()?;
    ensure!(
        create_topic(&cluster, &[1, 2, 3], "second")? == controller,
        "the controller has lost its session"
    );
    pass_records(&cluster.bootstrap(), 2)?;
    ensemble.launch_as(&[leader], Ottla)?;

    // The ensemble's next leader must expire the session of the dead controller.
    cluster.kill(controller)?;
    ensemble.kill(ensemble.leader()?)?;
    let survivors: Vec<i32> = cluster.ids().into_iter().filter(|id| *id != controller).collect();
    create_topic(&cluster, &survivors, "third")?;
    pass_records(&cluster.node(survivors[0]).bootstrap(), 3)
}
