//! The limits that scenarios are too small to reach.

use ottla_coordinator::transaction::{
    Event, MARKER_PARTITIONS_MAX, Operation, TransactionConfig, TransactionState,
};
use ottla_coordinator::{StateMachine, Ticket};
use ottla_model::{ErrorCode, Now, Offset};
use ottla_protocol::records::transaction::{PartitionsSchema, TransactionLogValue};

use super::fixture::{self, Metadata};

#[test]
fn large_transaction_completes_with_the_last_of_several_marker_requests() {
    let mut metadata = Metadata::default();
    metadata.create_topic("t", &[1; MARKER_PARTITIONS_MAX + 1]);
    let topic =
        PartitionsSchema { topic: "t".into(), partition_ids: (0..=MARKER_PARTITIONS_MAX as i32).collect() };
    let value = TransactionLogValue {
        transaction_status: TransactionState::PrepareCommit as i8,
        transaction_partitions: Some(vec![topic]),
        ..Default::default()
    };
    let mut coordinator =
        fixture::replayed(&TransactionConfig::default(), &[fixture::record_of("a", 1, value)]);
    let mut partitions_and_appends = Vec::new();
    for outbound in coordinator.on_loaded(Now::at(0), &metadata.image).requests {
        let marker = fixture::marker_of(&outbound).unwrap();
        let result = Ok(fixture::marker_response(marker, |_, _| ErrorCode::None));
        let actions = coordinator.step(Now::at(0), Event::Response { request: outbound.id, result });
        partitions_and_appends.push((marker.topics[0].partition_indexes.len(), actions.appends.len()));
    }
    assert_eq!(partitions_and_appends, [(MARKER_PARTITIONS_MAX, 0), (1, 1)]);
}

#[test]
fn requests_beyond_the_waiting_limit_fail_at_once() {
    let log = [fixture::record_of("a", 1, TransactionLogValue::default())];
    let mut coordinator = fixture::replayed(&TransactionConfig::default(), &log);
    coordinator.on_loaded(Now::at(0), &Default::default());
    let mut replies = Vec::new();
    // The first request appends a record, and 256 wait for it.
    for ticket in (0..=257).map(Ticket) {
        let init = Operation::InitProducerId { timeout_ms: 1, expected: None };
        replies.extend(coordinator.step(Now::at(0), fixture::request_event(ticket, "a", init)).replies);
    }
    assert_eq!(replies, [(Ticket(257), Err(ErrorCode::ConcurrentTransactions))]);
}

#[test]
fn many_ids_expire_in_several_scans_and_small_batches() {
    let record = |number| fixture::record_of(&format!("id-{number}"), 1, TransactionLogValue::default());
    let log: Vec<_> = (0..10_500).map(record).collect();
    let mut coordinator = fixture::replayed(&TransactionConfig::default(), &log);
    coordinator.on_loaded(Now::at(0), &Default::default());
    let mut tombstones_per_scan = Vec::new();
    while let Some(now) = coordinator.next_deadline() {
        let appends = coordinator.step(Now::at(now.0), Event::Tick).appends;
        tombstones_per_scan.push(appends.iter().map(|append| append.records.len()).sum::<usize>());
        for append in appends {
            assert!(append.records.iter().map(|record| record.key.len()).sum::<usize>() <= 16 * 1024);
            coordinator
                .step(Now::at(now.0), Event::Committed { append: append.id, base_offset: Offset::ZERO });
        }
    }
    assert_eq!(tombstones_per_scan, [10_000, 500]);
}
