//! OAUTHBEARER on the server: chooses the validator, and gives it current keys.

use ottla_auth::Identity;
use ottla_auth::sasl::Rejection;
use ottla_auth::sasl::oauthbearer::{
    ClaimCheck, ClaimPath, ClientFirst, GROUP_BYTES_MAX, GroupsClaim, InvalidToken, JwtValidator,
    StrimziValidator, UnsecuredValidator,
};
use ottla_model::Millis;

use crate::ConfigError;
use crate::configs::{Configs, KAFKA_PACKAGE, elements, standard_class};
use crate::jaas::Jaas;
use crate::oauth::{JWKS_URL, Keys, STRIMZI_CHECKS, StrimziOptions};

const SIGNED_HANDLER: &str = "oauthbearer.OAuthBearerValidatorCallbackHandler";
const STRIMZI_HANDLER: &str = "io.strimzi.kafka.oauth.server.JaasServerOauthValidatorCallbackHandler";
const GROUPS_CLAIM: &str = "sasl.oauthbearer.groups.claim.name";
const GROUPS_PREFIX: &str = "sasl.oauthbearer.groups.prefix";

/// The configs without which a listener would accept more tokens, or ignore the denials of their groups.
const PROTECTIONS: [&str; 6] = [
    GROUPS_CLAIM,
    GROUPS_PREFIX,
    "connections.max.reauth.ms",
    "sasl.oauthbearer.expected.audience",
    "sasl.oauthbearer.expected.issuer",
    JWKS_URL,
];

/// The supported values of `sasl.server.callback.handler.class`.
pub const HANDLERS: [&str; 3] = [
    SIGNED_HANDLER,
    "oauthbearer.internals.unsecured.OAuthBearerUnsecuredValidatorCallbackHandler",
    STRIMZI_HANDLER,
];

/// Whose tokens a listener accepts, and which groups it finds in them.
#[derive(Clone, Debug, Default)]
pub struct TokenRules {
    pub issuer: Option<String>,
    /// Where the keys come from. `None` if unsigned tokens are accepted.
    pub keys: Option<String>,
    pub groups: Option<GroupsClaim>,
    /// A token must name one of these, unless there are none.
    pub audiences: Vec<String>,
    /// Equal for listeners that make the same further checks of a token, and find the same user in it.
    pub user_rules: String,
}

impl TokenRules {
    /// Returns whether two listeners take the tokens of different applications.
    pub fn have_other_audiences(&self, other: &Self) -> bool {
        let (own, other) = (&self.audiences, &other.audiences);
        !own.is_empty() && !other.is_empty() && !own.iter().any(|it| other.contains(it))
    }

    /// Returns whether two listeners may accept the same token.
    pub fn share_provider(&self, other: &Self) -> bool {
        match (self.issuer.as_ref().zip(other.issuer.as_ref()), self.keys.as_ref().zip(other.keys.as_ref())) {
            (Some((own, other)), _) | (None, Some((own, other))) => own == other,
            (None, None) => true,
        }
    }
}

pub enum Verifier {
    Signed(JwtValidator, Keys),
    Strimzi(StrimziValidator, Keys),
    Unsecured(UnsecuredValidator),
}

impl Verifier {
    /// Reads the settings and loads the keys. As in Kafka, only the handler class selects signed tokens.
    pub fn new(configs: &Configs<'_>, jaas: &Jaas, handler: Option<&str>) -> Result<Self, ConfigError> {
        let module = jaas.oauth_module()?;
        for (option, value) in module.options.iter() {
            let meant = PROTECTIONS.iter().find(|name| option.to_lowercase().ends_with(**name));
            if let Some(name) = meant.filter(|name| configs.text(name).as_deref() != Some(value.expose())) {
                return Err(ConfigError::new(
                    *name,
                    "has no effect as an option of the JAAS entry; set it as a config of the node",
                ));
            }
        }
        if handler == Some(SIGNED_HANDLER) {
            for option in STRIMZI_CHECKS.into_iter().filter(|it| StrimziOptions::is_set(configs, module, it))
            {
                tracing::warn!(
                    listener = configs.listener,
                    "{option} is ignored: only Strimzi's handler reads it"
                );
            }
            return Ok(Self::Signed(jwt_validator(configs)?, Keys::load(configs, module)?));
        }
        if handler == Some(STRIMZI_HANDLER) {
            for name in ["sasl.oauthbearer.expected.audience", "sasl.oauthbearer.expected.issuer"] {
                if configs.text(name).is_some() {
                    tracing::warn!(
                        listener = configs.listener,
                        "{name} is ignored: Strimzi's handler has its own options"
                    );
                }
            }
            let options = StrimziOptions::read(configs, module)?;
            return Ok(Self::Strimzi(options.validator(groups_claim(configs)?)?, options.keys()?));
        }
        let validator = UnsecuredValidator::new(module).map_err(|error| jaas.error(error))?;
        let config = configs.prefixed_name(super::HANDLER_CONFIG);
        if configs.text(GROUPS_CLAIM).is_some() {
            let problem = format!(
                "needs signed tokens, or a client could choose its groups; set {config}={KAFKA_PACKAGE}{SIGNED_HANDLER}"
            );
            return Err(ConfigError::new(GROUPS_CLAIM, problem));
        }
        // Strimzi's handlers read the `oauth.*` options.
        let options = ["oauth.jwks.endpoint.uri", "oauth.introspection.endpoint.uri"];
        let unused = configs
            .text(JWKS_URL)
            .map(|_| JWKS_URL)
            .or(options.into_iter().find(|it| StrimziOptions::is_set(configs, module, it)));
        if let Some(name) = unused.filter(|_| handler.is_none()) {
            let class =
                if name == JWKS_URL { &format!("{KAFKA_PACKAGE}{SIGNED_HANDLER}") } else { STRIMZI_HANDLER };
            let problem =
                format!("has no effect, and unsigned tokens would be accepted; set {config}={class}");
            return Err(ConfigError::new(name, problem));
        }
        let ignored = if unused.is_some() { ", and the JWKS is not used" } else { "" };
        tracing::warn!(
            listener = configs.listener.unwrap_or_default(),
            "OAUTHBEARER accepts unsigned tokens, so a client can log in as any user{ignored}; to verify tokens, \
             set {config} to Kafka's OAuthBearerValidatorCallbackHandler"
        );
        Ok(Self::Unsecured(validator))
    }

    /// Checks the options of Strimzi's handler, if the configs select it.
    pub fn check_strimzi(configs: &Configs<'_>) -> Result<(), ConfigError> {
        match configs.prefixed(super::HANDLER_CONFIG).as_deref() {
            Some(STRIMZI_HANDLER) => {
                StrimziOptions::read(configs, Jaas::load(configs)?.oauth_module()?)?.check()
            }
            _ => Ok(()),
        }
    }

    pub fn rules(&self) -> TokenRules {
        let (issuer, groups, keys, audiences) = match self {
            Self::Signed(it, keys) => (&it.issuer, &it.groups, keys, it.audiences.clone()),
            Self::Strimzi(it, keys) => (&it.issuer, &it.groups, keys, Vec::from_iter(it.audience.clone())),
            Self::Unsecured(_) => return TokenRules::default(),
        };
        let (check, user_claims) = match self {
            Self::Signed(it, _) => (
                &ClaimCheck::default(),
                &Vec::from_iter(ClaimPath::parse(&it.sub_claim).map(|it| (it, String::new()))),
            ),
            Self::Strimzi(it, _) => (&it.check, &it.user_claims),
            Self::Unsecured(_) => return TokenRules::default(),
        };
        TokenRules {
            user_rules: format!("{check:?} {user_claims:?}"),
            issuer: issuer.clone(),
            keys: Some(keys.source.clone()),
            groups: groups.clone(),
            audiences,
        }
    }

    pub fn has_usable_keys(&self) -> Option<bool> {
        match self {
            Self::Signed(_, keys) | Self::Strimzi(_, keys) => Some(keys.are_usable()),
            Self::Unsecured(_) => None,
        }
    }

    /// Checks the client's first message. An invalid token is not yet a rejection: the client gets an error first.
    pub async fn authenticate(
        &self,
        message: &[u8],
        now: Millis,
    ) -> Result<Result<Identity, InvalidToken>, Rejection> {
        let first = ClientFirst::parse(message)?;
        let result = match self {
            Self::Unsecured(validator) => validator.validate(first.token, now),
            Self::Signed(validator, keys) => {
                keys.validate(|keys| validator.validate(first.token, keys, now)).await
            }
            Self::Strimzi(validator, keys) => {
                keys.validate(|keys| validator.validate(first.token, keys, now)).await
            }
        };
        match result {
            Ok(identity) => first.authorize(identity).map(Ok),
            Err(invalid) => Ok(Err(invalid)),
        }
    }
}

fn jwt_validator(configs: &Configs<'_>) -> Result<JwtValidator, ConfigError> {
    let name = "sasl.oauthbearer.jwt.validator.class";
    standard_class(
        name,
        configs.text(name),
        &["oauthbearer.DefaultJwtValidator", "oauthbearer.BrokerJwtValidator"],
    )?;
    if configs.text(JWKS_URL).is_none() {
        return Err(ConfigError::new(
            JWKS_URL,
            "not set, but OAuthBearerValidatorCallbackHandler needs the keys",
        ));
    }
    let expected = |claim: &str| {
        let (name, waiver) = (
            format!("sasl.oauthbearer.expected.{claim}"),
            format!("sasl.oauthbearer.allow.unverified.{claim}"),
        );
        match configs.text(&name).filter(|value| elements(value).next().is_some()) {
            None if !configs.flag(&waiver)? => Err(ConfigError::new(
                name,
                format!("not set; set it, or {waiver}=true to accept any {claim}"),
            )),
            value => Ok(value),
        }
    };
    Ok(JwtValidator {
        audiences: elements(&expected("audience")?.unwrap_or_default()).map(str::to_owned).collect(),
        issuer: expected("issuer")?,
        clock_skew_ms: i64::from(configs.number("sasl.oauthbearer.clock.skew.seconds", 30_i32)?) * 1000,
        sub_claim: configs.text("sasl.oauthbearer.sub.claim.name").unwrap_or_else(|| "sub".into()),
        scope_claim: configs.text("sasl.oauthbearer.scope.claim.name").unwrap_or_else(|| "scope".into()),
        groups: groups_claim(configs)?,
    })
}

fn groups_claim(configs: &Configs<'_>) -> Result<Option<GroupsClaim>, ConfigError> {
    let (listener, prefix) = (configs.listener, configs.text(GROUPS_PREFIX).unwrap_or_default());
    let Some(name) = configs.text(GROUPS_CLAIM) else {
        if !prefix.is_empty() {
            tracing::warn!(listener, "{GROUPS_PREFIX} has no effect without {GROUPS_CLAIM}");
        }
        return Ok(None);
    };
    if prefix.len() > GROUP_BYTES_MAX {
        return Err(ConfigError::new(GROUPS_PREFIX, format!("must have at most {GROUP_BYTES_MAX} bytes")));
    }
    // No token would have such a claim, and the groups' denials would not apply.
    if name.starts_with(['"', '\'']) || name.contains(" #") {
        return Err(ConfigError::new(
            GROUPS_CLAIM,
            "remove the quotes around the value, or the comment after it",
        ));
    }
    if name.contains(',') && !name.starts_with('[') {
        return Err(ConfigError::new(GROUPS_CLAIM, "expected one claim, not a list"));
    }
    let path = ClaimPath::parse(&name).map_err(|problem| ConfigError::new(GROUPS_CLAIM, problem))?;
    if name.contains('.') && !name.contains(['[', ':', '/']) {
        tracing::warn!(
            listener,
            "{GROUPS_CLAIM} names a top-level claim with a dot; write a nested one as ['a'].['b']"
        );
    }
    Ok(Some(GroupsClaim { path, prefix }))
}
