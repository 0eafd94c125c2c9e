//! Chooses where a client's OAuth tokens come from: the program, a token endpoint, a file, or its own claims.

use std::sync::Arc;

use ottla_auth::sasl::oauthbearer::{UnsecuredLogin, check_extensions};
use ottla_auth::{LoginModule, quote};

use crate::configs::{Configs, elements};
use crate::jaas::{Jaas, OAUTH_LOGIN_HANDLER, STRIMZI_LOGIN_HANDLER};
use crate::oauth::{self, Source, StrimziOptions, TOKEN_URL, Tokens};
use crate::{ConfigError, LoginError, OAuthToken, TokenProvider};

const METHOD: &str = "sasl.oauthbearer.method";
const UNSECURED: &str = "enable.sasl.oauthbearer.unsecure.jwt";
const EXTENSIONS: &str = "sasl.oauthbearer.extensions";

/// Returns the token cache. `handler` is the login callback handler.
pub fn tokens(
    configs: &Configs<'_>,
    handler: Option<&str>,
    provider: Option<Arc<dyn TokenProvider>>,
) -> Result<Tokens, ConfigError> {
    let is_oidc = match configs.text(METHOD).map(|method| method.to_lowercase()).as_deref() {
        None | Some("default") => false,
        Some("oidc") => true,
        Some(other) => {
            return Err(ConfigError::new(METHOD, format!("expected default or oidc, not {other:?}")));
        }
    };
    let uses_endpoint = is_oidc || matches!(handler, Some(OAUTH_LOGIN_HANDLER | STRIMZI_LOGIN_HANDLER));
    // librdkafka's configs and a program's provider take the place of the JAAS file.
    let is_self_contained = is_oidc || provider.is_some() || configs.flag(UNSECURED)?;
    let jaas = match configs.listener {
        None if is_self_contained && configs.text("sasl.jaas.config").is_none() => None,
        None if uses_endpoint => Jaas::find(configs)?,
        _ => Some(Jaas::load(configs)?),
    };
    let module = match &jaas {
        Some(jaas) => jaas.oauth_module()?.clone(),
        None if configs.flag(UNSECURED)? && provider.is_none() => librdkafka_claims(configs)?,
        None => LoginModule::default(),
    };

    let (source, prefix): (Source, _) = if let Some(provider) = provider {
        let failed = |error| LoginError::retriable(format!("the OAuth token provider failed: {error}"));
        (Box::new(move || provider.token().map_err(failed)), "extension_")
    } else if handler == Some(STRIMZI_LOGIN_HANDLER) {
        (StrimziOptions::read(configs, &module)?.token_source()?, "extension_")
    } else if uses_endpoint {
        (oauth::retriever(configs, &module)?, "extension_")
    } else {
        let login = UnsecuredLogin::new(&module).map_err(|error| {
            let handler = configs.prefixed_name("sasl.login.callback.handler.class");
            let problem = format!(
                "{error}; it is needed for unsigned tokens. For tokens from {TOKEN_URL}, set {handler} to Kafka's \
                 OAuthBearerLoginCallbackHandler"
            );
            ConfigError::new(configs.prefixed_name("sasl.jaas.config"), problem).quoting_jaas("an unsecuredLogin option is missing or invalid")
        })?;
        let create = move || {
            let (value, expiry) = login.token(oauth::now());
            Ok(OAuthToken::expiring_at(value, expiry))
        };
        (Box::new(create), "unsecuredLoginExtension_")
    };

    let listed = configs.text(EXTENSIONS).unwrap_or_default();
    let listed = elements(&listed).map(|pair| pair.split_once('=').unwrap_or((pair, "")));
    let extensions = module.options_with_prefix(prefix).chain(listed);
    let extensions: Vec<_> = extensions.map(|(name, value)| (name.to_owned(), value.to_owned())).collect();
    check_extensions(&extensions).map_err(|error| match &jaas {
        Some(jaas) => jaas.error(error),
        None => ConfigError::new(EXTENSIONS, error),
    })?;
    Tokens::start(configs, source, extensions)
}

/// Translates librdkafka's `sasl.oauthbearer.config` to the options of Kafka's unsecured login.
fn librdkafka_claims(configs: &Configs<'_>) -> Result<LoginModule, ConfigError> {
    const CONFIG: &str = "sasl.oauthbearer.config";
    let text = configs.text(CONFIG).unwrap_or_default();
    let pairs: Vec<_> =
        text.split_whitespace().map(|pair| pair.split_once('=').unwrap_or((pair, ""))).collect();
    let value = |name: &str| pairs.iter().find(|pair| pair.0 == name).map(|pair| pair.1);
    if value("principal").is_none() {
        return Err(ConfigError::new(CONFIG, "an unsigned token needs principal=<name>"));
    }
    let (principal_claim, scope_claim) =
        (value("principalClaimName").unwrap_or("sub"), value("scopeClaimName").unwrap_or("scope"));
    let mut module = LoginModule::default();
    for &(name, value) in &pairs {
        let (option, value) = match (name, name.strip_prefix("extension_")) {
            ("principal", _) => (format!("StringClaim_{principal_claim}"), value.to_owned()),
            ("principalClaimName", _) => ("PrincipalClaimName".to_owned(), value.to_owned()),
            ("scope", _) => (format!("ListClaim_{scope_claim}"), format!(",{value}")),
            ("scopeClaimName", _) => continue,
            ("lifeSeconds", _) => ("LifetimeSeconds".to_owned(), value.to_owned()),
            (_, Some(extension)) => (format!("Extension_{extension}"), value.to_owned()),
            _ => return Err(ConfigError::new(CONFIG, format!("unknown name {}", quote(name)))),
        };
        module.options.insert(format!("unsecuredLogin{option}"), value.into());
    }
    Ok(module)
}
