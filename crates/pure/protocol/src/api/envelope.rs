//! Envelope, API key 58.

use bytes::Bytes;

use crate::Message;

/// Forwards a client's request and principal from a broker to the controller.
#[derive(Message, Clone, Debug, PartialEq)]
#[message(request, key = 58, versions = "0", flexible = "0+")]
pub struct EnvelopeRequest {
    pub request_data: Bytes,
    pub request_principal: Option<Bytes>,
    pub client_host_address: Bytes,
}

/// The response to [`EnvelopeRequest`].
#[derive(Message, Clone, Debug, PartialEq)]
#[message(response, key = 58, versions = "0", flexible = "0+")]
pub struct EnvelopeResponse {
    pub response_data: Option<Bytes>,
    pub error_code: i16,
}
