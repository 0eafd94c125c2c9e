//! A request to either API after parsing, and its response.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr};
use std::str::FromStr;
use std::time::Duration;

use bytes::Bytes;
use http_body_util::BodyExt;
use ottla_http::header::{HeaderMap, HeaderValue, WWW_AUTHENTICATE};
use ottla_http::origin::header_text;
use ottla_http::{BodyCharge, FairQueue, Method, Party, Peer, Request, Response, StatusCode, Unsent};
use ottla_schemas::Json;
use percent_encoding::percent_decode_str;
use serde::Serialize;
use serde::de::IgnoredAny;
use serde_json::json;
use serde_json::value::RawValue;

use crate::error::{ApiError, TIMED_OUT, UNAVAILABLE};

/// The time after which a request fails, apart from the time that a fetch waits for records.
pub const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);
/// The most bytes of large responses that callers of one API have yet to receive.
pub const UNSENT_BYTES_MAX: u32 = 64 << 20;
/// The most commas and opening brackets of a body, outside its strings.
const BODY_VALUES_MAX: usize = 500_000;

pub struct Call {
    pub method: Method,
    /// The decoded segments of the path, without empty ones.
    pub path: Vec<String>,
    pub params: Params,
    pub headers: HeaderMap,
    pub body: Bytes,
    /// The address of the connection, or the unspecified one for a request from this process.
    pub address: IpAddr,
    charge: BodyCharge,
}

/// The parameters of the query.
#[derive(Clone, Debug, Default)]
pub struct Params(Vec<(String, String)>);

impl Call {
    pub async fn of(request: Request) -> Result<Self, ApiError> {
        let (head, body) = request.into_parts();
        let Ok(body) = body.collect().await;
        let target = head.uri.path_and_query().map_or("", |target| target.as_str());
        let method = if head.method == Method::HEAD { Method::GET } else { head.method };
        let (address, charge) = (Peer::address_of(&head.extensions), head.extensions.get().cloned());
        let (body, charge) = (body.to_bytes(), charge.unwrap_or_default());
        Ok(Self { method, headers: head.headers, body, address, charge, ..Self::get(target)? })
    }

    /// Frees the memory of a body that the request does not need.
    pub fn discard_body(&mut self) {
        self.body = Bytes::new();
        self.charge.release();
    }

    /// Returns the GET request for a path with its query.
    pub fn get(target: &str) -> Result<Self, ApiError> {
        let (path, query) = target.split_once('?').unwrap_or((target, ""));
        let segments = path.split('/').filter(|segment| !segment.is_empty());
        let path: Result<_, _> =
            segments.map(|it| percent_decode_str(it).decode_utf8().map(String::from)).collect();
        Ok(Self {
            method: Method::GET,
            path: path.map_err(|_| ApiError::new(400, "The path is not UTF-8"))?,
            params: Params(form_urlencoded::parse(query.as_bytes()).into_owned().collect()),
            headers: HeaderMap::new(),
            body: Bytes::new(),
            address: Ipv4Addr::UNSPECIFIED.into(),
            charge: BodyCharge::default(),
        })
    }

    /// Returns the media type of the body in lower case, without its parameters.
    pub fn content_type(&self) -> String {
        let header = header_text(&self.headers, "content-type");
        header.split(';').next().unwrap_or_default().trim().to_ascii_lowercase()
    }

    /// Returns the type of `offered` that the `Accept` header rates highest, and of equal ones the first.
    pub fn negotiate(&self, offered: &[&'static str]) -> Result<&'static str, ApiError> {
        let ranges = self.headers.get_all("accept").into_iter().filter_map(|value| value.to_str().ok());
        let rate = |range: &str| {
            let mut parts = range.split(';').map(str::trim);
            let name = parts.next().unwrap_or_default().to_ascii_lowercase();
            (name, parts.find_map(|part| part.strip_prefix("q=")?.parse::<f32>().ok()).unwrap_or(1.0))
        };
        let ranges: Vec<_> =
            ranges.flat_map(|it| it.split(',')).map(rate).filter(|it| !it.0.is_empty()).collect();
        let quality = |offer: &str| {
            let of = |name: &str| ranges.iter().find(|(range, _)| range == name).map(|(_, quality)| *quality);
            let wildcard = || of("application/*").or(of("*/*")).or(of("*")).map(|quality| quality * 0.999);
            of(offer).or_else(wildcard).unwrap_or(if ranges.is_empty() { 1.0 } else { 0.0 })
        };
        let best = offered.iter().rev().max_by(|a, b| quality(a).total_cmp(&quality(b)));
        best.copied()
            .filter(|it| quality(it) > 0.0)
            .ok_or_else(|| ApiError::of_status(StatusCode::NOT_ACCEPTABLE))
    }
}

/// Parses a body, which must be a JSON object.
pub fn json_object(body: &[u8]) -> Result<Json<'_>, ApiError> {
    parse_object(body, Json::parse)
}

/// Returns the text of each member of a body, which must be a JSON object.
pub fn json_fields(body: &[u8]) -> Result<BTreeMap<String, &RawValue>, ApiError> {
    parse_object(body, serde_json::from_slice)
}

fn parse_object<'a, T>(body: &'a [u8], parse: fn(&'a [u8]) -> serde_json::Result<T>) -> Result<T, ApiError> {
    let body = body.strip_prefix("\u{feff}".as_bytes()).unwrap_or(body);
    if count_values(body) > BODY_VALUES_MAX {
        return Err(ApiError::new(
            413,
            format!("The request body has more than {BODY_VALUES_MAX} JSON values"),
        ));
    }
    // A map's deserializer would also accept `null`, and would not report the syntax errors of other values.
    let parsed = match body.trim_ascii_start().first() {
        Some(b'{') => parse(body).map(Some),
        _ => serde_json::from_slice::<IgnoredAny>(body).map(|_| None),
    };
    match parsed {
        Ok(Some(object)) => Ok(object),
        Err(error) if !body.is_empty() => {
            Err(ApiError::new(400, format!("The request body is not JSON: {error}")))
        }
        _ => Err(ApiError::new(422, "The request body must be a JSON object")),
    }
}

fn count_values(json: &[u8]) -> usize {
    let (mut count, mut is_string, mut bytes) = (0, false, json.iter());
    while let Some(byte) = bytes.next() {
        match byte {
            b'"' => is_string = !is_string,
            b'\\' => drop(bytes.next()),
            b',' | b'[' | b'{' if !is_string => count += 1,
            _ => {}
        }
    }
    count
}

impl Params {
    pub fn all<'a>(&'a self, name: &'a str) -> impl Iterator<Item = &'a str> {
        self.0.iter().filter(move |(key, _)| key == name).map(|(_, value)| value.as_str())
    }

    pub fn text<'a>(&'a self, name: &'a str) -> Option<&'a str> {
        self.all(name).next()
    }

    /// Returns whether a flag is `true`, in any case.
    pub fn flag(&self, name: &str) -> bool {
        self.text(name).is_some_and(|value| value.eq_ignore_ascii_case("true"))
    }

    pub fn number<T: FromStr>(&self, name: &str) -> Result<Option<T>, ApiError> {
        let invalid =
            |text| ApiError::new(400, format!("The parameter {name}={text:.40} is not a valid number"));
        let text = self.text(name).filter(|text| !text.is_empty());
        text.map(|text| text.parse().map_err(|_| invalid(text))).transpose()
    }
}

pub fn json_body(value: &impl Serialize) -> Bytes {
    serde_json::to_vec(value).expect("invariant: a JSON value can be printed").into()
}

/// Returns the status and the body of an error.
pub fn error_body(error: &ApiError) -> (StatusCode, Bytes) {
    (error.status(), json_body(&json!({ "error_code": error.code, "message": error.message })))
}

/// Returns the response for a result. `error_type` is the content type of an error.
pub fn respond(
    result: Result<(&'static str, Bytes), ApiError>,
    error_type: &'static str,
    (unsent, party): (&Unsent, &Party),
) -> Response {
    let busy = || ApiError::new(UNAVAILABLE, "Too many large responses are being sent. Try again");
    let error = match result.and_then(|(kind, body)| Ok((kind, unsent.count(party, body).ok_or_else(busy)?)))
    {
        Ok((content_type, body)) => return ottla_http::response(StatusCode::OK, content_type, body),
        Err(error) => error,
    };
    let (status, body) = error_body(&error);
    let mut response = ottla_http::response(status, error_type, body);
    if status == StatusCode::UNAUTHORIZED {
        response.headers_mut().insert(WWW_AUTHENTICATE, HeaderValue::from_static("Basic realm=\"Ottla\""));
    }
    response
}

/// Fails a request that takes longer than `limit`.
pub async fn within<T>(
    limit: Duration,
    work: impl Future<Output = Result<T, ApiError>>,
) -> Result<T, ApiError> {
    let message =
        |_| format!("The request took longer than {} s. A change may have been stored", limit.as_secs());
    tokio::time::timeout(limit, work).await.map_err(|elapsed| ApiError::new(TIMED_OUT, message(elapsed)))?
}

/// A kind of work that runs on other threads, because the services share theirs with the health checks.
pub struct Offload(FairQueue);

impl Offload {
    /// Returns a kind of which this many pieces run at once, even if their requests are cancelled.
    pub fn new(threads: usize) -> Self {
        Self(FairQueue::new(threads))
    }

    /// Runs `work` when it is the turn of `party`, which has at most half of the threads, or the only one.
    pub async fn run<T: Send + 'static>(
        &self,
        party: &Party,
        work: impl FnOnce() -> Result<T, ApiError> + Send + 'static,
    ) -> Result<T, ApiError> {
        let result = self.0.run_blocking(party, work).await;
        result.map_err(|_| ApiError::new(UNAVAILABLE, "The request was interrupted"))?
    }
}
