//! Reports what became of the records of `ottla produce`: where they were stored, or why they failed.

use std::io::{self, IsTerminal};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc;

use anyhow::Context;
use ottla_admin::units::plural;
use ottla_client::{Receipt, RecordMetadata};
use serde_json::json;

use super::Args;
use super::invalid::{for_input, is_bystander};
use super::size_limit::SizeLimit;
use super::source::Source;
use crate::exit::{self, Reported};
use crate::print::labelled;
use crate::table::Format;

/// The most failures that are reported individually. Records that failed only with their batch count separately, so
/// that they cannot hide the invalid one.
const FAILURES_REPORTED_MAX: u64 = 10;

/// The result of passing a record to the producer.
pub enum Sent {
    /// The record's position in the input, and its pending receipt.
    Record(String, ottla_client::Result<Receipt>),
    /// The record was rejected, and the rest of the input is not read.
    Stopped(anyhow::Error),
}

/// How delivered records are reported.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Echo {
    /// One JSON object per record, on stdout.
    Json,
    /// One note per record, for records that a person types.
    Each,
    /// One note at the end, for a terminal.
    Total,
    Nothing,
}

impl Echo {
    pub fn of(args: &Args, source: &Source) -> Self {
        match args.connection.output {
            Format::Json => Self::Json,
            Format::Table if !io::stderr().is_terminal() => Self::Nothing,
            Format::Table if source.is_typed() => Self::Each,
            Format::Table => Self::Total,
        }
    }

    /// Reports one delivered record.
    pub fn delivered(self, stored: &RecordMetadata) {
        match self {
            Self::Json => {
                let offset = Some(stored.offset.0).filter(|offset| *offset >= 0);
                println!(
                    "{}",
                    json!({"topic": &*stored.topic, "partition": stored.partition, "offset": offset})
                );
            }
            Self::Each => note!("delivered to {}", location(stored)),
            Self::Total | Self::Nothing => {}
        }
    }
}

fn location(stored: &RecordMetadata) -> String {
    // The offset is unknown with `acks=0`.
    let offset = if stored.offset.0 < 0 { String::new() } else { format!(" at offset {}", stored.offset) };
    format!("{}-{}{offset}", stored.topic, stored.partition)
}

/// The outcomes of all records.
#[derive(Default)]
pub struct Tally {
    delivered: usize,
    failed: u64,
    /// The failures that were not reported individually.
    unreported: u64,
    /// The highest exit code of a failure.
    code: u8,
    last: Option<RecordMetadata>,
}

/// Waits for all receipts in order. Sets `is_lost` as soon as the cluster is unreachable.
pub fn check(receipts: mpsc::Receiver<Sent>, echo: Echo, limit: &SizeLimit, is_lost: &AtomicBool) -> Tally {
    let (mut tally, mut bystanders) = (Tally::default(), 0);
    for sent in receipts {
        let (outcome, is_last) = match sent {
            Sent::Record(place, receipt) => (
                receipt
                    .and_then(Receipt::wait)
                    .map_err(|error| limit.explain(for_input(error)))
                    .context(place),
                false,
            ),
            Sent::Stopped(error) => (Err(error), true),
        };
        match outcome {
            Ok(stored) => {
                echo.delivered(&stored);
                tally.delivered += 1;
                tally.last = Some(stored);
            }
            Err(error) => {
                tally.failed += 1;
                tally.code = tally.code.max(exit::code(&error));
                is_lost.fetch_or(exit::code(&error) == 3, Ordering::Relaxed);
                let of_its_kind = if error.downcast_ref().is_some_and(is_bystander) {
                    bystanders += 1;
                    bystanders
                } else {
                    tally.failed - bystanders
                };
                if of_its_kind <= FAILURES_REPORTED_MAX || is_last {
                    exit::report(&error);
                } else {
                    tally.unreported += 1;
                }
            }
        }
    }
    tally
}

impl Tally {
    /// Prints why the input has ended early, if it has, and then the counts. Returns the exit code.
    pub fn report(&self, topic: &str, echo: Echo, unread: Option<&anyhow::Error>) -> u8 {
        if self.unreported > 0 {
            labelled("error", format_args!("… and {} more", self.unreported));
        }
        // Only a signal ends the input with an error that needs no report.
        let failure = unread.filter(|error| !error.is::<Reported>());
        failure.into_iter().for_each(exit::report);
        let delivered = plural(self.delivered, "record");
        match &self.last {
            _ if self.failed > 0 || (failure.is_some() && self.delivered > 0) => {
                let noun = if self.delivered == 1 { "record" } else { "records" };
                labelled(
                    "error",
                    format_args!("{} {noun} delivered, {} failed", self.delivered, self.failed),
                );
            }
            _ if failure.is_some() => {}
            _ if unread.is_some() => note!("stopped by a signal; {delivered} delivered"),
            _ if echo != Echo::Total => {}
            None => note!("the input is empty; nothing was sent"),
            Some(only) if self.delivered == 1 => note!("delivered to {}", location(only)),
            Some(_) => note!("delivered {delivered} to {topic}"),
        }
        unread.map_or(self.code, exit::code)
    }
}
