//! Finds the JAAS login modules of a mechanism, and checks that all configured classes are supported.

use std::fs;

use ottla_auth::{JaasFile, LoginModule, quote};
use ottla_model::text;
use ottla_settings::spelling::fold;

use crate::ConfigError;
use crate::configs::{Configs, standard_class};
use crate::mechanism::Mechanism;

pub const PLAIN_MODULE: &str = "org.apache.kafka.common.security.plain.PlainLoginModule";
pub const SCRAM_MODULE: &str = "org.apache.kafka.common.security.scram.ScramLoginModule";
pub const OAUTH_MODULE: &str = "org.apache.kafka.common.security.oauthbearer.OAuthBearerLoginModule";
pub const IAM_MODULE: &str = "software.amazon.msk.auth.iam.IAMLoginModule";
pub const KERBEROS_MODULE: &str = "com.sun.security.auth.module.Krb5LoginModule";

/// The login callback handler that gets tokens from `sasl.oauthbearer.token.endpoint.url`.
pub const OAUTH_LOGIN_HANDLER: &str = "oauthbearer.OAuthBearerLoginCallbackHandler";
/// The login callback handler that reads Strimzi's `oauth.*` options.
pub const STRIMZI_LOGIN_HANDLER: &str = "io.strimzi.kafka.oauth.client.JaasClientOauthLoginCallbackHandler";

const JAAS_CONFIG: &str = "sasl.jaas.config";
const FILE_PROPERTY: &str = "java.security.auth.login.config";

/// The login modules of one config or one section of the JAAS file.
pub struct Jaas {
    /// The config or file that the modules come from, for error messages.
    origin: String,
    pub modules: Vec<LoginModule>,
}

impl Jaas {
    /// Returns the mechanism's `sasl.jaas.config`, or else its section of the JAAS file.
    pub fn load(configs: &Configs<'_>) -> Result<Self, ConfigError> {
        Self::find(configs)?.ok_or_else(|| {
            let remedy = match configs.listener {
                Some(_) if configs.unprefixed(JAAS_CONFIG).is_some() => {
                    "a node ignores sasl.jaas.config without the listener and mechanism prefix".to_owned()
                }
                Some(_) => format!("KAFKA_OPTS names no JAAS file with -D{FILE_PROPERTY}"),
                None => {
                    format!("neither are sasl.username and sasl.password, or -D{FILE_PROPERTY} in KAFKA_OPTS")
                }
            };
            ConfigError::new(configs.prefixed_name(JAAS_CONFIG), format!("not set, and {remedy}"))
        })
    }

    /// Returns `None` if there is neither a config nor a file.
    pub fn find(configs: &Configs<'_>) -> Result<Option<Self>, ConfigError> {
        let jaas = if let Some(config) = configs.prefixed(JAAS_CONFIG) {
            let origin = configs.prefixed_name(JAAS_CONFIG);
            let module = LoginModule::parse(&config).map_err(|error| ConfigError::new(&origin, error))?;
            Self { origin, modules: vec![module] }
        } else if let Some(path) = configs.system.get(FILE_PROPERTY) {
            Self::read_file(configs, path)?
        } else {
            return Ok(None);
        };
        for LoginModule { class, .. } in &jaas.modules {
            // Only AWS can verify an IAM login.
            let is_iam_client = class == IAM_MODULE && configs.listener.is_none();
            if !is_iam_client
                && ![PLAIN_MODULE, SCRAM_MODULE, OAUTH_MODULE, KERBEROS_MODULE].contains(&class.as_str())
            {
                return Err(jaas
                    .error(format!(
                        "Ottla cannot run the login module {}; supported: {PLAIN_MODULE}, {SCRAM_MODULE}, \
                     {OAUTH_MODULE}, {KERBEROS_MODULE}",
                        quote(class)
                    ))
                    .quoting_jaas(
                        "Ottla cannot run the login module; only Apache Kafka's own are supported",
                    ));
            }
            let is_disallowed = configs.system.lists("org.apache.kafka.disallowed.login.modules", class);
            let is_allowed = configs.system.lists("org.apache.kafka.allowed.login.modules", class);
            if !is_allowed.unwrap_or(is_disallowed != Some(true)) {
                return Err(jaas.error(format!(
                    "{class} is not allowed; add it to -Dorg.apache.kafka.allowed.login.modules in KAFKA_OPTS"
                )));
            }
        }
        Ok(Some(jaas))
    }

    /// Returns whether a client's own configs replace the JAAS file: it has one of `names`, and no `sasl.jaas.config`.
    pub fn is_replaced_by(configs: &Configs<'_>, names: &[&str]) -> bool {
        configs.listener.is_none()
            && configs.text(JAAS_CONFIG).is_none()
            && names.iter().any(|name| configs.text(name).is_some())
    }

    fn read_file(configs: &Configs<'_>, location: &str) -> Result<Self, ConfigError> {
        // A second equals sign tells Java to read no other file. The value may also be a URL.
        let path = location.strip_prefix('=').unwrap_or(location);
        let path = path.strip_prefix("file:").unwrap_or(path);
        let origin = format!("JAAS file {path}");
        let bytes =
            fs::read(path).map_err(|error| ConfigError::new(&origin, format!("cannot read it: {error}")))?;
        let file =
            JaasFile::parse(&text::decode(&bytes), &|name| configs.system.get(name).map(str::to_owned))
                .map_err(|error| ConfigError::new(&origin, error))?;
        let (modules, sections) = match configs.listener {
            Some(listener) => (
                server_section(&file, listener, &origin),
                format!("{}.KafkaServer or KafkaServer", listener.to_lowercase()),
            ),
            None => (file.client_section(), "KafkaClient".to_owned()),
        };
        let config = configs.prefixed_name(JAAS_CONFIG);
        let missing = || ConfigError::new(&origin, format!("no section {sections}, and {config} is not set"));
        Ok(Self { modules: modules.ok_or_else(missing)?.to_vec(), origin })
    }

    /// Returns the first module of a class.
    pub fn module(&self, class: &str, mechanism: Mechanism) -> Result<&LoginModule, ConfigError> {
        let module = self.modules.iter().find(|module| module.class == class);
        module
            .ok_or_else(|| self.error(format!("the mechanism {} needs the module {class}", mechanism.name())))
    }

    /// Returns the module of OAUTHBEARER. As in Kafka, it must be the only one.
    pub fn oauth_module(&self) -> Result<&LoginModule, ConfigError> {
        if self.modules.len() > 1 {
            return Err(
                self.error("OAUTHBEARER needs exactly one login module; give it its own sasl.jaas.config")
            );
        }
        self.module(OAUTH_MODULE, Mechanism::OAuthBearer)
    }

    pub fn error(&self, problem: impl std::fmt::Display) -> ConfigError {
        ConfigError::new(&self.origin, problem)
            .quoting_jaas("the login module or its options cannot be used for this mechanism")
    }
}

/// Returns the section of a listener, also if the case or the punctuation of its name is wrong. Otherwise the listener
/// would admit the users of `KafkaServer`.
fn server_section<'a>(file: &'a JaasFile, listener: &str, origin: &str) -> Option<&'a [LoginModule]> {
    let right = format!("{}.KafkaServer", listener.to_lowercase());
    let misspelt = file.section_names().find(|name| fold(name) == fold(&right));
    let Some(name) = misspelt.filter(|_| file.section(&right).is_none()) else {
        return file.server_section(listener);
    };
    tracing::warn!("{origin}: reading the section {name} as {right}, although Apache Kafka would ignore it");
    file.section(name)
}

/// Checks the classes that take part in a client's login, and returns the login callback handler.
pub fn check_login_classes(configs: &Configs<'_>) -> Result<Option<&'static str>, ConfigError> {
    const LOGINS: &[&str] = &[
        "authenticator.DefaultLogin",
        "kerberos.KerberosLogin",
        "oauthbearer.internals.OAuthBearerRefreshingLogin",
    ];
    const CLIENT_HANDLERS: &[&str] = &[
        "authenticator.SaslClientCallbackHandler",
        "kerberos.KerberosClientCallbackHandler",
        "oauthbearer.internals.OAuthBearerSaslClientCallbackHandler",
    ];
    let login_handlers: &[_] = match configs.mechanism {
        Mechanism::OAuthBearer => &[
            OAUTH_LOGIN_HANDLER,
            "oauthbearer.internals.unsecured.OAuthBearerUnsecuredLoginCallbackHandler",
            STRIMZI_LOGIN_HANDLER,
        ],
        _ => &["authenticator.AbstractLogin$DefaultLoginCallbackHandler"],
    };
    let name = "sasl.client.callback.handler.class";
    standard_class(name, configs.unprefixed(name), CLIENT_HANDLERS)?;
    let check = |name: &str, supported| {
        standard_class(&configs.prefixed_name(name), configs.prefixed(name), supported)
    };
    check("sasl.login.class", LOGINS)?;
    check("sasl.login.callback.handler.class", login_handlers)
}
