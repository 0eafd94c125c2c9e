//! A fake Kubernetes API server on loopback, for the namespace `data`.

use std::collections::BTreeMap;
use std::fs;
use std::process::Command;
use std::sync::{Arc, Mutex, MutexGuard};

use http_body_util::BodyExt;
use ottla_http::{Handler, HttpListener, Request, Response, StatusCode, response};
use ottla_tls::{CertificateAuthority, ListenerUse, ServerTls, TlsSettings};
use serde_json::{Value, json};
use tempfile::TempDir;
use tokio::runtime::{Builder, Runtime};

pub const TOKEN: &str = "token-of-the-pod";

pub struct ApiServer {
    pub authority: CertificateAuthority,
    /// The directory of the service account.
    pub account: TempDir,
    port: u16,
    state: Arc<Mutex<State>>,
    _runtime: Runtime,
}

#[derive(Default)]
pub struct State {
    /// The objects by their path in the namespace, such as `pods/a`.
    pub objects: BTreeMap<String, Value>,
    /// The next request that starts with the text fails with the status.
    pub failures: Vec<(&'static str, u16)>,
    /// The status of a pod that replaces a deleted one. It has the revision `new`.
    pub new_status: Value,
    /// The successful requests, such as `GET pods`.
    pub requests: Vec<String>,
}

impl ApiServer {
    pub fn start() -> Self {
        let (authority, account) = (CertificateAuthority::generate("ca").unwrap(), TempDir::new().unwrap());
        for (name, text) in [("ca.crt", authority.certificate_pem()), ("token", TOKEN), ("namespace", "data")]
        {
            fs::write(account.path().join(name), text).unwrap();
        }
        let identity = authority.issue("api", &["127.0.0.1"]).unwrap();
        let settings = TlsSettings::parse(&|name| match name {
            "ssl.key.pem" => Some(identity.key_pem.expose().to_owned()),
            "ssl.certificate.pem" => Some(identity.certificate_pem.clone()),
            _ => None,
        });
        let tls = ServerTls::load(settings.unwrap(), ListenerUse::Clients).unwrap();
        let runtime = Builder::new_multi_thread().worker_threads(1).enable_all().build().unwrap();
        let listener = runtime.block_on(HttpListener::bind("127.0.0.1", 0, Some(tls.into()))).unwrap();
        let (port, state) = (listener.address().port(), Arc::default());
        let shared = Arc::clone(&state);
        runtime.spawn(listener.serve(Handler::new(move |request| respond(Arc::clone(&shared), request))));
        Self { authority, account, port, state, _runtime: runtime }
    }

    pub fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap()
    }

    /// Returns the requests that have changed an object since the last call.
    pub fn changes(&self) -> Vec<String> {
        self.state()
            .requests
            .drain(..)
            .filter(|it| !it.starts_with("GET") && !it.contains("dryRun"))
            .collect()
    }

    /// Returns `ottla` with the variables of a pod.
    pub fn command(&self, words: &str) -> Command {
        let mut command = Command::new(env!("CARGO_BIN_EXE_ottla"));
        command
            .args(words.split_whitespace())
            .env_clear()
            .envs(crate::timers())
            .env("OTTLA_SERVICE_ACCOUNT_DIR", self.account.path());
        command
            .env("KUBERNETES_SERVICE_HOST", "127.0.0.1")
            .env("KUBERNETES_SERVICE_PORT", self.port.to_string());
        command
    }
}

async fn respond(state: Arc<Mutex<State>>, request: Request) -> Response {
    let (head, body) = request.into_parts();
    let body = serde_json::from_slice(&body.collect().await.unwrap().to_bytes()).unwrap_or_default();
    let result = match head.uri.to_string().split_once("/v1/namespaces/data/") {
        _ if head.headers["authorization"] != format!("Bearer {TOKEN}") => Err(401),
        Some((_, path)) => state.lock().unwrap().handle(head.method.as_str(), path, &body),
        None => Err(403),
    };
    let status = StatusCode::from_u16(*result.as_ref().err().unwrap_or(&200)).unwrap();
    let object = result.unwrap_or_else(|_| json!({"message": status.canonical_reason()}));
    response(status, "application/json", object.to_string().into())
}

/// Applies a JSON merge patch.
fn merge(target: &mut Value, patch: &Value) {
    let Some(fields) = patch.as_object() else { return *target = patch.clone() };
    fields.iter().for_each(|(name, value)| merge(&mut target[name], value));
}

impl State {
    fn handle(&mut self, method: &str, path: &str, body: &Value) -> Result<Value, u16> {
        let line = format!("{method} {path}");
        if let Some(at) = self.failures.iter().position(|(start, _)| line.starts_with(start)) {
            return Err(self.failures.remove(at).1);
        }
        if path.starts_with("pods?") {
            let pods = self.objects.iter().filter(|(path, _)| path.starts_with("pods/"));
            return Ok(json!({"items": Vec::from_iter(pods.map(|(_, pod)| pod))}));
        }
        let (key, query) = path.split_once('?').unwrap_or((path, ""));
        let key = key.trim_end_matches("/eviction");
        if !key.contains('/') || query.starts_with("fieldManager") {
            let name =
                format!("{}/{}", key.split('/').next().unwrap(), body["metadata"]["name"].as_str().unwrap());
            if self.objects.contains_key(&name) {
                return Err(409);
            }
            self.requests.push(format!("CREATE {name}"));
            self.objects.insert(name, body.clone());
            return Ok(body.clone());
        }
        let object = self.objects.get_mut(key).ok_or(404_u16)?;
        let (found, options) = (object.clone(), if method == "POST" { &body["deleteOptions"] } else { body });
        match method {
            "PATCH" if key == path => merge(object, body),
            "GET" | "PATCH" => {}
            _ if options["preconditions"]["uid"] != object["metadata"]["uid"] => return Err(409),
            _ if key.starts_with("pods/") => {
                object["metadata"]["uid"] = format!("new-{key}").into();
                object["metadata"]["labels"]["controller-revision-hash"] = "new".into();
                object["status"] = self.new_status.clone();
            }
            _ if options["propagationPolicy"] == "Orphan" => drop(self.objects.remove(key)),
            _ => return Err(403),
        }
        self.requests.push(line);
        Ok(found)
    }
}
