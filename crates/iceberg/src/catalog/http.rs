//! Authenticated requests to a REST catalog, with limits on time and size. Redirects are never followed.

use std::io::Read;
use std::time::{Duration, Instant};

use bytes::Bytes;
use ottla_auth::Secret;
use ottla_settings::SystemProperties;
use ottla_store::AwsSigner;
use ottla_tls::https;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use serde_json::Value;
use tokio::sync::Mutex;
use ureq::Agent;
use ureq::http::request::{Builder, Request};

use crate::config::{Config, RestConfig, word};
use crate::error::{Error, Result};
use crate::system::blocking;

pub const RESPONSE_BYTES_MAX: u64 = 64 << 20;
/// Shorter than the time after which servers close an idle connection.
const IDLE_MAX: Duration = Duration::from_secs(4);
pub const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'_').remove(b'.').remove(b'~');

pub struct Http {
    config: RestConfig,
    agent: Agent,
    token_agent: Agent,
    signer: Option<AwsSigner>,
    /// The bearer token, and when to replace it. The lock is held while a new token is fetched.
    token: Mutex<Option<(Secret, Option<Instant>)>>,
}

/// A response with any status.
pub struct Response {
    pub status: u16,
    /// Null if the body is not JSON.
    pub json: Value,
    /// The size of the body.
    pub bytes: usize,
    /// The request, the status and the server's message, without secrets.
    description: String,
}

impl Response {
    /// Returns whether the catalog states that the table or its namespace does not exist.
    pub fn is_absent(&self) -> bool {
        let kind = self.json["error"]["type"].as_str().unwrap_or_default();
        self.status == 404
            && (kind.ends_with("NoSuchTableException") || kind.ends_with("NoSuchNamespaceException"))
    }

    /// Returns whether the status is 404, and comes from a catalog. Catalogs differ in the type of the error.
    pub fn is_not_found(&self) -> bool {
        self.status == 404 && self.json["error"].is_object()
    }

    /// Returns the body of a successful response.
    pub fn into_json(self) -> Result<Value> {
        let (is_not_found, text) = (self.is_not_found(), self.description);
        Err(match self.status {
            200..=299 if self.json.is_object() => return Ok(self.json),
            200..=299 => Error::Outage(format!("{text}, but the body is not a JSON object")),
            300..=399 => {
                Error::Refused(format!("{text}; redirects are not followed, so configure the target"))
            }
            401 | 419 => {
                Error::Refused(format!("{text}; check iceberg.catalog.token or iceberg.catalog.credential"))
            }
            409 => Error::Changed(text),
            // A proxy responds like this while it has no catalog behind it.
            404 if !is_not_found => Error::Outage(format!("{text}; check iceberg.catalog.uri")),
            408 | 425 | 429 | 500.. => Error::Outage(text),
            _ => Error::Refused(text),
        })
    }
}

impl Http {
    pub fn new(rest: &RestConfig, config: &Config) -> Result<Self> {
        let signer = rest.signing.as_ref().map(|(service, region)| config.store.aws_signer(service, region));
        let agent =
            |url| agent(url, config).map_err(|cause| Error::Config(format!("cannot use {url}: {cause}")));
        Ok(Self {
            agent: agent(&rest.uri)?,
            token_agent: agent(&rest.token_uri)?,
            signer: signer
                .transpose()
                .map_err(|cause| Error::Config(format!("iceberg.catalog.signing-name: {cause}")))?,
            token: Mutex::new(rest.token.clone().map(|token| (token, None))),
            config: rest.clone(),
        })
    }

    /// Sends a GET request, or a POST request if there is a body. If the catalog rejects an OAuth token, the request is
    /// repeated once with a new token.
    pub async fn call(&self, url: &str, body: Option<&Value>) -> Result<Response> {
        let body = body.map_or_else(Bytes::new, |it| it.to_string().into());
        let response = self.call_once(url, body.clone()).await?;
        if self.config.credential.is_none() || !matches!(response.status, 401 | 403 | 419) {
            return Ok(response);
        }
        *self.token.lock().await = None;
        self.call_once(url, body).await
    }

    async fn call_once(&self, url: &str, body: Bytes) -> Result<Response> {
        let method = if body.is_empty() { "GET" } else { "POST" };
        let headers = match (&self.signer, self.token().await?) {
            (Some(signer), _) => signer.sign(method, url, body.clone()).await.map_err(Error::Outage)?,
            (None, token) => {
                Vec::from_iter(token.map(|it| ("authorization".into(), format!("Bearer {}", it.expose()))))
            }
        };
        let request = Request::builder().method(method).uri(url).header("content-type", "application/json");
        let request = headers.iter().fold(request, |request, (name, value)| request.header(name, value));
        let secrets = Vec::from_iter(headers.iter().map(|it| it.1.trim_start_matches("Bearer ")));
        exchange(&self.agent, request, body, &format!("{method} {url} at the catalog"), &secrets).await
    }

    /// Returns the configured token, or one from OAuth's flow with client credentials.
    async fn token(&self) -> Result<Option<Secret>> {
        let mut token = self.token.lock().await;
        if let Some(credential) = self.config.credential.as_ref().map(Secret::expose)
            && token.as_ref().is_none_or(|(_, due)| due.is_some_and(|it| it <= Instant::now()))
        {
            let (id, secret) = credential.split_once(':').unwrap_or(("", credential));
            let [id, encoded, scope] =
                [id, secret, &self.config.scope].map(|it| utf8_percent_encode(it, ESCAPED).to_string());
            let id = if id.is_empty() { id } else { format!("&client_id={id}") };
            let form = format!("grant_type=client_credentials{id}&client_secret={encoded}&scope={scope}");
            let url = &self.config.token_uri;
            let request = Request::post(url).header("content-type", "application/x-www-form-urlencoded");
            let what = format!("the request to {url} for the catalog's token");
            let json = exchange(&self.token_agent, request, form.into(), &what, &[secret, &encoded])
                .await?
                .into_json()?;
            let text = json["access_token"].as_str().and_then(|it| word(it).ok());
            let text = text.ok_or_else(|| Error::Refused(format!("{what} has returned no access_token")))?;
            let due = (json["expires_in"].as_u64().or_else(|| json["expires_in"].as_str()?.parse().ok()))
                .and_then(|it| Instant::now().checked_add(Duration::from_secs(it) / 5 * 4));
            *token = Some((text.into(), due));
        }
        Ok(token.as_ref().map(|it| it.0.clone()))
    }
}

/// Returns the HTTP client for a URL of the catalog. Like the object store, the catalog is verified by the system's
/// roots. The trust store and the key for the brokers do not apply.
fn agent(url: &str, config: &Config) -> Result<Agent, String> {
    let system = SystemProperties::from_env();
    let mut settings = https::config_builder()
        .timeout_global(Some(config.client.millis("request.timeout.ms")))
        .max_idle_age(IDLE_MAX)
        .accept("application/json");
    let mut tls = None;
    if url.to_ascii_lowercase().starts_with("https:") {
        let proxy = https::proxy("https", &|name| system.get(name)).map_err(|error| error.to_string())?;
        settings = settings.proxy(proxy);
        tls = Some(system.default_client_tls()?);
    }
    Ok(https::agent(settings.build(), tls))
}

async fn exchange(
    agent: &Agent,
    request: Builder,
    body: Bytes,
    what: &str,
    secrets: &[&str],
) -> Result<Response> {
    let agent = agent.clone();
    let received = blocking(move || {
        let response =
            if body.is_empty() { agent.run(request.body(())?) } else { agent.run(request.body(&body[..])?) }?;
        let (status, mut text) = (response.status().as_u16(), Vec::new());
        match response.into_body().into_reader().take(RESPONSE_BYTES_MAX).read_to_end(&mut text)? as u64 {
            RESPONSE_BYTES_MAX => Err(ureq::Error::BodyExceedsLimit(RESPONSE_BYTES_MAX)),
            _ => Ok((status, serde_json::from_slice::<Value>(&text).unwrap_or_default(), text.len())),
        }
    });
    let (status, json, bytes) = received.await.map_err(|error| {
        let (cause, is_permanent) = match https::explain(&error) {
            Some(failure) => (failure.to_string(), failure.is_authentication),
            None => {
                (error.to_string(), matches!(error, ureq::Error::BodyExceedsLimit(_) | ureq::Error::Http(_)))
            }
        };
        (if is_permanent { Error::Refused } else { Error::Outage })(format!("{what} failed: {cause}"))
    })?;
    // The error message is in one of four places: the REST catalog uses the first, OAuth servers the next two, and AWS
    // the last.
    let places = [&json["error"]["message"], &json["error_description"], &json["error"], &json["message"]];
    let message = places.into_iter().find_map(Value::as_str).map(|it| format!(": {it}")).unwrap_or_default();
    let message =
        secrets.iter().filter(|it| !it.is_empty()).fold(message, |text, it| text.replace(it, "[hidden]"));
    Ok(Response {
        status,
        json,
        bytes,
        description: format!("{what} has returned status {status}{message:.1000}"),
    })
}
