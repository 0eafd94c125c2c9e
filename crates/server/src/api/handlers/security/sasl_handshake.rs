//! SaslHandshake (17): versions 0 and 1. Logins are handled by the listener's gate, so a request that
//! reaches this handler is out of place: the listener has no SASL, or the session cannot be renewed.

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
