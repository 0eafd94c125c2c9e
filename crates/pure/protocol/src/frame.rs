//! Complete request and response frames: length, header and body.

use bytes::Bytes;

use crate::{
    AnyMessage, ApiKey, DecodeError, Decoder, EncodeError, Encoder, Message, PrivateRequest, Request,
    RequestHeader, RequestKey, ResponseHeader, Segment,
};

/// Encodes a request frame, including its length prefix.
pub fn encode_request<R: Request>(
    request: &R,
    version: i16,
    correlation_id: i32,
    client_id: Option<crate::Str>,
) -> Result<Vec<Segment>, EncodeError> {
    let mut e = begin_request(R::KEY.into(), version, correlation_id, client_id)?;
    request.encode(&mut e, version)?;
    e.finish_frame()
}

/// As [`encode_request`], for a request of `key` whose type is known only at run time.
pub fn encode_any_request(
    key: ApiKey,
    request: &AnyMessage,
    version: i16,
    correlation_id: i32,
    client_id: Option<crate::Str>,
) -> Result<Vec<Segment>, EncodeError> {
    let mut e = begin_request(key.into(), version, correlation_id, client_id)?;
    request.encode(&mut e, version)?;
    e.finish_frame()
}

/// As [`encode_request`], for a private API.
pub fn encode_private_request<R: PrivateRequest>(
    request: &R,
    version: i16,
    correlation_id: i32,
    client_id: Option<crate::Str>,
) -> Result<Vec<Segment>, EncodeError> {
    let mut e = begin_request(R::KEY.into(), version, correlation_id, client_id)?;
    request.encode(&mut e, version)?;
    e.finish_frame()
}

fn begin_request(
    key: RequestKey,
    version: i16,
    correlation_id: i32,
    client_id: Option<crate::Str>,
) -> Result<Encoder, EncodeError> {
    let mut e = Encoder::frame();
    e.limit_strings();
    let header = RequestHeader {
        request_api_key: key.number(),
        request_api_version: version,
        correlation_id,
        client_id,
    };
    header.encode(&mut e, key.request_header_version(version))?;
    Ok(e)
}

/// Encodes the response frame for a request of this key and version, including its length prefix.
pub fn encode_response<M: Message>(
    key: ApiKey,
    version: i16,
    correlation_id: i32,
    response: &M,
) -> Result<Vec<Segment>, EncodeError> {
    let mut e = Encoder::frame();
    ResponseHeader { correlation_id }.encode(&mut e, key.response_header_version(version))?;
    response.encode(&mut e, version)?;
    e.finish_frame()
}

/// Decodes a response frame whose length prefix has been removed. Returns the correlation id and the body.
pub fn decode_response<R: Request>(frame: Bytes, version: i16) -> Result<(i32, R::Response), DecodeError> {
    let mut d = Decoder::new(frame);
    let header = ResponseHeader::decode(&mut d, R::KEY.response_header_version(version))?;
    Ok((header.correlation_id, R::Response::decode(&mut d, version)?))
}

/// As [`decode_response`], for a private API.
pub fn decode_private_response<R: PrivateRequest>(
    frame: Bytes,
    version: i16,
) -> Result<(i32, R::Response), DecodeError> {
    let mut d = Decoder::new(frame);
    let header = ResponseHeader::decode(&mut d, RequestKey::from(R::KEY).response_header_version(version))?;
    Ok((header.correlation_id, R::Response::decode(&mut d, version)?))
}

/// As [`decode_response`], for a `key` that is known only at run time.
pub fn decode_any_response(
    key: ApiKey,
    frame: Bytes,
    version: i16,
) -> Result<(i32, AnyMessage), DecodeError> {
    let mut d = Decoder::new(frame);
    let header = ResponseHeader::decode(&mut d, key.response_header_version(version))?;
    Ok((header.correlation_id, key.response_schema().decode(&mut d, version)?))
}
