//! Where a store is: a directory, or a bucket with the options that reach it.
//!
//! The values of options may be secrets. No type here implements `Debug`, and no error contains a value.

use std::collections::BTreeMap;
use std::fmt;
use std::path::PathBuf;

use object_store::path::Path;

use crate::cloud::{COMPANIONS, Cloud};

#[derive(Clone)]
pub(crate) enum Location {
    /// An absolute path.
    Directory(PathBuf),
    Bucket(Bucket),
}

/// A bucket, or a container of Azure.
#[derive(Clone)]
pub(crate) struct Bucket {
    pub cloud: Cloud,
    pub name: String,
    /// The source of credentials if the options have none.
    pub identity: Identity,
    /// S3's storage class for new objects.
    pub storage_class: Option<String>,
    /// By canonical key.
    options: BTreeMap<String, Setting>,
}

#[derive(Clone)]
struct Setting {
    /// The config or the environment variable, for messages.
    source: String,
    value: String,
}

#[derive(Clone, Copy)]
pub(crate) enum Identity {
    /// Any credentials in the environment, or else the machine's identity.
    Any,
    /// The variables for these options, at least one of which must be set.
    Variables(&'static [&'static str]),
    /// The machine's identity, even if the environment has credentials.
    Machine,
}

impl Bucket {
    pub fn new(cloud: Cloud, name: &str) -> Result<Self, String> {
        let is_valid = name.starts_with(|c: char| c.is_ascii_alphanumeric())
            && name.chars().all(|c| c.is_ascii_alphanumeric() || ".-_".contains(c));
        if !is_valid {
            return Err("needs a bucket name of letters, digits, dots, hyphens and underscores".to_owned());
        }
        let (name, options) = (name.to_owned(), BTreeMap::new());
        Ok(Self { cloud, name, identity: Identity::Any, storage_class: None, options })
    }

    /// Sets the option with the canonical `key`. `source` is the name of the config or variable.
    pub fn set(&mut self, source: &str, key: &str, value: &str) -> Result<(), String> {
        if let Some(earlier) = self.options.get(key) {
            return Err(format!("{source}: cannot be combined with {}", earlier.source));
        }
        let mut value = value;
        if key == self.cloud.endpoint_key() {
            check_endpoint(value).map_err(|cause| format!("{source}: {cause}"))?;
            value = value.trim_end_matches('/');
        }
        // These become parts of HTTP headers, where `object_store` panics on other characters.
        let is_in_header =
            ["_token", "_key_id", "_region", "_account_name"].iter().any(|end| key.ends_with(end));
        if is_in_header && !value.bytes().all(|byte| byte.is_ascii_graphic()) {
            return Err(format!("{source}: must have only ASCII characters, without spaces or line breaks"));
        }
        self.options.insert(key.to_owned(), Setting { source: source.to_owned(), value: value.to_owned() });
        Ok(())
    }

    pub fn has_credentials(&self) -> bool {
        self.cloud.credential_keys().iter().any(|key| self.options.contains_key(*key))
    }

    /// Checks the options that must be set together, or must not. The environment may still supply the ids of an Azure
    /// application.
    pub fn check_options(&self) -> Result<(), String> {
        self.check_companions(|key| !key.starts_with("azure_"))?;
        let files =
            ["google_service_account", "google_service_account_key", "google_application_credentials"];
        match files.iter().filter_map(|key| self.options.get(*key)).collect::<Vec<_>>()[..] {
            [first, second, ..] => {
                Err(format!("{}: cannot be combined with {}", second.source, first.source))
            }
            _ => Ok(()),
        }
    }

    fn check_companions(&self, is_checked: impl Fn(&str) -> bool) -> Result<(), String> {
        for (key, needed) in COMPANIONS.iter().filter(|(key, _)| is_checked(key)) {
            if let Some(Setting { source, .. }) =
                self.options.get(*key).filter(|_| !self.options.contains_key(*needed))
            {
                return Err(format!("{source}: needs a value for {needed} too"));
            }
        }
        Ok(())
    }

    /// Returns the options for the client: those of the configs, then those of `variables`, then the defaults.
    pub fn resolve(&self, variables: &BTreeMap<String, String>) -> Result<BTreeMap<String, String>, String> {
        let (cloud, mut all) = (self.cloud, self.clone());
        // In reverse, AWS_ENDPOINT_URL_S3 comes before AWS_ENDPOINT_URL, which it overrides.
        for (variable, value) in variables.iter().rev().filter(|(_, value)| !value.trim().is_empty()) {
            let key = cloud.variable_key(variable);
            if let Some(key) = key.filter(|key| !all.options.contains_key(key) && self.accepts_variable(key))
            {
                all.set(variable, &key, value.trim())?;
            }
        }
        if let (Identity::Variables(keys), false) = (self.identity, all.has_credentials()) {
            let variable = keys[0].to_ascii_uppercase();
            return Err(format!("the credentials provider class needs a variable such as {variable}"));
        }
        // Other programs in the same environment may use AWS_ROLE_ARN alone.
        all.check_companions(|key| key != "aws_role_arn")?;

        let mut options: BTreeMap<_, _> = all.options.into_iter().map(|(key, it)| (key, it.value)).collect();
        for (key, value) in defaults(cloud, &options) {
            options.entry(key.to_owned()).or_insert_with(|| value.to_owned());
        }
        options.insert(cloud.bucket_key().to_owned(), self.name.clone());
        Ok(options)
    }

    /// Returns whether the environment may set an option. It never changes the identity or the server that the configs
    /// chose.
    fn accepts_variable(&self, key: &str) -> bool {
        if ["azure_storage_use_emulator", "aws_virtual_hosted_style_request"].contains(&key) {
            return !self.options.contains_key(self.cloud.endpoint_key());
        }
        if key == "aws_default_region" {
            return !self.options.contains_key("aws_region");
        }
        !self.cloud.credential_keys().contains(&key)
            || match self.identity {
                Identity::Any => !self.has_credentials(),
                Identity::Variables(keys) => keys.contains(&key),
                Identity::Machine => false,
            }
    }
}

/// Returns the cloud's defaults, and those that follow from `options`.
fn defaults(cloud: Cloud, options: &BTreeMap<String, String>) -> Vec<(&'static str, &'static str)> {
    let endpoint = options.get(cloud.endpoint_key());
    let is_http = endpoint.is_some_and(|endpoint| endpoint.starts_with("http://"));
    let mut defaults = cloud.defaults().to_vec();
    defaults.push(("allow_http", if is_http { "true" } else { "false" }));
    // Loading the CA certificates fails on a system without any. Plain HTTP with static keys does not need them.
    let keys =
        ["aws_access_key_id", "azure_storage_account_key", "azure_storage_sas_key", "google_bearer_token"];
    if is_http && keys.iter().any(|key| options.contains_key(*key)) && !options.contains_key("proxy_url") {
        defaults.push(("disable_system_certificates", "true"));
    }
    // Only requests that are signed with an account key contain the account's name.
    if cloud == Cloud::Azure && endpoint.is_some() && !options.contains_key("azure_storage_account_key") {
        defaults.push(("azure_storage_account_name", "unnamed"));
    }
    defaults
}

fn check_endpoint(url: &str) -> Result<(), &'static str> {
    const FORM: &str = "must be https://host[:port] or http://host[:port], optionally with a path";
    if url.contains(['@', '?', '#']) {
        return Err("must have no credentials, query or fragment");
    }
    let rest = url.strip_prefix("https://").or(url.strip_prefix("http://")).ok_or(FORM)?;
    let authority = rest.split('/').next().unwrap_or_default();
    let (host, port) = match authority.rsplit_once(':') {
        Some((host, port)) if !authority.ends_with(']') => (host, port),
        _ => (authority, "0"),
    };
    let is_name =
        |text: &str, marks: &str| text.chars().all(|c| c.is_ascii_alphanumeric() || marks.contains(c));
    let is_host = match host.strip_prefix('[').and_then(|host| host.strip_suffix(']')) {
        Some(address) => address.parse::<std::net::Ipv6Addr>().is_ok(),
        None => !host.is_empty() && is_name(host, ".-_"),
    };
    let is_valid = is_host && port.parse::<u16>().is_ok() && is_name(&rest[authority.len()..], "/.-_~%");
    if is_valid { Ok(()) } else { Err(FORM) }
}

/// Converts a key to a path, unless the conversion would change it.
pub(crate) fn parse_key(key: &str) -> Result<Path, &'static str> {
    Path::parse(key).ok().filter(|path| !key.is_empty() && path.as_ref() == key).ok_or(
        "a key must have no control character, and no empty, `.` or `..` part between its slashes or before the first",
    )
}

/// Checks that valid keys can start with `prefix`.
pub(crate) fn check_prefix(prefix: &str) -> Result<(), &'static str> {
    parse_key(&format!("{prefix}x")).map(drop)
}

impl fmt::Display for Location {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Directory(root) => write!(f, "file://{}", root.display()),
            Self::Bucket(bucket) => write!(f, "{}://{}", bucket.cloud.scheme(), bucket.name),
        }
    }
}
