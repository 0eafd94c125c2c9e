//! What the commands that serve HTTP share: their certificate, and how their users log in.

use std::path::PathBuf;
use std::sync::Arc;

use anyhow::Result;
use ottla_admin::login::{Identity, MECHANISMS};
use ottla_client::ClientConfig;
use ottla_http::HttpAddress;
use ottla_server::services::ClientAccess;
use ottla_tls::{ListenerUse, ServerTls, TlsSettings};

use crate::exit::{Usage, usage};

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

/// Returns how the users of a node's service log in at a listener, or why they cannot use it.
pub fn identity_at(access: &ClientAccess) -> Result<Identity, String> {
    let listener = &access.endpoint.listener;
    if access.requires_certificate {
        return Err(format!("the listener {listener} requires a client certificate"));
    }
    if !access.endpoint.protocol.is_sasl() {
        return Ok(Identity::Shared);
    }
    let offered: Vec<_> =
        MECHANISMS.into_iter().filter(|name| access.mechanisms.iter().any(|it| it == name)).collect();
    match offered.is_empty() {
        true => Err(format!("the listener {listener} enables none of {}", MECHANISMS.join(", "))),
        false => Ok(Identity::Login(offered)),
    }
}

/// Returns whether a client config has a private key, with which every user without a login would act.
pub fn has_private_key(client: &ClientConfig) -> bool {
    ["ssl.keystore.location", "ssl.keystore.key", "ssl.key.location", "ssl.key.pem"]
        .iter()
        .any(|it| client.is_set(it))
}
