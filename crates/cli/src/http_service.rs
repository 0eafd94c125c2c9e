//! What the commands that serve HTTP share: their certificate, how their users log in, and their users' addresses.

use std::future::pending;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Result;
use ottla_admin::login::{CallerAddresses, Identity, MECHANISMS, Route, Routes};
use ottla_client::admin::AclFilter;
use ottla_client::{Admin, ClientConfig, Error};
use ottla_commands::exit::{Usage, usage};
use ottla_http::HttpAddress;
use ottla_model::ErrorCode;
use ottla_server::services::{ClientAccess, ClusterWatch, Logins};
use ottla_tls::{ListenerUse, ServerTls, TlsSettings};
use tracing::warn;

/// The interval at which a standalone service checks whether ACLs name hosts.
const ACL_CHECK_INTERVAL: Duration = Duration::from_secs(60);

#[derive(clap::Args)]
pub struct Certificate {
    /// Serve HTTPS with the certificate chain in this PEM file
    #[arg(long, value_name = "FILE", requires = "tls_key")]
    tls_certificate: Option<PathBuf>,
    /// The PEM file with the private key for --tls-certificate
    #[arg(long, value_name = "FILE", requires = "tls_certificate")]
    tls_key: Option<PathBuf>,
}

impl Certificate {
    /// Loads the certificate for a listener, if one is given.
    pub fn load(&self, address: &HttpAddress) -> Result<Option<Arc<ServerTls>>> {
        let (Some(chain), Some(key)) = (&self.tls_certificate, &self.tls_key) else {
            return if address.is_https {
                usage("HTTPS needs --tls-certificate and --tls-key")
            } else {
                Ok(None)
            };
        };
        let lookup = |name: &str| match name {
            "ssl.certificate.location" => Some(chain.display().to_string()),
            "ssl.key.location" => Some(key.display().to_string()),
            _ => None,
        };
        let loaded =
            TlsSettings::parse(&lookup).and_then(|settings| ServerTls::load(settings, ListenerUse::Clients));
        Ok(Some(Arc::new(
            loaded.map_err(|error| Usage(format!("--tls-certificate or --tls-key: {}", error.message)))?,
        )))
    }
}

/// Returns the config of a client for the callers of a node's service. It trusts what the listener trusts.
pub fn client_at(access: &ClientAccess) -> Result<ClientConfig, String> {
    let config = ClientConfig::from_pairs(access.configs.clone()).map_err(|error| error.to_string())?;
    Ok(config.trusting(access.trust.clone()))
}

/// Returns how and where the users of a node's service log in, or why they cannot use it. `access` is the way to its
/// most protected listener.
pub fn identity_at(access: &ClientAccess, logins: &Logins) -> Result<(Identity, Routes), String> {
    let listener = &access.endpoint.listener;
    if access.admits_anonymous() {
        return Ok((Identity::Shared, Routes::default()));
    }
    let mut routes = Vec::new();
    for mechanism in MECHANISMS {
        for (_, at) in logins.listeners.iter().filter(|(offered, _)| offered == mechanism) {
            routes.push(Route { mechanism, client: client_at(at)?, excluded: at.excluded.clone() });
        }
    }
    let mut offered = Vec::from_iter(routes.iter().map(|it| it.mechanism));
    offered.dedup();
    match offered.is_empty() && logins.refusal.is_none() {
        true if !access.is_open => Err(format!("the listener {listener} is not open")),
        true if access.requires_certificate => {
            Err(format!("the listener {listener} requires a client certificate"))
        }
        true => Err(format!("the listener {listener} enables none of {}", MECHANISMS.join(", "))),
        false => Ok((Identity::Login(offered), Routes::new(routes))),
    }
}

/// Returns whether a client config has a private key, with which every user without a login would act.
pub fn has_private_key(client: &ClientConfig) -> bool {
    ["ssl.keystore.location", "ssl.keystore.key", "ssl.key.location", "ssl.key.pem"]
        .iter()
        .any(|it| client.is_set(it))
}

/// Returns the means by which a node's service presents its callers' addresses.
pub fn caller_addresses(cluster: &ClusterWatch) -> CallerAddresses {
    let cluster = cluster.clone();
    CallerAddresses::new(move |address| cluster.present_caller(address))
}

/// Warns once as soon as ACLs name hosts, or if that cannot be checked, because the brokers see only the address of a
/// standalone service. Never returns.
pub async fn warn_of_host_acls(client: &ClientConfig) {
    let consequence = "they apply to the address of this process, not to those of its HTTP callers";
    loop {
        match acls_name_hosts(client).await {
            Ok(false) => tokio::time::sleep(ACL_CHECK_INTERVAL).await,
            Ok(true) => break warn!("some ACLs name hosts: {consequence}"),
            Err(error) if error.code() == Some(ErrorCode::SecurityDisabled) => break,
            Err(error) => {
                break warn!("cannot check whether ACLs name hosts ({error}); if any do, {consequence}");
            }
        }
    }
    pending().await
}

async fn acls_name_hosts(client: &ClientConfig) -> Result<bool, Error> {
    let acls = Admin::new(client)?.describe_acls(&AclFilter::default()).await?;
    Ok(acls.iter().any(|acl| &*acl.host != "*"))
}
