//! Ottla's own form of a store's configs: a URL, an endpoint, and options of the `object_store` crate.

use percent_encoding::percent_decode_str;

use super::properties::Properties;
use crate::cloud::Cloud;
use crate::location::{Bucket, Location};

pub(super) const URL: &str = "remote.storage.url";
const ENDPOINT: &str = "remote.storage.endpoint";
const OPTION_PREFIX: &str = "remote.storage.option.";
/// Stands for an option whose name cannot be shown.
const ANY_OPTION: &str = "remote.storage.option.<key>";

const FORMS: &str =
    "must be s3://bucket/prefix, gs://bucket/prefix, az://container/prefix or file:///directory";

/// Returns the name of a config of this form that has a value, the URL if possible.
pub(super) fn first_config(properties: &Properties) -> Option<&str> {
    [URL, ENDPOINT].into_iter().chain(properties.unused(OPTION_PREFIX)).find(|name| properties.has(name))
}

/// Returns the location and the key prefix. `first` is the result of [`first_config`].
pub(super) fn read(properties: &Properties, first: &str) -> Result<(Location, String), String> {
    let url = properties.get(URL).ok_or_else(|| format!("{first}: needs {URL}"))?;
    let (mut location, prefix) = parse(url).map_err(|cause| format!("{URL}: {cause}"))?;
    match &mut location {
        Location::Bucket(bucket) => read_options(properties, bucket)?,
        Location::Directory(_) => {
            let mut others = properties.unused(OPTION_PREFIX).into_iter().chain([ENDPOINT]);
            if let Some(name) = others.find(|name| properties.has(name)) {
                return Err(format!("{name}: does not apply to a directory"));
            }
        }
    }
    Ok((location, prefix))
}

fn parse(url: &str) -> Result<(Location, String), String> {
    let (scheme, rest) = url.split_once("://").ok_or(FORMS)?;
    let (host, path) = rest.split_once('/').unwrap_or((rest, ""));
    // A secret key may contain a slash, which puts the `@` into the path.
    if host.contains('@') || host.contains(':') && path.contains('@') || rest.contains(['?', '#']) {
        return Err(format!(
            "must have no credentials, query or fragment; set credentials with {ANY_OPTION}"
        ));
    }
    let cloud = match scheme.to_ascii_lowercase().as_str() {
        "s3" => Cloud::S3,
        "gs" => Cloud::Gcs,
        "az" => Cloud::Azure,
        "file" if !["", "localhost"].contains(&host) || path.trim_matches('/').is_empty() => {
            return Err("must be file:///directory, with three slashes and an absolute path".to_owned());
        }
        "file" => {
            let path = percent_decode_str(path).decode_utf8().map_err(|_| "the path is not UTF-8")?;
            return Ok((
                Location::Directory(format!("/{}", path.trim_end_matches('/')).into()),
                String::new(),
            ));
        }
        _ => return Err(FORMS.to_owned()),
    };
    let prefix = if path.is_empty() || path.ends_with('/') { path.to_owned() } else { format!("{path}/") };
    Ok((Location::Bucket(Bucket::new(cloud, host)?), prefix))
}

fn read_options(properties: &Properties, bucket: &mut Bucket) -> Result<(), String> {
    if let Some(endpoint) = properties.get(ENDPOINT) {
        bucket.set(ENDPOINT, bucket.cloud.endpoint_key(), endpoint)?;
    }
    for name in properties.unused(OPTION_PREFIX) {
        // The names of `KAFKA_*` variables turn underscores into dots.
        let key = bucket.cloud.option_key(&name[OPTION_PREFIX.len()..].replace('.', "_"));
        match (key, properties.get(name)) {
            (Some(key), _) if key == bucket.cloud.bucket_key() => {
                return Err(format!("{name}: the bucket is set by {URL}"));
            }
            (Some(key), Some(value)) => bucket.set(name, &key, value)?,
            // An empty key would silently leave the choice of credentials to the environment.
            (Some(_), None) => return Err(format!("{name}: has no value")),
            (None, Some(_)) => return Err(format!("{name}: is not an option of {}", bucket.cloud)),
            (None, None) => {
                return Err(format!(
                    "{ANY_OPTION}: an unknown option has no value; its name is not shown, because a missing = \
                     makes a secret part of it"
                ));
            }
        }
    }
    bucket.check_options()
}
