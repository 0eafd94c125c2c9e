//! The configs of Aiven's tiered storage plug-in, so that a broker's file works unchanged.
//!
//! A config that selects the objects, the credentials or the route to the store is honoured or is an error. Those that
//! only tune the plug-in, such as its caches, are left unread, and the caller warns about them.

use super::properties::Properties;
use super::url::URL;
use crate::cloud::Cloud;
use crate::location::{Bucket, Identity, Location};

const CLASS_CONFIG: &str = "remote.log.storage.manager.class.name";
const CLASS: &str = "io.aiven.kafka.tieredstorage.RemoteStorageManager";
const BACKEND_PACKAGE: &str = "io.aiven.kafka.tieredstorage.storage.";
const PROVIDER_PACKAGE: &str = "software.amazon.awssdk.auth.credentials.";

/// The words that mark an unknown config of a backend as a protection. Forks of the plug-in add such configs.
const PROTECTION_WORDS: [&str; 10] =
    ["acl", "credentials", "encryption", "kms", "proxy", "role", "sse", "ssl", "tls", "truststore"];

/// The properties below the plug-in's prefix, which is usually `rsm.config.`.
pub(super) struct Plugin<'a> {
    properties: &'a Properties,
    prefix: &'a str,
}

impl<'a> Plugin<'a> {
    pub fn new(properties: &'a Properties) -> Self {
        let prefix = properties.get("remote.log.storage.manager.impl.prefix").unwrap_or("rsm.config.");
        Self { properties, prefix }
    }

    /// Returns the full name of one of the plug-in's configs.
    pub fn name(&self, config: &str) -> String {
        format!("{}{config}", self.prefix)
    }

    /// Returns whether the properties name a storage manager class, even an unsupported one.
    pub fn is_selected(&self) -> bool {
        self.properties.has(CLASS_CONFIG)
    }

    /// Returns the name of a config that says where or how the plug-in stores objects.
    pub fn first_config(&self) -> Option<String> {
        let families = ["storage.", "key.prefix", "encryption.", "segment.format"];
        let names = families.iter().flat_map(|family| self.properties.unused(&self.name(family)));
        [CLASS_CONFIG].into_iter().chain(names).find(|name| self.properties.has(name)).map(str::to_owned)
    }

    /// Returns the location and the key prefix.
    pub fn read(&self) -> Result<(Location, String), String> {
        if self.properties.get(CLASS_CONFIG) != Some(CLASS) {
            return Err(format!(
                "{CLASS_CONFIG}: Java classes cannot be loaded, and only the objects of {CLASS} can be read; for a \
                 new tier, set {URL} instead"
            ));
        }
        if self.get("segment.format").is_some_and(|format| !format.eq_ignore_ascii_case("kafka")) {
            return Err(self.error("segment.format", "only the format kafka is supported, not iceberg"));
        }
        if self.flag("encryption.enabled")? == Some(true) {
            return Err(self.error("encryption.enabled", "the plug-in's encryption is not supported"));
        }
        // These concern only what the plug-in writes. Each manifest says how to read its segment.
        self.flag("compression.enabled")?;
        self.flag("compression.heuristic.enabled")?;
        self.get("custom.metadata.fields.include");

        let (location, families): (_, &[&str]) =
            match self.required("storage.backend.class")?.strip_prefix(BACKEND_PACKAGE) {
                Some("filesystem.FileSystemStorage") => (self.directory()?, &[]),
                Some("s3.S3Storage") => (self.s3()?, &["s3", "aws"]),
                Some("gcs.GcsStorage") => (self.gcs()?, &["gcs"]),
                Some("azure.AzureBlobStorage") => (self.azure()?, &["azure"]),
                _ => {
                    let cause =
                        "must be the plug-in's S3Storage, GcsStorage, AzureBlobStorage or FileSystemStorage";
                    return Err(self.error("storage.backend.class", cause));
                }
            };
        if let Location::Bucket(bucket) = &location {
            bucket.check_options()?;
        }
        self.reject_unread_protections(families)?;
        Ok((location, self.get("key.prefix").unwrap_or_default().to_owned()))
    }

    fn directory(&self) -> Result<Location, String> {
        let root = std::path::absolute(self.required("storage.root")?);
        root.map(Location::Directory).map_err(|error| self.error("storage.root", &error.to_string()))
    }

    fn s3(&self) -> Result<Location, String> {
        let mut bucket = self.bucket(
            Cloud::S3,
            "storage.s3.bucket.name",
            &[
                ("storage.s3.region", "aws_region"),
                ("storage.aws.access.key.id", "aws_access_key_id"),
                ("storage.aws.secret.access.key", "aws_secret_access_key"),
                ("storage.aws.session.token", "aws_session_token"),
            ],
        )?;
        bucket.storage_class = self.get("storage.s3.storage.class").map(str::to_owned);

        let (style, endpoint) = ("storage.s3.path.style.access.enabled", "storage.s3.endpoint.url");
        let is_virtual = self.flag(style)? == Some(false);
        if is_virtual {
            bucket.set(&self.name(style), "aws_virtual_hosted_style_request", "true")?;
        }
        if let Some(url) = self.get(endpoint) {
            // The AWS SDK adds the bucket to the host name, while `object_store` expects it there.
            let url =
                if is_virtual { url.replacen("://", &format!("://{}.", bucket.name), 1) } else { url.into() };
            bucket.set(&self.name(endpoint), "aws_endpoint", &url)?;
        }
        let certificates = "storage.aws.certificate.check.enabled";
        if self.flag(certificates)? == Some(false) {
            bucket.set(&self.name(certificates), "allow_invalid_certificates", "true")?;
        }

        if self.get("storage.aws.credentials.file").is_some() {
            let cause = "a reloaded file of credentials is not supported; set the keys through a config provider, or \
                         use the machine's identity";
            return Err(self.error("storage.aws.credentials.file", cause));
        }
        let provider = "storage.aws.credentials.provider.class";
        if let Some(class) = self.get(provider) {
            if bucket.has_credentials() {
                return Err(self.error(provider, "cannot be combined with static keys"));
            }
            bucket.identity = aws_identity(class).ok_or_else(|| {
                let cause = "Java classes cannot be loaded; only the AWS SDK's Default, EnvironmentVariable, \
                             WebIdentityTokenFile, Container and InstanceProfile providers are built in";
                self.error(provider, cause)
            })?;
        }
        Ok(Location::Bucket(bucket))
    }

    fn gcs(&self) -> Result<Location, String> {
        let bucket = self.bucket(
            Cloud::Gcs,
            "storage.gcs.bucket.name",
            &[
                ("storage.gcs.endpoint.url", "google_base_url"),
                ("storage.gcs.credentials.json", "google_service_account_key"),
                ("storage.gcs.credentials.path", "google_application_credentials"),
            ],
        )?;
        let default = "storage.gcs.credentials.default";
        match (self.flag(default)?, bucket.has_credentials()) {
            (Some(true), true) => Err(self.error(default, "cannot be combined with other credentials")),
            (Some(false), false) => Err(self.error(default, "access without credentials is not supported")),
            _ => Ok(Location::Bucket(bucket)),
        }
    }

    fn azure(&self) -> Result<Location, String> {
        let mut bucket = self.bucket(
            Cloud::Azure,
            "storage.azure.container.name",
            &[
                ("storage.azure.account.name", "azure_storage_account_name"),
                ("storage.azure.account.key", "azure_storage_account_key"),
                ("storage.azure.sas.token", "azure_storage_sas_key"),
                ("storage.azure.endpoint.url", "azure_storage_endpoint"),
            ],
        )?;
        if let Some(text) = self.get("storage.azure.connection.string") {
            read_connection_string(&self.name("storage.azure.connection.string"), text, &mut bucket)?;
        }
        Ok(Location::Bucket(bucket))
    }

    /// Reads the bucket's name, the configs that translate directly to options, and the checksum.
    fn bucket(&self, cloud: Cloud, name: &str, options: &[(&str, &str)]) -> Result<Bucket, String> {
        let mut bucket =
            Bucket::new(cloud, self.required(name)?).map_err(|cause| self.error(name, &cause))?;
        for (config, key) in options {
            match self.get(config) {
                Some(value) => bucket.set(&self.name(config), key, value)?,
                // An empty key would silently leave the choice of credentials to the environment.
                None if self.properties.used().contains(&self.name(config)) => {
                    return Err(self.error(config, "has no value"));
                }
                None => (),
            }
        }
        // The plug-in has this config only for S3. Without it, uploads get the default checksum.
        let (config, enabled) = match cloud {
            Cloud::S3 => ("storage.aws.checksum.check.enabled", "sha256"),
            Cloud::Gcs => ("storage.gcs.checksum.check.enabled", cloud.checksum_algorithms()[0]),
            Cloud::Azure => ("storage.azure.checksum.check.enabled", cloud.checksum_algorithms()[0]),
        };
        if let Some(is_enabled) = self.flag(config)? {
            bucket.set(
                &self.name(config),
                cloud.checksum_key(),
                if is_enabled { enabled } else { "none" },
            )?;
        }
        Ok(bucket)
    }

    /// Fails if a config that was not read may protect the data. `families` are the words after `storage.` that belong
    /// to the selected backend; the plug-in does not read those of the other backends either.
    fn reject_unread_protections(&self, families: &[&str]) -> Result<(), String> {
        let prefix = self.name("storage.");
        for name in self.properties.unused(&prefix).into_iter().filter(|name| self.properties.has(name)) {
            let words: Vec<&str> = name[prefix.len()..].split(['.', '_', '-']).collect();
            let is_of_other =
                ["s3", "aws", "gcs", "azure"].contains(&words[0]) && !families.contains(&words[0]);
            let is_protection = words.iter().any(|word| PROTECTION_WORDS.contains(word));
            if is_protection && !is_of_other {
                return Err(format!(
                    "{name}: is not supported, and ignoring it could weaken the store's protection; with {URL}, \
                     options set server-side encryption and proxies"
                ));
            }
        }
        Ok(())
    }

    fn get(&self, config: &str) -> Option<&'a str> {
        self.properties.get(&self.name(config))
    }

    fn flag(&self, config: &str) -> Result<Option<bool>, String> {
        self.properties.flag(&self.name(config))
    }

    fn required(&self, config: &str) -> Result<&'a str, String> {
        self.get(config).ok_or_else(|| self.error(config, "must be set"))
    }

    fn error(&self, config: &str, cause: &str) -> String {
        format!("{}: {cause}", self.name(config))
    }
}

/// Returns the source of credentials that a provider class of the AWS SDK uses.
fn aws_identity(class: &str) -> Option<Identity> {
    Some(match class.strip_prefix(PROVIDER_PACKAGE)?.strip_suffix("CredentialsProvider")? {
        "Default" => Identity::Any,
        "EnvironmentVariable" => {
            Identity::Variables(&["aws_access_key_id", "aws_secret_access_key", "aws_session_token"])
        }
        "WebIdentityTokenFile" => Identity::Variables(&["aws_web_identity_token_file", "aws_role_arn"]),
        "Container" => Identity::Variables(&[
            "aws_container_credentials_relative_uri",
            "aws_container_credentials_full_uri",
            "aws_container_authorization_token_file",
        ]),
        "InstanceProfile" => Identity::Machine,
        _ => return None,
    })
}

/// Translates an Azure connection string, `Name=value;…`, which is the value of the config `name`.
fn read_connection_string(name: &str, text: &str, bucket: &mut Bucket) -> Result<(), String> {
    let (mut protocol, mut suffix, mut account, mut endpoint) = ("https", "core.windows.net", None, None);
    for field in text.split(';').map(str::trim).filter(|field| !field.is_empty()) {
        let (field, value) = field.split_once('=').unwrap_or_default();
        match field.to_ascii_lowercase().as_str() {
            "accountname" => account = Some(value),
            "accountkey" => bucket.set(name, "azure_storage_account_key", value)?,
            "sharedaccesssignature" => bucket.set(name, "azure_storage_sas_key", value)?,
            "blobendpoint" => endpoint = Some(value.to_owned()),
            "defaultendpointsprotocol" => protocol = value,
            "endpointsuffix" => suffix = value,
            other if other.ends_with("endpoint") => (),
            _ => return Err(format!("{name}: has a field that is malformed or not supported")),
        }
    }
    if let Some(account) = account {
        bucket.set(name, "azure_storage_account_name", account)?;
    }
    let endpoint = endpoint.or_else(|| Some(format!("{protocol}://{}.blob.{suffix}", account?)));
    let endpoint = endpoint.ok_or_else(|| format!("{name}: needs AccountName or BlobEndpoint"))?;
    bucket.set(name, "azure_storage_endpoint", &endpoint)?;
    match bucket.has_credentials() {
        true => Ok(()),
        false => Err(format!("{name}: needs AccountKey or SharedAccessSignature")),
    }
}
