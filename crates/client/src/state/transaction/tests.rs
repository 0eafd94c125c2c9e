//! Transactions from initialization to their end, in both protocols and with every kind of failure.

use ottla_model::ErrorCode::{self, *};
use ottla_model::{ProducerEpoch, ProducerId, TopicPartition};
use ottla_protocol::ApiKey;
use ottla_protocol::api::api_versions::{ApiVersion, ApiVersionsResponse, FinalizedFeatureKey};
use proptest::prelude::*;

use super::Protocol::{V1, V2};
use super::{
    Abort, Batches, Capabilities, Commit, Error, Poll, ProducerIdAndEpoch, Protocol, Request, Result,
    Transactions, TxnOffsetCommitRequest,
};

// The glob import above has an error code of this name.
use Option::None;

const DONE: Poll<Result<()>> = Poll::Ready(Ok(()));

fn epoch(epoch: i16) -> ProducerIdAndEpoch {
    (ProducerId(7), ProducerEpoch(epoch))
}

fn t(partition: i32) -> TopicPartition {
    TopicPartition::new("t", partition)
}

fn disconnected() -> Error {
    Error::Disconnected { node: "a:1".into(), reason: "reset".into() }
}

fn capabilities(protocol: Protocol) -> Capabilities {
    Capabilities { protocol, bumps_epoch: true, features_epoch: 1 }
}

/// Completes the next request with `result`, and returns a description of it.
fn respond(state: &mut Transactions, result: Result<Option<ProducerIdAndEpoch>>) -> String {
    let request = state.next_request(true).expect("a request is due");
    state.on_response(&request, result);
    match request {
        Request::InitProducerId(request) => format!("init {}", request.producer_epoch),
        Request::AddPartitions(request) => format!("add {:?}", request.v3_and_below_topics[0].partitions),
        Request::AddOffsets(request) => format!("add {}", request.group_id),
        Request::CommitOffsets(request) => format!("offsets {}", request.producer_epoch),
        Request::End(end) => {
            format!("{} {}", if end.committed { "commit" } else { "abort" }, end.producer_epoch)
        }
    }
}

/// Returns a producer in epoch 0 with an open, empty transaction.
fn begun(capabilities: Capabilities) -> Transactions {
    let mut state = Transactions::new("id".into(), 1000);
    assert!(state.init().is_pending());
    state.set_capabilities(capabilities);
    assert_eq!(respond(&mut state, Ok(Some(epoch(0)))), "init -1");
    assert_eq!(state.init(), DONE);
    state.begin().unwrap();
    state
}

/// Returns a producer whose transaction has partition 0.
fn writing(capabilities: Capabilities) -> Transactions {
    let mut state = begun(capabilities);
    if !state.add_partition(t(0)) {
        respond(&mut state, Ok(None));
    }
    state
}

fn offsets() -> Option<TxnOffsetCommitRequest> {
    Some(TxnOffsetCommitRequest { group_id: "g".into(), ..Default::default() })
}

fn error(polled: Poll<Result<()>>) -> Error {
    let Poll::Ready(Err(error)) = polled else { panic!("{polled:?}") };
    error
}

#[test]
fn version_1_adds_partitions_and_offsets_and_keeps_its_epoch() {
    let mut state = begun(capabilities(V1));
    assert!(!state.add_partition(t(0)) && !state.add_partition(t(1)));
    assert_eq!(respond(&mut state, Err(ConcurrentTransactions.into())), "add [0, 1]");
    assert!(!state.add_partition(t(0)));
    assert_eq!(respond(&mut state, Ok(None)), "add [0, 1]");
    assert!(state.add_partition(t(0)));
    assert!(state.send_offsets(&mut offsets()).is_pending());
    assert_eq!([(); 2].map(|()| respond(&mut state, Ok(None))), ["add g", "offsets 0"]);
    assert_eq!(state.send_offsets(&mut None), DONE);
    assert!(state.end(Commit).is_pending());
    assert!(!state.add_partition(t(2)), "a batch that was buffered before the commit");
    assert_eq!(respond(&mut state, Ok(None)), "add [2]");
    assert_eq!(state.next_request(false), None);
    assert_eq!(respond(&mut state, Ok(None)), "commit 0");
    assert_eq!((state.end(Commit), state.producer(), state.number()), (DONE, epoch(0), None));
    state.begin().unwrap();
    assert!(!state.add_partition(t(0)));
}

#[test]
fn authentication_failure_aborts_a_transaction_but_only_delays_its_end() {
    let rejected = Error::Authentication { node: "a:1".into(), reason: "no".into() };
    let mut state = begun(capabilities(V1));
    assert!(!state.add_partition(t(0)));
    respond(&mut state, Err(rejected.clone()));
    assert_eq!(error(state.end(Commit)), Error::Abortable(rejected.clone().into()));

    let mut state = writing(capabilities(V1));
    assert!(state.end(Commit).is_pending());
    assert_eq!(respond(&mut state, Err(rejected.clone())), "commit 0");
    assert_eq!([(); 2].map(|()| state.take_authentication_failure()), [Some(rejected), None]);
    assert_eq!(respond(&mut state, Ok(None)), "commit 0");
    assert_eq!(state.end(Commit), DONE);
}

#[test]
fn version_2_adds_nothing_and_takes_the_producer_from_each_end() {
    let mut state = begun(capabilities(V2));
    assert!(state.add_partition(t(0)));
    assert_eq!(state.next_request(true), None);
    assert!(state.send_offsets(&mut offsets()).is_pending());
    assert!(state.end(Commit).is_pending(), "the offsets call has timed out");
    assert_eq!(respond(&mut state, Ok(None)), "offsets 0");
    let rotated = (ProducerId(8), ProducerEpoch(0));
    assert_eq!(respond(&mut state, Ok(Some(rotated))), "commit 0");
    assert_eq!((state.end(Commit), state.producer()), (DONE, rotated));
}

#[test]
fn commit_waits_for_the_offsets_of_every_call_that_timed_out() {
    let mut state = begun(capabilities(V1));
    let of = |group: &str| Some(TxnOffsetCommitRequest { group_id: group.into(), ..Default::default() });
    for group in ["a", "a", "b"] {
        assert!(state.send_offsets(&mut of(group)).is_pending());
    }
    assert!(state.end(Commit).is_pending());
    let sent = [(); 5].map(|()| respond(&mut state, Ok(None)));
    assert_eq!(sent, ["add a", "offsets 0", "add b", "offsets 0", "commit 0"]);

    let mut state = begun(capabilities(V1));
    let rejected = (0..100).find(|group| state.send_offsets(&mut of(&group.to_string())).is_ready());
    assert_eq!(rejected, Some(super::PENDING_OFFSETS_MAX));
}

#[test]
fn empty_transaction_ends_without_a_request() {
    for (protocol, result) in [(V1, Commit), (V1, Abort), (V2, Commit), (V2, Abort)] {
        let mut state = begun(capabilities(protocol));
        assert!(state.end(result).is_pending());
        assert_eq!((state.next_request(true), state.end(result)), (None, DONE));
    }
}

#[test]
fn call_in_the_wrong_phase_names_the_remedy_and_changes_nothing() {
    let mut state = Transactions::new("id".into(), 1000);
    assert_eq!(
        state.begin().unwrap_err().to_string(),
        "cannot begin a transaction: call init_transactions first"
    );
    let mut state = writing(capabilities(V2));
    assert_eq!(error(state.init()).to_string(), "transactions are already initialized");
    assert!(state.begin().unwrap_err().to_string().ends_with("a transaction is already open"));
    assert!(state.end(Commit).is_pending());
    let again = "commit_transaction has not returned its result yet; call it again";
    assert_eq!(error(state.end(Abort)), Error::invalid(format!("cannot abort: {again}")));
    respond(&mut state, Ok(Some(epoch(1))));
    assert_eq!(error(state.end(Abort)), Error::invalid(format!("cannot abort: {again}")));
    assert!(state.begin().unwrap_err().to_string().ends_with(again));
    assert_eq!(state.end(Commit), DONE);
    assert!(error(state.end(Commit)).to_string().ends_with("call begin_transaction first"));
    assert!(error(state.send_offsets(&mut offsets())).to_string().starts_with("cannot send offsets: no"));
}

#[test]
fn failed_batch_fails_the_commit_and_the_abort_leads_to_a_new_epoch() {
    for protocol in [V1, V2] {
        let mut state = writing(capabilities(protocol));
        assert!(state.end(Commit).is_pending());
        let failure = state.batch_failed(OutOfOrderSequenceNumber.into());
        assert!(failure.is_abortable() && !state.is_busy());
        assert_eq!(state.batches(), Batches::FailUnsent(failure.clone()));
        assert_eq!((error(state.end(Commit)), state.next_request(true)), (failure, None));
        assert!(state.end(Abort).is_pending());
        assert_eq!(respond(&mut state, Ok((protocol == V2).then_some(epoch(1)))), "abort 0");
        if protocol == V1 {
            assert_eq!(respond(&mut state, Ok(Some(epoch(1)))), "init 0");
        }
        assert_eq!((state.end(Abort), state.producer()), (DONE, epoch(1)));
    }
}

#[test]
fn batch_with_an_unknown_result_is_fatal_only_without_epoch_bumps() {
    for (cause, is_fatal) in [
        (disconnected(), [true, false]),
        (OutOfOrderSequenceNumber.into(), [true, false]),
        (MessageTooLarge.into(), [false, false]),
        (InvalidProducerEpoch.into(), [false, false]),
        (TransactionalIdAuthorizationFailed.into(), [true, true]),
    ] {
        let fail = |bumps_epoch| {
            let mut state = writing(Capabilities { bumps_epoch, ..capabilities(V1) });
            let error = state.batch_failed(cause.clone());
            assert_eq!(state.batches() == Batches::FailAll(error.clone()), error.is_fatal());
            error.is_fatal()
        };
        assert_eq!([false, true].map(fail), is_fatal, "{cause}");
    }
}

#[test]
fn rejected_commit_is_abortable_only_if_no_earlier_attempt_may_have_succeeded() {
    for code in [TransactionAbortable, InvalidTxnState, UnknownProducerId] {
        for earlier in [None, Some(disconnected()), Some(CoordinatorNotAvailable.into())] {
            let mut state = writing(capabilities(V2));
            assert!(state.end(Commit).is_pending());
            for failure in earlier.iter().cloned().chain([code.into()]) {
                assert_eq!(respond(&mut state, Err(failure)), "commit 0");
            }
            let error = error(state.end(Commit));
            assert_eq!((error.is_abortable(), error.is_fatal()), (earlier.is_none(), earlier.is_some()));
        }
    }
}

#[test]
fn lost_response_in_version_1_bumps_the_epoch_and_a_failed_bump_does_not_hide_the_commit() {
    let mut state = writing(capabilities(V1));
    assert!(state.end(Commit).is_pending());
    assert_eq!(respond(&mut state, Err(disconnected())), "commit 0");
    assert_eq!(state.last_failure(), Some(&disconnected()));
    assert_eq!(respond(&mut state, Ok(None)), "commit 0");
    assert!(state.is_busy());
    assert_eq!(respond(&mut state, Err(InvalidProducerEpoch.into())), "init 0");
    assert_eq!(state.end(Commit), DONE);
    let error = state.begin().unwrap_err();
    assert!(error.is_fatal() && error.code() == Some(ProducerFenced), "{error}");
}

#[test]
fn abort_accepts_that_an_unconfirmed_transaction_has_not_started() {
    let mut state = begun(capabilities(V1));
    state.add_partition(t(0));
    respond(&mut state, Err(UnknownTopicOrPartition.into()));
    assert!(state.end(Abort).is_pending());
    assert_eq!(respond(&mut state, Err(InvalidTxnState.into())), "abort 0");
    assert_eq!(state.end(Abort), DONE);

    let mut state = writing(capabilities(V1));
    assert!(state.end(Abort).is_pending());
    respond(&mut state, Err(InvalidTxnState.into()));
    assert!(error(state.end(Abort)).is_fatal());
}

#[test]
fn offsets_of_a_former_member_are_abortable_and_those_of_a_fenced_producer_fatal() {
    for (code, is_fatal) in [(IllegalGeneration, false), (FencedInstanceId, false), (ProducerFenced, true)] {
        let mut state = begun(capabilities(V2));
        assert!(state.send_offsets(&mut offsets()).is_pending());
        respond(&mut state, Err(code.into()));
        let error = error(state.send_offsets(&mut None));
        assert_eq!((error.code(), error.is_fatal(), error.is_abortable()), (Some(code), is_fatal, !is_fatal));
    }
}

#[test]
fn protocol_changes_between_transactions_and_an_upgrade_bumps_the_epoch() {
    let mut state = writing(capabilities(V1));
    state.set_capabilities(Capabilities { features_epoch: 5, ..capabilities(V2) });
    state.set_capabilities(capabilities(V1));
    assert!(state.end(Commit).is_pending());
    assert_eq!(state.protocol(), V1);
    assert_eq!(respond(&mut state, Ok(None)), "commit 0");
    assert_eq!(respond(&mut state, Ok(Some(epoch(1)))), "init 0");
    assert_eq!((state.end(Commit), state.protocol()), (DONE, V2));

    state.begin().unwrap();
    assert!(state.add_partition(t(0)) && state.end(Commit).is_pending());
    state.set_capabilities(Capabilities { features_epoch: 6, ..capabilities(V1) });
    assert_eq!(respond(&mut state, Ok(Some(epoch(2)))), "commit 1");
    assert_eq!((state.end(Commit), state.protocol()), (DONE, V1));
}

#[test]
fn version_2_needs_the_feature_level_and_the_api_versions() {
    let protocol = |level, max_version| {
        let api = |key: ApiKey| ApiVersion { api_key: key as i16, min_version: 0, max_version };
        let name = "transaction.version".into();
        let response = ApiVersionsResponse {
            api_keys: [ApiKey::Produce, ApiKey::TxnOffsetCommit, ApiKey::EndTxn].map(api).into(),
            finalized_features: vec![FinalizedFeatureKey {
                name,
                max_version_level: level,
                ..Default::default()
            }],
            ..Default::default()
        };
        Capabilities::from(&response).protocol
    };
    assert_eq!([protocol(1, 12), protocol(2, 11), protocol(2, 12)], [V1, V1, V2]);
}

const CODES: [ErrorCode; 6] = [
    NotCoordinator,
    ConcurrentTransactions,
    TransactionAbortable,
    InvalidTxnState,
    UnknownProducerId,
    IllegalGeneration,
];

proptest! {
    /// Calls, failed batches and responses in any order.
    #[test]
    fn reported_outcome_agrees_with_the_requests(
        is_v2: bool,
        steps in proptest::collection::vec((0..10u8, 0..14usize), 1..120),
    ) {
        let mut state = begun(capabilities(if is_v2 { V2 } else { V1 }));
        let mut in_flight: Option<Request> = None;
        let (mut batches, mut has_written, mut has_failed) = (0, false, false);
        let (mut may_be_committed, mut is_committed) = (false, false);
        for (step, choice) in steps {
            match step {
                0 if state.begin().is_ok() => {
                    (has_written, has_failed, may_be_committed, is_committed) = (false, false, false, false);
                }
                1 if state.is_open() => batches += 1,
                2 if batches > 0 && state.add_partition(t(0)) => (batches, has_written) = (batches - 1, true),
                3 if batches > 0 && (choice == 0 || state.batches() != Batches::Send) => {
                    state.batch_failed(disconnected());
                    (batches, has_failed) = (batches - 1, true);
                }
                4 => drop(state.send_offsets(&mut offsets())),
                5 => match state.end(Commit) {
                    Poll::Ready(Ok(())) => prop_assert!(!has_failed && (is_committed || !has_written)),
                    Poll::Ready(Err(error)) => prop_assert!(!(error.is_abortable() && may_be_committed)),
                    Poll::Pending => {}
                },
                6 => prop_assert!(state.end(Abort) != DONE || !may_be_committed),
                7.. => match in_flight.take() {
                    None => {
                        in_flight = state.next_request(batches == 0);
                        if let Some(Request::End(end)) = &in_flight {
                            let is_forbidden = if end.committed { has_failed } else { may_be_committed };
                            prop_assert!(batches == 0 && !is_forbidden);
                        }
                    }
                    Some(request) => {
                        let result = CODES.get(choice).map_or(Ok(None), |code| Err(Error::from(*code)));
                        if matches!(&request, Request::End(end) if end.committed) {
                            is_committed |= result.is_ok();
                            may_be_committed |= is_committed || result.as_ref().is_err_and(Error::is_retriable);
                        }
                        state.on_response(&request, result);
                    }
                },
                _ => {}
            }
        }
    }
}
