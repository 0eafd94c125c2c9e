//! The calls of Iceberg's REST catalog. Of the configs that a catalog sends, only those that form paths are used: no
//! other address and no credentials.

use ottla_tables::{Commit, NewTable, TableMetadata};
use percent_encoding::{AsciiSet, utf8_percent_encode};
use serde_json::json;
use tokio::sync::OnceCell;

use super::Version;
use super::http::{ESCAPED, Http, Response};
use crate::config::{Config, RestConfig};
use crate::error::{Error, Result};
use crate::system::now_ms;

/// The characters to escape in the catalog's path prefix. A prefix may have several segments, and may be encoded
/// already.
const IN_PREFIX: &AsciiSet = &ESCAPED.remove(b'/').remove(b'%').remove(b':');

pub struct Rest {
    http: Http,
    config: RestConfig,
    namespace: String,
    /// Where new tables are stored, for Glue, which does not choose that itself.
    location: Option<String>,
    namespaces_url: OnceCell<String>,
}

impl Rest {
    pub fn new(rest: &RestConfig, config: &Config) -> Result<Self> {
        let is_glue = rest.signing.as_ref().is_some_and(|(service, _)| service == "glue");
        Ok(Self {
            http: Http::new(rest, config)?,
            config: rest.clone(),
            namespace: config.namespace.clone(),
            location: is_glue.then(|| format!("{}/{}", config.store, config.namespace)),
            namespaces_url: OnceCell::new(),
        })
    }

    /// Returns the URL of all namespaces. The first call fetches its prefix.
    pub async fn namespaces_url(&self) -> Result<&String> {
        let RestConfig { uri, warehouse, .. } = &self.config;
        let fetch = || async move {
            let query =
                warehouse.as_ref().map(|it| format!("?warehouse={}", utf8_percent_encode(it, ESCAPED)));
            let response =
                self.http.call(&format!("{uri}/v1/config{}", query.unwrap_or_default()), None).await?;
            if uri.ends_with("/v1") && matches!(response.status, 400 | 404) {
                return Err(Error::Config("iceberg.catalog.uri: remove the /v1 at its end".into()));
            }
            let is_not_found = response.is_not_found();
            let json = response.into_json().map_err(|error| match is_not_found {
                true => Error::Refused(format!(
                    "{error}; check iceberg.catalog.warehouse and iceberg.catalog.uri"
                )),
                false => error,
            })?;
            let prefix = json["overrides"]["prefix"].as_str().or(json["defaults"]["prefix"].as_str());
            Ok(match prefix.unwrap_or_default().trim_matches('/') {
                "" => format!("{uri}/v1/namespaces"),
                prefix => format!("{uri}/v1/{}/namespaces", utf8_percent_encode(prefix, IN_PREFIX)),
            })
        };
        self.namespaces_url.get_or_try_init(fetch).await
    }

    async fn tables_url(&self) -> Result<String> {
        Ok(format!("{}/{}/tables", self.namespaces_url().await?, self.namespace.replace('.', "%1F")))
    }

    pub async fn load(&self, table: &str) -> Result<Option<Version>> {
        let response = self.http.call(&format!("{}/{table}", self.tables_url().await?), None).await?;
        match (response.is_absent(), response.is_not_found()) {
            (true, _) => Ok(None),
            (false, true) => version(response).map(Some).map_err(|error| Error::NotFound(error.to_string())),
            (false, false) => version(response).map(Some),
        }
    }

    pub async fn create(&self, table: &str, new: &NewTable) -> Result<Version> {
        let (url, mut request) = (self.tables_url().await?, new.request(table));
        if let Some(location) = &self.location {
            request["location"] = format!("{location}/{table}").into();
        }
        let response = self.http.call(&url, Some(&request)).await?;
        if response.status != 404 {
            return version(response);
        }
        let levels = Vec::from_iter(self.namespace.split('.'));
        for depth in 1..=levels.len() {
            let namespace = json!({"namespace": levels[..depth], "properties": {}});
            let response = self.http.call(self.namespaces_url().await?, Some(&namespace)).await?;
            // Status 403 is ignored for a parent namespace, which may exist although this user may not create it.
            if response.status != 409 && (response.status != 403 || depth == levels.len()) {
                response.into_json()?;
            }
        }
        version(self.http.call(&url, Some(&request)).await?)
    }

    pub async fn commit(&self, table: &str, base: &Version, commit: &Commit<'_>) -> Result<Version> {
        let mut request = commit.request(&base.metadata, now_ms());
        request["identifier"] =
            json!({"namespace": Vec::from_iter(self.namespace.split('.')), "name": table});
        version(self.http.call(&format!("{}/{table}", self.tables_url().await?), Some(&request)).await?)
    }
}

fn version(response: Response) -> Result<Version> {
    let bytes = response.bytes;
    let metadata = TableMetadata::parse(response.into_json()?["metadata"].take());
    Ok(Version {
        metadata: metadata.map_err(|cause| Error::damaged("the catalog's response", cause))?,
        number: 0,
        bytes,
    })
}
