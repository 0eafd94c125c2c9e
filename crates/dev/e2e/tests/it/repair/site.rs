//! The cluster on which the cases of a test run, with its commands and metrics.

use std::net::SocketAddr;
use std::process::Command;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use ottla_client::ClientConfig;
use ottla_client::blocking::Admin;
use ottla_e2e::cluster::{Cluster, Hosts, Shape, Voters, eventually_within};
use ottla_e2e::node::{Implementation, Node, Roles, free_ports};
use ottla_e2e::tools::Outcome;
use ottla_e2e::{artifacts, process, prometheus, wire};
use serde_json::Value;

/// Longer than two retries of a repair.
pub const TIMEOUT: Duration = Duration::from_secs(30);
/// The node that is only a controller, so that all brokers can be stopped.
pub const CONTROLLER: i32 = 4;

/// Only a case starts a pass. A follower's fetch is smaller than a segment.
const CONFIGS: &str = "log.scrub.interval.ms=-1
log.scrub.bytes.per.second=1073741824
log.fetch.verify.age.ms=0
log.cleaner.backoff.ms=100
log.retention.check.interval.ms=500
log.segment.delete.delay.ms=0
auto.leader.rebalance.enable=false
broker.session.timeout.ms=9000
replica.lag.time.max.ms=15000
replica.fetch.max.bytes=16384
transaction.state.log.num.partitions=1
";

/// The brokers 1 to 3, and a controller.
pub struct Site {
    pub cluster: Cluster,
    http: [SocketAddr; 4],
    failures: Vec<String>,
}

impl Site {
    /// Returns the usual shape, with further lines of server.properties.
    pub fn shape(extra: &str) -> Shape {
        let mut members = vec![(Implementation::Ottla, Roles::Broker); 3];
        members.push((Implementation::Ottla, Roles::Controller));
        let extra = format!("{CONFIGS}{extra}\n");
        Shape { members, extra, hosts: Hosts::Loopback, voters: Voters::Static, ..Shape::of(&[]) }
    }

    /// Starts a cluster and runs `test`. Fails if that or any of its cases does.
    pub fn run(shape: &Shape, test: impl FnOnce(&mut Self) -> Result<()>) -> Result<()> {
        let mut site =
            Self { cluster: Cluster::formatted(shape)?, http: free_ports()?, failures: Vec::new() };
        for (id, http) in (1..).zip(site.http) {
            site.cluster.configure(id, &format!("http.listener={http}"))?;
            site.cluster.node_mut(id).launcher.expects_damage = true;
        }
        let outcome = site.launch(&[CONTROLLER, 1, 2, 3]).and_then(|()| test(&mut site));
        site.failures.extend(outcome.err().map(|error| format!("{error:#}")));
        match site.failures.is_empty() {
            true => Ok(()),
            false => site.cluster.explained(Err(anyhow::Error::msg(site.failures.join("\n")))),
        }
    }

    /// Runs a case, which receives its name for its topic. After a failure the other cases still run.
    pub fn case(&mut self, name: &str, case: impl FnOnce(&mut Self, &str) -> Result<()>) {
        let started = Instant::now();
        let outcome = case(self, name);
        eprintln!("e2e: case {name}: {:.1} s", started.elapsed().as_secs_f64());
        self.failures.extend(outcome.err().map(|error| format!("case {name}: {error:#}")));
    }

    pub fn node(&self, id: i32) -> &Node {
        self.cluster.node(id)
    }

    pub fn launch(&mut self, ids: &[i32]) -> Result<()> {
        self.cluster.launch(ids)?;
        self.await_applied()
    }

    /// Stops brokers cleanly, one after another.
    pub fn stop(&mut self, ids: &[i32]) -> Result<()> {
        ids.iter().try_for_each(|id| self.cluster.node_mut(*id).stop().map(drop))
    }

    pub fn await_applied(&self) -> Result<()> {
        wire::await_applied_as(self.node(1).access(), &self.cluster.bootstrap())
    }

    pub fn client_config(&self) -> ClientConfig {
        ClientConfig::new(&self.node(1).bootstrap())
    }

    pub fn admin(&self) -> Result<Admin> {
        Ok(Admin::new(&self.client_config())?)
    }

    /// Runs `ottla` with these words, as the super user unless they say otherwise. It must exit with `status`.
    pub fn ottla(&self, status: i32, line: &str) -> Result<Outcome> {
        let mut command = process::bound(&artifacts::ottla_binary()?.to_string_lossy());
        command.args(line.split_whitespace()).env("OTTLA_BOOTSTRAP", self.node(1).bootstrap());
        if self.node(1).installation().is_ok() {
            command.env("OTTLA_CLIENT_CONFIG", self.node(1).client_file(ottla_e2e::security::ADMIN)?);
        }
        run(command, status).with_context(|| format!("ottla {line}"))
    }

    /// Like [`Self::ottla`], for a command that must print `text` on stdout or stderr.
    pub fn prints(&self, status: i32, line: &str, text: &str) -> Result<()> {
        let outcome = self.ottla(status, line)?;
        ensure!(outcome.says(text), "ottla {line} does not print {text:?}: {outcome:?}");
        Ok(())
    }

    pub fn json(&self, status: i32, line: &str) -> Result<Value> {
        Ok(serde_json::from_str(&self.ottla(status, &format!("{line} --output json"))?.stdout)?)
    }

    /// Runs a command that changes the metadata, and waits until all brokers have applied it.
    pub fn change(&self, line: &str) -> Result<()> {
        self.ottla(0, line)?;
        self.await_applied()
    }

    /// Waits until a topic has exactly these damaged ranges, each as `BROKER FIRST LAST KIND STATE WAITING_FOR`.
    pub fn await_damage(&self, topic: &str, expected: &[&str]) -> Result<()> {
        eventually(|| {
            let status = self.json(0, &format!("scrub status {topic}"))?;
            let fields = ["broker", "first_offset", "last_offset", "kind", "state", "waiting_for"];
            let ranges = rows(&status["damage"], &fields)?;
            ensure!(ranges == expected, "the damage of {topic} is {ranges:?}, not {expected:?}");
            Ok(())
        })
    }

    /// Returns the sum of a node's series whose names and labels start with `ottla_scrub_` and `series`.
    pub fn metric(&self, id: i32, series: &str) -> Result<f64> {
        Ok(prometheus::sums(self.http[id as usize - 1], [&format!("ottla_scrub_{series}")])?[0])
    }

    /// Runs `work`, in which a broker must count a finding of this kind and a repair from this source.
    pub fn counting(
        &self,
        id: i32,
        kind: &str,
        source: &str,
        work: impl FnOnce() -> Result<()>,
    ) -> Result<()> {
        let series =
            [format!("damage_found_total{{kind=\"{kind}\""), format!("repairs_total{{source=\"{source}\"")];
        let before = [self.metric(id, &series[0])?, self.metric(id, &series[1])?];
        work()?;
        eventually(|| {
            for (series, before) in series.iter().zip(before) {
                ensure!(self.metric(id, series)? > before, "{series}}} of broker {id} is still {before}");
            }
            Ok(())
        })
    }
}

/// Runs a program that must exit with `expected`.
pub fn run(command: Command, expected: i32) -> Result<Outcome> {
    let output = process::output(command, TIMEOUT)?;
    let [stdout, stderr] = [output.stdout, output.stderr].map(|it| String::from_utf8_lossy(&it).into_owned());
    let status = output.status.code().unwrap_or(-1);
    ensure!(status == expected, "exit code {status} instead of {expected}: {stderr}{stdout:.1000}");
    Ok(Outcome { status, stdout, stderr })
}

pub fn eventually<T>(check: impl FnMut() -> Result<T>) -> Result<T> {
    eventually_within(TIMEOUT, check)
}

/// Returns these fields of each object in an array, separated by spaces.
pub fn rows(array: &Value, fields: &[&str]) -> Result<Vec<String>> {
    let row = |it: &Value| {
        Vec::from_iter(fields.iter().map(|name| it[name].to_string())).join(" ").replace('"', "")
    };
    Ok(array.as_array().with_context(|| format!("{array} is no array"))?.iter().map(row).collect())
}
