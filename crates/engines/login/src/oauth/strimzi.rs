//! The `oauth.*` options of Strimzi's callback handlers, translated to a validator, its keys and a source of tokens.
//!
//! An option that is not listed here is an error, because it could be a check that would be dropped.

use std::collections::BTreeMap;
use std::path;
use std::time::Duration;

use ottla_auth::sasl::oauthbearer::{ClaimCheck, ClaimPath, GroupsClaim, KeyRules, StrimziValidator};
use ottla_auth::{LoginModule, Secret, quote};

use super::endpoint::{Endpoint, Retries, Timeouts, basic_authorization, check_listed};
use super::keys::{KeySettings, Keys};
use super::retriever::{Request, file_source};
use super::tokens::Source;
use crate::ConfigError;
use crate::configs::{Configs, Origin};

const JWKS_URI: &str = "oauth.jwks.endpoint.uri";
const TOKEN_URI: &str = "oauth.token.endpoint.uri";
const TOKEN_FILE: &str = "oauth.access.token.location";
const CLIENT_ID: &str = "oauth.client.id";
const CLIENT_SECRET: &str = "oauth.client.secret";
const ISSUER: &str = "oauth.valid.issuer.uri";
const CLAIM_CHECK: &str = "oauth.custom.claim.check";
const USER_CLAIM: &str = "oauth.username.claim";
const USER_PREFIX: &str = "oauth.username.prefix";
const FALLBACK_CLAIM: &str = "oauth.fallback.username.claim";
const FALLBACK_PREFIX: &str = "oauth.fallback.username.prefix";
const HOST_CHECK: &str = "oauth.ssl.endpoint.identification.algorithm";

/// The options of both handlers, which share a node's JAAS entry and its environment.
const HONOURED: &[&str] = &[
    JWKS_URI,
    TOKEN_URI,
    TOKEN_FILE,
    CLIENT_ID,
    CLIENT_SECRET,
    ISSUER,
    CLAIM_CHECK,
    USER_CLAIM,
    USER_PREFIX,
    FALLBACK_CLAIM,
    FALLBACK_PREFIX,
    HOST_CHECK,
    "oauth.audience",
    "oauth.check.access.token.type",
    "oauth.check.audience",
    "oauth.check.issuer",
    "oauth.connect.timeout.seconds",
    "oauth.fail.fast",
    "oauth.jwks.expiry.seconds",
    "oauth.jwks.ignore.key.use",
    "oauth.jwks.refresh.seconds",
    "oauth.read.timeout.seconds",
    "oauth.scope",
    "oauth.ssl.truststore.certificates",
    "oauth.ssl.truststore.location",
    "oauth.ssl.truststore.password",
    "oauth.ssl.truststore.type",
];

/// The options of Strimzi's validator without which a listener would start, and accept more tokens or other users.
pub const STRIMZI_CHECKS: [&str; 5] = [CLAIM_CHECK, ISSUER, USER_CLAIM, USER_PREFIX, "oauth.check.audience"];

/// The options that cause a warning. A name that ends with a dot is a prefix.
const IGNORED: &[&str] = &[
    "oauth.config.id",
    "oauth.crypto.",
    "oauth.enable.metrics",
    "oauth.groups.claim",
    "oauth.groups.claim.delimiter",
    "oauth.http.",
    "oauth.include.accept.header",
    "oauth.jwks.refresh.min.pause.seconds",
];

/// The options of one handler. No error quotes a value, other than a URL or a file.
pub struct StrimziOptions<'a> {
    configs: &'a Configs<'a>,
    values: BTreeMap<String, (&'a str, Origin)>,
}

impl<'a> StrimziOptions<'a> {
    /// Collects the options. A `-D` option overrides a variable, and that overrides the JAAS entry.
    pub fn read(configs: &'a Configs<'a>, module: &'a LoginModule) -> Result<Self, ConfigError> {
        let is_meant = |name: String| {
            name.starts_with("oauth") || STRIMZI_CHECKS.iter().any(|it| name.ends_with(&it["oauth.".len()..]))
        };
        let of_jaas = module.options.iter().filter(|(name, _)| is_meant(name.to_lowercase()));
        let mut found: Vec<_> =
            of_jaas.map(|(name, value)| (&**name, name.clone(), value.expose(), configs.origin)).collect();
        // A mirror must not log in with the broker's own client secret.
        if configs.listener.is_some() || configs.origin == Origin::Operator {
            let system = configs.system;
            let own_names = system.variables().filter(|(name, _)| name.starts_with("oauth."));
            let upper_case =
                system.variables().filter(|(name, _)| name.starts_with("OAUTH_") && !is_service_link(name));
            let properties = system.settings().filter(|(name, _)| name.starts_with("oauth."));
            let properties = properties.filter_map(|(name, setting)| Some((name, setting.text()?)));
            found.extend(own_names.chain(upper_case).chain(properties).map(|(written, value)| {
                let is_variable = written.starts_with("OAUTH_");
                let name =
                    if is_variable { written.to_lowercase().replace('_', ".") } else { written.to_owned() };
                (written, name, value, Origin::Operator)
            }));
        }
        let (mut values, mut ignored) = (BTreeMap::new(), Vec::new());
        for (written, name, value, origin) in found {
            if HONOURED.contains(&name.as_str()) {
                values.insert(name, (value, origin));
            } else if IGNORED.iter().any(|it| *it == name || it.ends_with('.') && name.starts_with(it)) {
                ignored.push(name);
            } else {
                return Err(unsupported(written, &name));
            }
        }
        if !ignored.is_empty() {
            let options = ignored.join(", ");
            tracing::warn!(
                listener = configs.listener,
                options,
                "ignoring options of Strimzi's OAuth handler"
            );
        }
        Ok(Self { configs, values })
    }

    /// Returns whether any of the places that Strimzi reads has this option.
    pub fn is_set(configs: &Configs<'_>, module: &LoginModule, option: &str) -> bool {
        let variables = [option, &option.to_uppercase().replace('.', "_")];
        module.option(option).is_some()
            || configs.system.get(option).is_some()
            || variables.iter().any(|name| configs.system.nonblank_variable(name).is_some())
    }

    /// Checks a listener's options without using the network.
    pub fn check(&self) -> Result<(), ConfigError> {
        self.validator(None)?;
        self.key_settings()?;
        self.text(TOKEN_URI).map_or(Ok(()), |_| self.endpoint(TOKEN_URI).map(drop))
    }

    /// Returns the requirements for a listener's tokens.
    pub fn validator(&self, groups: Option<GroupsClaim>) -> Result<StrimziValidator, ConfigError> {
        // As in Strimzi, an issuer that is set is checked in any case.
        if self.flag("oauth.check.issuer", true)? {
            self.required(ISSUER, "oauth.check.issuer=true")?;
        }
        let audience = self
            .flag("oauth.check.audience", false)?
            .then(|| self.required(CLIENT_ID, "oauth.check.audience=true"));
        let check = self.verbatim(CLAIM_CHECK).map(ClaimCheck::parse).transpose();
        Ok(StrimziValidator {
            issuer: self.text(ISSUER).map(str::to_owned),
            audience: audience.transpose()?.map(str::to_owned),
            checks_type: self.flag("oauth.check.access.token.type", true)?,
            check: check.map_err(|problem| ConfigError::new(CLAIM_CHECK, problem))?.unwrap_or_default(),
            user_claims: self.user_claims()?,
            groups,
        })
    }

    fn user_claims(&self) -> Result<Vec<(ClaimPath, String)>, ConfigError> {
        for (option, needed) in [(FALLBACK_PREFIX, FALLBACK_CLAIM), (FALLBACK_CLAIM, USER_CLAIM)] {
            if self.text(option).is_some() {
                self.required(needed, option)?;
            }
        }
        let first = self.text(USER_CLAIM).or(self.verbatim(USER_PREFIX).is_none().then_some("sub"));
        if first.is_none() {
            let listener = self.configs.listener;
            tracing::warn!(
                listener,
                "every OAuth login will fail, as with Strimzi: {USER_PREFIX} needs {USER_CLAIM}"
            );
        }
        let mut claims = Vec::new();
        for (text, option, prefix) in
            [(first, USER_CLAIM, USER_PREFIX), (self.text(FALLBACK_CLAIM), FALLBACK_CLAIM, FALLBACK_PREFIX)]
        {
            let path = text
                .map(ClaimPath::parse)
                .transpose()
                .map_err(|problem| ConfigError::new(option, problem))?;
            claims.extend(path.map(|path| (path, self.verbatim(prefix).unwrap_or_default().to_owned())));
        }
        Ok(claims)
    }

    /// Loads a listener's keys, and starts their refresh.
    pub fn keys(&self) -> Result<Keys, ConfigError> {
        Keys::start(self.key_settings()?)
    }

    fn key_settings(&self) -> Result<KeySettings, ConfigError> {
        const EXPIRY: &str = "oauth.jwks.expiry.seconds";
        let (interval, lifetime) =
            (self.seconds("oauth.jwks.refresh.seconds", 300)?, self.seconds(EXPIRY, 360)?);
        if lifetime <= interval {
            return Err(ConfigError::new(EXPIRY, "must be above oauth.jwks.refresh.seconds"));
        }
        let credentials = self.text(CLIENT_ID).zip(self.text(CLIENT_SECRET));
        Ok(KeySettings {
            config: JWKS_URI,
            rules: KeyRules::Strimzi { ignores_use: self.flag("oauth.jwks.ignore.key.use", false)? },
            is_required: self.flag("oauth.fail.fast", true)?,
            endpoint: self.endpoint(JWKS_URI)?,
            authorization: credentials.map(|(id, secret)| basic_authorization(id, secret)),
            interval,
            lifetime: Some(lifetime),
            retries: Retries::NONE,
        })
    }

    /// Returns the source of a client's tokens. A file takes precedence over the endpoint.
    pub fn token_source(&self) -> Result<Source, ConfigError> {
        if let Some(file) = self.text(TOKEN_FILE) {
            let path = path::absolute(file).map_err(|error| ConfigError::new(TOKEN_FILE, error))?;
            self.check_allowed(TOKEN_FILE, "files", &path.to_string_lossy(), file)?;
            return file_source(self.configs, TOKEN_FILE, path);
        }
        let Endpoint::Http(http) = self.endpoint(TOKEN_URI)? else {
            return Err(ConfigError::new(
                TOKEN_URI,
                format!("expected an HTTP URL; for a file, set {TOKEN_FILE}"),
            ));
        };
        let (id, secret) = (self.required(CLIENT_ID, TOKEN_URI)?, self.required(CLIENT_SECRET, TOKEN_URI)?);
        let fields = [("scope", self.text("oauth.scope")), ("audience", self.text("oauth.audience"))];
        Request::with_secret(id, secret, &fields).into_source(self.configs, http)
    }

    fn endpoint(&self, option: &str) -> Result<Endpoint, ConfigError> {
        let url = self.required(option, "Strimzi's handler")?;
        let mut tls = LoginModule::default();
        for (name, (value, _)) in self.values.iter().filter(|(name, _)| name.starts_with("oauth.ssl.")) {
            // Only the empty value turns the check off.
            let value = if name == HOST_CHECK && !value.is_empty() { "https" } else { value };
            tls.options.insert(name["oauth.".len()..].to_owned(), Secret::from(value));
        }
        let timeouts = Timeouts {
            connect: self.seconds("oauth.connect.timeout.seconds", 60)?,
            read: self.seconds("oauth.read.timeout.seconds", 60)?,
        };
        Endpoint::at(self.configs, option, url, &tls, timeouts, &|shown| {
            self.check_allowed(option, "urls", url, shown)
        })
    }

    /// Strimzi's users have no allow-lists, so only a value from a request needs to be in one.
    fn check_allowed(&self, option: &str, kind: &str, value: &str, shown: &str) -> Result<(), ConfigError> {
        match self.values.get(option) {
            Some((_, Origin::Operator)) => Ok(()),
            _ => check_listed(self.configs, option, kind, value, shown),
        }
    }

    fn verbatim(&self, option: &str) -> Option<&'a str> {
        debug_assert!(HONOURED.contains(&option), "{option} is not listed");
        self.values.get(option).map(|(value, _)| *value)
    }

    fn text(&self, option: &str) -> Option<&'a str> {
        self.verbatim(option).map(str::trim).filter(|value| !value.is_empty())
    }

    fn required(&self, option: &str, needed_by: &str) -> Result<&'a str, ConfigError> {
        self.text(option)
            .ok_or_else(|| ConfigError::new(option, format!("not set, but {needed_by} needs it")))
    }

    fn flag(&self, option: &str, default: bool) -> Result<bool, ConfigError> {
        match self.verbatim(option).map(|value| value.trim().to_lowercase()).as_deref() {
            None => Ok(default),
            Some("true" | "yes" | "y" | "1") => Ok(true),
            Some("false" | "no" | "n" | "0") => Ok(false),
            Some(_) => Err(ConfigError::new(option, "expected true or false")),
        }
    }

    fn seconds(&self, option: &str, default: u64) -> Result<Duration, ConfigError> {
        match self.text(option).map(str::parse::<i32>) {
            None => Ok(Duration::from_secs(default)),
            Some(Ok(seconds @ 1..)) => Ok(Duration::from_secs(seconds.unsigned_abs().into())),
            // Strimzi replaces such a timeout with its default.
            Some(Ok(_)) if option.ends_with(".timeout.seconds") => Ok(Duration::from_secs(default)),
            Some(_) => Err(ConfigError::new(option, "expected a positive number of seconds")),
        }
    }
}

/// Returns whether Kubernetes sets such a variable for a service whose name starts with `oauth`.
fn is_service_link(variable: &str) -> bool {
    variable.ends_with("_SERVICE_HOST") || variable.split('_').any(|word| word == "PORT")
}

fn unsupported(written: &str, name: &str) -> ConfigError {
    let source =
        if written == name { String::new() } else { format!(", from the variable {}", quote(written)) };
    let remedy = match ottla_settings::spelling::suggestion(name, HONOURED) {
        Some(similar) => format!("did you mean {similar}?"),
        None => "docs/operations/sasl.md lists the supported ones".to_owned(),
    };
    ConfigError::new(
        name.escape_debug().to_string(),
        format!("Ottla does not support this option of Strimzi's OAuth handlers{source}; {remedy}"),
    )
}
