//! Headers of requests and responses.

use crate::{ApiKey, DecodeError, DecodeErrorKind, Decoder, Message, RequestKey, Str};

/// The header of every request.
#[derive(Message, Clone, Debug, PartialEq)]
#[message(header, versions = "1-2", flexible = "2+")]
pub struct RequestHeader {
    pub request_api_key: i16,
    pub request_api_version: i16,
    pub correlation_id: i32,
    #[field(never_flexible)]
    pub client_id: Option<Str>,
}

/// The header of every response.
#[derive(Message, Clone, Debug, PartialEq)]
#[message(header, versions = "0-1", flexible = "1+")]
pub struct ResponseHeader {
    pub correlation_id: i32,
}

impl RequestHeader {
    /// Decodes the header of a request frame, in the header version that the request's key and version require. Leaves
    /// the decoder at the start of the body.
    ///
    /// The request version is not checked, because an ApiVersions request of an unknown version still gets a response.
    pub fn decode_frame(d: &mut Decoder) -> Result<(ApiKey, Self), DecodeError> {
        Self::decode_with(d, ApiKey::from_i16)
    }

    /// As [`Self::decode_frame`], but accepts the private keys too.
    pub fn decode_any_frame(d: &mut Decoder) -> Result<(RequestKey, Self), DecodeError> {
        Self::decode_with(d, RequestKey::from_i16)
    }

    fn decode_with<K: Copy + Into<RequestKey>>(
        d: &mut Decoder,
        key_of: impl FnOnce(i16) -> Option<K>,
    ) -> Result<(K, Self), DecodeError> {
        let request_api_key = d.i16()?;
        let request_api_version = d.i16()?;
        let Some(key) = key_of(request_api_key) else {
            return Err(d.error(DecodeErrorKind::UnknownKey(request_api_key)));
        };
        let correlation_id = d.i32()?;
        d.set_flexible(false);
        let client_id = d.nullable_field("ClientId", 1)?;
        d.set_flexible(key.into().request_header_version(request_api_version) >= 2);
        d.skip_tags()?;
        Ok((key, Self { request_api_key, request_api_version, correlation_id, client_id }))
    }
}
