//! A real Kubernetes with one machine, in namespaces that have no route to the outside. `kubernetes/kube.sh` runs it.

use std::fs;
use std::io::{BufRead, BufReader};
use std::path::{Path, PathBuf};
use std::process::{Child, ChildStdout, Command, Stdio};
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use serde_json::Value;
use tempfile::TempDir;

use crate::tier::{self, Need};
use crate::{artifacts, process};

/// The limit of one script, such as an upgrade of five pods.
const TIMEOUT: Duration = Duration::from_secs(900);

/// A running cluster. Dropping it deletes the cluster.
pub struct Kubernetes {
    /// The programs and the state.
    directory: PathBuf,
    /// The working directory of scripts.
    home: TempDir,
    _keeper: Piped,
}

/// A process that runs until its stdin closes, which also happens if the tests are killed.
struct Piped {
    child: Child,
    stdout: BufReader<ChildStdout>,
}

/// An idempotent producer on librdkafka, with `acks=all` and 200 records a second.
pub struct Load {
    process: Piped,
    log: PathBuf,
}

fn source(name: &str) -> PathBuf {
    artifacts::crate_dir().join("kubernetes").join(name)
}

/// Returns the archive of the image `localhost/kafka:4.3.1`, which runs Apache Kafka in a pod of Strimzi.
pub fn kafka_image() -> Result<PathBuf> {
    tier::require(Need::ApacheKafka)?;
    let (script, pom) = (source("kafka-image.sh"), source("pom.xml"));
    let make = |dir: &Path| artifacts::run(Command::new(&script).current_dir(dir));
    Ok(artifacts::made("kafka-image", &[&script, &pom], make)?.join("image.tar"))
}

impl Kubernetes {
    /// Starts an empty cluster. The first start installs the programs in the target directory.
    pub fn start() -> Result<Self> {
        tier::require(Need::Root)?;
        let directory = std::path::absolute(artifacts::target_dir().join("e2e/kubernetes"))?;
        let mut keeper = Command::new("setsid");
        keeper.args(["sh", "-c", r#""$0" down && "$0" up && cat; "$0" down"#]).arg(source("kube.sh"));
        keeper.env("KUBE_DIR", &directory);
        let mut keeper = Piped::spawn(keeper)?;
        ensure!(keeper.line()?.contains("is ready"), "Kubernetes did not start; the cause is printed above");
        Ok(Self { directory, home: tempfile::tempdir()?, _keeper: keeper })
    }

    /// Returns the working directory of scripts.
    pub fn home(&self) -> &Path {
        self.home.path()
    }

    /// Imports the archive of an image.
    pub fn import(&self, image: &Path) -> Result<()> {
        self.shell(&format!("ctr images import '{}'", image.display())).map(drop)
    }

    /// Runs a script with kubectl, Helm and the cluster's network, and returns its stdout. Each line must succeed.
    pub fn shell(&self, script: &str) -> Result<String> {
        let mut command = self.command();
        command.args(["bash", "-euo", "pipefail", "-c", script]);
        let output = process::output(command, TIMEOUT)?;
        let [stdout, stderr] =
            [output.stdout, output.stderr].map(|it| String::from_utf8_lossy(&it).into_owned());
        ensure!(output.status.success(), "`{script}` failed:\n{stdout}{stderr}");
        Ok(stdout)
    }

    /// Runs a command that must fail and print `cause`.
    pub fn fails(&self, command: &str, cause: &str) -> Result<()> {
        let printed = self.shell(&format!("! {command} 2>&1"))?;
        ensure!(printed.contains(cause), "`{command}` does not print {cause:?}:\n{printed}");
        Ok(())
    }

    /// Runs a script that prints JSON.
    pub fn json(&self, script: &str) -> Result<Value> {
        serde_json::from_str(&self.shell(script)?).with_context(|| format!("parse the output of `{script}`"))
    }

    /// Creates or updates an object.
    pub fn apply(&self, object: &Value) -> Result<()> {
        fs::write(self.home().join("object.json"), object.to_string())?;
        self.shell("kubectl apply --validate=false --filename object.json").map(drop)
    }

    /// Returns the pods with the ends of their logs, for the message of a failure.
    pub fn describe(&self) -> String {
        let script = "kubectl get pods
                      kubectl get pods --output name | xargs -rn 1 kubectl logs --prefix --tail 25 || true";
        self.shell(script).unwrap_or_else(|error| error.to_string())
    }

    /// Starts a load on an empty topic with six partitions, and waits for the first acknowledgement. `configs` are
    /// those of librdkafka, separated by spaces.
    pub fn load(&self, topic: &str, configs: &str) -> Result<Load> {
        let (mut command, log) = (self.command(), self.home().join(format!("{topic}.log")));
        command.arg(artifacts::python()?).arg(artifacts::crate_dir().join("clients/kubernetes/load.py"));
        command.arg(topic).args(configs.split_whitespace()).stderr(fs::File::create(&log)?);
        let mut load = Load { process: Piped::spawn(command)?, log };
        load.line().map(|_| load)
    }

    fn command(&self) -> Command {
        let mut command = process::bound(&source("kube.sh").to_string_lossy());
        command.arg("run").env("KUBE_DIR", &self.directory).current_dir(self.home());
        command
    }
}

impl Load {
    /// Stops the producer, and checks that all its records are stored once and in order. Prints the longest waits.
    pub fn verify(mut self) -> Result<()> {
        drop(self.process.child.stdin.take());
        let report = self.line()?;
        eprint!("e2e: load on {}: {report}", self.log.file_stem().unwrap_or_default().display());
        Ok(())
    }

    fn line(&mut self) -> Result<String> {
        match self.process.line()? {
            line if line.is_empty() => bail!("the load has failed:\n{}", fs::read_to_string(&self.log)?),
            line => Ok(line),
        }
    }
}

impl Piped {
    fn spawn(mut command: Command) -> Result<Self> {
        command.stdin(Stdio::piped()).stdout(Stdio::piped());
        let mut child = process::spawn(command)?;
        Ok(Self { stdout: BufReader::new(child.stdout.take().context("open a pipe")?), child })
    }

    /// Returns the next line of stdout, or an empty text after the exit.
    fn line(&mut self) -> Result<String> {
        let mut line = String::new();
        self.stdout.read_line(&mut line)?;
        Ok(line)
    }
}

impl Drop for Piped {
    fn drop(&mut self) {
        // Waiting closes stdin.
        let _ = self.child.wait();
    }
}
