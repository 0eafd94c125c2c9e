//! HTTPS to an identity provider, which is trusted by the same stores and rules as a broker.

use ottla_auth::LoginModule;
use ottla_tls::{ClientTls, Side};
use ureq::config::Config;
use ureq::{Agent, Proxy};

use crate::configs::Configs;
use crate::{ConfigError, SystemProperties};

/// Returns an HTTP client. It trusts the first of: the module's `ssl.truststore.*` options, librdkafka's `https.ca.*`,
/// the system property `javax.net.ssl.trustStore`, and the system's roots.
pub fn agent(config: Config, configs: &Configs<'_>, module: &LoginModule) -> Result<Agent, String> {
    let has_own_store = module.options_with_prefix("ssl.truststore.").next().is_some();
    let lookup = |name: &str| match name {
        _ if has_own_store || module.option(name).is_some() => module.option(name).map(str::to_owned),
        "ssl.ca.location" => configs.text("https.ca.location"),
        "ssl.ca.pem" => configs.text("https.ca.pem"),
        _ => None,
    };
    let load = || {
        ClientTls::load(configs.system.tls_settings(Side::Client, &lookup)?)
            .map_err(|error| error.to_string())
    };
    let tls = config.https_only().then(load).transpose()?;
    Ok(ottla_tls::https::agent(config, tls))
}

/// Returns the proxy that Java's `https.proxyHost`, `https.proxyPort` and `http.nonProxyHosts` describe.
pub fn proxy(system: &SystemProperties) -> Result<Option<Proxy>, ConfigError> {
    ottla_tls::https::proxy("https", &|name| system.get(name))
        .map_err(|error| ConfigError::new(error.config, error.message))
}
