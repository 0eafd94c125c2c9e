//! The HTTP client for an OTLP collector.

use std::time::Duration;

use ottla_settings::SystemProperties;
use ottla_tls::https;
use ureq::Agent;
use ureq::http::Uri;

/// The time limit of one request, which is the default of OpenTelemetry's exporters.
const TIMEOUT: Duration = Duration::from_secs(10);
/// A longer response closes the connection instead of being read.
const RESPONSE_BYTES_MAX: u64 = 64 << 10;

/// A blocking client for one URL.
pub struct Collector {
    url: Uri,
    agent: Agent,
}

/// A failed export.
pub struct Failure {
    pub kind: FailureKind,
    pub cause: String,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum FailureKind {
    /// The collector is unreachable or overloaded, and the request may be sent again.
    Unavailable,
    /// The collector has rejected the content of the request.
    Invalid,
    /// Repeating the request would not help, or could count its metrics twice.
    Final,
}

impl Collector {
    /// Creates a client without connecting. HTTPS trusts `javax.net.ssl.trustStore`, or else the system's roots.
    pub fn new(url: &Uri, system: &SystemProperties) -> Result<Self, String> {
        let mut settings = https::config_builder().timeout_global(Some(TIMEOUT));
        let mut tls = None;
        if url.scheme_str() == Some("https") {
            let proxy = https::proxy("https", &|name| system.get(name)).map_err(|error| error.to_string())?;
            settings = settings.proxy(proxy);
            tls = Some(system.default_client_tls()?);
        }
        Ok(Self { url: url.clone(), agent: https::agent(settings.build(), tls) })
    }

    /// Returns the host and the port. The rest of the URL may hold a token.
    pub fn address(&self) -> &str {
        self.url.authority().map_or("", |authority| authority.as_str())
    }

    /// Sends an encoded `ExportMetricsServiceRequest`.
    pub fn export(&self, request: &[u8]) -> Result<(), Failure> {
        let sent = self.agent.post(&self.url).content_type("application/x-protobuf").send(request);
        let mut response = sent.map_err(|error| match error {
            ureq::Error::Timeout(_) => Failure {
                kind: FailureKind::Final,
                cause: format!("no response within {} s", TIMEOUT.as_secs()),
            },
            ureq::Error::Io(ref io_error) => match https::explain(&error) {
                Some(failure) => {
                    // The advice names the trust store of a listener, which does not apply here.
                    let cause =
                        failure.to_string().replace("ssl.truststore.location", "javax.net.ssl.trustStore");
                    Failure { kind: FailureKind::Final, cause }
                }
                None => Failure { kind: FailureKind::Unavailable, cause: io_error.to_string() },
            },
            other => Failure { kind: FailureKind::Unavailable, cause: other.to_string() },
        })?;
        // The connection is reused only after its response has been read.
        let _ = response.body_mut().with_config().limit(RESPONSE_BYTES_MAX).read_to_vec();
        let kind = match response.status().as_u16() {
            200..300 => return Ok(()),
            429 | 502..=504 => FailureKind::Unavailable,
            400 | 413 => FailureKind::Invalid,
            _ => FailureKind::Final,
        };
        Err(Failure { kind, cause: format!("HTTP status {}", response.status()) })
    }
}
