//! The URL of a JWKS or a token endpoint: checks that it is allowed, and reads it with limits on time and size.

use std::fs::File;
use std::io::Read;
use std::path::{Path, PathBuf};
use std::thread;
use std::time::{Duration, Instant};

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use ottla_auth::{LoginModule, Secret, quote};
use ottla_model::{Backoff, text};
use serde_json::Value;
use ureq::http::{Response, Uri};
use ureq::{Agent, Body};
use zeroize::Zeroizing;

use super::https;
use crate::configs::Configs;
use crate::{ConfigError, LoginError};

/// The most redirects that a request to an identity provider follows.
const REDIRECTS_MAX: u32 = 10;
/// The size of the largest response or file.
const DOCUMENT_BYTES_MAX: u64 = 1 << 20;
/// The default of both timeouts, in milliseconds. Kafka has none.
const TIMEOUT_MS: u64 = 10_000;

pub enum Endpoint {
    File(PathBuf),
    Http(Http),
}

pub struct Http {
    uri: Uri,
    /// The URL without a password or query, for messages.
    pub shown: String,
    agent: Agent,
}

/// The timeouts of a request. Zero means none.
#[derive(Clone, Copy)]
pub struct Timeouts {
    pub connect: Duration,
    pub read: Duration,
}

impl Endpoint {
    /// Reads the URL in `config`. The `ssl.*` options of `module` apply to HTTPS.
    pub fn new(configs: &Configs<'_>, config: &str, module: &LoginModule) -> Result<Self, ConfigError> {
        let url = configs.text(config).ok_or_else(|| ConfigError::new(config, "not set"))?;
        let timeouts = Timeouts {
            connect: configs.millis("sasl.login.connect.timeout.ms", TIMEOUT_MS)?,
            read: configs.millis("sasl.login.read.timeout.ms", TIMEOUT_MS)?,
        };
        Self::at(configs, config, &url, module, timeouts, &|shown| {
            check_allowed(configs, config, "urls", &url, shown)
        })
    }

    /// Returns the endpoint at `url`, if `check` allows it. That receives the URL in the form for messages.
    pub fn at(
        configs: &Configs<'_>,
        config: &str,
        url: &str,
        module: &LoginModule,
        timeouts: Timeouts,
        check: &dyn Fn(&str) -> Result<(), ConfigError>,
    ) -> Result<Self, ConfigError> {
        let invalid =
            || ConfigError::new(config, "expected a URL that starts with https://, http:// or file:/");
        let (scheme, rest) = url.split_once(':').ok_or_else(invalid)?;
        let scheme = scheme.to_lowercase();
        if scheme == "file" {
            check(url)?;
            let path = rest
                .strip_prefix("//localhost/")
                .map_or_else(|| rest.into(), |path| Path::new("/").join(path));
            return Ok(Self::File(path.components().collect()));
        }
        let uri: Uri =
            url.parse().ok().filter(|_| scheme == "http" || scheme == "https").ok_or_else(invalid)?;
        let host = uri
            .authority()
            .and_then(|authority| authority.as_str().rsplit('@').next())
            .ok_or_else(invalid)?;
        let shown = format!("{scheme}://{host}{}", uri.path());
        check(&shown)?;

        let [connect, read] = [timeouts.connect, timeouts.read].map(|it| (!it.is_zero()).then_some(it));
        let settings = ottla_tls::https::config_builder()
            .max_redirects(REDIRECTS_MAX)
            .https_only(scheme == "https")
            .proxy(if scheme == "https" { https::proxy(configs.system)? } else { None })
            .max_idle_connections(0)
            .accept("application/json")
            .timeout_connect(connect)
            .timeout_recv_response(read)
            .timeout_global(connect.zip(read).map(|(connect, read)| connect + read));
        let agent = https::agent(settings.build(), configs, module).map_err(|error| {
            ConfigError::new(config, error).quoting_jaas("cannot load the TLS settings for this URL")
        })?;
        Ok(Self::Http(Http { uri, shown, agent }))
    }
}

/// Checks a URL or file against Kafka's allow list `kind`. For a client the list applies only if it is set, because a
/// Rust program has no system properties of its own.
pub fn check_allowed(
    configs: &Configs<'_>,
    config: &str,
    kind: &str,
    value: &str,
    shown: &str,
) -> Result<(), ConfigError> {
    match configs.listener.is_none() && configs.system.get(&allow_list(kind)).is_none() {
        true => Ok(()),
        false => check_listed(configs, config, kind, value, shown),
    }
}

fn allow_list(kind: &str) -> String {
    format!("org.apache.kafka.sasl.oauthbearer.allowed.{kind}")
}

/// Fails unless the allow list `kind` is set and has `value`.
pub fn check_listed(
    configs: &Configs<'_>,
    config: &str,
    kind: &str,
    value: &str,
    shown: &str,
) -> Result<(), ConfigError> {
    let property = allow_list(kind);
    if configs.system.lists(&property, value) == Some(true) {
        return Ok(());
    }
    Err(ConfigError::new(config, format!("{shown} is not allowed; add it to -D{property} in KAFKA_OPTS")))
}

/// Returns the value of an `Authorization` header.
pub fn basic_authorization(id: &str, secret: &str) -> Secret {
    let credentials = Secret::from(format!("{id}:{secret}"));
    format!("Basic {}", STANDARD.encode(credentials.expose())).into()
}

/// Reads a text file. The error is retriable, because another program may be replacing the file.
pub fn read_file(path: &Path) -> Result<Secret, LoginError> {
    let text = File::open(path).and_then(read_limited);
    text.map_err(|error| LoginError::retriable(format!("cannot read {}: {error}", path.display())))
}

fn read_limited(reader: impl Read) -> std::io::Result<Secret> {
    let mut bytes = Zeroizing::new(Vec::new());
    if reader.take(DOCUMENT_BYTES_MAX + 1).read_to_end(&mut bytes)? as u64 > DOCUMENT_BYTES_MAX {
        return Err(std::io::Error::other(format!("it is larger than {DOCUMENT_BYTES_MAX} bytes")));
    }
    Ok(text::decode(&bytes).into())
}

impl Http {
    /// Fetches a key set. Some servers, such as Kubernetes, offer it only under its own media type (RFC 7517).
    pub fn get_keys(&self, authorization: Option<&Secret>) -> Result<Secret, LoginError> {
        let accepted = "application/jwk-set+json, application/json, */*;q=0.1";
        let request = self.agent.get(&self.uri).header("Accept", accepted);
        self.body(
            authorization
                .iter()
                .fold(request, |request, it| request.header("Authorization", it.expose()))
                .call(),
        )
    }

    /// Posts a form. Redirects are not followed, because the request contains a secret.
    pub fn post(&self, authorization: Option<&Secret>, form: &Secret) -> Result<Secret, LoginError> {
        let mut request = self.agent.post(&self.uri).config().max_redirects(0).build();
        if let Some(authorization) = authorization {
            request = request.header("Authorization", authorization.expose());
        }
        let request =
            request.header("Cache-Control", "no-cache").content_type("application/x-www-form-urlencoded");
        self.body(request.send(form.expose()))
    }

    fn body(&self, response: Result<Response<Body>, ureq::Error>) -> Result<Secret, LoginError> {
        let url = &self.shown;
        let response = response.map_err(|error| match ottla_tls::https::explain(&error) {
            Some(failure) if failure.is_authentication => LoginError::fatal(format!("{url}: {failure}")),
            Some(failure) => LoginError::retriable(format!("{url}: {failure}")),
            None => LoginError::retriable(format!("the request to {url} failed: {error}")),
        })?;
        let status = response.status();
        let body = read_limited(response.into_body().into_reader())
            .map_err(|error| LoginError::retriable(format!("cannot read the response of {url}: {error}")))?;
        if status.is_success() {
            return Ok(body);
        }
        // Only the error fields of RFC 6749 and of Okta are shown: an error page may repeat the request.
        let json: Value = serde_json::from_str(body.expose()).unwrap_or_default();
        let fields = ["error", "error_description", "errorCode", "errorSummary"];
        let details =
            fields.iter().filter_map(|name| Some(format!(", {name} {}", quote(json[name].as_str()?))));
        let message =
            format!("{url} responded with HTTP status {}{}", status.as_u16(), details.collect::<String>());
        let is_temporary = status.is_server_error() || matches!(status.as_u16(), 408 | 429);
        Err(if is_temporary { LoginError::retriable(message) } else { LoginError::fatal(message) })
    }
}

/// The retries of a request: the backoff doubles until the time is used up.
#[derive(Clone, Copy)]
pub struct Retries {
    pub backoff: Duration,
    pub total: Duration,
}

impl Retries {
    pub const NONE: Self = Self { backoff: Duration::from_millis(1), total: Duration::ZERO };

    /// Reads `<prefix>.retry.backoff.ms` and `<prefix>.retry.backoff.max.ms`.
    pub fn new(configs: &Configs<'_>, prefix: &str) -> Result<Self, ConfigError> {
        let backoff =
            configs.millis(&format!("{prefix}.retry.backoff.ms"), 100)?.max(Duration::from_millis(1));
        Ok(Self { backoff, total: configs.millis(&format!("{prefix}.retry.backoff.max.ms"), 10_000)? })
    }

    pub fn run<T>(self, request: impl Fn() -> Result<T, LoginError>) -> Result<T, LoginError> {
        let (start, mut pauses) = (Instant::now(), Backoff::new(self.backoff, Duration::MAX).pauses());
        loop {
            let pause = pauses.after_failure();
            match request() {
                Err(error) if error.is_retriable() && start.elapsed() + pause <= self.total => {
                    tracing::debug!(%error, "retrying the request to the identity provider");
                }
                result => return result,
            }
            // tidy: thread::sleep, because nothing signals that an identity provider has recovered.
            thread::sleep(pause);
        }
    }
}
