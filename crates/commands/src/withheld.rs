//! Notes about the records that a `read_committed` command does not see because a transaction is open.

use std::convert::Infallible;
use std::time::Duration;

use ottla_admin::withheld::Withheld;
use ottla_client::Admin;
use ottla_model::TopicPartition;

use crate::print::{self, Remarks};

/// The time limit of each step of a lookup.
const TIMEOUT: Duration = Duration::from_secs(5);
/// The time between the lookups of a command that keeps running.
const INTERVAL: Duration = Duration::from_secs(5);

async fn find(admin: &Admin, partitions: &[TopicPartition]) -> Vec<Withheld> {
    if print::shows(Remarks::All) { Withheld::find(admin, partitions, TIMEOUT).await } else { Vec::new() }
}

fn print_note(withheld: &Withheld) {
    let action = if withheld.transactional_id.is_some() { "describe" } else { "find-hanging" };
    note!("{withheld}; see `ottla transactions {action}`");
}

/// Prints a note for each transaction that withholds records of these partitions, and returns them.
pub async fn note(admin: &Admin, partitions: &[TopicPartition]) -> Vec<Withheld> {
    let found = find(admin, partitions).await;
    found.iter().for_each(print_note);
    found
}

/// Prints one note for each further transaction that is open at two successive lookups.
pub async fn keep_noting(
    admin: &Admin,
    partitions: &[TopicPartition],
    mut noted: Vec<Withheld>,
) -> Infallible {
    let is_in = |all: &[Withheld], one: &Withheld| {
        all.iter().any(|other| (other.producer, other.start_ms) == (one.producer, one.start_ms))
    };
    let mut before = noted.clone();
    loop {
        tokio::time::sleep(INTERVAL).await;
        let now = find(admin, partitions).await;
        let lasting: Vec<_> = now.iter().filter(|withheld| is_in(&before, withheld)).cloned().collect();
        lasting.iter().filter(|withheld| !is_in(&noted, withheld)).for_each(print_note);
        (before, noted) = (now, lasting);
    }
}
