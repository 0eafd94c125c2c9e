//! AdoptStore (20009, private): version 0. Makes this broker's store the cluster's, for `ottla tier adopt`.

use std::sync::Arc;

use ottla_model::ErrorCode;
use ottla_protocol::api::adopt_store::{AdoptStoreRequest, AdoptStoreResponse};

use crate::api::audit;
use crate::api::context::RequestContext;
use crate::broker::Broker;
use crate::broker::tiering::{Survey, TierError, Tiering};

pub async fn handle(
    broker: &Arc<Broker>,
    context: &RequestContext,
    request: AdoptStoreRequest,
) -> AdoptStoreResponse {
    let failed = |error: ErrorCode| AdoptStoreResponse { error_code: error.code(), ..Default::default() };
    let (Some(tiering), Some(location)) = (&broker.tiering, &broker.context.config.store) else {
        return failed(ErrorCode::UnsupportedVersion);
    };
    let (own, is_change) = (tiering.clone(), !request.validate_only);
    let response = match tiering.run(async move { adopt(&own, &request).await }).await {
        Ok(Ok(response)) => response,
        Ok(Err(error)) => {
            AdoptStoreResponse { error_message: Some(error.to_string().into()), ..failed(error.error_code()) }
        }
        Err(_) => failed(ErrorCode::BrokerNotAvailable),
    };
    if is_change && response.error_code == 0 {
        audit::changed(context, format_args!("adopted the object store {location}"));
    }
    response
}

async fn adopt(tiering: &Tiering, request: &AdoptStoreRequest) -> Result<AdoptStoreResponse, TierError> {
    let Survey { checked, found } = tiering.survey_store().await?;
    let mut response = AdoptStoreResponse {
        checked_segments: checked as i32,
        found_segments: found as i32,
        ..Default::default()
    };
    if request.validate_only {
        return Ok(response);
    } else if found < checked && !request.accept_missing {
        response.error_code = ErrorCode::PolicyViolation.code();
        response.error_message = Some(format!("The store has only {found} of {checked} segments.").into());
        return Ok(response);
    }
    tiering.adopt_store().await.map(|()| response)
}
