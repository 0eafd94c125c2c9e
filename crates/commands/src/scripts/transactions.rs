//! `kafka-transactions`: lists, describes and aborts transactions, and finds hanging ones.

use clap::{Args, Parser, Subcommand};
use ottla_admin::selection::{self, Selection};
use ottla_admin::transactions::{self, Listed, Open};
use ottla_client::admin::{OpenTransaction, TransactionFilter};
use ottla_client::blocking::block_on;
use ottla_client::model::{ErrorCode, NodeId, ProducerId, TopicPartition};
use ottla_client::{Admin, Error};

use super::options::{Exit, Outcome, parsed};
use super::{VERSION, java, session, table};
use crate::utc::Timestamp;

const MINUTE_MS: i64 = 60_000;

/// Inspects the transactions of a cluster, and finds and aborts hanging ones.
#[derive(Parser)]
#[command(name = "kafka-transactions", args_override_self = true)]
struct Arguments {
    /// The bootstrap brokers
    #[arg(long, value_name = "HOST:PORT")]
    bootstrap_server: String,
    /// A properties file with client configs
    #[arg(long, value_name = "FILE")]
    command_config: Option<String>,
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand)]
enum Command {
    /// List transactions
    List {
        /// Only transactions that started more than this many milliseconds ago; all if it is negative
        #[arg(long, value_name = "MS", allow_negative_numbers = true)]
        duration_filter: Option<i64>,
        /// A regular expression for the transactional ids
        #[arg(long, value_name = "PATTERN")]
        transactional_id_pattern: Option<String>,
    },
    /// Describe a transactional id
    Describe {
        #[arg(long, value_name = "ID")]
        transactional_id: String,
    },
    /// Describe the producers of a partition
    DescribeProducers {
        /// Query the replica on this broker instead of the leader
        #[arg(long, value_name = "ID")]
        broker_id: Option<i32>,
        #[arg(long)]
        topic: String,
        #[arg(long)]
        partition: i32,
    },
    /// Abort a hanging transaction in one partition
    Abort(Abort),
    /// Find hanging transactions on a broker or in a topic
    FindHanging(FindHanging),
    /// Abort the open transaction of a transactional id and fence its producer
    #[command(name = "forceTerminateTransaction")]
    ForceTerminateTransaction {
        #[arg(long = "transactionalId", value_name = "ID")]
        transactional_id: String,
    },
}

#[derive(Args)]
struct Abort {
    #[arg(long)]
    topic: String,
    #[arg(long)]
    partition: i32,
    /// The offset of the transaction's first record
    #[arg(long, value_name = "OFFSET", allow_negative_numbers = true)]
    start_offset: Option<i64>,
    /// With both epochs, instead of --start-offset; for brokers before 3.0
    #[arg(long, value_name = "ID", allow_negative_numbers = true)]
    producer_id: Option<i64>,
    #[arg(long, value_name = "EPOCH", allow_negative_numbers = true)]
    producer_epoch: Option<i16>,
    #[arg(long, value_name = "EPOCH", allow_negative_numbers = true)]
    coordinator_epoch: Option<i32>,
}

#[derive(Args)]
struct FindHanging {
    /// Search the replicas on this broker
    #[arg(long, value_name = "ID")]
    broker_id: Option<i32>,
    /// Only transactions whose last record is older than this
    #[arg(long, value_name = "MINUTES", default_value_t = 15, allow_negative_numbers = true)]
    max_transaction_timeout: i32,
    /// Search this topic
    #[arg(long)]
    topic: Option<String>,
    /// Search only this partition of --topic
    #[arg(long)]
    partition: Option<i32>,
}

pub fn run(words: &[String]) -> Outcome {
    if words.iter().any(|word| word == "-v" || word == "--version") {
        println!("{VERSION}");
        return Ok(());
    }
    // Apache Kafka's tool exits with 1 after --help too.
    let arguments: Arguments = parsed("kafka-transactions", words).map_err(|_| Exit::Status(1))?;
    let properties = arguments.command_config.as_deref().map(session::properties_of).transpose();
    let properties =
        properties.map_err(|exit| failed("Failed to load admin client properties", &exit.message()))?;
    let admin = session::at_brokers(Some(&arguments.bootstrap_server), properties.unwrap_or_default())?;
    block_on(async {
        match arguments.command {
            Command::List { duration_filter, transactional_id_pattern } => {
                let filter = TransactionFilter {
                    running_longer_ms: duration_filter.filter(|ms| *ms >= 0),
                    id_pattern: transactional_id_pattern.filter(|pattern| !pattern.is_empty()),
                    ..TransactionFilter::default()
                };
                list(&admin, &filter).await
            }
            Command::Describe { transactional_id } => describe(&admin, &transactional_id).await,
            Command::DescribeProducers { broker_id, topic, partition } => {
                describe_producers(&admin, TopicPartition::new(topic, partition), broker_id).await
            }
            Command::Abort(options) => abort(&admin, options).await,
            Command::FindHanging(options) => find_hanging(&admin, options).await,
            Command::ForceTerminateTransaction { transactional_id: id } => {
                admin.fence_producer(&id).await.map(drop).map_err(|error| {
                    failed(
                        &format!("Failed to force terminate transactionalId `{id}`"),
                        &java::message(&error),
                    )
                })
            }
        }
    })
}

/// Formats a failure as Apache Kafka's tool does.
fn failed(action: &str, cause: &str) -> Exit {
    Exit::Failed(format!("{action}: {cause}. Enable debug logging for additional detail."))
}

fn rejected<T>(message: impl Into<String>) -> Outcome<T> {
    Err(Exit::Failed(message.into()))
}

fn cause(error: ottla_admin::Error) -> String {
    java::cause(error).map_or_else(|other| other.to_string(), |error| java::message(&error))
}

fn print<const N: usize>(header: [&str; N], rows: impl IntoIterator<Item = [String; N]>) {
    let rows: Vec<_> = std::iter::once(header.map(str::to_owned)).chain(rows).collect();
    for line in table::tabbed(&rows) {
        println!("{line}");
    }
}

fn or_none(value: Option<i64>) -> String {
    value.map_or("None".into(), |value| value.to_string())
}

async fn list(admin: &Admin, filter: &TransactionFilter) -> Outcome {
    let listed = transactions::list(admin, filter).await.map_err(|error| {
        let cause = match java::cause(error.clone()).ok().and_then(|error| error.code()) {
            Some(ErrorCode::InvalidRegularExpression) => {
                "--transactional-id-pattern is not a valid pattern".into()
            }
            _ => cause(error),
        };
        failed("Failed to list transactions", &cause)
    })?;
    let row = |Listed { transaction, coordinator }| {
        let producer_id = transaction.producer_id.0.to_string();
        [transaction.transactional_id, coordinator.0.to_string(), producer_id, transaction.state]
    };
    print(["TransactionalId", "Coordinator", "ProducerId", "TransactionState"], listed.into_iter().map(row));
    Ok(())
}

async fn describe(admin: &Admin, id: &str) -> Outcome {
    let not_described = |error: Error| {
        let cause = match error.code() {
            Some(ErrorCode::TransactionalIdNotFound) => format!(
                "DescribeTransactions request for transactionalId `{id}` failed because the ID could not be found"
            ),
            _ => java::message(&error),
        };
        failed(&format!("Failed to describe transaction state of transactional-id `{id}`"), &cause)
    };
    let described = admin.describe_transaction(id).await.map_err(not_described)?;
    let coordinator = admin.transaction_coordinator(id).await.map_err(not_described)?;
    let start = Some(described.transaction_start_time_ms).filter(|start| *start >= 0);
    let header = [
        "CoordinatorId",
        "TransactionalId",
        "ProducerId",
        "ProducerEpoch",
        "TransactionState",
        "TransactionTimeoutMs",
        "CurrentTransactionStartTimeMs",
        "TransactionDurationMs",
        "TopicPartitions",
    ];
    let row = [
        coordinator.0.to_string(),
        id.to_owned(),
        described.producer_id.to_string(),
        described.producer_epoch.to_string(),
        described.transaction_state.as_str().to_owned(),
        described.transaction_timeout_ms.to_string(),
        or_none(start),
        or_none(start.map(|start| Timestamp::now().0 - start)),
        table::joined(&Vec::from_iter(transactions::partitions(&described))),
    ];
    print(header, [row]);
    Ok(())
}

async fn describe_producers(admin: &Admin, partition: TopicPartition, broker: Option<i32>) -> Outcome {
    let found = transactions::producers(admin, std::slice::from_ref(&partition), broker.map(NodeId)).await;
    let found = found.map_err(|error| {
        let replica = broker.map_or("leader".into(), |id| format!("broker {id}"));
        failed(&format!("Failed to describe producers for partition {partition} on {replica}"), &cause(error))
    })?;
    let header = [
        "ProducerId",
        "ProducerEpoch",
        "LatestCoordinatorEpoch",
        "LastSequence",
        "LastTimestamp",
        "CurrentTransactionStartOffset",
    ];
    let rows = found.into_values().flatten().map(|producer| {
        [
            producer.id.0.to_string(),
            producer.epoch.to_string(),
            producer.coordinator_epoch.unwrap_or(-1).to_string(),
            producer.last_sequence.to_string(),
            producer.last_timestamp.0.to_string(),
            or_none(producer.transaction_start.map(|offset| offset.0)),
        ]
    });
    print(header, rows);
    Ok(())
}

async fn abort(admin: &Admin, options: Abort) -> Outcome {
    let partition = TopicPartition::new(options.topic, options.partition);
    let target = match (options.start_offset, options.producer_id) {
        (Some(start), _) => starting_at(admin, &partition, start).await?,
        (None, Some(id)) => {
            let missing = |name| Exit::Failed(format!("Missing required argument --{name}"));
            OpenTransaction {
                partition,
                producer_id: ProducerId(id),
                producer_epoch: options.producer_epoch.ok_or_else(|| missing("producer-epoch"))?,
                // describe-producers prints -1 before the producer's first marker.
                coordinator_epoch: options
                    .coordinator_epoch
                    .ok_or_else(|| missing("coordinator-epoch"))?
                    .max(0),
            }
        }
        (None, None) => {
            return rejected(
                "The transaction to abort must be identified either with --start-offset (for brokers on 3.0 or \
                 above) or with --producer-id, --producer-epoch, and --coordinator-epoch (for older brokers)",
            );
        }
    };
    admin.abort_transaction(&target).await.map_err(|error| {
        let OpenTransaction { partition, producer_id, producer_epoch, coordinator_epoch } = &target;
        let spec = format!(
            "AbortTransactionSpec(topicPartition={partition}, producerId={}, producerEpoch={producer_epoch}, \
             coordinatorEpoch={coordinator_epoch})",
            producer_id.0
        );
        let reason = match error.code() {
            Some(ErrorCode::InvalidProducerEpoch) => "due an invalid producer epoch".to_owned(),
            Some(ErrorCode::TransactionCoordinatorFenced) => format!(
                "since the provided coordinator epoch {coordinator_epoch} has been fenced by the active coordinator"
            ),
            _ => format!("due to unexpected error: {}", java::message(&error)),
        };
        let cause = format!("WriteTxnMarkers request with {spec} failed {reason}");
        failed(&format!("Failed to abort transaction {spec}"), &cause)
    })
}

async fn starting_at(admin: &Admin, partition: &TopicPartition, start: i64) -> Outcome<OpenTransaction> {
    let open = transactions::open(admin, std::slice::from_ref(partition), None).await.map_err(|error| {
        failed(&format!("Failed to validate producer state for partition {partition}"), &cause(error))
    })?;
    match open.iter().find(|open| open.start.0 == start) {
        Some(open) => Ok(open.to_abort()),
        None => rejected(format!(
            "Could not find any open transactions starting at offset {start} on partition {partition}"
        )),
    }
}

async fn find_hanging(admin: &Admin, options: FindHanging) -> Outcome {
    let broker = options.broker_id.map(NodeId);
    let partitions = match (options.topic, options.partition) {
        (None, _) if broker.is_none() => {
            return rejected(
                "The `find-hanging` command requires either --topic or --broker-id to limit the scope of the search",
            );
        }
        (None, Some(_)) => return rejected("The --partition argument requires --topic to be provided"),
        (Some(topic), Some(partition)) => vec![TopicPartition::new(topic, partition)],
        (topic, None) => replicas(admin, topic, broker).await?,
    };
    let mut open = transactions::open(admin, &partitions, broker).await.map_err(|error| {
        let broker = broker.map_or("Optional.empty".into(), |id| format!("Optional[{}]", id.0));
        let action =
            format!("Failed to describe producers for {} partitions on broker {broker}", partitions.len());
        failed(&action, &cause(error))
    })?;
    let Timestamp(now) = Timestamp::now();
    let idle_ms = |open: &Open| now.saturating_sub(open.producer.last_timestamp.0);
    open.retain(|open| idle_ms(open) > i64::from(options.max_transaction_timeout) * MINUTE_MS);
    let hanging = transactions::hanging(admin, open, broker).await;
    let hanging = hanging.map_err(|error| failed("Failed to list transactions", &cause(error)))?;
    let header = [
        "Topic",
        "Partition",
        "ProducerId",
        "ProducerEpoch",
        "CoordinatorEpoch",
        "StartOffset",
        "LastTimestamp",
        "Duration(min)",
    ];
    let rows = hanging.iter().map(|open| {
        [
            open.partition.topic.to_string(),
            open.partition.partition.to_string(),
            open.producer.id.0.to_string(),
            open.producer.epoch.to_string(),
            open.producer.coordinator_epoch.unwrap_or(-1).to_string(),
            open.start.0.to_string(),
            open.producer.last_timestamp.0.to_string(),
            (idle_ms(open) / MINUTE_MS).to_string(),
        ]
    });
    print(header, rows);
    Ok(())
}

/// Returns the partitions of one topic or of all topics. With a broker, only those that have a replica on it.
async fn replicas(
    admin: &Admin,
    topic: Option<String>,
    broker: Option<NodeId>,
) -> Outcome<Vec<TopicPartition>> {
    let action = if topic.is_some() { "Failed to describe 1 topics" } else { "Failed to list topics" };
    let not_listed = |error: Error| failed(action, &java::message(&error));
    let metadata = admin.metadata().await.map_err(not_listed)?;
    let selected = topic.map(|topic| Selection { topic, partitions: None });
    let mut partitions = selection::partitions(&metadata, selected.as_slice())
        .map_err(|_| not_listed(ErrorCode::UnknownTopicOrPartition.into()))?;
    if let Some(broker) = broker {
        let state = |of: &TopicPartition| metadata.partition(&of.topic, of.partition);
        partitions.retain(|of| state(of).is_some_and(|state| state.replicas.contains(&broker)));
    }
    Ok(partitions)
}
