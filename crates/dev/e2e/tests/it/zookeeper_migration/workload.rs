//! What a cluster holds before its migration, and the checks that it still does afterwards.

use std::fs;
use std::net::SocketAddr;

use anyhow::{Context, Result, ensure};
use ottla_client::blocking::Producer;
use ottla_client::{ClientConfig, Record};
use serde_json::Value;

use super::Shell;

/// `crates/zk-migration` tests the znodes that these commands leave.
const POPULATE: &str = "
ottla topics create orders -p 3 -r 3 --config retention.ms=-1 --config min.insync.replicas=2
ottla topics create ledger -p 1 -r 3 --config segment.bytes=4096 --config message.timestamp.difference.max.ms=86400000
ottla configs set broker default log.cleaner.backoff.ms=20000
ottla configs set broker 1 log.cleaner.threads=2 'listener.name.other.ssl.key.password=heslo,ž:1'
ottla users set alice --password alice-secret
ottla users set 'CN=bob smith+*' --password bob-secret --mechanism SCRAM-SHA-512 --iterations 8192
ottla quotas set --user alice producer_byte_rate=5000000
ottla quotas set --user alice --client-id 'app/1' request_percentage=250.5
ottla quotas set --default-user --default-client-id consumer_byte_rate=7000000
ottla quotas set --client-id batch controller_mutation_rate=10
ottla quotas set --ip 192.0.2.1 connection_creation_rate=20
ottla acls add alice -o read --topic ord --prefixed
ottla acls add alice -o read --group billing
ottla acls add alice -o all --topic ledger --deny
ottla acls add 'CN=bob smith+*' -o describe-configs --cluster --host 192.0.2.1
for p in 0 1 2; do seq -f $p-%g 10 | ottla produce orders -p $p; done
until ottla tokens create -c alice.properties --renewer User:bob > token; do sleep 0.2; done
";

/// Commands whose output a migration must not change.
const DESCRIBE: &str = "
ottla cluster id
ottla topics describe --output json
ottla acls list --output json
ottla users list --output json
ottla quotas list --output json
ottla tokens list -c alice.properties --show-hmac --output json
ottla configs describe broker default | grep -o 'log.cleaner.backoff.ms *[0-9]*'
ottla configs describe broker 1 | grep -o -e 'log.cleaner.threads *[0-9]*' -e listener.name.other.ssl.key.password
";

/// The fields of topics and partitions that change with the leader, the records or the adapted configs.
const VOLATILE: [&str; 7] = ["leader", "leader_epoch", "isr", "offline", "end", "size_bytes", "configs"];

/// Clients that live through the migration.
pub struct Workload {
    pub cluster_id: String,
    description: Vec<String>,
    /// Has an open transaction between the rounds.
    producer: Producer,
    round: usize,
    leader_epoch: i64,
    producer_id: i64,
}

impl Workload {
    /// Fills a cluster. `sasl` is a listener with SCRAM-SHA-256.
    pub fn start(shell: &Shell, sasl: SocketAddr) -> Result<Self> {
        let login = format!(
            "bootstrap.servers={sasl}\nsecurity.protocol=SASL_PLAINTEXT\nsasl.mechanism=SCRAM-SHA-256\n\
             sasl.jaas.config=org.apache.kafka.common.security.scram.ScramLoginModule required \
             username=\"alice\" password=\"alice-secret\";\n"
        );
        fs::write(shell.home.path().join("alice.properties"), login)?;
        shell.run(POPULATE)?;
        let config = ClientConfig::new(&shell.bootstrap).with("transactional.id", "ledger")?;
        let producer = Producer::new(&config.with("transaction.timeout.ms", 900_000)?)?;
        producer.init_transactions()?;
        let cluster_id = shell.run("ottla cluster id")?.trim().to_owned();
        let mut workload = Self {
            cluster_id,
            description: Vec::new(),
            producer,
            round: 0,
            leader_epoch: -1,
            producer_id: -1,
        };
        workload.advance(shell)?;
        // Kafka 2.8 lists a SCRAM user under the name of its znode.
        let decoded = |text: String| text.replace("CN%3Dbob%20smith%2B%2A", "CN=bob smith+*");
        workload.description = describe(shell)?.into_iter().map(decoded).collect();
        Ok(workload)
    }

    /// Checks the state after a restart of the cluster, and continues the clients.
    pub fn resume(&mut self, shell: &Shell) -> Result<()> {
        shell.run("ottla cluster health --wait 2m --brokers 3")?;
        for (before, after) in self.description.iter().zip(describe(shell)?) {
            ensure!(after == *before, "before: {before}\nafter: {after}");
        }
        let configs =
            shell.run("ottla configs describe topic orders; ottla configs describe topic ledger")?;
        let configs = configs.split_whitespace().collect::<Vec<_>>().join(" ");
        for config in ["retention.ms -1", "segment.bytes 1048576", "message.timestamp.after.max.ms 86400000"]
        {
            ensure!(configs.contains(config), "{config} is missing in {configs}");
        }
        shell.fails("ottla offsets ledger -c alice.properties", 1, "TOPIC_AUTHORIZATION_FAILED")?;
        shell.run(
            "sed -e \"s|alice-secret\\\"|$(awk 'NR == 2 { print $NF }' token)\\\" tokenauth=true|\" \
             -e \"s|\\\"alice\\\"|\\\"$(awk 'NR == 2 { print $1 }' token)\\\"|\" alice.properties > token.properties
             ottla offsets orders -c token.properties",
        )?;
        self.producer.commit_transaction().context("commit the transaction that was left open")?;
        self.advance(shell)
    }

    /// Writes and reads the records of one round, and leaves a transaction open.
    fn advance(&mut self, shell: &Shell) -> Result<()> {
        let round = self.round;
        self.round += 1;
        let read = shell
            .run("ottla consume orders -c alice.properties -g billing -X auto.offset.reset=earliest -e")?;
        let mut read: Vec<&str> = read.lines().collect();
        read.sort_unstable();
        let mut unread: Vec<String> = (0..3)
            .flat_map(|partition| (1..=10).map(move |n| format!("{partition}-{}", round * 10 + n)))
            .collect();
        unread.sort_unstable();
        ensure!(read == unread, "round {round}: the group reads {read:?}");
        let (first, last) = (round * 10 + 11, round * 10 + 20);
        shell.run(&format!(
            "for p in 0 1 2; do seq -f $p-%g {first} {last} | ottla produce orders -p $p; done"
        ))?;
        let stored = shell.run("ottla consume orders:1 -o 0 -e")?;
        ensure!(
            stored.lines().eq((1..=last).map(|n| format!("1-{n}"))),
            "round {round}: orders-1 has {stored}"
        );

        for outcome in ["committed", "aborted", "open"] {
            self.producer.begin_transaction()?;
            self.producer.send(Record::to("ledger").value(&format!("{outcome}-{round}")))?.wait()?;
            match outcome {
                "committed" => self.producer.commit_transaction()?,
                "aborted" => self.producer.abort_transaction()?,
                _ => {}
            }
        }
        let visible = shell.run("ottla consume ledger -o 0 -e -X isolation.level=read_committed")?;
        let expected = (0..=round).flat_map(|round| [format!("committed-{round}"), format!("open-{round}")]);
        ensure!(visible.lines().eq(expected.take(2 * round + 1)), "round {round}: ledger has {visible}");
        self.check_last_batch(shell)
    }

    /// Checks that the batch of this round has a new leader epoch and a new producer id.
    fn check_last_batch(&mut self, shell: &Shell) -> Result<()> {
        let log = shell.run("ls node1/*/orders-1/*.log | tail -n 1")?;
        let bytes = fs::read(shell.home.path().join(log.trim()))?;
        let last = ottla_record::Batches::new(bytes.into()).last().context("find a batch")??.header;
        let (leader_epoch, producer_id) = (i64::from(last.leader_epoch.0), last.producer_id.0);
        // Each broker has its own block of ids, so a restart must lead past the ids of all three.
        ensure!(
            leader_epoch > self.leader_epoch && producer_id > self.producer_id,
            "the last batch is {last:?}"
        );
        (self.leader_epoch, self.producer_id) = (leader_epoch, producer_id);
        Ok(())
    }
}

/// Returns the output of each command of [`DESCRIBE`], in a form that does not depend on the order of lists.
fn describe(shell: &Shell) -> Result<Vec<String>> {
    fn normalize(value: &mut Value) {
        if let Value::Object(fields) = value {
            fields.retain(|name, _| !VOLATILE.contains(&name.as_str()));
            fields.values_mut().for_each(normalize);
        } else if let Value::Array(items) = value
            && items.iter().all(Value::is_object)
        {
            items.iter_mut().for_each(normalize);
            items.sort_by_key(ToString::to_string);
        }
    }
    let output = |command: &str| {
        let text = shell.run(command)?;
        let Ok(mut value) = serde_json::from_str::<Value>(&text) else {
            return Ok(text.split_whitespace().collect::<Vec<_>>().join(" "));
        };
        ensure!(value != Value::Array(Vec::new()), "`{command}` lists nothing");
        normalize(&mut value);
        Ok(value.to_string())
    };
    DESCRIBE.trim().lines().map(output).collect()
}
