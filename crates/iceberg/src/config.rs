//! The file that users write: a client's configs, those of a store, and those that start with `iceberg.`.

use std::collections::BTreeMap;
use std::time::Duration;

use ottla_auth::Secret;
use ottla_client::ClientConfig;
use ottla_client::config::CONSUMER;
use ottla_http::HttpAddress;
use ottla_patterns::{Dialect, Pattern};
use ottla_providers::Providers;
use ottla_registry_client::URL_CONFIG;
use ottla_settings::spelling;
use ottla_store::StoreConfig;
use ottla_tables::Partitioning;
use ureq::http::Uri;

use crate::error::{Error, Result};

const PREFIX: &str = "iceberg.";
const STORE_PREFIX: &str = "remote.storage.";
/// The configs that `iceberg.topic.<topic>.` can override.
const OF_TOPICS: [&str; 5] =
    ["mode", "partition.spec", "target.lag.ms", "invalid.record.action", "time.type"];
const OF_ALL: [&str; 6] =
    ["topics", "namespace", "buffer.bytes", "snapshot.retention.ms", "catalog.type", "metrics.listener"];
const OF_REST: [&str; 8] = [
    "catalog.uri",
    "catalog.warehouse",
    "catalog.token",
    "catalog.credential",
    "catalog.oauth2-server-uri",
    "catalog.scope",
    "catalog.signing-name",
    "catalog.signing-region",
];
/// The consumer's configs on which exactly-once delivery depends.
const FIXED: [(&str, &str); 4] = [
    ("isolation.level", "read_committed"),
    ("auto.offset.reset", "none"),
    ("enable.auto.commit", "false"),
    ("allow.auto.create.topics", "false"),
];

/// The validated content of the file.
pub struct Config {
    /// The config of the client of the brokers and of the registry.
    pub client: ClientConfig,
    pub(crate) store: StoreConfig,
    pub(crate) topics: Pattern,
    pub(crate) namespace: String,
    pub(crate) buffer_bytes: usize,
    /// `None` if the catalog expires snapshots.
    pub(crate) snapshot_retention_ms: Option<i64>,
    /// `None` for the directory catalog.
    pub(crate) rest: Option<RestConfig>,
    pub(crate) metrics: Option<HttpAddress>,
    /// The offsets at which a repair stops copying.
    pub(crate) ends: Option<BTreeMap<i32, i64>>,
    defaults: TopicConfig,
    pub(crate) overrides: BTreeMap<String, TopicConfig>,
}

#[derive(Clone, Debug)]
pub(crate) struct TopicConfig {
    pub mode: Mode,
    pub partitioning: Partitioning,
    pub target_lag: Duration,
    pub on_invalid: InvalidAction,
    /// Whether a time of day is stored as a long.
    pub converts_times: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Mode {
    KeyValue,
    SchemaId,
    LatestSchema,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum InvalidAction {
    Keep,
    Drop,
    Stop,
}

#[derive(Clone)]
pub(crate) struct RestConfig {
    /// The catalog's URL, without a final slash.
    pub uri: String,
    pub warehouse: Option<String>,
    pub token: Option<Secret>,
    pub credential: Option<Secret>,
    pub token_uri: String,
    pub scope: String,
    /// The AWS service and region for which requests are signed.
    pub signing: Option<(String, String)>,
}

impl Config {
    /// Validates the properties of a file, and also returns warnings for the user. It connects to nothing.
    pub fn load(pairs: Vec<(String, String)>) -> Result<(Self, Vec<String>)> {
        let providers = Providers::new(pairs.iter().map(|(name, value)| (name, value)));
        let (mut own, mut of_store, mut of_client) = (Values::default(), Vec::new(), Vec::new());
        for (name, value) in BTreeMap::from_iter(pairs) {
            let resolved = || match providers.resolve_fully(&value) {
                Ok(resolved) => Ok(resolved.value.trim().to_owned()),
                Err(cause) => Err(Error::Config(format!("{name}: {cause}"))),
            };
            match name.strip_prefix(PREFIX).filter(|key| is_known(key)) {
                Some(key) => drop(own.0.insert(key.to_owned(), resolved()?)),
                None if name.starts_with(STORE_PREFIX) => of_store.push((name.clone(), resolved()?)),
                None if resembles_own(&name) => return Err(unknown(&name)),
                None => of_client.push((name, value)),
            }
        }
        let buffer_bytes = own.get("buffer.bytes", |it| at_least(it, 1024))?.unwrap_or(256 << 20) as usize;
        let (client, mut warnings) = client(of_client, buffer_bytes)?;
        let topics = own.get("topics", |it| Pattern::new(it, Dialect::Java).map_err(|it| it.to_string()))?;
        let retention = |text: &str| at_least(text, -1);
        let config = Self {
            client,
            topics: topics.ok_or_else(|| {
                invalid("topics", "is required: a regular expression such as orders|payments")
            })?,
            store: store(&of_store)?,
            namespace: own.get("namespace", namespace)?.unwrap_or_else(|| "kafka".into()),
            buffer_bytes,
            snapshot_retention_ms: own
                .get("snapshot.retention.ms", retention)?
                .or(Some(21_600_000))
                .filter(|it| *it >= 0),
            rest: own.rest()?,
            metrics: own.get("metrics.listener", listener)?,
            ends: None,
            defaults: own.topic("")?,
            overrides: (own.0.keys().filter_map(|key| overridden_topic(key)))
                .map(|topic| Ok((topic.to_owned(), own.topic(topic)?)))
                .collect::<Result<_>>()?,
        };
        let decodes = config.overrides.values().chain([&config.defaults]).any(|it| it.mode != Mode::KeyValue);
        if decodes && config.client.list(URL_CONFIG).is_empty() {
            return Err(invalid("mode", format_args!("a mode with schemas needs {URL_CONFIG}")));
        }
        for topic in config.overrides.keys().filter(|it| config.topics.matches_name(it) != Ok(true)) {
            warnings.push(format!(
                "{PREFIX}topic.{topic}.* has no effect: {PREFIX}topics does not match {topic}"
            ));
        }
        if config.topics.as_str().contains([',', ' ', '"', '\''])
            && !config.topics.as_str().contains(['{', '['])
        {
            return Err(invalid(
                "topics",
                "is one regular expression, without quotes, commas or spaces; separate topics with |",
            ));
        }
        Ok((config, warnings))
    }

    /// Returns the config of a run that copies only one topic, up to `ends`. It has no metrics listener, so that it can
    /// run concurrently with a regular run.
    pub(crate) fn only(self, topic: &str, ends: BTreeMap<i32, i64>) -> Result<Self> {
        let topics =
            Pattern::new(&topic.replace('.', "[.]"), Dialect::Java).map_err(|it| invalid("topics", it))?;
        Ok(Self { topics, metrics: None, ends: Some(ends), ..self })
    }

    pub(crate) fn of_topic(&self, topic: &str) -> &TopicConfig {
        self.overrides.get(topic).unwrap_or(&self.defaults)
    }
}

fn keys() -> impl Iterator<Item = &'static str> {
    OF_TOPICS.into_iter().chain(OF_ALL).chain(OF_REST)
}

fn overridden_topic(key: &str) -> Option<&str> {
    let rest = key.strip_prefix("topic.")?;
    OF_TOPICS.iter().find_map(|it| rest.strip_suffix(it)?.strip_suffix('.')).filter(|topic| !topic.is_empty())
}

fn is_known(key: &str) -> bool {
    keys().any(|it| it == key) || overridden_topic(key).is_some()
}

/// Returns whether an unknown name looks like a misspelled config of the writer or of the store.
///
/// Such a name must be an error. The client would only warn about it, and an ignored mode or endpoint would write the
/// wrong rows, or write them to the wrong place.
fn resembles_own(name: &str) -> bool {
    let lower = name.to_lowercase();
    lower.contains("iceberg") && !lower.starts_with("config.providers")
        || lower.contains(STORE_PREFIX)
        || is_known(name)
        || name
            .split_once('.')
            .is_some_and(|(first, key)| is_known(key) && spelling::typos(first, "iceberg").is_some())
}

fn unknown(name: &str) -> Error {
    let similar = spelling::suggestion(name, keys().map(|key| format!("{PREFIX}{key}")));
    let hint = match similar.or(is_known(name).then(|| format!("{PREFIX}{name}"))) {
        Some(similar) => format!("did you mean {similar}?"),
        None if name.starts_with("iceberg.topic.") => {
            format!("a topic can override {}", OF_TOPICS.join(", "))
        }
        None => format!("the configs after {PREFIX} are {}", Vec::from_iter(keys()).join(", ")),
    };
    Error::Config(format!("unknown config {}; {hint}", name.escape_default()))
}

fn invalid(key: &str, cause: impl std::fmt::Display) -> Error {
    Error::Config(format!("{PREFIX}{key}: {cause}"))
}

fn client(mut pairs: Vec<(String, String)>, buffer_bytes: usize) -> Result<(ClientConfig, Vec<String>)> {
    let is_overruled = |(name, value): &mut (String, String)| {
        name.starts_with("group.") || FIXED.iter().any(|it| it.0 == name && it.1 != value.trim())
    };
    let overruled = pairs
        .extract_if(.., is_overruled)
        .map(|it| format!("ignoring {}: the tables hold the position", it.0));
    let overruled = Vec::from_iter(overruled);
    let fetch_bytes = (buffer_bytes / 256).clamp(256 << 10, 16 << 20).to_string();
    let defaults = [
        ("bootstrap.servers", "localhost:9092"),
        ("client.id", "ottla-iceberg"),
        ("fetch.max.bytes", &fetch_bytes),
        ("max.partition.fetch.bytes", &fetch_bytes),
        ("max.poll.records", "20000"),
    ];
    let preset = defaults.into_iter().chain(FIXED).map(|(name, value)| (name.to_owned(), value.to_owned()));
    let (config, warnings) =
        ClientConfig::load(preset.chain(pairs), &[CONSUMER]).map_err(|it| Error::Config(it.to_string()))?;
    Ok((config, [overruled, warnings].concat()))
}

fn store(pairs: &[(String, String)]) -> Result<StoreConfig> {
    let store =
        StoreConfig::from_properties(pairs.iter().cloned()).map_err(Error::Config)?.ok_or_else(|| {
            Error::Config(format!(
                "{STORE_PREFIX}url: is required, such as s3://bucket/prefix or file:///directory"
            ))
        })?;
    match pairs.iter().find(|(name, value)| !store.uses(name) && !value.is_empty()) {
        Some((name, _)) => Err(Error::Config(format!(
            "unknown config {}; the configs after {STORE_PREFIX} are url, endpoint and option.*",
            name.escape_default()
        ))),
        None => Ok(store),
    }
}

/// The values of the `iceberg.` configs, by their names without that prefix.
#[derive(Default)]
struct Values(BTreeMap<String, String>);

type Parsed<T> = Result<T, String>;

impl Values {
    /// Parses a value unless it is absent or empty. An error does not show it, because it may be a secret.
    fn get<T>(&self, key: &str, parse: impl Fn(&str) -> Parsed<T>) -> Result<Option<T>> {
        let text = self.0.get(key).filter(|it| !it.is_empty());
        text.map(|it| parse(it)).transpose().map_err(|cause| invalid(key, cause))
    }

    fn topic(&self, topic: &str) -> Result<TopicConfig> {
        let [mode, spec, lag, action, time] = OF_TOPICS.map(|key| {
            let own = format!("topic.{topic}.{key}");
            if self.0.get(&own).is_some_and(|it| !it.is_empty()) { own } else { key.to_owned() }
        });
        let modes = [
            ("key_value", Mode::KeyValue),
            ("value_schema_id_prefix", Mode::SchemaId),
            ("value_schema_latest", Mode::LatestSchema),
        ];
        let actions =
            [("keep", InvalidAction::Keep), ("drop", InvalidAction::Drop), ("stop", InvalidAction::Stop)];
        let partitioning = self.get(&spec, |it| it.parse::<Partitioning>().map_err(|it| it.0))?;
        Ok(TopicConfig {
            mode: self.get(&mode, |it| one_of(it, &modes))?.unwrap_or(Mode::KeyValue),
            partitioning: partitioning.map_or_else(|| "(day(kafka_timestamp))".parse(), Ok)?,
            target_lag: Duration::from_millis(
                self.get(&lag, |it| at_least(it, 1000))?.unwrap_or(300_000) as u64
            ),
            on_invalid: self.get(&action, |it| one_of(it, &actions))?.unwrap_or(InvalidAction::Keep),
            converts_times: self.get(&time, |it| one_of(it, &[("time", false), ("long", true)]))?
                == Some(true),
        })
    }

    fn rest(&self) -> Result<Option<RestConfig>> {
        let text = |key| self.0.get(key).filter(|it| !it.is_empty()).cloned();
        if self.get("catalog.type", |it| one_of(it, &[("directory", false), ("rest", true)]))? != Some(true) {
            let stray = OF_REST.into_iter().find(|key| text(*key).is_some());
            return stray.map_or(Ok(None), |key| Err(invalid(key, "needs iceberg.catalog.type=rest")));
        }
        let [uri, warehouse, token, credential, token_uri, scope, service, region] = OF_REST;
        let uri = self.get(uri, url)?.ok_or_else(|| invalid(uri, "is required for a REST catalog"))?;
        let uri = uri.trim_end_matches('/').to_owned();
        let signing = match (self.get(service, word)?, self.get(region, word)?) {
            (Some(_), None) => return Err(invalid(service, format_args!("needs {PREFIX}{region}"))),
            (None, Some(_)) => return Err(invalid(region, format_args!("needs {PREFIX}{service}"))),
            (Some(_), _) if text(token).or(text(credential)).is_some() => {
                return Err(invalid(service, "cannot be combined with a token or a credential"));
            }
            (service, region) => service.zip(region),
        };
        Ok(Some(RestConfig {
            warehouse: text(warehouse),
            token: self.get(token, word)?.map(Secret::from),
            credential: text(credential).map(Secret::from),
            token_uri: self.get(token_uri, url)?.unwrap_or_else(|| format!("{uri}/v1/oauth/tokens")),
            scope: text(scope).unwrap_or_else(|| "catalog".into()),
            signing,
            uri,
        }))
    }
}

fn one_of<T: Copy>(text: &str, choices: &[(&str, T)]) -> Parsed<T> {
    let found = choices.iter().find(|it| it.0.eq_ignore_ascii_case(text)).map(|it| it.1);
    found
        .ok_or_else(|| format!("must be one of {}", Vec::from_iter(choices.iter().map(|it| it.0)).join(", ")))
}

fn at_least(text: &str, min: i64) -> Parsed<i64> {
    text.parse().ok().filter(|it| *it >= min).ok_or_else(|| format!("must be a number of at least {min}"))
}

/// Accepts text that can be part of an HTTP header.
pub(crate) fn word(text: &str) -> Parsed<String> {
    let is_valid = text.bytes().all(|it| it.is_ascii_graphic());
    is_valid.then(|| text.to_owned()).ok_or_else(|| "must have only ASCII characters, without spaces".into())
}

fn namespace(text: &str) -> Parsed<String> {
    let is_level =
        |it: &str| !it.is_empty() && it.bytes().all(|it| it.is_ascii_alphanumeric() || b"_-".contains(&it));
    let is_valid = text.len() <= 255 && text.split('.').all(is_level);
    is_valid
        .then(|| text.to_owned())
        .ok_or_else(|| "must have at most 255 letters, digits, _ and -, with dots between levels".into())
}

fn url(text: &str) -> Parsed<String> {
    let is_http = |uri: Uri| {
        matches!(uri.scheme_str(), Some("http" | "https")) && uri.host().is_some_and(|it| !it.is_empty())
    };
    let is_valid = text.parse().is_ok_and(is_http) && !text.contains(['@', '?', '#']);
    is_valid
        .then(|| text.to_owned())
        .ok_or_else(|| "must be an http:// or https:// URL without credentials or a query".into())
}

fn listener(text: &str) -> Parsed<HttpAddress> {
    let address = text.parse().ok().filter(|it: &HttpAddress| !it.is_https);
    address.ok_or_else(|| "must be HOST:PORT, such as 127.0.0.1:9405; it does not serve HTTPS".into())
}

#[cfg(test)]
mod tests;
