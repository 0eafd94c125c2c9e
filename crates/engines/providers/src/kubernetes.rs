//! Strimzi's providers, which read Secrets and ConfigMaps from the Kubernetes API: `${name:NAMESPACE/OBJECT:KEY}`.
//!
//! A process reads each object once, and keeps it only in memory. A key and its certificate thus always match, and a
//! running node does not need the API server. Strimzi renews certificates in several steps, with a restart for each.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use base64::prelude::{BASE64_STANDARD, Engine};
use globset::Glob;
use ottla_auth::Secret;
use ottla_kubernetes_api::{Api, ApiError, is_name};
use ottla_model::Backoff;
use serde_json::Value;
use tracing::warn;

/// How long a read waits for an API server that is unavailable.
const RETRY_TIMEOUT: Duration = Duration::from_secs(60);
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(250), Duration::from_secs(4));
/// How long further reads fail at once after that timeout. A file has many references.
const OUTAGE_MEMORY: Duration = Duration::from_secs(10);

static CACHE: Mutex<Cache> = Mutex::new(Cache { objects: BTreeMap::new(), outage: None });

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Kind {
    Secret,
    ConfigMap,
}

type Entries = BTreeMap<String, Secret>;

struct Cache {
    objects: BTreeMap<(Kind, String), Arc<Entries>>,
    outage: Option<(Instant, ApiError)>,
}

impl Kind {
    /// Returns the kind of object that a provider's class reads.
    pub fn of_class(class: &str) -> Option<Self> {
        match class {
            "io.strimzi.kafka.KubernetesSecretConfigProvider" => Some(Self::Secret),
            "io.strimzi.kafka.KubernetesConfigMapConfigProvider" => Some(Self::ConfigMap),
            _ => None,
        }
    }

    /// Returns the entries whose keys match the glob at the end of `reference`, ordered by key and joined by
    /// `separator`. Blocks.
    pub fn get(self, reference: &str, separator: &str) -> Result<String, String> {
        let is_path = |path: &str| path.splitn(2, '/').all(is_name);
        let (path, key) = reference.split_once(':').filter(|(path, _)| is_path(path)).ok_or_else(|| {
            format!("${{...:{reference}}} names no {self:?}: expected ${{provider:namespace/name:key}}")
        })?;
        let pattern = Glob::new(key).map_err(|error| error.to_string())?.compile_matcher();
        let entries =
            self.cached(path).map_err(|error| format!("cannot read the {self:?} {path}: {error}"))?;
        let values = entries.iter().filter(|(key, _)| pattern.is_match(key)).map(|(_, value)| value.expose());
        match Vec::from_iter(values) {
            // Strimzi's class returns an empty value, which would select the system's CAs as the trust store.
            values if values.is_empty() => Err(format!("the {self:?} {path} has no key {key}")),
            values => Ok(values.join(separator)),
        }
    }

    fn cached(self, path: &str) -> Result<Arc<Entries>, ApiError> {
        let (cache, key) = (|| CACHE.lock().unwrap_or_else(PoisonError::into_inner), (self, path.to_owned()));
        if let Some(entries) = cache().objects.get(&key) {
            return Ok(Arc::clone(entries));
        }
        if let Some((_, error)) = cache().outage.as_ref().filter(|(at, _)| at.elapsed() < OUTAGE_MEMORY) {
            return Err(error.clone());
        }
        let object = self.read(path).inspect_err(|error| {
            if error.is_transient() {
                cache().outage = Some((Instant::now(), error.clone()));
            }
        })?;
        let entries = self.entries(&object);
        let entries =
            entries.ok_or_else(|| ApiError::Unavailable("its response has an invalid entry".into()))?;
        Ok(Arc::clone(cache().objects.entry(key).or_insert(entries.into())))
    }

    fn read(self, path: &str) -> Result<Value, ApiError> {
        let api = Api::in_pod()?;
        let (namespace, name) = match path.split_once('/') {
            Some((namespace, name)) => (namespace.to_owned(), name),
            None => (api.namespace()?, path),
        };
        let resource = if self == Self::Secret { "secrets" } else { "configmaps" };
        let (deadline, mut pauses) = (Instant::now() + RETRY_TIMEOUT, BACKOFF.pauses());
        loop {
            match api.get(&format!("/api/v1/namespaces/{namespace}/{resource}/{name}")) {
                Err(error) if error.is_transient() && Instant::now() < deadline => {
                    warn!("cannot read {resource}/{name} yet: {error}");
                    // tidy: thread::sleep, because configs are resolved without a runtime.
                    std::thread::sleep(pauses.after_failure());
                }
                result => return result,
            }
        }
    }

    fn entries(self, object: &Value) -> Option<Entries> {
        let decode = |(key, value): (&String, &Value)| {
            let text = match self {
                Self::Secret => {
                    String::from_utf8_lossy(&BASE64_STANDARD.decode(value.as_str()?).ok()?).into_owned()
                }
                Self::ConfigMap => value.as_str()?.to_owned(),
            };
            Some((key.clone(), text.into()))
        };
        object["data"].as_object().into_iter().flatten().map(decode).collect()
    }
}
