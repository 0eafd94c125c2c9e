//! Foreign clients run the sequence of `clients/README.md`: produce, consume, rebalance with two members, commit,
//! resume.

use std::path::PathBuf;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use ottla_e2e::node::Node;
use ottla_e2e::tools::Jars;
use ottla_e2e::wire::Connection;
use ottla_e2e::{artifacts, process, tools, world};
use serde_json::{Value, json};

use crate::Named;

pub const TESTS: &[Named] = &[
    ("java", java),
    ("librdkafka_python", || python("confluent")),
    ("kafka_python", || python("kafka_python")),
    ("franz_go", franz_go),
    ("kafkajs", || node(artifacts::kafkajs_client()?, "client")),
    ("node_rdkafka", || node(artifacts::node_rdkafka_client()?, "rdkafka")),
    ("librdkafka_rust", librdkafka_rust),
    ("kcat", kcat),
];

/// How long one client may take.
const LIMIT: Duration = Duration::from_secs(90);

fn java() -> Result<()> {
    check_client("java", |arguments| {
        let outcome = tools::runner()?.call(Jars::Broker, "JavaClient", &arguments, b"", LIMIT)?;
        ensure!(
            outcome.status == 0,
            "JavaClient ended with {}:\n{}{}",
            outcome.status,
            outcome.stdout,
            outcome.stderr
        );
        Ok(outcome.stdout)
    })
}

fn python(program: &str) -> Result<()> {
    let script = artifacts::crate_dir().join(format!("clients/python/{program}.py"));
    let python = artifacts::python()?.display().to_string();
    check_client(program, |arguments| run(&python, [vec![script.display().to_string()], arguments].concat()))
}

fn franz_go() -> Result<()> {
    let client = artifacts::go_client()?.display().to_string();
    check_client("franz-go", |arguments| run(&client, arguments))
}

fn node(project: PathBuf, program: &str) -> Result<()> {
    let script = project.join(format!("{program}.js"));
    check_client(program, |arguments| run("node", [vec![script.display().to_string()], arguments].concat()))
}

fn librdkafka_rust() -> Result<()> {
    let client = artifacts::rust_client()?.display().to_string();
    check_client("rust", |arguments| run(&client, arguments))
}

/// kcat cannot run that sequence. It lists metadata, produces with a key, consumes and queries an offset.
fn kcat() -> Result<()> {
    let node = world::under_test()?;
    let topic = fresh_topic(&node, "kcat", 1)?;
    let file = node.home().join("kcat.txt");
    std::fs::write(&file, "k1:one\nk2:two\n").context("write kcat's input")?;
    let at = |rest: &[&str]| -> Result<String> {
        let arguments = ["-b", &node.bootstrap()].iter().chain(rest).map(ToString::to_string).collect();
        run("kcat", arguments)
    };
    at(&["-P", "-t", &topic, "-K:", "-l", &file.display().to_string()])?;
    let read = at(&["-C", "-t", &topic, "-o", "beginning", "-e", "-q", "-f", "%k=%s@%o "])?;
    ensure!(read == "k1=one@0 k2=two@1 ", "kcat read {read:?}");
    let listed: Value =
        serde_json::from_str(&at(&["-L", "-J", "-t", &topic])?).context("parse kcat's listing")?;
    ensure!(listed["topics"][0]["partitions"][0]["leader"] == 1, "kcat lists {listed}");
    let queried = at(&["-Q", "-t", &format!("{topic}:0:-1")])?;
    ensure!(queried.contains("offset 2"), "kcat's offset query printed {queried:?}");
    Ok(())
}

fn check_client(name: &str, client: impl Fn(Vec<String>) -> Result<String>) -> Result<()> {
    let node = world::under_test()?;
    let topic = fresh_topic(&node, name, 4)?;
    let begun = Instant::now();
    let printed = client(vec![node.bootstrap(), topic.clone(), format!("{topic}-group")])?;
    let last = printed.lines().last().context("the client printed nothing")?;
    let result: Value = serde_json::from_str(last).with_context(|| format!("parse {last:?}"))?;
    eprintln!("e2e: {} in {:.1} s", result["client"], begun.elapsed().as_secs_f64());
    let expected =
        json!({"produced": 120, "alone": 4, "shared": [2, 2], "first": 100, "resumed": 20, "headers": true});
    for (key, value) in expected.as_object().context("an object is expected")? {
        ensure!(&result[key] == value, "{key} is {} and should be {value}", result[key]);
    }
    Ok(())
}

fn fresh_topic(node: &Node, name: &str, partitions: i32) -> Result<String> {
    let topic = format!("client-{name}");
    Connection::open(node.address(), Duration::from_secs(20))?.create_topic(&topic, partitions, &[])?;
    Ok(topic)
}

fn run(program: &str, arguments: Vec<String>) -> Result<String> {
    let mut command = process::bound(program);
    command.args(arguments);
    let output = process::output(command, LIMIT)?;
    let (out, err) = (String::from_utf8_lossy(&output.stdout), String::from_utf8_lossy(&output.stderr));
    ensure!(output.status.success(), "{program} ended with {}:\n{out}{err}", output.status);
    Ok(out.into_owned())
}
