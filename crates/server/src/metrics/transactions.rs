//! The series of the transaction coordinators on this broker.

use ottla_coordinator::transaction::{TransactionState, TransactionSummary};
use ottla_runtime::clock;

use ottla_http::metrics::{Labels, Page};

/// `summaries` has an entry for each led partition of `__transaction_state`.
pub fn write(page: &mut Page, summaries: &[(i32, TransactionSummary)]) {
    let mut ids =
        page.gauge("ottla_transactional_ids", "Transactional ids by the state of their transaction.");
    for state in TransactionState::ALL {
        let count: usize = summaries.iter().map(|(_, summary)| summary.ids[state as usize]).sum();
        ids.sample(&Labels::of("state", state.name()), count);
    }
    // A sum over the partitions would fall whenever one of them moves to another broker.
    let mut ended =
        page.counter("ottla_transactions_total", "Transactions completed since the coordinator loaded.");
    for (partition, summary) in summaries {
        let labels = Labels::of("partition", *partition);
        ended.sample(&labels.and("result", "commit"), summary.committed);
        ended.sample(&labels.and("result", "abort"), summary.aborted);
    }
    let oldest = summaries.iter().filter_map(|(_, summary)| summary.oldest_start).min();
    let age_ms = oldest.map_or(0, |start| (clock::now() - start).max(0));
    page.gauge("ottla_transaction_open_seconds_max", "The age of the oldest incomplete transaction.")
        .value(age_ms as f64 / 1e3);
}
