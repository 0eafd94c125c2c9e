//! `kafka-leader-election`: starts preferred or unclean leader elections.

use ottla_admin::partition_file;
use ottla_client::admin::{ElectionType, PartitionResults};
use ottla_client::blocking::block_on;
use ottla_client::model::{ErrorCode, TopicPartition};
use ottla_client::{Admin, Error};

use super::options::{Exit, Options, Outcome};
use super::{java, session};

pub const OPTIONS: &str = r#"
    --election-type <type>      preferred or unclean; required
    --all-topic-partitions      Elect leaders for all partitions that need one
    --topic <name>              Elect a leader for --partition of this topic
    --partition <number>        The partition of --topic
    --path-to-json-file <file>  Elect leaders for these: {"partitions": [{"topic": "t", "partition": 0}]}
    --admin.config <file>       Deprecated name of --command-config
"#;

/// The options that select partitions.
const SELECTORS: [&str; 3] = ["topic", "all-topic-partitions", "path-to-json-file"];
/// The client configs whose defaults differ from those of other tools.
const DEFAULTS: [(&str, &str); 2] = [("default.api.timeout.ms", "30000"), ("request.timeout.ms", "15000")];

pub fn run(options: &Options) -> Outcome {
    check(options)?;
    let given = options.value("election-type")?.unwrap_or_default();
    let name = given.to_uppercase();
    let kind = match name.as_str() {
        "PREFERRED" => ElectionType::Preferred,
        "UNCLEAN" => ElectionType::Unclean,
        _ => return Err(Exit::Failed(format!("Value [{given}] is not one of [PREFERRED,UNCLEAN]"))),
    };
    let partitions = partitions(options)?;
    let results = block_on(connect(options)?.elect_leaders(kind, partitions.as_deref()));
    print(&name, results.map_err(election_failed)?)
}

fn check(options: &Options) -> Outcome {
    let failed = |message: String| Err(Exit::Failed(message));
    let missing: Vec<_> =
        ["bootstrap-server", "election-type"].into_iter().filter(|name| !options.has(name)).collect();
    if !missing.is_empty() {
        return failed(format!("Missing required option(s): {}", missing.join(", ")));
    }
    options.exclude("admin.config", &["command-config"])?;
    if SELECTORS.iter().filter(|name| options.has(name)).count() != 1 {
        return failed(format!(
            "One and only one of the following options is required: {}",
            SELECTORS.join(", ")
        ));
    }
    match (options.has("topic"), options.has("partition")) {
        (true, false) => failed("Missing required option(s): partition".into()),
        (false, true) => failed("Option partition is only allowed if topic is used".into()),
        _ => Ok(()),
    }
}

/// Returns the selected partitions, or `None` for all.
fn partitions(options: &Options) -> Outcome<Option<Vec<TopicPartition>>> {
    if options.has("path-to-json-file") {
        let parsed = partition_file::parse_election(&session::text_of(options, "path-to-json-file")?);
        return parsed.map(Some).map_err(|error| Exit::Failed(error.to_string()));
    }
    let single = options.value("topic")?.zip(options.number("partition")?);
    Ok(single.map(|(topic, partition)| vec![TopicPartition::new(topic, partition)]))
}

fn connect(options: &Options) -> Outcome<Admin> {
    let old = options.value("admin.config")?;
    if old.is_some() {
        session::print_deprecation("admin.config", "command-config");
    }
    let mut settings = DEFAULTS.map(|(name, value)| (name.to_owned(), value.to_owned())).to_vec();
    settings.extend(session::optional_file(old.or(options.value("command-config")?))?);
    session::at_brokers(options.value("bootstrap-server")?, settings)
}

fn election_failed(error: Error) -> Exit {
    match error {
        Error::TimedOut { .. } => println!("Timeout waiting for election results"),
        _ if error.code() == Some(ErrorCode::ClusterAuthorizationFailed) => {
            println!("Not authorized to perform leader election");
        }
        _ => {}
    }
    java::request_failed(error)
}

fn print(kind: &str, results: PartitionResults) -> Outcome {
    let (mut elected, mut unchanged, mut failed) = (Vec::new(), Vec::new(), Vec::new());
    for (partition, result) in in_order(results.into_iter().collect()) {
        match result {
            Ok(()) => elected.push((partition, ())),
            Err(error) if error.code() == Some(ErrorCode::ElectionNotNeeded) => {
                unchanged.push((partition, ()))
            }
            Err(error) => failed.push((partition, error)),
        }
    }
    let success = format!("Successfully completed leader election ({kind})");
    for (outcome, partitions) in [(success.as_str(), elected), ("Valid replica already elected", unchanged)] {
        let names: Vec<_> =
            in_order(partitions).iter().map(|(partition, ())| partition.to_string()).collect();
        if !names.is_empty() {
            println!("{outcome} for partitions {}", names.join(", "));
        }
    }
    let count = failed.len();
    for (partition, error) in in_order(failed) {
        println!(
            "Error completing leader election ({kind}) for partition: {partition}: {}",
            java::exception(&error)
        );
    }
    match count {
        0 => Ok(()),
        _ => Err(Exit::Failed(format!("{count} replica(s) could not be elected"))),
    }
}

fn in_order<T>(results: Vec<(TopicPartition, T)>) -> Vec<(TopicPartition, T)> {
    java::hash_order_by(java::DEFAULT_CAPACITY, results, |(partition, _)| java::partition_hash(partition))
}
