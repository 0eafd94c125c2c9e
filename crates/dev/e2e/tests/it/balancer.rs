//! The balancer and the maintenance commands on real processes, under load from librdkafka and from Java.

use std::io::{BufRead, BufReader};
use std::process::Stdio;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use ottla_e2e::cluster::{Cluster, Shape, eventually_within, pause};
use ottla_e2e::node::{Implementation, Roles};
use ottla_e2e::{artifacts, process};
use serde_json::{Value, json};

use crate::Named;
use crate::commands::Lines;
use crate::transactions::program::{Program, java_with};

pub const TESTS: &[Named] = &[
    ("five_nodes", || five_nodes(Implementation::Ottla)),
    ("five_nodes_apache", || five_nodes(Implementation::Apache)),
    ("controller_of_apache", controller_of_apache),
    ("rolling_restart_under_java", rolling_restart_under_java),
];

const TIMEOUT: Duration = Duration::from_secs(240);
/// The throttle, in bytes per second.
const RATE: u64 = 400_000;
/// The partitions of the topic that supplies the bytes to move. Each has a megabyte.
const BULK_PARTITIONS: i32 = 12;
/// A throttle allows a burst as long as its window, and then one more fetch for each partition.
const BURST: Duration = Duration::from_secs(3);
const CONFIGS: &str = "replication.quota.window.num=2
replica.fetch.max.bytes=32768
broker.session.timeout.ms=6000
replica.lag.time.max.ms=10000
";

/// A cluster, and the commands that run against it.
struct Site {
    cluster: Cluster,
    lines: Lines,
    /// `balancer run --continuous`, where no broker runs the loop.
    runner: Option<Program>,
}

fn five_nodes(implementation: Implementation) -> Result<()> {
    let mut shape = Shape { extra: CONFIGS.into(), ..Shape::of(&[implementation; 5]) };
    shape.members[3..].iter_mut().for_each(|(_, roles)| *roles = Roles::Broker);
    let cluster = Cluster::formatted(&shape)?;
    for (id, rack) in (1..).zip(["a", "b", "c", "a", "b"]) {
        cluster.configure(id, &format!("broker.rack={rack}\n"))?;
    }
    let mut site = Site { lines: Lines::against(&cluster)?, cluster, runner: None };
    let outcome = site.add_retire_kill_and_roll();
    site.cluster.explained(match &site.runner {
        Some(runner) => runner.explained(outcome),
        None => outcome,
    })
}

impl Site {
    fn add_retire_kill_and_roll(&mut self) -> Result<()> {
        self.cluster.launch(&[1, 2, 3, 4])?;
        self.lines.run("ottla cluster health --wait --brokers 4")?;
        self.lines.run(&format!(
            "ottla topics create bulk -p {BULK_PARTITIONS} -r 3 && ottla topics create t -p 3 -r 3"
        ))?;
        self.lines.until("ottla topics describe bulk t", "^t ")?;
        for partition in 0..BULK_PARTITIONS {
            self.lines.run(&format!(
                "seq -f %0999.0f 1000 | ottla produce bulk -p {partition} -X batch.size=16384"
            ))?;
        }
        let mut load = self.cluster.load("t")?;
        load.await_progress(500)?;
        self.start_loop(&[])?;
        self.await_balance().context("balance four brokers")?;

        self.add(5).context("add a broker")?;
        load.await_progress(500)?;
        self.retire_while_the_loop_is_killed(5).context("retire a broker")?;
        load.await_progress(500)?;
        self.replace_dead(4).context("replace a dead broker")?;
        for id in self.cluster.brokers() {
            load.await_progress(500)?;
            self.restart(id).with_context(|| format!("restart broker {id}"))?;
        }
        self.await_balance().context("balance after the restarts")?;

        eprintln!("e2e: {}", load.finish()?);
        self.cluster.await_in_sync()?;
        self.cluster.await_equal_logs("bulk")?;
        let records = self.lines.run("ottla consume bulk --until-end | wc -l")?;
        ensure!(records.trim() == (BULK_PARTITIONS * 1000).to_string(), "bulk has {records} records");
        for (of, state) in self.cluster.metadata()?.partitions {
            let mut racks: Vec<_> = state.replicas.iter().map(|id| id % 3).collect();
            racks.sort_unstable();
            ensure!(racks == [0, 1, 2], "{of:?} does not have one replica in each rack: {state:?}");
        }
        Ok(())
    }

    fn is_apache(&self) -> bool {
        self.cluster.node(1).implementation() != Implementation::Ottla
    }

    /// Starts or reconfigures the loop: on a broker, or as a command against Apache Kafka.
    fn start_loop(&mut self, further: &[&str]) -> Result<()> {
        let rate = format!("throttle.bytes.per.second={RATE}");
        // The nodes share the machine's disk, however full that is.
        let own = [
            "mode=continuous",
            "interval.ms=500",
            "dead.broker.timeout.ms=-1",
            "disk.max.percent=100",
            &rate,
        ];
        let is_replaced =
            |config: &&str| further.iter().any(|it| it.split('=').next() == config.split('=').next());
        let configs = own.into_iter().filter(|it| !is_replaced(it)).chain(further.iter().copied());
        let configs: Vec<_> = configs.map(|config| format!("balancer.{config}")).collect();
        if !self.is_apache() {
            return self
                .lines
                .run(&format!("ottla configs set broker default {}", configs.join(" ")))
                .map(drop);
        }
        self.runner = None;
        let mut command = process::bound(&artifacts::ottla_binary()?.display().to_string());
        command
            .args(["balancer", "run", "--continuous", "-b", &self.cluster.bootstrap()])
            .stdout(Stdio::null());
        command.args(configs.iter().flat_map(|config| ["--set", config]));
        self.runner = Some(Program::start(command)?);
        Ok(())
    }

    /// Starts a broker, and checks the rate at which it is filled.
    fn add(&mut self, id: i32) -> Result<()> {
        self.cluster.launch(&[id])?;
        let (mut empty_at, deadline) = (Instant::now(), Instant::now() + TIMEOUT);
        loop {
            let size = |index| self.cluster.log_size(&format!("bulk-{index}"), id).unwrap_or(0);
            let (before, copied) = (Instant::now(), (0..BULK_PARTITIONS).map(size).sum::<u64>());
            if copied == 0 {
                empty_at = before;
            }
            let elapsed = empty_at.elapsed();
            ensure!(
                copied as f64 <= RATE as f64 * (elapsed + BURST).as_secs_f64(),
                "{copied} bytes were copied in {elapsed:?}"
            );
            if copied > 4_000_000 {
                eprintln!(
                    "e2e: copied {copied} bytes in {elapsed:?} under a throttle of {RATE} bytes per second"
                );
                return self.await_balance();
            }
            ensure!(Instant::now() < deadline, "broker {id} has received only {copied} bytes");
            pause();
        }
    }

    fn retire_while_the_loop_is_killed(&mut self, id: i32) -> Result<()> {
        if self.is_apache() {
            let printed = self.lines.run(&format!("! ottla cluster retire {id} --yes 2>&1"))?;
            ensure!(printed.contains("nothing was changed"), "{printed}");
            self.start_loop(&[&format!("retiring.brokers={id}")])?;
        } else {
            self.lines.run(&format!("ottla cluster retire {id} --yes"))?;
        }
        self.lines.until("ottla reassign list", "^bulk ")?;
        self.runner = None;
        self.cluster.kill(&[1])?;
        self.lines.until("ottla cluster brokers --output json", r#""fenced": true"#)?;
        let retire = format!("ottla cluster retire {id} --yes --wait --timeout 50s 2>&1");
        let printed = eventually_within(TIMEOUT, || self.lines.run(&retire))?;
        ensure!(
            printed.contains("can be stopped and unregistered") && !printed.contains("starts no move"),
            "{printed}"
        );
        ensure!(self.replicas_on(id)? == 0, "broker {id} still has replicas");
        eventually_within(TIMEOUT, || self.require_no_throttle(&[2, 3, 4, 5]))?;
        self.cluster.node_mut(id).stop()?;
        self.cluster.launch(&[1])?;
        self.lines.run(&format!("ottla cluster unregister {id} --yes"))?;
        // The killed broker loses its throttle, and a broker with the retired id is filled instead of drained.
        self.start_loop(&["throttle.bytes.per.second=4000000"])?;
        self.cluster.launch(&[id])?;
        self.await_replicas_on(id, |count| count > 0)?;
        self.await_balance()
    }

    fn replace_dead(&mut self, id: i32) -> Result<()> {
        self.start_loop(&["throttle.bytes.per.second=4000000", "dead.broker.timeout.ms=2000"])?;
        self.cluster.kill(&[id])?;
        self.await_replicas_on(id, |count| count == 0)?;
        self.start_loop(&["throttle.bytes.per.second=4000000"])?;
        self.cluster.launch(&[id])?;
        self.await_replicas_on(id, |count| count > 0)?;
        self.await_balance()
    }

    fn restart(&mut self, id: i32) -> Result<()> {
        if self.is_apache() {
            let printed = self.lines.run(&format!("! ottla cluster maintenance start {id} 2>&1"))?;
            ensure!(printed.contains("all brokers run Apache Kafka"), "{printed}");
            self.lines.run(&format!("ottla cluster can-stop {id} --wait"))?;
        } else {
            self.lines.run(&format!("ottla cluster maintenance start {id} --wait"))?;
        }
        self.cluster.node_mut(id).stop()?;
        self.cluster.launch(&[id])?;
        self.lines.run(&format!("ottla cluster maintenance end {id} --wait")).map(drop)
    }

    fn json(&self, command: &str) -> Result<Value> {
        serde_json::from_str(&self.lines.run(&format!("ottla {command} --output json"))?)
            .context("parse the output")
    }

    fn replicas_on(&mut self, id: i32) -> Result<usize> {
        Ok(self.cluster.metadata()?.partitions.values().filter(|state| state.replicas.contains(&id)).count())
    }

    fn await_replicas_on(&mut self, id: i32, is_expected: fn(usize) -> bool) -> Result<()> {
        eventually_within(TIMEOUT, || {
            let count = self.replicas_on(id)?;
            ensure!(
                is_expected(count),
                "broker {id} has {count} replicas: {}",
                self.json("balancer status")?
            );
            Ok(())
        })
    }

    /// Waits until no move is left or in progress, and no throttle remains.
    fn await_balance(&mut self) -> Result<()> {
        eventually_within(TIMEOUT, || {
            let (plan, status) = (self.json("balancer plan")?, self.json("balancer status")?);
            ensure!(plan["moves"] == json!([]) && plan["suspended"].is_null(), "{status}\n{plan}");
            // Apache Kafka does not show the mode.
            ensure!(status["state"] == if self.is_apache() { "off" } else { "balanced" }, "{status}");
            ensure!(self.json("reassign list")? == json!([]), "a reassignment is in progress");
            let brokers = Vec::from_iter(self.cluster.metadata()?.brokers.into_keys());
            self.require_no_throttle(&brokers)
        })
    }

    fn require_no_throttle(&self, brokers: &[i32]) -> Result<()> {
        let brokers = brokers.iter().map(|id| format!("broker {id}"));
        for resource in
            brokers.chain(["bulk", "t", "__consumer_offsets"].map(|topic| format!("topic {topic}")))
        {
            let configs = self.lines.run(&format!("ottla configs describe {resource}"))?;
            ensure!(!configs.contains(".throttled."), "{resource} has a throttle:\n{configs}");
        }
        Ok(())
    }
}

/// Apache Kafka is the controller and the broker with the lowest id, so it neither runs the loop nor edits lists.
fn controller_of_apache() -> Result<()> {
    let mut shape = Shape::of(&[Implementation::Apache, Implementation::Ottla, Implementation::Ottla]);
    shape.extra = "balancer.disk.max.percent=100\n".into();
    shape.members[1..].iter_mut().for_each(|(_, roles)| *roles = Roles::Broker);
    let mut cluster = Cluster::start(&shape)?;
    let outcome = (|| {
        let lines = Lines::against(&cluster)?;
        let says = |script: &str, expected: &str| {
            let printed = lines.run(&format!("{script} 2>&1"))?;
            ensure!(printed.contains(expected), "{script}: {printed}");
            Ok(())
        };
        lines.run("ottla cluster health --wait --brokers 3 && ottla topics create t --assignment 3:1,2:3")?;
        lines.run("seq 1000 | ottla produce t")?;
        says("! ottla cluster maintenance start 2", "the active controller runs Apache Kafka")?;
        says("ottla cluster retire 3 --yes", "nothing moves until")?;
        says("ottla balancer status", "waiting")?;
        says("ottla cluster retire 3 --yes --wait", "can be stopped and unregistered")?;
        cluster.node_mut(3).stop()?;
        lines.run("ottla cluster unregister 3 --yes")?;
        says("ottla balancer status --output json", r#""retiring": []"#)?;
        says("ottla consume t --until-end | wc -l", "1000")
    })();
    cluster.explained(outcome)
}

fn rolling_restart_under_java() -> Result<()> {
    let mut cluster =
        Cluster::start(&Shape { extra: CONFIGS.into(), ..Shape::of(&[Implementation::Ottla; 3]) })?;
    cluster.create_topic("t", 6, 3)?;
    let mut java =
        java_with(&artifacts::balancer_classes()?, &artifacts::client_api_jars()?, "SteadyProducer")?;
    java.args([&cluster.bootstrap(), "t"]).stdin(Stdio::piped()).stdout(Stdio::piped());
    let mut producer = Program::start(java)?;
    let mut printed =
        BufReader::new(producer.child.stdout.take().context("take the producer's stdout")?).lines();
    let mut site = Site { lines: Lines::against(&cluster)?, cluster, runner: None };
    let outcome = (|| {
        ensure!(printed.next().transpose()?.as_deref() == Some("ready"), "the producer has not started");
        (1..=3).try_for_each(|id| site.restart(id))?;
        drop(producer.child.stdin.take());
        let line = printed.next().context("the producer has not reported")??;
        let numbers: Vec<u64> = line.split(' ').map(str::parse).collect::<Result<_, _>>()?;
        let [acknowledged, failed, delay_ms] = numbers[..] else { bail!("the producer printed {line}") };
        ensure!(
            acknowledged > 0 && failed == 0,
            "{failed} records failed, and {acknowledged} were acknowledged"
        );
        let stored: u64 = site.lines.run("ottla consume t --until-end | grep -c value")?.trim().parse()?;
        ensure!(stored == acknowledged, "{acknowledged} records were acknowledged, and {stored} are stored");
        eprintln!("e2e: the largest delay of {acknowledged} records was {delay_ms} ms");
        Ok(())
    })();
    site.cluster.explained(producer.explained(outcome))
}
