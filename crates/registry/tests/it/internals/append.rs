//! The proxy's handling of records that exceed a budget.

use std::time::Duration;

use ottla_client::Error;
use ottla_model::ErrorCode;
use ottla_protocol::api::produce::{BatchIndexAndErrorMessage, PartitionProduceResponse};
use ottla_registry::internals::{Allowance, Verdict, verdict};
use ottla_schemas::validation::OVER_BUDGET;
use tokio::time::Instant;

#[test]
fn request_sends_no_further_batch_after_two_records_have_used_up_a_budget() {
    let allowance = Allowance::until(Instant::now() + Duration::from_secs(600));
    let is_open = ["bad", OVER_BUDGET, "bad", OVER_BUDGET].map(|cause| {
        allowance.charge([Error::broker(ErrorCode::InvalidRecord, Some(cause))].iter());
        allowance.time_left().is_ok()
    });
    assert_eq!(is_open, [true, true, true, false]);
    assert!(allowance.time_left().unwrap_err().is_retriable());
}

#[test]
fn record_at_which_the_budget_ends_is_rejected_only_as_the_first_of_its_batch() {
    for (batch_index, cause, is_named) in [(0, OVER_BUDGET, true), (1, OVER_BUDGET, false), (1, "bad", true)]
    {
        let batch_index_error_message = Some(format!("It failed: {cause}").as_str().into());
        let response = PartitionProduceResponse {
            error_code: ErrorCode::InvalidRecord as i16,
            record_errors: vec![BatchIndexAndErrorMessage { batch_index, batch_index_error_message }],
            ..Default::default()
        };
        assert!(
            matches!(verdict(&response, 2), Ok(Verdict::Rejected(_, named)) if named.is_empty() != is_named)
        );
    }
}
