//! A Kafka Streams application with `group.protocol=streams` and `exactly_once_v2`.

use std::io::{BufRead, BufReader, Write};
use std::process::{ChildStdout, Stdio};

use anyhow::{Context, Result, ensure};
use ottla_client::admin::{ConfigResourceType, Resource};
use ottla_client::blocking::block_on;
use ottla_client::{Client, CoordinatorKey, Error, Target};
use ottla_e2e::cluster::eventually_within;
use ottla_e2e::{artifacts, node};
use ottla_protocol::api::streams_group_describe::{
    DescribedGroup, Member, StreamsGroupDescribeRequest, TaskIds,
};
use rustix::process::Signal;
use serde_json::{Value, json};
use tempfile::TempDir;

use super::LIMIT;
use crate::transactions::feeder::{self, Feeder};
use crate::transactions::frameworks::{self, WORDS, word};
use crate::transactions::observer::{Isolation, Observer, eventually};
use crate::transactions::program::{self, Program};

const APPLICATION: &str = "count";
const CHANGELOG: &str = "count-counts-changelog";
const PARTITIONS: usize = 4;
/// The subtopology that reads the repartition topic and has the store.
const STATEFUL: &str = "1";

/// A running `clients/groups/StreamsInstance.java` with one stream thread; killed on drop.
pub struct Instance {
    pub program: Program,
    /// Its `application.server`. It does not listen there.
    endpoint: String,
    responses: BufReader<ChildStdout>,
    _state: TempDir,
}

impl Instance {
    /// Starts an instance with further `configs`, each as `NAME=VALUE`.
    pub fn start(
        bootstrap: &str,
        application_id: &str,
        input: &str,
        output: &str,
        configs: &[&str],
    ) -> Result<Instance> {
        let state = tempfile::tempdir().context("create a state directory")?;
        let [endpoint] = node::free_ports()?.map(|address| address.to_string());
        let jars = artifacts::framework_jars("streams")?;
        let mut java = program::java_with(&artifacts::group_classes()?, &jars, "StreamsInstance")?;
        java.args([bootstrap, application_id, input, output]).arg(state.path()).arg(&endpoint).args(configs);
        // RocksDB unpacks its library, and a killed JVM does not delete it.
        java.env("ROCKSDB_SHAREDLIB_DIR", state.path()).stdin(Stdio::piped()).stdout(Stdio::piped());
        let mut program = Program::start(java)?;
        let responses = BufReader::new(program.child.stdout.take().context("take the instance's stdout")?);
        Ok(Instance { program, endpoint, responses, _state: state })
    }

    /// Waits until the application has started its stream thread, after which it responds to queries.
    pub fn await_start(&mut self) -> Result<()> {
        let response = self.query("any");
        self.program.explained(response.map(drop))
    }

    /// Makes an interactive query for a word.
    fn query(&mut self, word: &str) -> Result<Value> {
        let input = self.program.child.stdin.as_mut().context("the instance has no stdin")?;
        writeln!(input, "{word}").context("the instance has exited")?;
        let mut line = String::new();
        self.responses.read_line(&mut line)?;
        serde_json::from_str(&line).with_context(|| format!("parse the response {line:?}"))
    }
}

/// Waits until a streams group is stable with this number of members.
pub fn await_stable(observer: &Observer, application_id: &str, members: usize) -> Result<DescribedGroup> {
    eventually_within(LIMIT, || describe_stable(observer, application_id, members))
}

fn describe_stable(observer: &Observer, application_id: &str, members: usize) -> Result<DescribedGroup> {
    let target = Target::Coordinator(CoordinatorKey::Group(application_id.into()));
    let request =
        StreamsGroupDescribeRequest { group_ids: vec![application_id.into()], ..Default::default() };
    let mut response = block_on(Client::new(observer.config())?.call(target, request))?;
    let group = response.groups.pop().context("the StreamsGroupDescribe response has no group")?;
    Error::check(group.error_code, group.error_message.as_deref())?;
    ensure!(&*group.group_state == "Stable" && group.members.len() == members, "the group is {group:?}");
    Ok(group)
}

/// Two instances share the tasks and are each other's standby. One is killed in a transaction, and the output is exact.
pub fn instance_is_killed(observer: &Observer) -> Result<()> {
    observer.create_topics(&["input", "output"], &[&[1][..]; PARTITIONS])?;
    let start = || Instance::start(observer.bootstrap(), APPLICATION, "input", "output", &[]);
    let mut instances = [start()?, start()?];
    let outcome = kill_one(observer, &mut instances);
    instances.iter().fold(outcome, |outcome, instance| instance.program.explained(outcome))
}

fn kill_one(observer: &Observer, instances: &mut [Instance; 2]) -> Result<()> {
    await_stable(observer, APPLICATION, 2)?;
    check_internal_topics(observer)?;
    let feeder = Feeder::start(feeder::to_topic(observer, "input", PARTITIONS, word)?);
    observer.await_records("output", 100)?;
    let group = eventually(|| {
        let group = describe_stable(observer, APPLICATION, 2)?;
        for instance in instances.iter_mut() {
            (0..WORDS).try_for_each(|number| check_query(&group, instance, &word(number), 1).map(drop))?;
        }
        Ok(group)
    })?;

    let is_stateful = |member: &&Member| member.assignment.active_tasks.iter().any(has_store);
    let member = group.members.iter().find(is_stateful).context("no member has a stateful task")?;
    instances.sort_by_key(|instance| instance.endpoint != endpoint(member));
    let [victim, survivor] = instances;
    let transactional_id = pause_in_transaction(observer, &victim.program, &member.process_id)?;
    victim.program.signal(Signal::KILL)?;
    let group = await_stable(observer, APPLICATION, 1)?;
    observer.await_records("output", observer.count("output", Isolation::Uncommitted)? + 30)?;

    let fed = feeder.finish()?;
    observer.await_records("output", fed)?;
    observer.await_no_open_transaction()?;
    let ending = observer.admin.describe_transaction(&transactional_id)?.transaction_state;
    ensure!(&*ending == "CompleteAbort", "the killed instance's transaction ended as {ending}");
    frameworks::audit_counts(observer.bootstrap(), "output", fed)?;
    let changes = observer.count(CHANGELOG, Isolation::Committed)?;
    ensure!(changes == fed, "the changelog has {changes} records for {fed} updates");
    for number in 0..WORDS {
        let expected = (number..fed).step_by(WORDS).count() as u64;
        let count = eventually(|| check_query(&group, survivor, &word(number), expected))?;
        ensure!(count == expected, "the store has {count} instead of {expected} for {}", word(number));
    }
    Ok(())
}

/// The instances cannot create topics, so the broker has created these, with the configs of the topology.
fn check_internal_topics(observer: &Observer) -> Result<()> {
    for (topic, name, value) in
        [(CHANGELOG, "cleanup.policy", "compact"), ("count-words-repartition", "retention.ms", "-1")]
    {
        let partitions = observer.partitions(topic)?.len();
        ensure!(partitions == PARTITIONS, "{topic} has {partitions} partitions");
        let resource = Resource { kind: ConfigResourceType::Topic, name: topic.into() };
        let config =
            observer.admin.describe_configs(&resource)?.into_iter().find(|config| config.name == name);
        let actual = config.and_then(|config| config.value);
        ensure!(actual.as_deref() == Some(value), "{name} of {topic} is {actual:?}");
    }
    Ok(())
}

/// Checks that an instance's metadata for a word matches the group's assignment, in which every other member has the
/// standby task. Returns the word's count in the instance's own store, which must be at least `count_min`.
fn check_query(group: &DescribedGroup, instance: &mut Instance, word: &str, count_min: u64) -> Result<u64> {
    let response = instance.query(word)?;
    let partition =
        response["partition"].as_i64().with_context(|| format!("query {word}: {response}"))? as i32;
    let has_task =
        |tasks: &[TaskIds]| tasks.iter().any(|it| has_store(it) && it.partitions.contains(&partition));
    let endpoints = |filter: &dyn Fn(&Member) -> bool| {
        let mut endpoints: Vec<_> = group.members.iter().filter(|it| filter(it)).map(endpoint).collect();
        endpoints.sort();
        endpoints
    };
    let standby = endpoints(&|member| has_task(&member.assignment.standby_tasks));
    ensure!(
        standby.len() == group.members.len() - 1,
        "partition {partition} has the standby tasks {standby:?}"
    );
    let expected = json!({
        "endpoints": endpoints(&|_| true),
        "partition": partition,
        "active": endpoints(&|member| has_task(&member.assignment.active_tasks)),
        "standby": standby,
        "count": response["count"],
    });
    ensure!(response == expected, "{} has {response} instead of {expected} for {word}", instance.endpoint);
    let count = response["count"].as_u64().filter(|count| *count >= count_min);
    count.with_context(|| format!("{} has {response} for {word}, not {count_min} or more", instance.endpoint))
}

fn has_store(tasks: &TaskIds) -> bool {
    &*tasks.subtopology_id == STATEFUL && !tasks.partitions.is_empty()
}

fn endpoint(member: &Member) -> String {
    member.user_endpoint.as_ref().map(|it| format!("{}:{}", it.host, it.port)).unwrap_or_default()
}

/// Pauses an instance while its transaction has records in the changelog, and returns the transactional id.
fn pause_in_transaction(observer: &Observer, instance: &Program, process_id: &str) -> Result<String> {
    // The id of the first stream thread.
    let id = format!("{APPLICATION}-{process_id}-1");
    instance.pause_while(|| {
        let transaction = observer.admin.describe_transaction(&id)?;
        let has_changes = transaction.topics.iter().any(|topic| &*topic.topic == CHANGELOG);
        ensure!(&*transaction.transaction_state == "Ongoing" && has_changes, "found {transaction:?}");
        Ok(())
    })?;
    Ok(id)
}
