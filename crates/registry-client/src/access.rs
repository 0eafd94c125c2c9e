//! Reads a registry's URLs, credentials and TLS settings from a client config, by Confluent's names.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use ottla_auth::{LoginModule, Secret};
use ottla_client::ClientConfig;
use ottla_client::config::setting;
use ottla_settings::SystemProperties;
use ottla_tls::{ClientTls, Side};
use percent_encoding::percent_decode_str;
use ureq::http::Uri;

use crate::error::RegistryError;

/// The client config that names the registry.
pub const URL_CONFIG: &str = "schema.registry.url";
const PREFIX: &str = "schema.registry.";
const BASIC_SOURCE: &str = "basic.auth.credentials.source";
const USER_INFO: &str = "basic.auth.user.info";
const BEARER_SOURCE: &str = "bearer.auth.credentials.source";
const TOKEN: &str = "bearer.auth.token";
const TRUST_STORES: [&str; 4] =
    ["ssl.truststore.location", "ssl.truststore.certificates", "ssl.ca.location", "ssl.ca.pem"];

/// One instance of a registry.
pub struct Endpoint {
    /// The URL without credentials and without a final slash.
    pub url: String,
    /// The value of the header `Authorization`.
    pub authorization: Option<Secret>,
}

impl Endpoint {
    pub fn is_https(&self) -> bool {
        self.url.starts_with("https:")
    }
}

fn invalid<T>(reason: impl Into<String>) -> Result<T, RegistryError> {
    Err(RegistryError::Config(reason.into()))
}

/// Returns a config if it is set, even to nothing.
fn given<'a>(config: &'a ClientConfig, name: &str) -> Option<&'a str> {
    (setting(name).is_some() && config.is_set(name)).then(|| config.text(name))
}

/// Returns a config that may be written with or without the prefix.
fn either<'a>(config: &'a ClientConfig, name: &str) -> Option<&'a str> {
    [&format!("{PREFIX}{name}"), name]
        .into_iter()
        .filter_map(|it| given(config, it))
        .find(|it| !it.is_empty())
}

/// Returns whether the registry is to receive the user and password of the SASL configs.
pub fn inherits_login(config: &ClientConfig) -> bool {
    either(config, BASIC_SOURCE).is_some_and(|source| source.eq_ignore_ascii_case("SASL_INHERIT"))
}

/// Returns whether requests to the registry would carry a password, a token or a client certificate.
pub fn has_credentials(config: &ClientConfig) -> bool {
    let keys = ["keystore.location", "keystore.key", "key.location"];
    endpoints(config).is_ok_and(|all| all.iter().any(|it| it.authorization.is_some()))
        || keys.iter().any(|name| config.is_set(&format!("{PREFIX}ssl.{name}")))
}

/// Returns the instances in the order in which they are tried.
pub fn endpoints(config: &ClientConfig) -> Result<Vec<Endpoint>, RegistryError> {
    let endpoint = |(number, text): (usize, &str)| {
        // The text is not shown, because a comma in a password would make a part of that look like a URL.
        let Some((url, user_info)) = parse_url(text) else {
            return invalid(format!(
                "{URL_CONFIG}: URL {number} is invalid; expected http://HOST:PORT or https://HOST:PORT"
            ));
        };
        Ok(Endpoint { url, authorization: authorization(config, user_info)? })
    };
    (1..).zip(config.list(URL_CONFIG)).map(endpoint).collect()
}

/// Separates `user:password` from a URL. `HOST:PORT` alone means HTTP.
fn parse_url(text: &str) -> Option<(String, Option<Secret>)> {
    let (scheme, rest) = text.split_once("://").map_or((None, text), |(scheme, rest)| (Some(scheme), rest));
    let (user_info, address) = rest.rsplit_once('@').map_or((None, rest), |(user, host)| (Some(user), host));
    let name = scheme.unwrap_or("http").to_ascii_lowercase();
    let url = format!("{name}://{}", address.trim_end_matches('/'));
    let uri: Uri = url.parse().ok()?;
    let has_only_host = uri.authority()?.as_str() == uri.host()?;
    let is_valid = matches!(&*name, "http" | "https")
        && !url.contains(['?', '#'])
        && !uri.host()?.is_empty()
        && (uri.port_u16().is_some() || (scheme.is_some() && has_only_host));
    let decode = |text| Secret::from(&*percent_decode_str(text).decode_utf8_lossy());
    is_valid.then(|| (url, user_info.map(decode)))
}

fn authorization(config: &ClientConfig, in_url: Option<Secret>) -> Result<Option<Secret>, RegistryError> {
    let user_info = either(config, USER_INFO).map(Secret::from);
    let basic = match either(config, BASIC_SOURCE).map(str::to_ascii_uppercase).as_deref() {
        None => in_url.or(user_info),
        Some("URL") => in_url,
        Some("USER_INFO") if user_info.is_none() => {
            return invalid(format!("{BASIC_SOURCE}=USER_INFO needs {USER_INFO}=USER:PASSWORD"));
        }
        Some("USER_INFO") => user_info,
        Some("SASL_INHERIT") => Some(sasl_login(config)?),
        Some(_) => return invalid(format!("{BASIC_SOURCE} must be URL, USER_INFO or SASL_INHERIT")),
    };
    if either(config, BEARER_SOURCE).is_some_and(|source| !source.eq_ignore_ascii_case("STATIC_TOKEN")) {
        return invalid(format!("{BEARER_SOURCE} must be STATIC_TOKEN, with the token in {TOKEN}"));
    }
    match (basic, either(config, TOKEN)) {
        (Some(_), Some(_)) => invalid(format!("the registry has both a password and {TOKEN}; set only one")),
        (Some(basic), None) if !basic.expose().contains(':') => {
            invalid(format!("the registry's credentials, in its URL or {USER_INFO}, must be USER:PASSWORD"))
        }
        (Some(basic), None) => Ok(Some(format!("Basic {}", STANDARD.encode(basic.expose())).into())),
        (None, Some(token)) if !token.bytes().all(|it| it.is_ascii_graphic()) => {
            invalid(format!("{TOKEN} contains a space or another character that a token cannot have"))
        }
        (None, token) => Ok(token.map(|token| format!("Bearer {token}").into())),
    }
}

/// Returns `user:password` of the SASL configs.
fn sasl_login(config: &ClientConfig) -> Result<Secret, RegistryError> {
    let module = given(config, "sasl.jaas.config").and_then(|text| LoginModule::parse(text).ok());
    let login = match &module {
        Some(module) => module.option("username").zip(module.option("password")),
        None => given(config, "sasl.username").zip(given(config, "sasl.password")),
    };
    match login {
        Some((user, password)) => Ok(format!("{user}:{password}").into()),
        None => invalid(format!(
            "{BASIC_SOURCE}=SASL_INHERIT needs a username and a password in sasl.jaas.config, or sasl.username and \
             sasl.password"
        )),
    }
}

/// Loads the registry's stores. Without a trust store of its own, that of the client applies, and then the system's.
/// The client's key is never presented to the registry.
pub fn tls(config: &ClientConfig, system: &SystemProperties) -> Result<ClientTls, RegistryError> {
    let own = |name: &str| given(config, &format!("{PREFIX}{name}"));
    let has_own_trust = TRUST_STORES.iter().any(|name| own(name).is_some_and(|it| !it.is_empty()));
    let lookup = |name: &str| {
        let is_trust = name.starts_with("ssl.truststore.") || name.starts_with("ssl.ca.");
        if is_trust && !has_own_trust { given(config, name) } else { own(name) }.map(str::to_owned)
    };
    let loaded = (system.tls_settings(Side::Client, &lookup))
        .and_then(|settings| ClientTls::load(settings).map_err(|error| error.to_string()));
    loaded.or_else(|error| invalid(format!("cannot load the TLS settings for the schema registry: {error}")))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns each endpoint as its URL and its header.
    fn read(pairs: &[(&str, &str)]) -> Result<Vec<String>, String> {
        let config = ClientConfig::from_pairs(pairs.iter().copied()).unwrap();
        let line = |it: Endpoint| format!("{} {}", it.url, it.authorization.unwrap_or_default().expose());
        Ok(endpoints(&config).map_err(|error| error.to_string())?.into_iter().map(line).collect())
    }

    fn basic(url: &str, user_info: &str) -> String {
        format!("{url} Basic {}", STANDARD.encode(user_info))
    }

    #[test]
    fn credentials_are_taken_out_of_each_url() {
        let urls = (URL_CONFIG, "HTTPS://a%40b:p/w%2C@r1/base/, r2:8081, http://[::1]:1");
        let expected = [&basic("https://r1/base", "a@b:p/w,"), "http://r2:8081 ", "http://[::1]:1 "];
        assert_eq!(read(&[urls]).unwrap(), expected);
    }

    #[test]
    fn source_selects_the_credentials() {
        let jaas =
            r#"org.apache.kafka.common.security.plain.PlainLoginModule required username="j" password="3";"#;
        let all = [
            (URL_CONFIG, "http://u:1@r"),
            ("schema.registry.basic.auth.user.info", "i:2"),
            ("sasl.jaas.config", jaas),
        ];
        for (source, expected) in [("", "u:1"), ("URL", "u:1"), ("user_info", "i:2"), ("SASL_INHERIT", "j:3")]
        {
            let found = read(&[&all[..], &[(BASIC_SOURCE, source)]].concat());
            assert_eq!(found.unwrap(), [basic("http://r", expected)]);
        }
        assert_eq!(read(&[(URL_CONFIG, "http://r"), (TOKEN, "t.1")]).unwrap(), ["http://r Bearer t.1"]);
    }

    #[test]
    fn errors_name_the_config_and_show_no_secret() {
        for (name, value, expected) in [
            (URL_CONFIG, "http://u:hunter2,x@r:1", "URL 1 is invalid"),
            (URL_CONFIG, "ftp://u:hunter2@r", "URL 1 is invalid"),
            (URL_CONFIG, "http://r,hunter2", "URL 2 is invalid"),
            (USER_INFO, "hunter2", "must be USER:PASSWORD"),
            (TOKEN, "hunter2\nX: y", "bearer.auth.token contains"),
            (BASIC_SOURCE, "USER_INFO", "needs basic.auth.user.info"),
            (BASIC_SOURCE, "SASL_INHERIT", "needs a username"),
            (BEARER_SOURCE, "OAUTHBEARER", "must be STATIC_TOKEN"),
        ] {
            let error = read(&[(URL_CONFIG, "http://r"), (name, value)]).unwrap_err();
            assert!(error.contains(expected) && !error.contains("hunter2"), "{error}");
        }
    }
}
