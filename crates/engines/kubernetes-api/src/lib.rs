//! A blocking client of the Kubernetes API, with the token and the CA of the pod's service account.
//!
//! Objects are JSON values, and callers poll and retry. The token goes only to the pod's own API server: the client
//! uses no proxy and follows no redirect. An error never contains the token or the content of an object.

#![warn(missing_docs)]

use std::path::{Path, PathBuf};
use std::time::Duration;
use std::{env, fs};

use ottla_tls::{ClientTls, TlsSettings, https};
use serde_json::Value;
use ureq::Agent;
use ureq::http::{Method, Request};

/// The directory in which Kubernetes mounts `token`, `ca.crt` and `namespace`.
const ACCOUNT: &str = "/var/run/secrets/kubernetes.io/serviceaccount";
/// The variable that names another such directory.
const ACCOUNT_VARIABLE: &str = "OTTLA_SERVICE_ACCOUNT_DIR";
const JSON: &str = "application/json";
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
/// The largest response. A pod has about 15 KiB.
const RESPONSE_BYTES_MAX: u64 = 64 << 20;

/// The API server of the cluster in which this process runs.
pub struct Api {
    agent: Agent,
    url: String,
    account: PathBuf,
}

/// A request that has failed.
#[derive(Clone, Debug, thiserror::Error)]
pub enum ApiError {
    /// The process is not in a pod with a service account, or does not trust the server.
    #[error("{0}")]
    Access(String),
    /// No usable response has arrived. The request may have taken effect.
    #[error("the Kubernetes API server is unavailable: {0}")]
    Unavailable(String),
    /// The server has rejected the request.
    #[error("{message} (HTTP status {status})")]
    Rejected {
        /// The HTTP status.
        status: u16,
        /// The server's reason.
        message: String,
    },
}

impl ApiError {
    /// Returns whether the same request may succeed later. A disruption budget rejects an eviction in this way too.
    pub fn is_transient(&self) -> bool {
        matches!(self, Self::Unavailable(_) | Self::Rejected { status: 408 | 429 | 500.., .. })
    }

    /// Returns whether the object does not exist.
    pub fn is_not_found(&self) -> bool {
        matches!(self, Self::Rejected { status: 404, .. })
    }

    /// Returns whether the object has changed since it was read.
    pub fn is_conflict(&self) -> bool {
        matches!(self, Self::Rejected { status: 409, .. })
    }
}

/// Returns whether `name` can name an object or a namespace. Such a name needs no escapes in a path.
pub fn is_name(name: &str) -> bool {
    let is_plain = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit();
    name.len() <= 253
        && name.starts_with(is_plain)
        && name.chars().all(|c| is_plain(c) || matches!(c, '-' | '.'))
}

impl Api {
    /// Reads the server's address from the pod's variables, and its CA from the service account. Sends no request.
    pub fn in_pod() -> Result<Self, ApiError> {
        let variable = |name| env::var(name).ok().filter(|value| !value.is_empty());
        let host = variable("KUBERNETES_SERVICE_HOST").ok_or_else(|| {
            ApiError::Access("KUBERNETES_SERVICE_HOST is not set: this process does not run in a pod".into())
        })?;
        let host = if host.contains(':') { format!("[{host}]") } else { host };
        let port = variable("KUBERNETES_SERVICE_PORT").unwrap_or_else(|| "443".into());
        let account = PathBuf::from(variable(ACCOUNT_VARIABLE).as_deref().unwrap_or(ACCOUNT));
        let authority = read(&account, "ca.crt")?;
        let tls = TlsSettings::parse(&|name| (name == "ssl.ca.pem").then(|| authority.clone()))
            .and_then(ClientTls::load)
            .map_err(|error| ApiError::Access(format!("{}/ca.crt: {}", account.display(), error.message)))?;
        let config = https::config_builder().https_only(true).timeout_global(Some(REQUEST_TIMEOUT));
        let agent = https::agent(config.build(), Some(tls));
        Ok(Self { agent, url: format!("https://{host}:{port}"), account })
    }

    /// Returns the pod's namespace.
    pub fn namespace(&self) -> Result<String, ApiError> {
        read(&self.account, "namespace")
    }

    /// Reads an object or a list. `path` starts with `/api` or `/apis`, and may have a query.
    pub fn get(&self, path: &str) -> Result<Value, ApiError> {
        self.send(Method::GET, path, None)
    }

    /// Creates an object.
    pub fn post(&self, path: &str, object: &Value) -> Result<Value, ApiError> {
        self.send(Method::POST, path, Some((JSON, object)))
    }

    /// Applies a JSON merge patch.
    pub fn patch(&self, path: &str, patch: &Value) -> Result<Value, ApiError> {
        self.send(Method::PATCH, path, Some(("application/merge-patch+json", patch)))
    }

    /// Creates or updates an object with a server-side apply, as this manager of its fields.
    pub fn apply(&self, path: &str, manager: &str, object: &Value) -> Result<Value, ApiError> {
        let manager = String::from_iter(manager.bytes().map(|byte| format!("%{byte:02X}")));
        let body = ("application/apply-patch+yaml", object);
        self.send(Method::PATCH, &format!("{path}?fieldManager={manager}"), Some(body))
    }

    /// Deletes an object, with these `DeleteOptions`.
    pub fn delete(&self, path: &str, options: &Value) -> Result<Value, ApiError> {
        self.send(Method::DELETE, path, Some((JSON, options)))
    }

    fn send(&self, method: Method, path: &str, body: Option<(&str, &Value)>) -> Result<Value, ApiError> {
        let url = &self.url;
        let request = Request::builder()
            .method(method)
            .uri(format!("{url}{path}"))
            // The kubelet renews the token in its file.
            .header("Authorization", format!("Bearer {}", read(&self.account, "token")?))
            .header("Accept", JSON);
        let response = match body {
            Some((content_type, body)) => request
                .header("Content-Type", content_type)
                .body(body.to_string())
                .map(|it| self.agent.run(it)),
            None => request.body(()).map(|it| self.agent.run(it)),
        };
        let response = response.map_err(|error| ApiError::Access(format!("cannot call {url}: {error}")))?;
        let mut response = response.map_err(|error| self.explain(&error))?;
        let bytes = response.body_mut().with_config().limit(RESPONSE_BYTES_MAX).read_to_vec();
        let json: Value =
            serde_json::from_slice(&bytes.map_err(|error| self.explain(&error))?).unwrap_or_default();
        let status = response.status();
        if status.is_success() {
            let invalid = || ApiError::Unavailable(format!("the response of {url} is not a JSON object"));
            return Some(json).filter(Value::is_object).ok_or_else(invalid);
        }
        let mut message =
            json["message"].as_str().or(status.canonical_reason()).unwrap_or_default().to_owned();
        // Only the cause names the disruption budget that rejects an eviction.
        if let Some(cause) =
            json["details"]["causes"][0]["message"].as_str().filter(|it| !message.contains(it))
        {
            message = format!("{message} {cause}");
        }
        Err(ApiError::Rejected { status: status.as_u16(), message })
    }

    fn explain(&self, error: &ureq::Error) -> ApiError {
        if let Some(failure) = https::explain(error).filter(|it| it.is_authentication) {
            return ApiError::Access(format!("the Kubernetes API server at {}: {failure}", self.url));
        }
        ApiError::Unavailable(format!("{}: {error}", self.url))
    }
}

fn read(account: &Path, name: &str) -> Result<String, ApiError> {
    let path = account.join(name);
    let text = fs::read_to_string(&path).map_err(|error| {
        ApiError::Access(format!("cannot read {} of the pod's service account: {error}", path.display()))
    })?;
    Ok(text.trim().to_owned())
}
