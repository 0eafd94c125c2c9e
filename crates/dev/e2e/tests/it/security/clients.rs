//! The test's side of the protocol in `clients/security/README.md`, and the same attempt with Ottla's client.

use std::io::{BufRead, BufReader, Write};
use std::net::SocketAddr;
use std::process::{Command, Stdio};
use std::sync::mpsc::{self, Receiver};
use std::thread;
use std::time::Instant;

use anyhow::{Context, Result, ensure};
use ottla_client::blocking::{Consumer, Producer};
use ottla_client::model::{ErrorCode, TopicPartition};
use ottla_client::{ClientConfig, Error, Record};
use ottla_e2e::security::pki::{Authority, StoreType};
use ottla_e2e::security::{Configs, Protocol, configs, password_of};
use ottla_e2e::{artifacts, process};
use serde_json::{Value, json};

use super::TIMEOUT;
use super::credentials::Credentials;
use crate::transactions::program::{self, Program};

#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Library {
    Java,
    Librdkafka,
    FranzGo,
    KafkaPython,
    Ottla,
}

impl Library {
    /// Returns whether the library can present these credentials.
    pub fn supports(self, credentials: &Credentials<'_>) -> bool {
        match credentials {
            Credentials::Token { .. } => !matches!(self, Library::Librdkafka | Library::KafkaPython),
            Credentials::OAuth { client, secret, .. } => self.has_grant() || *secret == password_of(client),
            _ => true,
        }
    }

    /// Returns whether the library implements the client-credentials grant.
    fn has_grant(self) -> bool {
        !matches!(self, Library::FranzGo | Library::KafkaPython)
    }

    /// Returns the library's configs for a login on a listener whose certificate this authority has issued.
    pub fn configs(
        self,
        (address, protocol): (SocketAddr, Protocol),
        authority: &Authority,
        credentials: &Credentials<'_>,
    ) -> Result<Configs> {
        let mut result = configs([
            ("bootstrap.servers", &address.to_string()),
            ("security.protocol", &protocol.to_string()),
        ]);
        if matches!(self, Library::Java | Library::Ottla) {
            result.extend(authority.trust_configs(StoreType::Pem)?);
            result.extend(credentials.kafka_configs()?);
            return Ok(result);
        }
        result.push(("ssl.ca.location".into(), authority.certificate().display().to_string()));
        result.extend(credentials.librdkafka_configs());
        if let Credentials::OAuth { provider, client, .. } = credentials
            && !self.has_grant()
        {
            result.push(("token".into(), provider.token(client)?));
        }
        Ok(result)
    }
}

/// How an attempt to produce and consume must end.
#[derive(Clone, Copy, Debug)]
pub enum Expected {
    Success,
    AuthenticationError,
    AuthorizationError,
}

/// One client library. A foreign one runs all its attempts in one process, which is killed on drop.
pub struct Client {
    pub library: Library,
    process: Option<(Program, Receiver<String>)>,
    attempts: usize,
}

impl Client {
    /// Starts a client. Only Java uses `jvm_options`.
    pub fn start(library: Library, jvm_options: &[String]) -> Result<Client> {
        let python = |name: &str| -> Result<Command> {
            let mut python = process::bound(&artifacts::python()?.display().to_string());
            python.arg(artifacts::crate_dir().join("clients/security/login.py")).arg(name);
            Ok(python)
        };
        let mut command = match library {
            Library::Java => {
                let jars = artifacts::jars("broker")?;
                let mut java = program::java_with(&artifacts::security_classes()?, &jars, "Login")?;
                java.env("JDK_JAVA_OPTIONS", jvm_options.join(" "));
                java
            }
            Library::Librdkafka => python("librdkafka")?,
            Library::KafkaPython => python("kafka-python")?,
            Library::FranzGo => process::bound(&artifacts::go_login_client()?.display().to_string()),
            Library::Ottla => return Ok(Client { library, process: None, attempts: 0 }),
        };
        command.stdin(Stdio::piped()).stdout(Stdio::piped());
        let mut program = Program::start(command)?;
        let output = BufReader::new(program.child.stdout.take().context("take the client's stdout")?);
        let (sender, lines) = mpsc::channel();
        thread::spawn(move || output.lines().map_while(Result::ok).try_for_each(|line| sender.send(line)));
        Ok(Client { library, process: Some((program, lines)), attempts: 0 })
    }

    /// Logs in, produces a record to a partition and reads it back. Fails unless that ends as expected.
    pub fn check(
        &mut self,
        configs: &Configs,
        topic: &str,
        partition: i32,
        expected: Expected,
    ) -> Result<()> {
        self.run(configs, json!({"topic": topic, "partition": partition}), expected)
    }

    /// Makes Java stream records through partition 0 until both of its clients have re-authenticated `count` times.
    pub fn stream(&mut self, configs: &Configs, topic: &str, count: usize) -> Result<()> {
        self.run(
            configs,
            json!({"topic": topic, "partition": 0, "reauthentications": count}),
            Expected::Success,
        )
    }

    fn run(&mut self, configs: &Configs, mut request: Value, expected: Expected) -> Result<()> {
        self.attempts += 1;
        let value = format!("{:?}-{}", self.library, self.attempts);
        let verify = |line: String| {
            let is_expected = match expected {
                Expected::Success => line == format!("ok {value}"),
                Expected::AuthenticationError => line.starts_with("authentication "),
                Expected::AuthorizationError => line.starts_with("authorization "),
            };
            ensure!(is_expected, "expected {expected:?}, but got: {line}");
            Ok(())
        };
        let Some((program, lines)) = &mut self.process else {
            let topic = request["topic"].as_str().context("find the topic")?;
            let partition = request["partition"].as_i64().context("find the partition")?;
            return verify(describe(attempt(configs, TopicPartition::new(topic, partition as i32), &value)));
        };
        request["config"] = Value::from_iter(configs.clone());
        request["value"] = value.as_str().into();
        let input = program.child.stdin.as_mut().context("find the client's stdin")?;
        let line = input.write_all(format!("{request}\n").as_bytes()).context("the client has exited");
        let line = line.and_then(|()| lines.recv_timeout(4 * TIMEOUT).context("wait for the client"));
        program.explained(line.and_then(verify))
    }
}

fn attempt(configs: &Configs, partition: TopicPartition, value: &str) -> Result<String, Error> {
    let config = ClientConfig::from_pairs(configs.clone())?;
    let producer = Producer::new(&config)?;
    let sent =
        producer.send(Record::to(&partition.topic).partition(partition.partition).value(value))?.wait()?;
    let mut consumer = Consumer::new(&config)?;
    consumer.assign([partition.clone()])?;
    consumer.seek(&partition, sent.offset)?;
    let deadline = Instant::now() + TIMEOUT;
    while Instant::now() < deadline {
        if let Some(record) = consumer.poll(TIMEOUT)?.iter().next() {
            return Ok(String::from_utf8_lossy(record.value().unwrap_or_default()).into_owned());
        }
    }
    Err(Error::invalid("the consumer read no record"))
}

fn describe(outcome: Result<String, Error>) -> String {
    match outcome {
        Ok(value) => format!("ok {value}"),
        Err(error) if error.is_authentication() => format!("authentication {error}"),
        Err(error) if error.code() == Some(ErrorCode::TopicAuthorizationFailed) => {
            format!("authorization {error}")
        }
        Err(error) => format!("other {error}"),
    }
}
