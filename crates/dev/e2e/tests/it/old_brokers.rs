//! Ottla's client and commands against the Apache Kafka releases that users migrate from.
//!
//! The releases are 2.1.1, 2.8.2 and 3.9.1. The crate tests of `ottla-client` run the same scenario against an Ottla
//! node that advertises each older API version in turn.

// The client's own tests run the same scenario against a node that imitates old API versions.
#[path = "../../../../client/tests/it/old_brokers/scenario.rs"]
mod scenario;

use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use ottla_client::ClientConfig;
use ottla_client::admin::QuotaEntity;
use ottla_client::blocking::Admin;
use ottla_e2e::old_broker::OldBroker;
use ottla_e2e::old_broker::Release::{self, Kafka21, Kafka28, Kafka39};
use ottla_e2e::{artifacts, process};

use crate::Named;

pub const TESTS: &[Named] = &[
    ("kafka_2_1", || client_and_commands(Kafka21)),
    ("kafka_2_8", || client_and_commands(Kafka28)),
    ("kafka_3_9", || client_and_commands(Kafka39)),
    ("quotas_cause_no_timeouts_or_duplicates", quotas),
];

/// Shell commands that work on every release, each with a part of its output. Runs of spaces count as one.
const EVERYWHERE: &[(&str, &str)] = &[
    ("ottla topics create cmd -p 2 -r 1 --config retention.ms=-1", "created cmd"),
    ("until ottla offsets cmd:1 | grep -q 'cmd  *1  *0'; do sleep 0.1; done; echo ready", "ready"),
    ("seq 10 | ottla produce cmd -p 0 && ottla offsets cmd", "cmd 0 0 10 10"),
    ("ottla topics list cmd", "cmd 2 1 0 0 no"),
    ("ottla topics describe cmd", "partitions=2 replication=1 retention.ms=-1"),
    (
        "ottla kafka-topics --bootstrap-server $OTTLA_BOOTSTRAP --describe --topic cmd",
        "Partition: 1\tLeader: 1",
    ),
    ("ottla configs describe topic cmd", "retention.ms -1 DYNAMIC_TOPIC_CONFIG"),
    ("ottla configs describe broker 1 --all", "log.cleaner.enable false STATIC_BROKER_CONFIG"),
    ("ottla consume cmd -e | tr '\\n' ,", "1,2,3,4,5,6,7,8,9,10,"),
    ("ottla consume cmd -g cmd -X auto.offset.reset=earliest -n 4 | tr '\\n' ,", "1,2,3,4,"),
    ("ottla groups list --state empty", "consumer Empty"),
    ("ottla groups describe cmd", "members=0 lag=6"),
    (
        "ottla kafka-consumer-groups --bootstrap-server $OTTLA_BOOTSTRAP --describe --group cmd",
        "cmd 0 4 10 6",
    ),
    ("ottla groups reset cmd cmd:0 --to-offset 8 --yes", "cmd 0 4 8"),
    ("ottla consume cmd -g cmd -e | tr '\\n' ,", "9,10,"),
    ("ottla groups delete cmd --yes", "deleted cmd"),
    ("ottla cluster id | wc -c", "23"),
    ("ottla cluster brokers", "1 127.0.0.1"),
    ("ottla log-dirs describe -r -t cmd", "cmd 1 0 0 no"),
    ("ottla features describe", "FEATURE"),
    ("ottla topics grow cmd --partitions 3", "cmd now has 3 partitions"),
];

/// Commands that need a later release: the first tested release on which each works, a part of its output there, and a
/// part of its error before.
const LATER: &[(&str, Release, &str, &str)] = &[
    ("ottla topics create cmd-default", Kafka28, "created", "partition count and a replication factor"),
    ("ottla topics set cmd flush.messages=900", Kafka28, "altered cmd", "IncrementalAlterConfigs API"),
    ("ottla elect preferred cmd:0", Kafka28, "unchanged cmd-0", "ElectLeaders API"),
    ("ottla reassign list", Kafka28, "ADDING", "ListPartitionReassignments API"),
    ("ottla consume cmd -g one -X group.instance.id=one -n 1", Kafka28, "1", "group.instance.id"),
    (
        "ottla offsets cmd:0 --at max-timestamp",
        Kafka39,
        "cmd 0 ",
        "Apache Kafka 3.0 or later: UNSUPPORTED_VERSION",
    ),
    ("ottla configs describe client-metrics m", Kafka39, "NAME", "client metrics subscriptions"),
    ("ottla quorum describe replication", Kafka39, "leader", "DescribeQuorum API"),
];

fn client_and_commands(release: Release) -> Result<()> {
    let broker = OldBroker::start(release)?;
    scenario::run(&ClientConfig::new(&broker.bootstrap()));
    for (script, stdout) in EVERYWHERE {
        expect(&broker, script, Ok(stdout))?;
    }
    for (script, first, stdout, stderr) in LATER {
        expect(&broker, script, if release >= *first { Ok(stdout) } else { Err(stderr) })?;
    }
    expect(&broker, "ottla balancer run", Err("the balancer needs Apache Kafka 4.0 or later"))?;
    expect(&broker, "ottla topics delete cmd --yes", Ok("deleted cmd"))
}

/// The broker pauses each connection for about five seconds at a time, which is longer than the request timeout.
fn quotas() -> Result<()> {
    const REQUEST_TIMEOUT: Duration = Duration::from_secs(3);
    let broker = OldBroker::start(Kafka39)?;
    let admin = Admin::new(&ClientConfig::new(&broker.bootstrap()))?;
    let entity = QuotaEntity::from([("client-id".to_owned(), Some("slow".to_owned()))]);
    let rates = ["producer_byte_rate", "consumer_byte_rate"].map(|name| (name.to_owned(), Some(100_000.0)));
    admin.alter_client_quotas(&entity, &rates)?;
    // A broker that has applied the topic has also applied the earlier quotas.
    let create = "ottla topics create t -p 1 && until echo warm-up | ottla produce t; do sleep 0.1; done";
    expect(&broker, create, Ok("created t"))?;

    let slow = format!("-X client.id=slow -X request.timeout.ms={}", REQUEST_TIMEOUT.as_millis());
    let lines = "seq -f %01000.0f 3000";
    let batches = "-X enable.idempotence=false -X batch.size=500000 -X linger.ms=50";
    for (script, stdout) in [
        (format!("{lines} | ottla produce t {slow} {batches} && ottla offsets t"), "t 0 0 3001 3001"),
        (format!("{lines} > sent && ottla consume t -o 1 -e {slow} | cmp - sent && echo same"), "same"),
    ] {
        let begun = Instant::now();
        expect(&broker, &script, Ok(stdout))?;
        ensure!(begun.elapsed() > REQUEST_TIMEOUT, "the broker did not throttle `{script}`");
    }
    Ok(())
}

/// Runs a shell command. It must succeed and print the `Ok` text, or fail with exit code 1 and print the `Err` text.
fn expect(broker: &OldBroker, script: &str, expected: Result<&str, &str>) -> Result<()> {
    let home = tempfile::tempdir().context("create a directory")?;
    let mut shell = process::bound("sh");
    shell.arg("-c").arg(format!("ottla() {{ \"$OTTLA_BIN\" \"$@\"; }}; {script}")).current_dir(home.path());
    shell
        .env("OTTLA_BIN", artifacts::ottla_binary()?.canonicalize()?)
        .env("OTTLA_BOOTSTRAP", broker.bootstrap());
    let output = process::output(shell, 2 * scenario::LIMIT)?;
    let (status, printed, part) = match expected {
        Ok(part) => (0, &output.stdout, part),
        Err(part) => (1, &output.stderr, part),
    };
    let printed = String::from_utf8_lossy(printed);
    let words: Vec<_> = printed.split(' ').filter(|word| !word.is_empty()).collect();
    ensure!(
        output.status.code() == Some(status) && words.join(" ").contains(part),
        "`{script}`: expected {expected:?}, got {output:?}"
    );
    Ok(())
}
