//! SaslHandshake (17): versions 0 and 1. Fails on a listener without SASL, which has no mechanism to negotiate.

use std::sync::Arc;

use ottla_model::ErrorCode;
use ottla_protocol::api::sasl_handshake::{SaslHandshakeRequest, SaslHandshakeResponse};

use crate::api::context::RequestContext;
use crate::broker::Broker;

pub async fn handle(
    _broker: &Arc<Broker>,
    _context: &RequestContext,
    _request: SaslHandshakeRequest,
) -> SaslHandshakeResponse {
    SaslHandshakeResponse { error_code: ErrorCode::IllegalSaslState.code(), ..Default::default() }
}
