//! A client's name and password, for PLAIN and SCRAM.

use std::collections::VecDeque;

use ottla_auth::sasl::scram::{Account, Challenge};
use ottla_auth::{ScramMechanism, Secret};
use ottla_transport::Blocking;
use tokio::sync::Mutex;
use zeroize::Zeroizing;

use crate::configs::Configs;
use crate::jaas::{Jaas, PLAIN_MODULE, SCRAM_MODULE};
use crate::{ConfigError, LoginError};

/// The number of salted passwords that are cached. Each Apache Kafka broker has its own salt for a delegation token.
const SALTS_MAX: usize = 64;

pub struct Password {
    pub name: String,
    pub password: Secret,
    pub account: Account,
    /// The oldest comes first. The lock is held during PBKDF2, so that concurrent logins share one.
    salted: Mutex<VecDeque<Salted>>,
}

struct Salted {
    salt: Vec<u8>,
    iterations: i32,
    password: Zeroizing<Vec<u8>>,
}

impl Password {
    pub fn new(configs: &Configs<'_>) -> Result<Self, ConfigError> {
        let mechanism = configs.mechanism.name();
        // NUL separates the fields of PLAIN, and SCRAM forbids it in names.
        let is_usable = |value: &String| !value.is_empty() && !value.contains('\0');
        let (name, password, account) = if Jaas::is_replaced_by(configs, &["sasl.username", "sasl.password"])
        {
            let config = |name: &str| {
                let missing = || ConfigError::new(name, format!("the mechanism {mechanism} needs a value"));
                (configs.lookup)(name).filter(is_usable).ok_or_else(missing)
            };
            (config("sasl.username")?, config("sasl.password")?, Account::User)
        } else {
            // As in Kafka, the first module with the option supplies it, whichever of the two mechanisms is used.
            let jaas = Jaas::load(configs)?;
            let modules =
                jaas.modules.iter().filter(|module| [PLAIN_MODULE, SCRAM_MODULE].contains(&&*module.class));
            let find = |name: &str| modules.clone().find_map(|module| module.option(name));
            let option = |name: &str| {
                find(name).map(str::to_owned).filter(is_usable).ok_or_else(|| {
                    jaas.error(format!(
                        "logging in with {mechanism} needs a PlainLoginModule or ScramLoginModule with the option {name}"
                    ))
                })
            };
            let is_token = find("tokenauth").is_some_and(|value| value.eq_ignore_ascii_case("true"));
            (
                option("username")?,
                option("password")?,
                if is_token { Account::DelegationToken } else { Account::User },
            )
        };
        Ok(Self { name, password: password.into(), account, salted: Mutex::default() })
    }

    /// Returns the salted password for a challenge, from the cache or from another thread.
    pub async fn salted(
        &self,
        mechanism: ScramMechanism,
        challenge: &Challenge,
        blocking: &Blocking,
    ) -> Result<Zeroizing<Vec<u8>>, LoginError> {
        let mut cache = self.salted.lock().await;
        let (salt, iterations) = (&challenge.salt, challenge.iterations);
        if let Some(salted) =
            cache.iter().find(|salted| salted.salt == *salt && salted.iterations == iterations)
        {
            return Ok(salted.password.clone());
        }
        let (password, salt) = (self.password.clone(), salt.clone());
        let derive = move || {
            let password = mechanism.salted_password(password.expose().as_bytes(), &salt, iterations);
            Salted { salt, iterations, password }
        };
        let salted = blocking.run(derive).await.map_err(LoginError::retriable)?;
        let password = salted.password.clone();
        if cache.len() == SALTS_MAX {
            cache.pop_front();
        }
        cache.push_back(salted);
        Ok(password)
    }
}
