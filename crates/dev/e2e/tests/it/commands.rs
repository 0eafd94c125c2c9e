//! The commands of `ottla` against both nodes: one expectation holds for Ottla and Apache Kafka alike.
//!
//! The scenarios are the files in `testdata/commands`. A line `$ …` is a shell command and the following lines are its
//! stdout. `! …` is text that stderr must contain, and `? N` a non-zero exit code. `…` matches any text within a line.

use std::collections::BTreeMap;
use std::fs;
use std::io::{Read, Write};
use std::net::TcpListener;
use std::path::Path;
use std::process::Stdio;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use ottla_e2e::cluster::{Cluster, Shape, Voters};
use ottla_e2e::node::{Implementation, Node, Roles};
use ottla_e2e::{artifacts, process, wire, world};
use regex::Regex;
use serde_json::Value;
use tempfile::TempDir;

use crate::Named;

pub const TESTS: &[Named] = &[
    ("topics", || on_both("topics")),
    ("records", || on_both("records")),
    ("groups", || on_both("groups")),
    ("lag", || on_both("lag")),
    ("lag_in_a_mixed_cluster", lag_in_a_mixed_cluster),
    ("transactions", || on_both("transactions")),
    ("cluster", || on_both("cluster")),
    ("load", || on_both("load")),
    ("mistakes", || on_both("mistakes")),
    ("report", || on_both("report")),
    ("json_fields", json_fields),
    ("nothing_is_lost_silently", nothing_is_lost_silently),
    ("partitions_move", partitions_move),
    ("moves_and_voters", moves_and_voters),
    ("levels_rise", levels_rise),
    ("unclean_leaders", unclean_leaders),
    ("default_registry", default_registry),
    ("terminal", || on_both("terminal")),
];

/// How long one line may take.
const LIMIT: Duration = Duration::from_secs(60);

/// A shell command and its expected result.
#[derive(Default)]
struct Step {
    line: usize,
    script: String,
    stdout: Vec<String>,
    stderr: Vec<String>,
    status: i32,
}

fn on_both(name: &str) -> Result<()> {
    let path = artifacts::crate_dir().join(format!("testdata/commands/{name}.txt"));
    let text = fs::read_to_string(&path).with_context(|| format!("read {}", path.display()))?;
    let steps = parse(&text)?;
    ensure!(!steps.is_empty(), "{name}.txt has no commands");
    for node in world::available()? {
        follow(&steps, &node).with_context(|| format!("{name}.txt on {:?}", node.implementation()))?;
    }
    Ok(())
}

/// The default registry belongs to the first of two local nodes. Its port is fixed, so this has a network of its own.
fn default_registry() -> Result<()> {
    const SCRIPT: &str = r#"ip link set lo up; ottla=$0
        "$ottla" dev --ephemeral --port 9092 --override schema.registry.listener=127.0.0.1:8081 --ready-file a 2> a.log &
        "$ottla" dev --ephemeral --port 9192 --ready-file b 2> b.log &
        until [ -s a ] && [ -s b ]; do sleep 0.1; done
        echo '"int"' | "$ottla" schemas register t-value - > /dev/null
        "$ottla" produce t --create --schema t-value --value 7
        "$ottla" consume t --until-end --decode | grep -o '"value":7'
        echo '{"type":"record","name":"Payment","fields":[{"name":"cents","type":"int"}]}' > pay.avsc
        "$ottla" schemas register pay-value pay.avsc > /dev/null
        "$ottla" produce pay --create --schema pay-value --value '{"cents":1}' --value '{"cents":2}'
        "$ottla" consume pay --until-end --where cents=2 -f 'offset %o\n'
        "$ottla" consume pay --until-end --contains '"cents":1' -f 'offset %o\n'
        "$ottla" consume pay --until-end --fields cents
        "$ottla" console > console &
        until [ -s console ]; do sleep 0.1; done
        exec 3<> /dev/tcp/127.0.0.1/9405
        printf 'GET /schemas HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n' >&3
        grep -o '>pay-value<' <&3
        "$ottla" produce t --create --schema t-value --value 7 -b localhost:9192 || echo rejected
        "$ottla" schemas delete t-value --yes -b localhost:9192 || echo rejected
        "$ottla" schemas list --output json | grep -c t-value"#;
    ottla_e2e::tier::require(ottla_e2e::tier::Need::Root)?;
    let (home, mut shell) = (TempDir::new()?, process::bound("unshare"));
    shell.args(["--net", "--pid", "--fork", "--kill-child", "--mount-proc", "bash", "-ec", SCRIPT]);
    shell.arg(artifacts::ottla_binary()?.canonicalize()?).current_dir(home.path()).env("TMPDIR", home.path());
    let output = process::output(shell, LIMIT)?;
    let expected = b"\"value\":7\noffset 1\noffset 0\n1\n2\n>pay-value<\nrejected\nrejected\n1\n";
    ensure!(output.stdout == expected, "{output:?}");
    Ok(())
}

fn parse(text: &str) -> Result<Vec<Step>> {
    let mut steps: Vec<Step> = Vec::new();
    for (number, line) in (1..).zip(text.lines()) {
        if let Some(script) = line.strip_prefix("$ ") {
            steps.push(Step { line: number, script: script.into(), ..Step::default() });
            continue;
        }
        let Some(step) = steps.last_mut() else {
            ensure!(line.is_empty() || line.starts_with("# "), "line {number}: no command before it");
            continue;
        };
        match line.split_at_checked(2) {
            Some(("? ", status)) => step.status = status.parse().context("read an exit code")?,
            Some(("! ", stderr)) => step.stderr.push(stderr.into()),
            _ => step.stdout.push(line.into()),
        }
    }
    Ok(steps)
}

fn follow(steps: &[Step], node: &Node) -> Result<()> {
    let home = tempfile::tempdir().context("create a directory")?;
    let web = web_server()?;
    for step in steps {
        let (status, stdout, stderr) =
            shell(home.path(), node.implementation(), &node.bootstrap(), &web, &step.script)?;
        let context = || format!("line {}: {}\n{stdout}{stderr}", step.line, step.script);
        ensure!(status == step.status, "exit code {status} instead of {}\n{}", step.status, context());
        let lines = step.stdout.iter().map(|line| pattern(line) + "\n").collect::<String>();
        ensure!(Regex::new(&format!("^{lines}$"))?.is_match(&stdout), "unexpected stdout\n{}", context());
        for expected in &step.stderr {
            ensure!(
                Regex::new(&pattern(expected))?.is_match(&stderr),
                "stderr lacks {expected:?}\n{}",
                context()
            );
        }
        ensure!(!stderr.contains("panicked"), "the command panicked\n{}", context());
    }
    Ok(())
}

fn pattern(line: &str) -> String {
    regex::escape(line).replace('…', ".*")
}

/// Runs a line in a shell with `ottla` on the path and an empty stdin. The next line sees its changes: Ottla's brokers
/// apply them before they respond, and for Apache Kafka's this function waits.
fn shell(
    home: &Path,
    implementation: Implementation,
    bootstrap: &str,
    web: &str,
    script: &str,
) -> Result<(i32, String, String)> {
    let bin = home.join("bin");
    if !bin.exists() {
        fs::create_dir(&bin).context("create a directory for programs")?;
        std::os::unix::fs::symlink(artifacts::ottla_binary()?, bin.join("ottla")).context("link ottla")?;
    }
    let path = std::env::var("PATH").unwrap_or_default();
    let mut command = process::bound("sh");
    command.arg("-c").arg(script).current_dir(home).env("PATH", format!("{}:{path}", bin.display()));
    // Progress is not drawn on a terminal of unknown type.
    command.env("OTTLA_BOOTSTRAP", bootstrap).env("WEB", web).env("TERM", "xterm");
    command.env("XDG_CONFIG_HOME", home).env_remove("NO_COLOR");
    let output = process::output(command, LIMIT)?;
    if implementation != Implementation::Ottla {
        wire::await_applied(bootstrap)?;
    }
    let text = |bytes: Vec<u8>| String::from_utf8_lossy(&bytes).into_owned();
    Ok((output.status.code().unwrap_or(-1), text(output.stdout), text(output.stderr)))
}

/// Starts an HTTP server that responds to everything with 400.
fn web_server() -> Result<String> {
    let listener = TcpListener::bind("127.0.0.1:0").context("listen")?;
    let address = listener.local_addr().context("name the port")?.to_string();
    std::thread::spawn(move || {
        for mut stream in listener.incoming().flatten() {
            let _ = stream.read(&mut [0; 1024]);
            let _ = stream
                .write_all(b"HTTP/1.1 400 Bad Request\r\nContent-Length: 0\r\nConnection: close\r\n\r\n");
        }
    });
    Ok(address)
}

/// The fields that docs/operations/tools.md promises are those that are printed, in their order.
fn json_fields() -> Result<()> {
    let page = artifacts::crate_dir().join("../../../docs/operations/tools.md");
    let page = fs::read_to_string(&page).with_context(|| format!("read {}", page.display()))?;
    let promised: BTreeMap<&str, Vec<&str>> = page
        .lines()
        .skip_while(|line| *line != "## JSON output")
        .filter_map(|line| line.strip_prefix("| `")?.strip_suffix(" |")?.split_once(" | "))
        .map(|(command, fields)| {
            (command, fields.split_whitespace().map(|name| name.trim_matches('`')).collect())
        })
        .collect();
    for node in world::available()? {
        let home = tempfile::tempdir().context("create a directory")?;
        let run = |script: &str| -> Result<String> {
            let (status, stdout, stderr) =
                shell(home.path(), node.implementation(), &node.bootstrap(), "", script)?;
            ensure!(status == 0, "{script} on {:?}: {stderr}", node.implementation());
            Ok(stdout)
        };
        run("mkdir -p ottla/clusters && touch ottla/clusters/prod.properties")?;
        run("ottla topics create cmd-j -p 1")?;
        run("echo k:v | ottla produce cmd-j -K :")?;
        run("ottla consume cmd-j -g cmd-j -n 1")?;
        run("ottla produce cmd-j --transactional-id cmd-j")?;
        let member = "(ottla consume cmd-j -g cmd-j > /dev/null 2>&1 & echo $! > member); \
             until ottla groups list cmd-j --state stable | grep -q cmd-j; do sleep 0.2; done";
        run(member)?;
        let mut seen = Vec::new();
        for (command, script) in [
            ("topics list`", "topics list cmd-j"),
            ("topics describe`", "topics describe cmd-j"),
            ("topics set`", "topics set cmd-j retention.ms=1000000"),
            ("groups list`", "groups list cmd-j"),
            ("groups list --lag`", "groups list cmd-j --lag"),
            ("groups describe`", "groups describe cmd-j"),
            ("transactions list`", "transactions list cmd-j"),
            ("transactions describe`", "transactions describe cmd-j"),
            ("produce`", "produce cmd-j --value v"),
            ("consume`", "consume cmd-j -n 1"),
            ("offsets`", "offsets cmd-j"),
            ("offsets --at`", "offsets cmd-j --at end"),
            ("configs describe`", "configs describe topic cmd-j --all"),
            ("log-dirs describe`", "log-dirs describe"),
            ("log-dirs describe --replicas`", "log-dirs describe --replicas -t cmd-j"),
            ("cluster health`", "cluster health --wait --timeout 30s"),
            ("cluster list`", "cluster list"),
            ("cluster id`", "cluster id"),
            ("cluster brokers`", "cluster brokers"),
            ("clients`", "clients --sample 1ms"),
            ("clients --connections`", "clients --connections --sample 1ms"),
            ("top`", "top --sample 1ms"),
            ("topics list --sizes`", "topics list cmd-j --sizes"),
            ("quorum describe`", "quorum describe"),
            ("quorum describe replication`", "quorum describe replication"),
            ("features describe`", "features describe"),
            ("perf produce`", "perf produce cmd-j -n 10"),
            ("records delete`", "records delete cmd-j --before end --yes"),
            ("groups reset`", "groups reset cmd-j2 cmd-j --to-earliest --dry-run"),
        ] {
            let printed: Value = serde_json::from_str(&run(&format!("ottla {script} --output json"))?)
                .with_context(|| format!("read the JSON of {script}"))?;
            let object = printed.get(0).unwrap_or(&printed);
            check_fields(&promised, command, object)?;
            seen.push(command.to_owned());
            for inner in ["partitions", "members", "brokers", "topics"] {
                let name = format!("{command}, `{inner}`");
                if let Some(object) =
                    object.get(inner).and_then(|list| list.get(0)).filter(|it| it.is_object())
                {
                    check_fields(&promised, &name, object)?;
                    seen.push(name);
                }
            }
        }
        // Nothing moves on one broker: an empty list has no fields to see.
        ensure!(run("ottla reassign list --output json")?.trim() == "[]", "something moves");
        seen.push("reassign list`".into());
        // Nothing hangs either, but the table's header has the names of the fields.
        let header = run("ottla transactions find-hanging cmd-j")?.to_lowercase();
        let fields = header.trim().split("  ").map(|name| (name.replace(' ', "_"), Value::Null));
        check_fields(&promised, "transactions find-hanging`", &Value::Object(fields.collect()))?;
        seen.push("transactions find-hanging`".into());
        // Apache Kafka has neither samples nor events.
        for command in ["cluster history", "cluster events"] {
            let header = run(&format!("ottla {command} --since 2999-01-01"))?.to_lowercase();
            let fields = header.trim().split("  ").map(|name| (name.replace(' ', "_"), Value::Null));
            check_fields(&promised, &format!("{command}`"), &Value::Object(fields.collect()))?;
            seen.push(format!("{command}`"));
        }
        if let Some(unseen) = promised.keys().find(|command| !seen.iter().any(|seen| seen == *command)) {
            bail!("no command checks the fields of {unseen}");
        }
        run(
            "kill $(cat member); until ottla groups list cmd-j --state empty | grep -q cmd-j; do sleep 0.2; done",
        )?;
        run("ottla groups delete cmd-j --yes && ottla topics delete cmd-j --yes")?;
    }
    Ok(())
}

fn check_fields(promised: &BTreeMap<&str, Vec<&str>>, command: &str, object: &Value) -> Result<()> {
    let promised = promised.get(command).with_context(|| format!("the page has no fields of {command}"))?;
    let mut promised: Vec<_> = promised.iter().map(ToString::to_string).collect();
    promised.sort();
    let printed = object.as_object().with_context(|| format!("{command} prints no object: {object}"))?;
    let mut printed: Vec<_> = printed.keys().cloned().collect();
    printed.sort();
    ensure!(printed == promised, "{command}: {printed:?} instead of {promised:?}");
    Ok(())
}

/// When the broker dies under a producer, the undelivered records are counted and the exit code is 3.
fn nothing_is_lost_silently() -> Result<()> {
    for implementation in Implementation::available() {
        let mut node = Node::start(implementation, "")?;
        let home = tempfile::tempdir().context("create a directory")?;
        for script in ["ottla topics create cmd-k -p 1", "echo 0 | ottla produce cmd-k"] {
            let (status, _, stderr) =
                shell(home.path(), node.implementation(), &node.bootstrap(), "", script)?;
            ensure!(status == 0, "{script}: {stderr}");
        }
        let mut command = process::bound(&artifacts::ottla_binary()?.display().to_string());
        command.args(["produce", "cmd-k", "-b", &node.bootstrap()]);
        for setting in
            ["delivery.timeout.ms=6000", "request.timeout.ms=3000", "linger.ms=0", "max.block.ms=3000"]
        {
            command.args(["-X", setting]);
        }
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
        let mut child = process::spawn(command)?;
        let mut input = child.stdin.take().context("take stdin")?;
        input.write_all(b"1\n2\n3\n4\n5\n").and_then(|()| input.flush()).context("write lines")?;
        let until = "until ottla offsets cmd-k | grep -q '6        6$'; do sleep 0.1; done";
        ensure!(
            shell(home.path(), node.implementation(), &node.bootstrap(), "", until)?.0 == 0,
            "the first records do not arrive"
        );
        node.kill()?;
        input.write_all(b"6\n7\n8\n").context("write lines")?;
        drop(input);
        let begun = Instant::now();
        let output = child.wait_with_output().context("wait for ottla produce")?;
        let stderr = String::from_utf8_lossy(&output.stderr);
        ensure!(
            output.status.code() == Some(3),
            "{:?} instead of 3 with {implementation:?}: {stderr}",
            output.status
        );
        ensure!(stderr.contains("error: 5 records delivered, 3 failed"), "{stderr}");
        ensure!(begun.elapsed() < Duration::from_secs(20), "it took {:?}", begun.elapsed());
    }
    Ok(())
}

/// Reassigns partitions among three brokers with a throttle, which is removed afterwards. One broker ends up empty.
fn partitions_move() -> Result<()> {
    for implementation in Implementation::available() {
        let cluster = Cluster::start(&Shape::of(&[implementation; 3]))?;
        let [first, second, third] = cluster.brokers()[..] else { bail!("not three brokers") };
        let lines = Lines::against(&cluster)?;
        let run = |script: &str| lines.run(script).with_context(|| format!("on {implementation:?}"));
        run(&format!("ottla topics create cmd-m --assignment {first}:{second},{second}:{first}"))?;
        run("seq 1000 | ottla produce cmd-m")?;
        run(&format!(
            "ottla reassign generate cmd-m --brokers {second},{third} > plan && \
             ottla reassign execute plan --throttle 10000000 --rollback back --wait"
        ))?;
        // The broker that responds may learn of the change a moment later.
        lines.until("ottla topics describe cmd-m --output json", r#""configs": {}"#)?;
        let described: Value = serde_json::from_str(&run("ottla topics describe cmd-m --output json")?)?;
        let topic = described[0].clone();
        for partition in topic["partitions"].as_array().context("read partitions")? {
            let replicas: Vec<i64> =
                partition["replicas"].as_array().into_iter().flatten().filter_map(Value::as_i64).collect();
            ensure!(replicas.len() == 2 && !replicas.contains(&i64::from(first)), "{partition}");
        }
        ensure!(run("ottla consume cmd-m -e | wc -l")?.trim() == "1000", "records are missing");
        run("ottla elect preferred --all > /dev/null; ottla reassign execute back --wait")?;
        let places = "ottla topics describe cmd-m | awk 'NR > 2 {print $4}' | paste -sd ' '";
        lines.until(places, &format!("^{first},{second} {second},{first}$"))?;
    }
    Ok(())
}

/// Runs lines against a cluster in a directory of their own; each has to succeed.
pub struct Lines {
    home: TempDir,
    implementation: Implementation,
    bootstrap: String,
}

impl Lines {
    pub fn against(cluster: &Cluster) -> Result<Self> {
        let home = tempfile::tempdir().context("create a directory")?;
        Ok(Self { home, implementation: cluster.node(1).implementation(), bootstrap: cluster.bootstrap() })
    }

    pub fn run(&self, script: &str) -> Result<String> {
        let (status, stdout, stderr) =
            shell(self.home.path(), self.implementation, &self.bootstrap, "", script)?;
        ensure!(status == 0, "{script}: {stdout}{stderr}");
        Ok(stdout)
    }

    /// Runs a line until its output contains what is expected.
    pub fn until(&self, script: &str, expected: &str) -> Result<()> {
        self.run(&format!("until {script} | grep -q '{expected}'; do sleep 0.2; done")).map(drop)
    }

    fn prints(&self, script: &str, expected: &str) -> Result<()> {
        let printed = self.run(script)?;
        ensure!(printed == expected, "{script}: {printed:?} instead of {expected:?}");
        Ok(())
    }
}

/// Cancels a throttled reassignment, then removes a controller from the voters and adds it again.
fn moves_and_voters() -> Result<()> {
    for implementation in Implementation::available() {
        let mut cluster = Cluster::start(&Shape::slow_trio(implementation, Voters::Dynamic))?;
        let lines = Lines::against(&cluster)?;
        lines.run("ottla topics create cmd-c --assignment 1:2,2:1")?;
        lines.run("seq 100000 | ottla produce cmd-c")?;
        lines.run(
            "echo '{\"version\":1,\"partitions\":[{\"topic\":\"cmd-c\",\"partition\":0,\"replicas\":[1,3]}]}' > plan",
        )?;
        lines.prints("ottla reassign execute plan --throttle 1000", "moving cmd-c-0\n")?;
        lines.prints(
            "ottla reassign list | tail -n 1 | tr -s ' ' | cut -d ' ' -f -5",
            "cmd-c 0 1,3,2 3 2\n",
        )?;
        // The progress bar on a terminal counts bytes. Tests that run as a background job inherit an ignored SIGINT.
        lines.run(
            "(until grep -qs 'iB copied' said; do sleep 0.1; done; printf '\\003') | \
             script -qfc 'exec env --default-signal=INT ottla reassign wait' said > /dev/null",
        )?;
        lines.prints("ottla reassign cancel --yes", "cancelled cmd-c-0\n")?;
        lines.run("ottla reassign throttle none")?;
        lines.until("ottla topics describe cmd-c --output json", r#""configs": {}"#)?;
        lines.prints("ottla reassign list | wc -l", "1\n")?;
        cluster.await_in_sync()?;

        let address = cluster.node(3).address().ip();
        let directory = "e2eDirectory3AAAAAAAAA";
        lines.prints(&format!("ottla quorum remove-voter 3 {directory} --yes"), "removed voter 3\n")?;
        lines.until("ottla quorum describe replication", "^ *3 .*observer")?;
        let endpoint = format!("--endpoint CONTROLLER://{address}:9093");
        lines.prints(&format!("ottla quorum add-voter 3 {directory} {endpoint}"), "added voter 3\n")?;
        lines.until("ottla quorum describe replication", r"^ *3 .*\(follower\|leader\)")?;
    }
    Ok(())
}

/// Upgrades a cluster from the metadata version of 4.3 to that of 4.4.
fn levels_rise() -> Result<()> {
    for implementation in Implementation::available() {
        let cluster = Cluster::start(&Shape { release: Some("4.3"), ..Shape::of(&[implementation; 3]) })?;
        let lines = Lines::against(&cluster)?;
        let level = "ottla features describe | grep ^metadata.version | tr -s ' ' | cut -d ' ' -f 4";
        let before = lines.run(level)?;
        lines.prints(
            "ottla features upgrade metadata.version=33 --dry-run",
            "metadata.version can be upgraded to level 33; nothing was changed\n",
        )?;
        lines.prints(level, &before)?;
        lines.prints("ottla features upgrade metadata.version=4.4-IV2", "upgraded metadata.version=33\n")?;
        lines.until(level, "^33$")?;
    }
    Ok(())
}

/// A partition whose last in-sync replica is dead gets another leader only by an explicit unclean election.
fn unclean_leaders() -> Result<()> {
    for implementation in Implementation::available() {
        let mut shape = Shape::of(&[implementation; 3]);
        // The controller and a broker; two brokers that go.
        shape.members[1].1 = Roles::Broker;
        shape.members[2].1 = Roles::Broker;
        let mut cluster = Cluster::start(&shape)?;
        let lines = Lines::against(&cluster)?;
        lines.run("ottla topics create cmd-u --assignment 2:3 --config min.insync.replicas=1")?;
        cluster.await_in_sync()?;
        cluster.node_mut(3).stop()?;
        lines.run("echo lost | ottla produce cmd-u")?;
        cluster.kill(&[2])?;
        cluster.launch(&[3])?;
        lines.until("ottla topics describe cmd-u", "^ *0 *- ")?;
        lines.prints("ottla elect unclean cmd-u --yes", "elected cmd-u-0\n")?;
        lines.until("ottla topics describe cmd-u", "^ *0 *3 ")?;
        lines.prints("ottla elect unclean cmd-u --yes", "unchanged cmd-u-0\n")?;
        lines.prints("ottla consume cmd-u -e", "")?;
    }
    Ok(())
}

/// An Ottla coordinator fetches next records from an Apache Kafka leader. The records are young, so only the
/// coordinator's threshold can yield a cause, and not the command's own lookup.
fn lag_in_a_mixed_cluster() -> Result<()> {
    let mut shape = Shape::of(&[Implementation::Ottla, Implementation::Apache]);
    shape.extra =
        "diagnosis.lag.threshold.ms=0\noffsets.topic.num.partitions=2\noffsets.topic.replication.factor=2\n"
            .into();
    let cluster = Cluster::start(&shape)?;
    let lines = Lines::against(&cluster)?;
    lines.run("ottla topics create cmd-l --assignment 1,2 && seq 3 | ottla produce cmd-l -p 0")?;
    lines.run("seq 3 | ottla produce cmd-l -p 1")?;
    let mut causes = BTreeMap::new();
    // The two ids hash to different partitions.
    for group in ["a", "b"] {
        lines.run(&format!("ottla groups reset {group} cmd-l --to-offset 1 --yes"))?;
        let described: Value =
            serde_json::from_str(&lines.run(&format!("ottla groups describe {group} --output json"))?)?;
        let partitions = described[0]["partitions"].as_array().context("read partitions")?;
        ensure!(partitions.iter().all(|it| it["lag_seconds"].as_i64() > Some(0)), "{described}");
        let of_group: Value = partitions.iter().map(|it| it["cause"].clone()).collect();
        causes.insert(described[0]["coordinator"].to_string(), of_group);
    }
    let expected = serde_json::json!({"1": ["no_members", "no_members"], "2": [null, null]});
    ensure!(serde_json::json!(causes) == expected, "{causes:?}");
    Ok(())
}
