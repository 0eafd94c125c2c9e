//! The load that a profile-guided build is trained on: three nodes, driven by the binary's own commands.
//!
//! It mixes plaintext and TLS, one and three replicas, all codecs, transactions and groups. Its clients, record sizes
//! and partition counts are not those of the benchmark, so that the benchmark does not measure its own training.

use std::fs::{self, File};
use std::net::TcpListener;
use std::path::Path;
use std::process::{Child, Command, Stdio};

use anyhow::{Context, Result, ensure};

use crate::command;

const KEYED_RECORDS: usize = 60_000;

/// The records of each load, and the command that writes them. `produce` reads keyed records from its input.
const LOADS: &[(usize, &str)] = &[
    (KEYED_RECORDS, "produce -K : -X batch.size=400 -X linger.ms=0"),
    (KEYED_RECORDS, "produce -K : -X batch.size=2000 -X compression.type=lz4"),
    (4_000, "perf produce --size 700 --rate 3000 -X linger.ms=0"),
    (20_000, "perf produce --size 3000 -X batch.size=300000"),
    (40_000, "perf produce --size 250 -X compression.type=zstd -X acks=1 -X enable.idempotence=false"),
    (20_000, "perf produce --size 150 -X compression.type=snappy"),
    (5_000, "perf produce --size 150 -X compression.type=gzip"),
    (8_000, "perf produce --size 400 --rate 8000 --transactional-id training --commit-ms 10"),
];

/// Runs the loads. Each process of `ottla` writes its profile to the directory `profiles`.
pub fn run(ottla: &Path, profiles: &Path) -> Result<()> {
    let home = tempfile::tempdir().context("create a temporary directory")?;
    let run = Training { ottla, profiles, home: home.path() };
    let keyed: String = (0..KEYED_RECORDS)
        .map(|n| format!("user-{}:{}\n", n % 997, format!("{n} ").repeat(20 + n % 60)))
        .collect();
    run.write("keyed", &keyed)?;
    let (nodes, [plain, tls, _]) = run.start_cluster()?;
    let secured = "-X security.protocol=SSL -X ssl.truststore.type=PEM -X ssl.truststore.location=node.crt";
    for (name, connection) in
        [("plain", format!("-b 127.0.0.1:{plain}")), ("tls", format!("-b 127.0.0.1:{tls} {secured}"))]
    {
        let client = |arguments: String| run.spawn(&format!("{arguments} {connection}"));
        client("cluster health --wait --brokers 3".into())?.wait()?;
        for (replicas, partitions) in [(1, 37), (3, 14)] {
            let (topic, total) =
                (format!("{name}-{replicas}"), LOADS.iter().map(|load| load.0).sum::<usize>());
            println!("training: {name}, replication factor {replicas}");
            client(format!("topics create {topic} --partitions {partitions} --replication {replicas}"))?
                .wait()?;
            let consumers = [("classic", "read_uncommitted"), ("consumer", "read_committed")].map(
                |(protocol, isolation)| {
                    client(format!(
                        "consume {topic} --group {topic}-{protocol} -n {total} -X group.protocol={protocol} \
                     -X isolation.level={isolation} -X auto.offset.reset=earliest"
                    ))
                },
            );
            for (records, load) in LOADS {
                let count = if load.starts_with("perf") { format!("-n {records}") } else { String::new() };
                client(format!("{load} {topic} {count}"))?.wait()?;
            }
            consumers.into_iter().try_for_each(|consumer| consumer?.wait())?;
            client(format!("perf consume {topic}"))?.wait()?;
            client(format!("perf end-to-end {topic} -n 2000 --size 300"))?.wait()?;
        }
    }
    // Only a process that exits normally writes its profile.
    let ids: Vec<String> = nodes.iter().map(|node| node.child.id().to_string()).collect();
    command::run_quietly(Command::new("sh").args(["-c", &format!("kill {}", ids.join(" "))]))?;
    nodes.into_iter().try_for_each(Process::wait)
}

struct Training<'a> {
    ottla: &'a Path,
    profiles: &'a Path,
    home: &'a Path,
}

impl Training<'_> {
    /// Returns the nodes, and the plaintext, TLS and controller ports of the first.
    fn start_cluster(&self) -> Result<(Vec<Process>, [u16; 3])> {
        let request = "req -x509 -newkey rsa:2048 -nodes -keyout node.key -out node.crt -subj /CN=training \
                       -addext subjectAltName=IP:127.0.0.1 -addext basicConstraints=CA:FALSE";
        command::run_quietly(Command::new("openssl").args(request.split(' ')).current_dir(self.home))?;
        let sockets = (0..9).map(|_| TcpListener::bind("127.0.0.1:0")).collect::<Result<Vec<_>, _>>()?;
        let ports = sockets.into_iter().map(|it| Ok(it.local_addr()?.port())).collect::<Result<Vec<_>>>()?;
        let ports: &[[u16; 3]] = ports.as_chunks().0;
        let voters =
            Vec::from_iter((1..).zip(ports).map(|(id, ports)| format!("{id}@127.0.0.1:{}", ports[2])))
                .join(",");
        let mut nodes = Vec::new();
        for (id, [plain, tls, controller]) in (1..).zip(ports) {
            // One node counts for metrics.
            let http = if id == 1 { "http.listener=127.0.0.1:0" } else { "" };
            let config = format!(
                "process.roles=broker,controller\nnode.id={id}\nlog.dirs=data-{id}\ncontroller.quorum.voters={voters}\n\
                 listeners=PLAINTEXT://127.0.0.1:{plain},SSL://127.0.0.1:{tls},CONTROLLER://127.0.0.1:{controller}\n\
                 listener.security.protocol.map=PLAINTEXT:PLAINTEXT,SSL:SSL,CONTROLLER:PLAINTEXT\n\
                 controller.listener.names=CONTROLLER\nssl.certificate.location=node.crt\nssl.key.location=node.key\n\
                 group.initial.rebalance.delay.ms=0\nlog.segment.bytes=4000000\n{http}\n"
            );
            self.write(&format!("{id}.properties"), &config)?;
            self.spawn(&format!("format --cluster-id dHJhaW5pbmctY2x1c3Rlcg --config {id}.properties"))?
                .wait()?;
            nodes.push(self.spawn(&format!("server {id}.properties"))?);
        }
        Ok((nodes, ports[0]))
    }

    fn write(&self, name: &str, text: &str) -> Result<()> {
        fs::write(self.home.join(name), text).with_context(|| format!("write {name}"))
    }

    fn spawn(&self, arguments: &str) -> Result<Process> {
        let (mut command, log) = (Command::new(self.ottla), tempfile::NamedTempFile::new_in(self.home)?);
        command.args(arguments.split_whitespace()).current_dir(self.home);
        command.env_clear().env("LLVM_PROFILE_FILE", self.profiles.join("%m.profraw"));
        command.stdin(File::open(self.home.join("keyed"))?).stdout(Stdio::null()).stderr(log.reopen()?);
        let child = command.spawn().with_context(|| format!("start {}", self.ottla.display()))?;
        Ok(Process { child, arguments: arguments.to_owned(), log })
    }
}

/// A running `ottla`, which is killed if the training fails.
struct Process {
    child: Child,
    arguments: String,
    log: tempfile::NamedTempFile,
}

impl Process {
    fn wait(mut self) -> Result<()> {
        let status = self.child.wait()?;
        ensure!(
            status.success(),
            "`ottla {}` failed with {status}\n{}",
            self.arguments,
            fs::read_to_string(&self.log)?
        );
        Ok(())
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        let _ = self.child.kill().and_then(|()| self.child.wait());
    }
}
