//! The supported SASL mechanisms.

use ottla_auth::ScramMechanism;

use crate::ConfigError;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mechanism {
    Plain,
    Scram(ScramMechanism),
    OAuthBearer,
    Gssapi,
}

impl Mechanism {
    const ALL: [Self; 5] = [
        Self::Plain,
        Self::Scram(ScramMechanism::Sha256),
        Self::Scram(ScramMechanism::Sha512),
        Self::OAuthBearer,
        Self::Gssapi,
    ];

    /// Parses the value of `config`. GSSAPI is Kafka's default, and an error in a build without it.
    pub fn parse(config: &str, name: Option<&str>) -> Result<Self, ConfigError> {
        let name = name.unwrap_or(Self::Gssapi.name());
        match Self::ALL.into_iter().find(|mechanism| mechanism.name() == name) {
            Some(Self::Gssapi) if !cfg!(feature = "gssapi") => Err(ConfigError::new(
                config,
                "GSSAPI, which is also the default mechanism, needs a build with the cargo feature `gssapi`; \
                 this build supports PLAIN, SCRAM-SHA-256, SCRAM-SHA-512 and OAUTHBEARER",
            )),
            Some(mechanism) => Ok(mechanism),
            None => {
                let known = Self::ALL.map(Self::name).join(", ");
                Err(ConfigError::new(
                    config,
                    format!("unknown SASL mechanism {name:?}; expected one of {known}"),
                ))
            }
        }
    }

    pub fn name(self) -> &'static str {
        match self {
            Self::Plain => "PLAIN",
            Self::Scram(mechanism) => mechanism.name(),
            Self::OAuthBearer => "OAUTHBEARER",
            Self::Gssapi => "GSSAPI",
        }
    }
}
