//! The tools for groups: `kafka-groups`, `kafka-consumer-groups`, `kafka-share-groups`, `kafka-streams-groups` and
//! `kafka-streams-application-reset`.

pub mod application_reset;
mod check;
mod columns;
pub mod consumer;
mod delete;
pub mod list;
pub(crate) mod reset;
pub mod share;
pub mod streams;

use ottla_admin::selection::Selection;
use ottla_client::model::ErrorCode;
use ottla_client::{Admin, Error};

use super::options::{Exit, Options, Outcome};
use super::{java, session, table};
use crate::escape;

/// The options of the tools whose groups commit offsets.
pub const OFFSET_OPTIONS: &str = "
    --reset-offsets             Reset the offsets of groups that have no members
    --delete-offsets            Delete committed offsets
    --dry-run                   Print the new offsets without committing them
    --execute                   Commit the new offsets
    --export                    Print the new offsets as CSV
    --to-offset <offset>        Reset to this offset
    --from-file <file>          Reset to the offsets in a CSV file
    --to-datetime <time>        Reset to the first record at or after this time: 2026-01-31T12:00:00.000
    --by-duration <duration>    Reset to the first record not older than this: P1DT2H
    --to-earliest               Reset to the log start offset
    --to-latest                 Reset to the end offset
    --to-current                Reset to the committed offset
    --shift-by <number>         Move the offsets forward by this number, or back if it is negative
    --verbose                   Show more columns
    --timeout <ms>              The timeout for each request (default: 30000)
";

/// An error after the options were checked.
pub enum Failure {
    /// A usage error.
    Usage(String),
    /// A message for stderr; the status is 1.
    Fatal(String),
    /// A message for stdout.
    Message(String),
    /// A failed request, printed like a message.
    Request(Error),
    /// A failed request whose exception Apache Kafka's tool wraps in another.
    Nested(Error),
}

impl Failure {
    /// Prints the failure as the tool for this type of group does. A message on stdout leaves the status at 0.
    fn report(self, kind: &str) -> Outcome {
        let message = match self {
            Self::Usage(message) => return Err(Exit::Usage(message)),
            Self::Fatal(message) => return Err(Exit::Failed(message)),
            Self::Message(message) => message,
            Self::Request(error) => java::exception(&error),
            Self::Nested(error) => {
                format!("java.util.concurrent.ExecutionException: {}", java::exception(&error))
            }
        };
        print_error(&format!("Executing {kind} group command failed due to {message}"));
        Ok(())
    }
}

impl From<Error> for Failure {
    fn from(error: Error) -> Self {
        Self::Request(error)
    }
}

impl From<ottla_admin::Error> for Failure {
    fn from(error: ottla_admin::Error) -> Self {
        use ottla_admin::Error::*;
        let partitions =
            |which: &[_], what| Self::Message(format!("The partitions \"{}\" {what}", table::joined(which)));
        match &java::cause(error) {
            Ok(error) => Self::Request(error.clone()),
            Err(UnknownTopic(_)) => Self::Message(java::message(&ErrorCode::UnknownTopicOrPartition.into())),
            Err(UnknownPartitions(which)) => partitions(which, "do not exist"),
            Err(NoLeader(which)) => partitions(which, "have no leader"),
            Err(NothingToShift(partition)) => Self::Usage(format!(
                "Cannot shift offset for partition {partition} since there is no current committed offset"
            )),
            Err(other) => Self::Message(other.to_string()),
        }
    }
}

impl From<String> for Failure {
    fn from(message: String) -> Self {
        Self::Message(message)
    }
}

pub type Done<T = ()> = Result<T, Failure>;

/// Creates an admin client with the timeout of `--timeout`.
fn connect(options: &Options) -> Outcome<Admin> {
    let timeout_ms = options.number::<u32>("timeout")?.unwrap_or(30_000);
    let mut settings = session::file(options)?;
    settings.push(("default.api.timeout.ms".into(), timeout_ms.to_string()));
    session::at_brokers(options.value("bootstrap-server")?, settings)
}

pub fn print_error(message: &str) {
    println!("\nError: {}", escape::name(message));
}

/// Parses a value of `--topic`: `name` or `name:0,1`.
fn selection(argument: &str) -> Done<Selection> {
    let number = |text: &str| {
        let message = || format!("Invalid partition '{text}' specified in topic arg '{argument}''");
        text.parse().map_err(|_| Failure::Usage(message()))
    };
    match argument.split(':').collect::<Vec<_>>()[..] {
        [topic] => Ok(Selection { topic: topic.into(), partitions: None }),
        [topic, numbers] => {
            let partitions = Some(numbers.split(',').map(number).collect::<Done<_>>()?);
            Ok(Selection { topic: topic.into(), partitions })
        }
        _ => {
            Err(Failure::Usage(format!("Invalid topic arg '{argument}', expected topic name and partitions")))
        }
    }
}
