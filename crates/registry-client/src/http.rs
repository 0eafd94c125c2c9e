//! HTTP and HTTPS to the instances of a registry, with limits on time and size. Redirects are never followed.

use std::io::Read;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};
use std::{fmt, thread};

use ottla_client::ClientConfig;
use ottla_settings::SystemProperties;
use ottla_tls::https;
use ureq::Agent;
use ureq::http::Request;

use crate::access::{self, Endpoint};
use crate::error::RegistryError;
use crate::transport::{Method, Response, Transport};

/// The size of the largest response.
const RESPONSE_BYTES_MAX: u64 = 32 << 20;
const MEDIA_TYPE: &str = "application/vnd.schemaregistry.v1+json";
/// The pause before a registry that is loading its topic is called again.
const BACKOFF: Duration = Duration::from_millis(200);
/// Shorter than the time after which servers close an idle connection.
const IDLE_MAX: Duration = Duration::from_secs(4);

pub struct Http {
    endpoints: Vec<(Endpoint, Agent)>,
    /// The index of the endpoint that has responded last, and is tried first.
    preferred: AtomicUsize,
    timeout: Duration,
}

impl Http {
    /// Reads the configs and the stores that they name, without connecting.
    pub fn new(config: &ClientConfig) -> Result<Self, RegistryError> {
        let system = SystemProperties::from_env();
        let timeout = config.millis("request.timeout.ms");
        let connect = |endpoint: Endpoint| {
            let is_https = endpoint.is_https();
            let proxy = is_https.then(|| https::proxy("https", &|name| system.get(name))).transpose();
            let settings = https::config_builder()
                .proxy(proxy.map_err(|error| RegistryError::Config(error.to_string()))?.flatten())
                .max_idle_age(IDLE_MAX)
                .accept(format!("{MEDIA_TYPE}, application/json"))
                .timeout_connect(Some(config.millis("socket.connection.setup.timeout.ms")))
                .timeout_global(Some(timeout));
            let tls = is_https.then(|| access::tls(config, &system)).transpose()?;
            Ok::<_, RegistryError>((endpoint, https::agent(settings.build(), tls)))
        };
        let endpoints = access::endpoints(config)?.into_iter().map(connect).collect::<Result<_, _>>()?;
        Ok(Self { endpoints, preferred: AtomicUsize::new(0), timeout })
    }

    /// Tries each endpoint until one responds without a server error. Otherwise returns the last such response.
    fn send_to_any(&self, method: Method, path: &str, body: &[u8]) -> Result<Response, RegistryError> {
        let (first, mut failed, mut causes) = (self.preferred.load(Ordering::Relaxed), None, Vec::new());
        let mut is_untrusted = false;
        for index in (first..self.endpoints.len()).chain(0..first) {
            let (endpoint, agent) = &self.endpoints[index];
            match exchange(endpoint, agent, method, path, body) {
                Ok(response) if response.status >= 500 => failed = Some(response),
                Ok(response) => {
                    self.preferred.store(index, Ordering::Relaxed);
                    return Ok(response);
                }
                Err(error) => {
                    let (cause, is_authentication) = self.explain(&error);
                    is_untrusted |= is_authentication;
                    causes.push(format!("{}: {cause}", endpoint.url));
                }
            }
        }
        let kind = if is_untrusted { RegistryError::Authentication } else { RegistryError::Unreachable };
        failed.ok_or_else(|| kind(causes.join("; ")))
    }

    /// Returns the cause of a failed request, and whether that is a certificate.
    fn explain(&self, error: &ureq::Error) -> (String, bool) {
        if let Some(failure) = https::explain(error) {
            return (failure.to_string(), failure.is_authentication);
        }
        match error {
            ureq::Error::Io(error) => (error.to_string(), false),
            ureq::Error::Timeout(ureq::Timeout::Global) => {
                (format!("no response within {} ms (request.timeout.ms)", self.timeout.as_millis()), false)
            }
            ureq::Error::BodyExceedsLimit(_) => {
                (format!("the response is larger than {} MiB", RESPONSE_BYTES_MAX >> 20), false)
            }
            error => (error.to_string(), false),
        }
    }
}

fn exchange(
    endpoint: &Endpoint,
    agent: &Agent,
    method: Method,
    path: &str,
    body: &[u8],
) -> Result<Response, ureq::Error> {
    let mut request = Request::builder().uri(format!("{}{path}", endpoint.url));
    if let Some(authorization) = &endpoint.authorization {
        request = request.header("Authorization", authorization.expose());
    }
    let response = match method {
        Method::Get => agent.run(request.method("GET").body(())?),
        Method::Delete => agent.run(request.method("DELETE").body(())?),
        Method::Post => agent.run(request.method("POST").header("Content-Type", MEDIA_TYPE).body(body)?),
        Method::Put => agent.run(request.method("PUT").header("Content-Type", MEDIA_TYPE).body(body)?),
    }?;
    let (status, mut body) = (response.status().as_u16(), Vec::new());
    let length = response.into_body().into_reader().take(RESPONSE_BYTES_MAX + 1).read_to_end(&mut body)?;
    match length as u64 > RESPONSE_BYTES_MAX {
        true => Err(ureq::Error::BodyExceedsLimit(RESPONSE_BYTES_MAX)),
        false => Ok(Response { status, body }),
    }
}

impl Transport for Http {
    fn send(&self, method: Method, path: &str, body: &[u8]) -> Result<Response, RegistryError> {
        let start = Instant::now();
        loop {
            match self.send_to_any(method, path, body)? {
                Response { status: 429 | 503, .. } if start.elapsed() + BACKOFF < self.timeout => {}
                response => return Ok(response),
            }
            // tidy: thread::sleep, because nothing signals that a registry has loaded its topic.
            thread::sleep(BACKOFF);
        }
    }
}

impl fmt::Display for Http {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&Vec::from_iter(self.endpoints.iter().map(|(it, _)| it.url.as_str())).join(","))
    }
}
