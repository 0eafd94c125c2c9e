//! Gets a client's tokens from `sasl.oauthbearer.token.endpoint.url`, like Kafka's `JwtRetriever` classes.

use std::path::{self, PathBuf};
use std::time::Duration;

use ottla_auth::sasl::oauthbearer::unverified_expiry;
use ottla_auth::{LoginModule, Secret};
use serde_json::Value;

use super::endpoint::{Endpoint, Http, Retries, basic_authorization, check_allowed, read_file};
use super::tokens::{OAuthToken, Source};
use crate::configs::{Configs, standard_class};
use crate::{ConfigError, LoginError};

pub const TOKEN_URL: &str = "sasl.oauthbearer.token.endpoint.url";

const ASSERTION_FILE: &str = "sasl.oauthbearer.assertion.file";
const JWT_BEARER_RETRIEVER: &str = "oauthbearer.JwtBearerJwtRetriever";

/// The longest time that one request is retried. The login then fails with the cause, before its connection times
/// out without one; the next connection tries again.
const RETRY_TIME_MAX: Duration = Duration::from_secs(3);

/// The assumed lifetime of a token in a file that is not a JWT. The file is read again before it ends.
const OPAQUE_TOKEN_MS: i64 = 30_000;

/// Returns the source of tokens that the configs and the JAAS options describe.
pub fn retriever(configs: &Configs<'_>, module: &LoginModule) -> Result<Source, ConfigError> {
    const RETRIEVERS: &[&str] = &[
        "oauthbearer.DefaultJwtRetriever",
        "oauthbearer.ClientCredentialsJwtRetriever",
        "oauthbearer.FileJwtRetriever",
        JWT_BEARER_RETRIEVER,
    ];
    const VALIDATORS: &[&str] = &[
        "oauthbearer.DefaultJwtValidator",
        "oauthbearer.ClientJwtValidator",
        "oauthbearer.BrokerJwtValidator",
    ];
    let class = |name: &str, supported| standard_class(name, configs.text(name), supported);
    let retriever = class("sasl.oauthbearer.jwt.retriever.class", RETRIEVERS)?;
    class("sasl.oauthbearer.jwt.validator.class", VALIDATORS)?;

    match Endpoint::new(configs, TOKEN_URL, module)? {
        Endpoint::File(path) => file_source(configs, TOKEN_URL, path),
        Endpoint::Http(http) => Request::new(configs, module, retriever)?.into_source(configs, http),
    }
}

/// Returns the source that reads each token from the file which `config` names.
pub fn file_source(configs: &Configs<'_>, config: &str, path: PathBuf) -> Result<Source, ConfigError> {
    // Nodes accept only JWTs from each other, but other services have formats of their own.
    let may_be_opaque = configs.listener.is_none();
    let read = move || {
        let text = read_file(&path)?;
        let token = text.expose().trim();
        let opaque = (may_be_opaque && !token.is_empty()).then(|| super::now() + OPAQUE_TOKEN_MS);
        let lacking = if may_be_opaque { "token" } else { "JWT with a claim exp" };
        let invalid = || LoginError::retriable(format!("{} has no {lacking}", path.display()));
        let expiry = unverified_expiry(token).or(opaque).ok_or_else(invalid)?;
        Ok(OAuthToken::expiring_at(token.into(), expiry))
    };
    read().map_err(|error: LoginError| ConfigError::new(config, error))?;
    Ok(Box::new(read))
}

/// A token request: the client credentials grant (RFC 6749, section 4.4), or an assertion (RFC 7523).
pub struct Request {
    authorization: Option<Secret>,
    /// The encoded form. With an assertion, it ends with the name of the assertion's field.
    form: String,
    /// The file that has the assertion. It is read for every request.
    assertion: Option<PathBuf>,
}

impl Request {
    fn new(
        configs: &Configs<'_>,
        module: &LoginModule,
        retriever: Option<&str>,
    ) -> Result<Self, ConfigError> {
        const ID: &str = "sasl.oauthbearer.client.credentials.client.id";
        const SECRET: &str = "sasl.oauthbearer.client.credentials.client.secret";
        let setting = |names: &[&str], option: &str| {
            let option =
                || module.option(option).map(str::trim).filter(|value| !value.is_empty()).map(str::to_owned);
            names.iter().find_map(|name| configs.text(name)).or_else(option)
        };
        let id = setting(&[ID, "sasl.oauthbearer.client.id"], "clientId");
        let scope = setting(&["sasl.oauthbearer.scope"], "scope");
        let field = |name: &str, value: Option<String>| {
            value.map_or(String::new(), |value| format!("&{name}={value}"))
        };
        let is_jwt_bearer = retriever == Some(JWT_BEARER_RETRIEVER);

        if let Some(file) = configs.text(ASSERTION_FILE) {
            let path = path::absolute(file).map_err(|error| ConfigError::new(ASSERTION_FILE, error))?;
            let shown = path.to_string_lossy();
            check_allowed(configs, ASSERTION_FILE, "files", &shown, &shown)?;
            read_file(&path).map_err(|error| ConfigError::new(ASSERTION_FILE, error))?;
            let scope = field("scope", scope.as_deref().map(encode));
            let form = if is_jwt_bearer {
                format!(
                    "grant_type={}{scope}&assertion=",
                    encode("urn:ietf:params:oauth:grant-type:jwt-bearer")
                )
            } else {
                let id = field("client_id", id.as_deref().map(encode));
                let kind = encode("urn:ietf:params:oauth:client-assertion-type:jwt-bearer");
                format!(
                    "grant_type=client_credentials{scope}{id}&client_assertion_type={kind}&client_assertion="
                )
            };
            return Ok(Self { authorization: None, form, assertion: Some(path) });
        }
        if is_jwt_bearer || configs.text("sasl.oauthbearer.assertion.claim.iss").is_some() {
            let problem = format!("Ottla does not sign assertions; put a signed one into {ASSERTION_FILE}");
            return Err(ConfigError::new("sasl.oauthbearer.assertion.private.key.file", problem));
        }

        let missing = |name: &str, option: &str| {
            ConfigError::new(name, format!("not set, nor the JAAS option {option}"))
        };
        let id = id.ok_or_else(|| missing(ID, "clientId"))?;
        let secret = setting(&[SECRET, "sasl.oauthbearer.client.secret"], "clientSecret");
        let secret = Secret::from(secret.ok_or_else(|| missing(SECRET, "clientSecret"))?);
        // By default Kafka sends all three values as they are, so its users may have encoded them.
        let encode = if configs.flag("sasl.oauthbearer.header.urlencode")? { encode } else { str::to_owned };
        Ok(Self {
            authorization: Some(basic_authorization(&encode(&id), &encode(secret.expose()))),
            form: format!("grant_type=client_credentials{}", field("scope", scope.as_deref().map(encode))),
            assertion: None,
        })
    }

    /// Returns a client credentials grant with further `fields`. All values are encoded, as RFC 6749 demands.
    pub fn with_secret(id: &str, secret: &str, fields: &[(&str, Option<&str>)]) -> Self {
        let fields = fields.iter().filter_map(|(name, value)| Some(format!("&{name}={}", encode((*value)?))));
        Self {
            authorization: Some(basic_authorization(&encode(id), &encode(secret))),
            form: format!("grant_type=client_credentials{}", fields.collect::<String>()),
            assertion: None,
        }
    }

    /// Returns the source that sends this request for each token.
    pub fn into_source(self, configs: &Configs<'_>, http: Http) -> Result<Source, ConfigError> {
        let retries = Retries::new(configs, "sasl.login")?;
        let retries = Retries { total: retries.total.min(RETRY_TIME_MAX), ..retries };
        Ok(Box::new(move || retries.run(|| self.send(&http))))
    }

    fn send(&self, http: &Http) -> Result<OAuthToken, LoginError> {
        let assertion = self.assertion.as_deref().map(read_file).transpose()?.unwrap_or_default();
        let form = Secret::from(self.form.clone() + &encode(assertion.expose().trim()));
        let response = http.post(self.authorization.as_ref(), &form)?;
        let invalid = |problem: &str| LoginError::fatal(format!("the response of {} {problem}", http.shown));
        let json: Value = serde_json::from_str(response.expose()).map_err(|_| invalid("is not JSON"))?;
        let token = |name: &str| json[name].as_str().map(str::trim).filter(|token| !token.is_empty());
        let token = token("access_token")
            .or_else(|| token("id_token"))
            .ok_or_else(|| invalid("has no access_token"))?;
        let lifetime = || Some(super::now() + json["expires_in"].as_i64()?.saturating_mul(1000));
        let expiry = unverified_expiry(token).or_else(lifetime);
        Ok(OAuthToken::expiring_at(
            token.into(),
            expiry.ok_or_else(|| invalid("has neither exp nor expires_in"))?,
        ))
    }
}

/// Encodes a value as `application/x-www-form-urlencoded`.
fn encode(value: &str) -> String {
    form_urlencoded::byte_serialize(value.as_bytes()).collect()
}
