//! An OAuth identity provider on loopback. It serves a JWKS and issues signed JWTs by the client-credentials grant.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::{Ipv4Addr, SocketAddr, TcpListener, TcpStream};
use std::sync::Arc;
use std::thread;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use anyhow::{Context, Result};
use base64::Engine;
use base64::engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD};
use rcgen::{KeyPair, SigningKey};
use serde_json::{Value, json};

use super::{Configs, configs, password_of};

/// The login module of OAUTHBEARER.
pub const MODULE: &str = "org.apache.kafka.common.security.oauthbearer.OAuthBearerLoginModule";

/// The subject of every token.
pub const SUBJECT: &str = "oauth-user";
/// The clients whose tokens a broker must reject. Every other client gets valid tokens.
pub const FAULTY_CLIENTS: [&str; 4] = ["expired", "forged", "other-audience", "other-issuer"];

pub const AUDIENCE: &str = "kafka";
/// The issuer of every valid token.
pub const ISSUER: &str = "https://issuer.example";

/// A running provider. The secret of each client is [`password_of`] its id.
pub struct IdentityProvider {
    address: SocketAddr,
    listener: TcpListener,
    keys: Arc<Keys>,
}

struct Keys {
    published: KeyPair,
    unpublished: KeyPair,
}

impl IdentityProvider {
    pub fn start() -> Result<IdentityProvider> {
        let key = || KeyPair::generate_for(&rcgen::PKCS_RSA_SHA256);
        let keys = Arc::new(Keys { published: key()?, unpublished: key()? });
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).context("bind the identity provider")?;
        let provider = IdentityProvider {
            address: listener.local_addr()?,
            listener: listener.try_clone()?,
            keys: Arc::clone(&keys),
        };
        thread::spawn(move || {
            while let Ok((stream, _)) = listener.accept() {
                // The client reports a request that failed.
                let _ = keys.serve(stream);
            }
        });
        Ok(provider)
    }

    pub fn token_url(&self) -> String {
        format!("http://{}/token", self.address)
    }

    /// Returns the URL of the keys. With the suffix `-without-use`, they lack the member `use`.
    pub fn jwks_url(&self) -> String {
        format!("http://{}/jwks", self.address)
    }

    /// Returns the JVM option that allows a node or a client to contact this provider.
    pub fn jvm_option(&self) -> String {
        format!("-Dorg.apache.kafka.sasl.oauthbearer.allowed.urls={},{}", self.jwks_url(), self.token_url())
    }

    /// Returns the configs, without their listener prefix, with which a listener validates this provider's tokens.
    pub fn listener_configs(&self) -> Configs {
        let handler = "org.apache.kafka.common.security.oauthbearer.OAuthBearerValidatorCallbackHandler";
        configs([
            // Apache Kafka logs in with this entry at its start, even if no broker connects to the listener.
            (
                "oauthbearer.sasl.jaas.config",
                &format!("{MODULE} required unsecuredLoginStringClaim_sub=\"unused\";"),
            ),
            ("oauthbearer.sasl.server.callback.handler.class", handler),
            ("sasl.oauthbearer.jwks.endpoint.url", &self.jwks_url()),
            ("sasl.oauthbearer.expected.audience", AUDIENCE),
            ("sasl.oauthbearer.expected.issuer", ISSUER),
        ])
    }

    /// Returns a token like those that this client gets from the token endpoint.
    pub fn token(&self, client: &str) -> Result<String> {
        self.keys.token(client, &Value::Null)
    }

    /// Returns a token whose claims are those of a valid one with these `changes`. A null removes its claim.
    pub fn token_with(&self, changes: &Value) -> Result<String> {
        self.keys.token("valid", changes)
    }
}

impl Drop for IdentityProvider {
    fn drop(&mut self) {
        // This ends the thread's `accept`.
        let _ = rustix::net::shutdown(&self.listener, rustix::net::Shutdown::Both);
    }
}

impl Keys {
    fn serve(&self, mut stream: TcpStream) -> Result<()> {
        stream.set_read_timeout(Some(Duration::from_secs(10)))?;
        let mut reader = BufReader::new(&stream);
        let head: Vec<String> =
            (&mut reader).lines().map_while(Result::ok).take_while(|it| !it.is_empty()).collect();
        let header = |wanted: &str| {
            let mut headers = head.iter().filter_map(|line| line.split_once(": "));
            headers.find(|(name, _)| name.eq_ignore_ascii_case(wanted)).map(|(_, value)| value)
        };
        let mut form = String::new();
        reader.take(header("content-length").unwrap_or("0").parse()?).read_to_string(&mut form)?;
        let request = head.first().context("read the request line")?;
        let (status, body) = if request.starts_with("GET /jwks ") {
            ("200 OK", self.jwks())
        } else if request.starts_with("GET /jwks-without-use ") {
            let mut jwks = self.jwks();
            jwks["keys"][0].as_object_mut().and_then(|key| key.remove("use"));
            ("200 OK", jwks)
        } else if !request.starts_with("POST /token ") || !form.contains("grant_type=client_credentials") {
            ("400 Bad Request", json!({"error": "unsupported_grant_type"}))
        } else if let Some(client) = header("authorization").and_then(authenticated_client) {
            (
                "200 OK",
                json!({"access_token": self.token(&client, &Value::Null)?, "token_type": "Bearer", "expires_in": 3600}),
            )
        } else {
            ("401 Unauthorized", json!({"error": "invalid_client"}))
        };
        let body = body.to_string();
        let headers = format!("Content-Type: application/json\r\nContent-Length: {}", body.len());
        Ok(stream.write_all(
            format!("HTTP/1.1 {status}\r\n{headers}\r\nConnection: close\r\n\r\n{body}").as_bytes(),
        )?)
    }

    fn jwks(&self) -> Value {
        // In the DER of a 2048-bit RSA key, the modulus follows nine bytes of headers. The exponent is 65537.
        let modulus = URL_SAFE_NO_PAD.encode(&self.published.public_key_raw()[9..9 + 256]);
        json!({"keys": [{"kty": "RSA", "kid": "first", "use": "sig", "alg": "RS256", "n": modulus, "e": "AQAB"}]})
    }

    fn token(&self, client: &str, changes: &Value) -> Result<String> {
        let now = SystemTime::now().duration_since(UNIX_EPOCH)?.as_secs();
        let issued = if client == "expired" { now - 7200 } else { now };
        let mut claims = json!({
            "sub": SUBJECT,
            "iat": issued,
            "exp": issued + 3600,
            "aud": ["account", if client == "other-audience" { "other" } else { AUDIENCE }],
            "iss": if client == "other-issuer" { "https://other.example" } else { ISSUER },
            "scope": "kafka",
            "typ": "Bearer",
        });
        let members = claims.as_object_mut().context("the claims are an object")?;
        members.extend(changes.as_object().cloned().unwrap_or_default());
        members.retain(|_, value| !value.is_null());
        let header = json!({"alg": "RS256", "typ": "JWT", "kid": "first"});
        let signed = [header, claims].map(|part| URL_SAFE_NO_PAD.encode(part.to_string())).join(".");
        let key = if client == "forged" { &self.unpublished } else { &self.published };
        Ok(format!("{signed}.{}", URL_SAFE_NO_PAD.encode(key.sign(signed.as_bytes())?)))
    }
}

/// Returns the client id in the value of an Authorization header, if the secret is correct.
fn authenticated_client(header: &str) -> Option<String> {
    let credentials = String::from_utf8(STANDARD.decode(header.strip_prefix("Basic ")?).ok()?).ok()?;
    let (client, secret) = credentials.split_once(':')?;
    (secret == password_of(client)).then(|| client.to_owned())
}
