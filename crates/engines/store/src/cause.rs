//! Describes the errors of `object_store` without their secrets.
//!
//! Its own texts contain URLs with SAS tokens, and response bodies that echo key ids and signatures. A description is
//! therefore built only from the status, the store's error code and the innermost error of the connection.

use std::error::Error;
use std::time::Duration;

use object_store::RetryError;
use object_store::client::{HttpError, HttpErrorKind};

const CODE_BYTES_MAX: usize = 64;

/// The codes after which a repetition of the request may succeed, whatever their status.
const TRANSIENT_CODES: [&str; 18] = [
    // The request was damaged or delayed on its way.
    "BadDigest",
    "Crc64Mismatch",
    "IncompleteBody",
    "Md5Mismatch",
    "RequestTimeTooSkewed",
    "RequestTimeout",
    "XAmzContentChecksumMismatch",
    "XAmzContentSHA256Mismatch",
    // The client renews temporary credentials.
    "ExpiredToken",
    "TokenRefreshRequired",
    // Another request for the same object is in progress.
    "ConditionalRequestConflict",
    "OperationAborted",
    // S3's key service and some compatible servers throttle with these.
    "KMS.ThrottlingException",
    "SlowDown",
    "Throttling",
    "ThrottlingException",
    // S3 reports a failure to complete an upload with the status 200.
    "InternalError",
    "ServiceUnavailable",
];

/// The parts of a failed request that are safe to show.
pub(crate) struct Cause {
    pub status: Option<u16>,
    /// Such as `NoSuchBucket`.
    pub code: Option<String>,
    pub text: String,
    /// False if the client itself raised the error, such as for a response that does not match its request.
    pub is_of_request: bool,
    pub is_timeout: bool,
    /// Whether a connection could not be opened, or has failed or stalled.
    is_of_connection: bool,
}

impl Cause {
    pub fn of(error: &object_store::Error) -> Self {
        let chain: Vec<&(dyn Error + 'static)> =
            std::iter::successors(Some(error as &(dyn Error + 'static)), |&error| error.source()).collect();
        let response = chain.iter().find_map(|error| error.downcast_ref::<RetryError>());
        let status = response.and_then(RetryError::status);
        let code = response.and_then(RetryError::body).and_then(error_code);
        let innermost = chain[chain.len() - 1];
        let http = chain.iter().find_map(|error| error.downcast_ref::<HttpError>());
        let text = match (status, http) {
            (Some(status), _) => {
                format!("status {status}{}", code.map(|code| format!(", {code}")).unwrap_or_default())
            }
            (None, Some(http)) => match http.kind() {
                HttpErrorKind::Timeout => "the request timed out".to_owned(),
                HttpErrorKind::InvalidRequest => {
                    "the request is invalid; check the endpoint and the options".to_owned()
                }
                HttpErrorKind::Connect => format!("cannot connect: {}", without_urls(innermost)),
                _ => format!("the connection failed: {}", without_urls(innermost)),
            },
            (None, None) if response.is_some() => {
                "the store redirected the request; check the region".to_owned()
            }
            // Such as a file with a token that cannot be read.
            (None, None) if innermost.is::<std::io::Error>() => without_urls(innermost),
            (None, None) => without_quotations(&innermost.to_string()),
        };
        let is_of_request = response.is_some() || http.is_some();
        Self {
            is_of_request,
            is_timeout: http.is_some_and(|http| http.kind() == HttpErrorKind::Timeout),
            is_of_connection: http.is_some_and(|http| http.kind() != HttpErrorKind::InvalidRequest),
            status: status.map(|status| status.as_u16()),
            code: code.map(str::to_owned),
            text,
        }
    }

    /// Returns the cause of a request that has made no progress for `timeout`.
    pub fn of_stall(timeout: Duration) -> Self {
        let text = format!("the request timed out after {timeout:?} without progress");
        Self { status: None, code: None, text, is_of_request: true, is_timeout: true, is_of_connection: true }
    }

    /// Returns whether the same request may succeed later without an operator's help.
    pub fn is_transient(&self) -> bool {
        self.is_of_connection
            || matches!(self.status, Some(408 | 429 | 500 | 502..=599))
            || self.code.as_deref().is_some_and(|code| TRANSIENT_CODES.contains(&code))
    }

    /// Returns whether the store has rejected the request for a reason that a repetition will not cure.
    pub fn is_denial(&self) -> bool {
        matches!(self.status, Some(400..=499))
            && !matches!(self.status, Some(404 | 416))
            && !self.is_transient()
    }
}

/// Returns the code in an XML error response. All three clouds use this element.
fn error_code(body: &str) -> Option<&str> {
    let code = body.split_once("<Code>")?.1.split_once("</Code>")?.0.trim();
    let is_word = code.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'.');
    // Key ids have no lower-case letters.
    (is_word && code.len() <= CODE_BYTES_MAX && code.contains(char::is_lowercase)).then_some(code)
}

fn without_urls(error: &dyn Error) -> String {
    let text = error.to_string();
    text.split(' ')
        .map(|word| if word.contains("://") { "[URL]" } else { word })
        .collect::<Vec<_>>()
        .join(" ")
}

/// Returns the start of a message, up to the first place where it may quote a value or a response.
fn without_quotations(text: &str) -> String {
    let start = text.split(['"', '\'', '`', '<', '{', '=', '\n']).next().unwrap_or_default();
    let start = start.split_once("://").map_or(start, |(before, _)| before);
    start.trim_end_matches([' ', ':']).chars().take(160).collect()
}

/// Describes why a client could not be built from `options`, without their values.
pub(crate) fn of_options<'a>(
    error: &object_store::Error,
    options: impl IntoIterator<Item = (&'a String, &'a String)>,
) -> String {
    let text = match error {
        object_store::Error::Generic { source, .. } => source.to_string(),
        other => other.to_string(),
    };
    let options: Vec<_> = options.into_iter().collect();
    if let Some((key, _)) = options.iter().find(|(_, value)| text.contains(&format!("\"{value}\""))) {
        return format!("the option {key} has an invalid value");
    }
    // A shorter value is no secret, and could be part of any word.
    let long = options.iter().filter(|(_, value)| value.len() >= 6);
    without_quotations(
        &long.fold(text, |text, (key, value)| text.replace(value.as_str(), &format!("[{key}]"))),
    )
}
