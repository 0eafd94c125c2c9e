//! Envelope (58): version 0. A broker forwards a client's request to the active controller (KIP-590).
//!
//! The broker calls [`seal`], and the controller calls [`open`].

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use bytes::{BufMut, Bytes, BytesMut};
use ottla_auth::sasl::oauthbearer::GROUPS_MAX;
use ottla_model::ErrorCode;
use ottla_protocol::api::envelope::EnvelopeRequest;
use ottla_protocol::{
    ApiKey, Decoder, EncodeError, Encoder, Message, RequestHeader, RequestKey, ResponseHeader, Str, Tree,
};

use super::context::{Principal, RequestContext};
use super::limits;

const PRINCIPAL_VERSION: i16 = 0;
/// The decoder counts a group once, and again for each 256 bytes of its name and of the user's.
const PRINCIPAL_ENTRIES_MAX: usize = limits::HEADER_ENTRIES_MAX + 8 * GROUPS_MAX;

/// Kafka's `DefaultPrincipalData` with Ottla's tag. Other tags are skipped: Strimzi's 575 holds the client's token.
#[derive(Message, Clone, Debug, PartialEq)]
#[message(data, versions = "0", flexible = "0+")]
struct ForwardedPrincipal {
    r#type: Str,
    name: Str,
    token_authenticated: bool,
    #[field(versions = "0+", tag = 10000)]
    groups: Vec<Str>,
}

/// Wraps a client's request and its header in an Envelope. `body` is the request without its header.
pub fn seal(context: &RequestContext, body: &Bytes) -> Result<EnvelopeRequest, EncodeError> {
    let mut e = Encoder::new();
    let header = RequestHeader {
        request_api_key: context.api_key.number(),
        request_api_version: context.api_version,
        correlation_id: context.correlation_id,
        client_id: context.client_id.clone(),
    };
    header.encode(&mut e, context.api_key.request_header_version(context.api_version))?;
    let mut request_data = BytesMut::from(&e.finish_bytes()?[..]);
    request_data.extend_from_slice(body);
    let mut request_principal = BytesMut::new();
    request_principal.put_i16(PRINCIPAL_VERSION);
    let Principal { r#type, name, token_authenticated, groups } = Principal::clone(&context.principal);
    let groups = groups.into_iter().map(Str::from).collect();
    let principal = ForwardedPrincipal { r#type, name, token_authenticated, groups };
    request_principal.extend_from_slice(&principal.encode_to_bytes(PRINCIPAL_VERSION)?);
    let client_host_address = match context.peer.ip() {
        IpAddr::V4(address) => Bytes::copy_from_slice(&address.octets()),
        IpAddr::V6(address) => Bytes::copy_from_slice(&address.octets()),
    };
    Ok(EnvelopeRequest {
        request_data: request_data.freeze(),
        request_principal: Some(request_principal.freeze()),
        client_host_address,
    })
}

/// Returns the context and body of the request inside an Envelope. `outer` is the context of the Envelope itself.
///
/// Errors: INVALID_REQUEST, PRINCIPAL_DESERIALIZATION_FAILURE, UNSUPPORTED_VERSION.
pub fn open(
    outer: &RequestContext,
    request: EnvelopeRequest,
) -> Result<(RequestContext, Decoder), ErrorCode> {
    let peer = address_of(&request.client_host_address).ok_or(ErrorCode::InvalidRequest)?;
    let principal = request.request_principal.and_then(principal_of);
    let principal = principal.ok_or(ErrorCode::PrincipalDeserializationFailure)?;
    let mut inner = Decoder::new(request.request_data);
    let peer = SocketAddr::new(peer, 0);
    let (api_key, header) =
        limits::decode_header(&mut inner, peer).map_err(|_| ErrorCode::UnsupportedVersion)?;
    if !api_key.kafka().is_some_and(ApiKey::is_forwarded) {
        return Err(ErrorCode::InvalidRequest);
    }
    let context = RequestContext {
        api_key,
        api_version: header.request_api_version,
        correlation_id: header.correlation_id,
        client_id: header.client_id,
        peer,
        principal: Arc::new(principal),
        listener: Arc::clone(&outer.listener),
        security_protocol: outer.security_protocol,
        is_forwarded: true,
        connection_id: outer.connection_id,
        long_poll: None,
        meter: None,
    };
    Ok((context, inner))
}

/// Returns whether any error code of an encoded response is NOT_CONTROLLER.
pub fn says_not_controller(api_key: RequestKey, version: i16, response: &Bytes) -> bool {
    fn contains_not_controller(tree: &Tree) -> bool {
        const NOT_CONTROLLER: Tree = Tree::Int(ErrorCode::NotController.code() as i64);
        match tree {
            Tree::Array(items) => items.iter().any(contains_not_controller),
            Tree::Struct(fields) => fields.iter().any(|(name, field)| {
                (*name == "ErrorCode" && *field == NOT_CONTROLLER) || contains_not_controller(field)
            }),
            _ => false,
        }
    }
    let mut d = Decoder::new(response.clone());
    let header = ResponseHeader::decode(&mut d, api_key.response_header_version(version));
    let body = header.and_then(|_| api_key.response_schema().decode(&mut d, version));
    body.is_ok_and(|body| contains_not_controller(&body.tree(version)))
}

pub fn address_of(bytes: &[u8]) -> Option<IpAddr> {
    let v4 = <[u8; 4]>::try_from(bytes).map(IpAddr::from).ok();
    v4.or_else(|| <[u8; 16]>::try_from(bytes).map(IpAddr::from).ok())
}

/// Decodes a principal in the format of Kafka's default principal builder.
pub fn principal_of(bytes: Bytes) -> Option<Principal> {
    let mut d = Decoder::new(bytes);
    d.limit_entries(PRINCIPAL_ENTRIES_MAX);
    let version = d.i16().ok().filter(|version| *version == PRINCIPAL_VERSION)?;
    let ForwardedPrincipal { r#type, name, token_authenticated, groups } =
        Message::decode(&mut d, version).ok()?;
    Some(Principal { r#type, name, token_authenticated, groups: groups.iter().map(Str::to_string).collect() })
}
