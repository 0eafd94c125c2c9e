//! Builds both sides from properties, and passes messages between them.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{SystemTime, UNIX_EPOCH};

use ottla_auth::{ScramCredential, ScramMechanism};
use ottla_login::{
    ClientLogin, ClientStep, ConfigError, CredentialStore, Identity, Phase, ServerLogin, ServerStep,
    SystemProperties, TokenOwner,
};
use ottla_model::{Millis, properties};

pub const PLAIN: &str = "org.apache.kafka.common.security.plain.PlainLoginModule required";
pub const SCRAM: &str = "org.apache.kafka.common.security.scram.ScramLoginModule required";
pub const OAUTH: &str = "org.apache.kafka.common.security.oauthbearer.OAuthBearerLoginModule required";

/// Returns a lookup in the text of a properties file.
pub fn lookup(text: &str) -> impl Fn(&str) -> Option<String> + use<> {
    let properties = properties::parse(text).unwrap();
    move |name| {
        properties.iter().rfind(|property| property.name == name).map(|property| property.value.clone())
    }
}

/// Returns the settings of the listener `EXTERNAL`. The configs are written without the listener prefix.
pub fn server(configs: &str, kafka_opts: &str) -> Result<ServerLogin, ConfigError> {
    ServerLogin::new("EXTERNAL", &lookup(configs), &SystemProperties::parse(kafka_opts))
}

pub fn client(configs: &str, kafka_opts: &str) -> Result<ClientLogin, ConfigError> {
    ClientLogin::for_client(&lookup(configs), &SystemProperties::parse(kafka_opts), None)
}

pub fn now() -> Millis {
    Millis(SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_millis() as i64)
}

/// Metadata with the SCRAM user `ann`, whose password is `secret`, and her tokens `valid` and `expired`.
#[derive(Default)]
pub struct Store {
    pub has_removed_tokens: AtomicBool,
}

impl CredentialStore for Store {
    fn scram_credential(&self, mechanism: ScramMechanism, user: &str) -> Option<ScramCredential> {
        (user == "ann").then(|| ScramCredential::from_password(mechanism, b"secret", b"salt", 4096))
    }

    fn delegation_token(&self, token_id: &str) -> Option<TokenOwner> {
        let expiry = match token_id {
            "valid" if !self.has_removed_tokens.load(Ordering::Relaxed) => Millis::MAX,
            "expired" => Millis(1),
            _ => return None,
        };
        Some(TokenOwner { user: "ann".into(), expiry })
    }
}

/// Runs a login. The error is `client: <error>`, with `(retriable)` if it is, or `<message> | <cause>` of the server.
pub async fn exchange(client: &ClientLogin, server: &ServerLogin, store: &Store) -> Result<Identity, String> {
    let mut accepting = server.start(client.mechanism(), Phase::Authentication).unwrap();
    let mut connecting = client.start("localhost");
    let (mut challenge, mut accepted) = (Vec::new(), None);
    loop {
        let message = match connecting.step(&challenge).await {
            Ok(ClientStep::Send(message)) => message,
            Ok(ClientStep::Done) => return Ok(accepted.expect("the server has finished too")),
            Err(error) if error.is_retriable() => return Err(format!("client (retriable): {error}")),
            Err(error) => return Err(format!("client: {error}")),
        };
        match accepting.step(&message, store, now()).await {
            ServerStep::Challenge(bytes) => challenge = bytes,
            ServerStep::Success { bytes, identity } => {
                (challenge, accepted) = (bytes.unwrap(), Some(identity))
            }
            ServerStep::Failure { message, cause } => return Err(format!("{message} | {cause}")),
        }
    }
}

/// Runs a login and returns the user's name.
pub async fn log_in(client: &ClientLogin, server: &ServerLogin) -> Result<String, String> {
    Ok(exchange(client, server, &Store::default()).await?.user)
}

/// Asserts that a result is an error that contains `expected` and not the secret `hunter2`.
#[track_caller]
pub fn assert_error<T>(result: Result<T, impl ToString>, expected: &str) {
    let error =
        result.err().map(|error| error.to_string()).unwrap_or_else(|| panic!("no error {expected:?}"));
    assert!(error.contains(expected) && !error.contains("hunter2"), "expected {expected:?} in: {error}");
}
