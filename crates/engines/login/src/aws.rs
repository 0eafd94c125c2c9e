//! Amazon MSK's IAM login: which identity signs the tokens, which hosts may receive them, and how often.
//!
//! A config that asks for an identity which is not available is an error. It never falls back to another identity.

use std::error::Error;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use ottla_auth::sasl::msk_iam::{self, AwsKeys, Region};
use ottla_auth::{JavaPattern, quote};
use ottla_model::{Address, Backoff};
use parking_lot::Mutex;
use tokio::time::{Instant, sleep_until};

use crate::configs::{Configs, Lookup, Origin, elements};
use crate::jaas::{IAM_MODULE, Jaas, OAUTH_MODULE, check_login_classes};
use crate::oauth::{self, OAuthToken, TokenProvider, Tokens};
use crate::{ConfigError, LoginError, SystemProperties, random_bytes};

/// The value of `sasl.mechanism` in one of AWS's two client files. On the wire, both use OAUTHBEARER.
const MECHANISM: &str = "AWS_MSK_IAM";
const CLIENT_HANDLER: &str = "software.amazon.msk.auth.iam.IAMClientCallbackHandler";
const LOGIN_HANDLER: &str = "software.amazon.msk.auth.iam.IAMOAuthBearerLoginCallbackHandler";

const REGION: &str = "sasl.aws.region";
const KEY_CONFIGS: [&str; 3] =
    ["sasl.aws.access.key.id", "sasl.aws.secret.access.key", "sasl.aws.session.token"];
const KEY_VARIABLES: [&str; 3] = ["AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY", "AWS_SESSION_TOKEN"];
/// The variables and system properties with which AWS's Java library would choose an identity that is not read here.
const OTHER_IDENTITIES: [&str; 6] = [
    "AWS_PROFILE",
    "AWS_DEFAULT_PROFILE",
    "AWS_SHARED_CREDENTIALS_FILE",
    "AWS_ACCESS_KEY",
    "aws.accessKeyId",
    "aws.profile",
];
/// The JAAS options that choose no identity.
const IGNORED_OPTIONS: [&str; 4] = ["awsDebugCreds", "awsMaxBackOffTimeMs", "awsMaxRetries", "awsStsRegion"];
const EXPORT_KEYS: &str = "export temporary keys as AWS_ACCESS_KEY_ID, AWS_SECRET_ACCESS_KEY and AWS_SESSION_TOKEN \
                           instead, for example with `aws configure export-credentials --format env`";

/// The time for which a token is used. A role's keys are renewed five minutes before an expiry that is not known here.
const TOKEN_USE_MS: i64 = 60_000;
/// The pauses after MSK has rejected a login because of its rate limit.
const BACKOFF: Backoff = Backoff::new(Duration::from_secs(1), Duration::from_secs(8));

/// Returns the source of tokens that the role of this process signs. It must not use the network yet.
pub type AwsRoles = fn(&SystemProperties, &Region) -> Result<Arc<dyn TokenProvider>, String>;

static ROLES: OnceLock<AwsRoles> = OnceLock::new();

/// Lets all clients of this process use its AWS role. This crate cannot fetch a role's keys itself.
pub fn set_aws_roles(roles: AwsRoles) {
    ROLES.get_or_init(|| roles);
}

/// Returns a provider that signs each token with the keys that `keys` returns at that time.
pub fn aws_tokens(
    region: &Region,
    keys: impl Fn() -> Result<AwsKeys, String> + Send + Sync + 'static,
) -> Arc<dyn TokenProvider> {
    let region = region.clone();
    Arc::new(move || -> Result<_, Box<dyn Error + Send + Sync>> {
        let (keys, now) = (keys()?, oauth::now());
        Ok(OAuthToken::expiring_at(msk_iam::token(&keys, &region, now), now + TOKEN_USE_MS))
    })
}

/// Returns whether a client's configs select the IAM login.
pub fn is_aws_login(lookup: Lookup<'_>) -> bool {
    let get = |name| lookup(name).map(|value| value.trim().to_owned());
    match get("sasl.mechanism").or_else(|| get("sasl.mechanisms")).as_deref() {
        Some("OAUTHBEARER") => get("sasl.login.callback.handler.class").as_deref() == Some(LOGIN_HANDLER),
        mechanism => mechanism == Some(MECHANISM),
    }
}

/// Fails if a client's configs select the IAM login without SASL_SSL.
pub fn check_aws_protocol(lookup: Lookup<'_>) -> Result<(), ConfigError> {
    const PROTOCOL: &str = "security.protocol";
    match is_aws_login(lookup)
        && !lookup(PROTOCOL).is_some_and(|it| it.trim().eq_ignore_ascii_case("SASL_SSL"))
    {
        true => Err(ConfigError::new(
            PROTOCOL,
            "the IAM login needs SASL_SSL, because any reader of its token can use it",
        )),
        false => Ok(()),
    }
}

/// What a login may do with the AWS identity of this process.
pub struct ProcessIdentity {
    pub roles: Option<AwsRoles>,
    pub hosts: Hosts,
}

/// The hosts that may receive a token.
pub enum Hosts {
    Any,
    /// Those that match `mirror.aws.allowed.hosts`, if it is set.
    Allowed(Option<JavaPattern>),
}

impl ProcessIdentity {
    pub fn of_client() -> Self {
        Self { roles: ROLES.get().copied(), hosts: Hosts::Any }
    }
}

/// The rules for the connections of one IAM login.
pub struct AwsLogin {
    hosts: Hosts,
    signer: String,
    /// The number of pauses since the last successful login, and the end of the latest.
    backoff: Mutex<(u32, Option<Instant>)>,
}

impl AwsLogin {
    /// Reads the configs. A program's `provider` replaces the keys.
    pub(crate) fn new(
        configs: &Configs<'_>,
        provider: Option<Arc<dyn TokenProvider>>,
        process: ProcessIdentity,
    ) -> Result<(Self, Tokens), ConfigError> {
        check_aws_protocol(configs.lookup)?;
        let others = |name: &str| configs.text(name).filter(|it| it != CLIENT_HANDLER && it != LOGIN_HANDLER);
        check_login_classes(&Configs { lookup: &others, ..*configs })?;
        check_jaas(configs)?;

        let mut login =
            Self { hosts: Hosts::Any, signer: "the token provider".to_owned(), backoff: Mutex::default() };
        let provider = match (provider, keys(KEY_CONFIGS, |name| configs.text(name))?) {
            (Some(provider), _) => provider,
            (None, Some(keys)) => {
                aws_tokens(&login.signs_with(KEY_CONFIGS[0], configs)?, move || Ok(keys.clone()))
            }
            (None, None) => {
                // An empty key is usually a template's variable that was not set.
                if (configs.lookup)(KEY_CONFIGS[0]).or_else(|| configs.text("sasl.username")).is_some() {
                    let problem =
                        "has no value; to use the process's identity, remove it and any sasl.username";
                    return Err(ConfigError::new(KEY_CONFIGS[0], problem));
                }
                login.hosts = process.hosts;
                let checked = bootstrap_hosts(configs).iter().try_for_each(|host| login.check_host(host));
                checked.map_err(|error| ConfigError::new("bootstrap.servers", error))?;
                let has_keys = configs.system.nonblank_variable(KEY_VARIABLES[0]).is_some();
                let identity = if has_keys { KEY_VARIABLES[0] } else { "the process's AWS role" };
                process_tokens(configs.system, &login.signs_with(identity, configs)?, process.roles)?
            }
        };
        let failed = |error| LoginError::retriable(format!("cannot sign the IAM token: {error}"));
        Ok((login, Tokens::start(configs, Box::new(move || provider.token().map_err(failed)), Vec::new())?))
    }

    fn signs_with(&mut self, identity: &str, configs: &Configs<'_>) -> Result<Region, ConfigError> {
        region(configs)
            .inspect(|it| self.signer = format!("{identity}, its policy, and the region {}", it.as_str()))
    }

    /// Returns the kind of identity and the region, as what to check after a rejection.
    pub fn signer(&self) -> &str {
        &self.signer
    }

    /// Fails unless `host` may receive a token.
    pub fn check_host(&self, host: &str) -> Result<(), LoginError> {
        match &self.hosts {
            Hosts::Any => Ok(()),
            Hosts::Allowed(Some(pattern)) if matches!(pattern.matches(host), Ok(true)) => Ok(()),
            Hosts::Allowed(_) => Err(LoginError::fatal(format!(
                "the host {} may not receive the broker's AWS identity; add it to mirror.aws.allowed.hosts in the \
                 brokers' files, or give the mirror its own {}",
                quote(host),
                KEY_CONFIGS[0]
            ))),
        }
    }

    /// Waits for the end of the back-off, if there is one.
    pub async fn await_backoff(&self) {
        let (_, end) = *self.backoff.lock();
        if let Some(end) = end.filter(|end| Instant::now() < *end) {
            // The connections that have waited must not all log in at the same moment.
            sleep_until(end + Duration::from_millis(u8::from_le_bytes(random_bytes()).into())).await;
        }
    }

    /// Starts a back-off for all connections if a rejection reports MSK's rate limit. Returns whether it does.
    pub fn backs_off_after(&self, message: &str) -> bool {
        let is_limited = message.contains("Too many connects");
        let ((pauses, end), now) = (&mut *self.backoff.lock(), Instant::now());
        if is_limited && end.is_none_or(|end| end <= now) {
            (*pauses, *end) = (pauses.saturating_add(1), Some(now + BACKOFF.pause(*pauses)));
        }
        is_limited
    }

    /// Makes the next back-off the shortest one.
    pub fn on_success(&self) {
        self.backoff.lock().0 = 0;
    }
}

/// Checks that the JAAS entry, which is optional, chooses no identity.
fn check_jaas(configs: &Configs<'_>) -> Result<(), ConfigError> {
    const CONFIG: &str = "sasl.jaas.config";
    // The JAAS file of a mirror's process is the broker's.
    if configs.origin == Origin::Request && configs.text(CONFIG).is_none() {
        return Ok(());
    }
    for module in Jaas::find(configs)?.iter().flat_map(|jaas| &jaas.modules) {
        if ![IAM_MODULE, OAUTH_MODULE].contains(&module.class.as_str()) {
            return Err(ConfigError::new(
                CONFIG,
                format!("the IAM login needs {IAM_MODULE} or {OAUTH_MODULE}"),
            ));
        }
        let is_unsupported =
            |name: &&str| name.to_lowercase().starts_with("aws") && !IGNORED_OPTIONS.contains(name);
        let names =
            Vec::from_iter(module.options.keys().map(String::as_str).filter(is_unsupported)).join(", ");
        if !names.is_empty() {
            let problem = format!(
                "Ottla assumes no role and reads no profile; remove {}, and {EXPORT_KEYS}",
                quote(&names)
            );
            return Err(ConfigError::new(CONFIG, problem));
        }
    }
    Ok(())
}

/// Returns the keys under these names, or `None` if none of the three is set.
fn keys(names: [&str; 3], get: impl Fn(&str) -> Option<String>) -> Result<Option<AwsKeys>, ConfigError> {
    let missing = |name| Err(ConfigError::new(name, "not set, although another part of the AWS keys is"));
    match names.map(|name| get(name).map(Into::into)) {
        [None, None, None] => Ok(None),
        [Some(access_key_id), Some(secret_access_key), session_token] => {
            Ok(Some(AwsKeys { access_key_id, secret_access_key, session_token }))
        }
        [None, ..] => missing(names[0]),
        [_, None, _] => missing(names[1]),
    }
}

fn process_tokens(
    system: &SystemProperties,
    region: &Region,
    roles: Option<AwsRoles>,
) -> Result<Arc<dyn TokenProvider>, ConfigError> {
    if let Some(keys) = keys(KEY_VARIABLES, |name| system.nonblank_variable(name))? {
        return Ok(aws_tokens(region, move || Ok(keys.clone())));
    }
    if let Some(name) = OTHER_IDENTITIES
        .into_iter()
        .find(|it| system.nonblank_variable(it).is_some() || system.get(it).is_some())
    {
        return Err(ConfigError::new(name, format!("Ottla does not read this identity; {EXPORT_KEYS}")));
    }
    let without_roles = || Err("a role needs the program's own token provider".to_owned());
    roles.map_or_else(without_roles, |roles| roles(system, region)).map_err(|cause| {
        ConfigError::new(KEY_CONFIGS[0], format!("not set, nor is {}, and {cause}", KEY_VARIABLES[0]))
    })
}

fn bootstrap_hosts(configs: &Configs<'_>) -> Vec<String> {
    let servers = configs.text("bootstrap.servers").or_else(|| configs.text("bootstrap.controllers"));
    let host = |server| Some(Address::parse(server)?.host_or_localhost().to_owned());
    elements(servers.as_deref().unwrap_or_default()).filter_map(host).collect()
}

fn region(configs: &Configs<'_>) -> Result<Region, ConfigError> {
    const VARIABLE: &str = "AWS_REGION";
    let parse = |source: &str, name: String| {
        Region::parse(&name).ok_or_else(|| ConfigError::new(source, "expected a region such as eu-west-1"))
    };
    let of_host = || bootstrap_hosts(configs).first().and_then(|host| Region::of_host(host)).map(Ok);
    let of_process = || configs.system.nonblank_variable(VARIABLE).map(|name| parse(VARIABLE, name));
    configs.text(REGION).map(|name| parse(REGION, name)).or_else(of_host).or_else(of_process).unwrap_or_else(
        || {
            Err(ConfigError::new(
                REGION,
                format!("not set, nor is {VARIABLE}, and the first bootstrap host names no region"),
            ))
        },
    )
}
