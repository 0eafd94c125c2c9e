//! Scenarios of tool calls, written as text. The masked output on Ottla must equal that on Apache Kafka.
//!
//! [`step`] describes the syntax. Apache Kafka's output is recorded for scenarios on one node, and always live for
//! scenarios on a cluster.

mod member;
mod step;
mod transaction;
mod transcript;

use std::fs;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};

use crate::cluster::Cluster;
use crate::node::{Implementation, Node};
use crate::security::ADMIN;
use crate::security::pki::StoreType;
use crate::tools::{self, Jars, Outcome};
use crate::wire::Access;
use crate::{artifacts, mask, recording, scripts, wire};
pub use member::CONFIGS as GROUP_CONFIGS;
use step::Step;
use transaction::Kind;
use transcript::StepOutput;

/// How long one tool may run.
const STEP_TIMEOUT: Duration = Duration::from_secs(40);
/// How long a step with `until` or `gone` is repeated.
const REPEAT_TIMEOUT: Duration = Duration::from_secs(20);
/// The options with which tools change metadata.
const CHANGES: &[&str] =
    &["--create", "--alter", "--delete", "--execute", "--cancel", "--add", "--remove", "--renew", "--expire"];

/// The tools that a scenario is run with.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Tools {
    /// Apache Kafka's Java tools.
    Apache,
    /// Ottla's scripts, and Apache's tools where Ottla has no script of that name.
    Ottla,
}

/// What a scenario runs against.
pub struct Side<'a> {
    bootstrap: String,
    /// The placeholders of steps and their values.
    words: Vec<(String, String)>,
    data: PathBuf,
    home: PathBuf,
    /// Texts that only this side prints, and the placeholders that mask them.
    masks: Vec<(String, String)>,
    cluster: Option<&'a mut Cluster>,
    implementation: Implementation,
    access: Access,
    /// The `--command-config` of steps that name none.
    client_file: Option<PathBuf>,
}

impl<'a> From<&'a Node> for Side<'a> {
    fn from(node: &'a Node) -> Side<'a> {
        let words = words(&[
            ("{bootstrap}", node.bootstrap()),
            ("{controller}", node.controller().to_string()),
            ("{data}", node.data().display().to_string()),
            ("{home}", node.home().display().to_string()),
        ]);
        let (data, home) = (node.data(), node.home().to_owned());
        let implementation = node.implementation();
        Side {
            bootstrap: node.bootstrap(),
            words,
            data,
            home,
            masks: node.masks(),
            cluster: None,
            implementation,
            access: node.access().clone(),
            client_file: None,
        }
    }
}

impl<'a> From<&'a mut Cluster> for Side<'a> {
    fn from(cluster: &'a mut Cluster) -> Side<'a> {
        let (data, home) = (cluster.node(1).data(), cluster.node(1).home().to_owned());
        let mut words = words(&[
            ("{bootstrap}", cluster.bootstrap()),
            ("{controller}", cluster.bootstrap_controllers()),
            ("{data}", data.display().to_string()),
            ("{home}", home.display().to_string()),
        ]);
        let mut masks = Vec::new();
        // In descending order, because an address may be a prefix of a higher one.
        for id in cluster.others(0).into_iter().rev() {
            let home = cluster.node(id).home().display().to_string();
            words.push((format!("{{home{id}}}"), home.clone()));
            masks.push((home, format!("{{home{id}}}")));
            masks.push((cluster.node(id).address().ip().to_string(), format!("{{host{id}}}")));
        }
        let implementation = cluster.node(1).implementation();
        Side {
            bootstrap: cluster.bootstrap(),
            words,
            data,
            home,
            masks,
            cluster: Some(cluster),
            implementation,
            access: Access::default(),
            client_file: None,
        }
    }
}

impl<'a> Side<'a> {
    /// Returns the side of a node with TLS, on which the steps log in as the super user.
    pub fn secured(node: &'a Node) -> Result<Side<'a>> {
        let identity = node.installation()?.identity.as_ref().context("the node has no certificate")?;
        let mut side = Side { client_file: Some(node.client_file(ADMIN)?), ..Side::from(node) };
        side.words.push(("{keystore}".into(), identity.store(StoreType::Pem)?.display().to_string()));
        Ok(side)
    }

    fn fill(&self, word: &str) -> String {
        self.words.iter().fold(word.to_owned(), |word, (name, text)| word.replace(name, text))
    }
}

fn words(words: &[(&str, String)]) -> Vec<(String, String)> {
    words.iter().map(|(word, text)| (word.to_string(), text.clone())).collect()
}

/// The steps of one scenario.
pub struct Scenario {
    name: String,
    steps: Vec<Step>,
    /// How long a step with `until` or `gone` is repeated.
    repeat_timeout: Duration,
}

/// What Apache's tools printed on Apache Kafka, step by step.
pub struct Expected(Vec<StepOutput>);

impl Scenario {
    /// Reads `testdata/tools/NAME.txt`.
    pub fn read(name: &str) -> Result<Scenario> {
        let path = artifacts::crate_dir().join(format!("testdata/tools/{name}.txt"));
        let text = fs::read_to_string(&path).with_context(|| format!("read {}", path.display()))?;
        Scenario::parse(name, &text, REPEAT_TIMEOUT)
    }

    /// Parses a scenario whose `until` and `gone` steps fail after `repeat_timeout`.
    pub fn parse(name: &str, text: &str, repeat_timeout: Duration) -> Result<Scenario> {
        let steps = step::parse(text).with_context(|| format!("parse {name}.txt"))?;
        ensure!(!steps.is_empty(), "{name}.txt has no steps");
        Ok(Scenario { name: name.to_owned(), steps, repeat_timeout })
    }

    /// Returns the recorded output. The full tier records it first, on a fresh node from `start`.
    pub fn recorded(&self, start: impl FnOnce(Implementation) -> Result<Node>) -> Result<Expected> {
        self.recorded_from(|| self.live(&start(Implementation::Apache)?))
    }

    /// Returns the recorded output. The full tier records it first, from `live`.
    pub fn recorded_from(&self, live: impl FnOnce() -> Result<Expected>) -> Result<Expected> {
        let text = recording::apache_output(&self.name, || Ok(transcript::write(&self.steps, &live()?.0)))?;
        self.expect(&text)
    }

    /// Parses a transcript of this scenario.
    pub fn expect(&self, transcript: &str) -> Result<Expected> {
        let outputs = transcript::read(&self.steps, transcript).with_context(|| {
            format!("the recording of {}.txt is out of date: run `{}`", self.name, recording::RECORD_COMMAND)
        })?;
        Ok(Expected(outputs))
    }

    /// Runs Apache's tools on a running Apache Kafka.
    pub fn live<'a>(&self, reference: impl Into<Side<'a>>) -> Result<Expected> {
        let outputs = self.run(&mut reference.into(), Tools::Apache).context("on Apache Kafka")?;
        self.save("reference", &outputs)?;
        Ok(Expected(outputs))
    }

    /// Runs the scenario with `tools` and fails with every difference from `expected`.
    pub fn check<'a>(&self, tools: Tools, side: impl Into<Side<'a>>, expected: &Expected) -> Result<()> {
        let mut side = side.into();
        let label = format!("{tools:?} tools on {:?}", side.implementation);
        let actual = self.run(&mut side, tools).with_context(|| label.clone())?;
        self.save(&label.to_lowercase().replace(' ', "-"), &actual)?;
        let mut differences = Vec::new();
        for ((step, mut actual), mut expected) in self.steps.iter().zip(actual).zip(expected.0.clone()) {
            if tools == Tools::Ottla {
                expected.stdout = scripts::as_of_4_4(&expected.stdout);
                for output in [&mut expected, &mut actual] {
                    output.stderr = scripts::messages(&output.stderr, &output.stdout);
                }
            }
            if actual != expected {
                let difference = recording::difference(&expected.to_string(), &actual.to_string());
                let command = step.words.join(" ");
                differences.push(format!("--- {}.txt:{}: {command}\n{difference}", self.name, step.line));
            }
        }
        ensure!(
            differences.is_empty(),
            "{} of {} steps differ (- Apache Kafka, + {label}):\n{}",
            differences.len(),
            self.steps.len(),
            differences.concat()
        );
        Ok(())
    }

    fn run(&self, side: &mut Side<'_>, tools: Tools) -> Result<Vec<StepOutput>> {
        let run = |step: &Step| {
            let mut output = run_step(step, side, tools, self.repeat_timeout)
                .with_context(|| format!("{}.txt:{}", self.name, step.line))?;
            // Only Ottla's scripts are checked against these scenarios, and the rest of stderr varies between runs.
            if self.name.starts_with("scripts-") {
                output.stderr = scripts::messages(&output.stderr, &output.stdout);
            }
            Ok(output)
        };
        self.steps.iter().map(run).collect()
    }

    /// Saves a transcript in target/e2e/transcripts, as context for a failure.
    fn save(&self, label: &str, outputs: &[StepOutput]) -> Result<()> {
        let dir = artifacts::target_dir().join("e2e/transcripts");
        fs::create_dir_all(&dir).with_context(|| format!("create {}", dir.display()))?;
        let path = dir.join(format!("{}.{label}.txt", self.name));
        fs::write(&path, transcript::write(&self.steps, outputs))
            .with_context(|| format!("write {}", path.display()))
    }
}

fn run_step(step: &Step, side: &mut Side<'_>, tools: Tools, repeat_timeout: Duration) -> Result<StepOutput> {
    let filled: Vec<String> = step.words.iter().map(|word| side.fill(word)).collect();
    let (command, arguments) = filled.split_first().context("the step has no command")?;
    if command == "file" {
        let name = arguments.first().context("`file` needs a name")?;
        fs::write(side.home.join(name), side.fill(&step.input)).with_context(|| format!("write {name}"))?;
        return Ok(StepOutput::default());
    }
    if command == "coordinators" {
        wire::await_coordinators(side.bootstrap.parse().context("`coordinators` needs a single node")?)?;
        return Ok(StepOutput::default());
    }
    if let ("transaction" | "hanging", [id, topic]) = (command.as_str(), arguments) {
        let kind = if command == "hanging" { Kind::Hanging } else { Kind::Coordinated };
        transaction::open(side.bootstrap.parse().context("this step needs a single node")?, kind, id, topic)?;
        return Ok(StepOutput::default());
    }
    if let ("join" | "leave", [kind, group, topic @ ..]) = (command.as_str(), arguments) {
        let address = side.bootstrap.parse().context("this step needs a single node")?;
        match (command.as_str(), topic) {
            ("join", [topic]) => member::join(address, kind, group, topic)?,
            ("leave", []) => member::leave(address, kind, group)?,
            _ => bail!("expected `join TYPE GROUP TOPIC` or `leave TYPE GROUP`"),
        }
        return Ok(StepOutput::default());
    }
    if command == "copy" {
        let name = arguments.first().context("`copy` needs the name of a directory")?;
        let (from, to) = (side.data.join(name), side.home.join("meta").join(name));
        fs::create_dir_all(&to).with_context(|| format!("create {}", to.display()))?;
        for entry in fs::read_dir(&from).with_context(|| format!("list {}", from.display()))? {
            let entry = entry?;
            fs::copy(entry.path(), to.join(entry.file_name()))
                .with_context(|| format!("copy {:?}", entry.path()))?;
        }
        return Ok(StepOutput::default());
    }
    if let Some(cluster) = side.cluster.as_mut() {
        let id = arguments.first().and_then(|id| id.parse().ok()).unwrap_or_default();
        match command.as_str() {
            "stop" => drop(cluster.node_mut(id).stop()?),
            "kill" => cluster.kill(&[id])?,
            "start" => cluster.launch(&[id])?,
            "sync" => cluster.await_in_sync()?,
            _ => {}
        }
        if !command.starts_with("kafka-") {
            return Ok(StepOutput::default());
        }
    }
    let mut arguments = arguments.to_vec();
    let names_node = step.words.iter().any(|w| w.contains("{bootstrap}") || w.contains("{controller}"));
    if !step.local && !names_node {
        arguments.extend(["--bootstrap-server".into(), side.bootstrap.clone()]);
    }
    if let Some(file) = side.client_file.as_ref().filter(|_| !step.local)
        && !arguments.iter().any(|word| word == "--command-config")
    {
        arguments.extend(["--command-config".into(), file.display().to_string()]);
    }
    let input = step.input.as_bytes();
    let deadline = Instant::now() + repeat_timeout;
    let outcome = loop {
        let outcome = if tools == Tools::Ottla && scripts::knows(command, &arguments) {
            scripts::run(command, &arguments, input, STEP_TIMEOUT)?
        } else {
            tools::runner()?.tool(Jars::Tools, command, &arguments, input, STEP_TIMEOUT)?
        };
        let unmet = match (&step.until, &step.gone) {
            (Some(text), _) if !outcome.says(text) => format!("does not contain {text:?}"),
            (_, Some(text)) if outcome.says(text) => format!("still contains {text:?}"),
            _ => break outcome,
        };
        ensure!(
            Instant::now() < deadline,
            "after {repeat_timeout:?} the output of {command} {unmet}:\n{}{}",
            outcome.stdout,
            outcome.stderr
        );
    };
    // An Apache Kafka broker may apply a change only after its controller has acknowledged it.
    let changes_metadata = step.words.iter().any(|word| CHANGES.contains(&word.as_str()));
    if side.implementation != Implementation::Ottla && outcome.status == 0 && changes_metadata {
        wire::await_applied_as(&side.access, &side.bootstrap)?;
    }
    if command == "kafka-delegation-tokens"
        && let Some(hmac) = outcome.stdout.split(' ').find(|word| word.len() == 88 && word.ends_with("=="))
    {
        side.words.insert(0, ("{hmac}".into(), hmac.into()));
        side.masks.insert(0, (hmac.into(), "{hmac}".into()));
    }
    Ok(masked(step, outcome, side))
}

/// How Apache's `kafka-broker-api-versions` lists the one API that Ottla always advertises beyond Kafka's.
const DIAGNOSE_API: &str = ",\n\tUNKNOWN(20001): 0 to 2\n";

fn masked(step: &Step, outcome: Outcome, side: &Side<'_>) -> StepOutput {
    // The table of options after a usage error is long and does not depend on the node.
    let is_table = |line: &str| line.starts_with("Option ") && line.trim_end().ends_with("Description");
    let stderr = outcome.stderr.split_inclusive('\n').take_while(|line| !is_table(line)).collect();
    let mut texts = [outcome.stdout, stderr].map(|text| {
        let text = mask::normalised(&text.replace(DIAGNOSE_API, "\n"), &side.masks);
        let text = if step.numbers { mask::without_numbers(&text) } else { text };
        let mut lines: Vec<&str> = text.lines().filter(|line| !noise(line)).collect();
        if step.sort {
            lines.sort_unstable();
        }
        lines.join("\n")
    });
    if step.stdout_only || step.status_only {
        texts[1].clear();
    }
    if step.status_only {
        texts[0].clear();
    }
    let [stdout, stderr] = texts;
    StepOutput { status: outcome.status, stdout, stderr }
}

/// Returns whether a text starts with the name of a config that Ottla describes, and Apache Kafka does not have.
pub fn is_own_config(text: &str) -> bool {
    let starts = [
        "acks.durability",
        "balancer.",
        "confluent.key.",
        "confluent.value.",
        "delivery.delay.ms",
        "delivery.mode",
        "fetch.coalesce.ms",
        "group.share.redelivery.",
        "paused.partitions",
        "share.delivery.order",
        "share.redelivery.",
        "log.remote.replication.",
        "remote.replication.",
        "schema.validation.payload",
    ];
    starts.iter().any(|start| text.starts_with(start))
}

/// Returns whether a line depends on the JVM and not on the node, or shows a config that only Ottla has.
fn noise(line: &str) -> bool {
    is_own_config(line.trim_start())
        || line.trim_start().starts_with("num.request.threads=")
        || line.trim_start().starts_with("test.move.connections=")
|| line.starts_with("\tat ")
        || line.starts_with("\t... ")
        || line.starts_with("SLF4J")
        // The progress that kafka-producer-perf-test prints every five seconds.
        || line.ends_with(" ms max latency.")
}
