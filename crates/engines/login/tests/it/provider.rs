//! An identity provider on loopback: signing keys, and an HTTP or HTTPS server with scripted responses.

use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::sync::Arc;
use std::thread;
use std::time::Duration;

use aws_lc_rs::rand::SystemRandom;
use aws_lc_rs::signature::{ECDSA_P256_SHA256_FIXED_SIGNING, EcdsaKeyPair, KeyPair};
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use ottla_login::{ConfigError, ServerLogin};
use ottla_tls::{ListenerUse, ServerTls, TlsSettings};
use parking_lot::{Condvar, Mutex};
use serde_json::json;

use crate::exchange::{OAUTH, lookup, now, server};

pub const STORES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../tls/testdata");

/// A signing key and its id.
pub struct Key(&'static str, EcdsaKeyPair);

impl Key {
    pub fn new(id: &'static str) -> Self {
        Self(id, EcdsaKeyPair::generate(&ECDSA_P256_SHA256_FIXED_SIGNING).unwrap())
    }

    pub fn jwks(&self) -> String {
        let (x, y) = self.1.public_key().as_ref()[1..].split_at(32);
        let [x, y] = [x, y].map(|number| URL_SAFE_NO_PAD.encode(number));
        format!("{:#}", json!({"keys": [{"kty": "EC", "crv": "P-256", "kid": self.0, "x": x, "y": y}]}))
    }

    /// Returns a token that is valid for an hour.
    pub fn token(&self, user: &str) -> String {
        let seconds = now().0 / 1000;
        let claims =
            json!({"sub": user, "iss": "idp", "aud": "kafka", "iat": seconds, "exp": seconds + 3600});
        let parts = [json!({"alg": "ES256", "kid": self.0}), claims];
        let signed = parts.map(|part| URL_SAFE_NO_PAD.encode(part.to_string())).join(".");
        format!(
            "{signed}.{}",
            URL_SAFE_NO_PAD.encode(self.1.sign(&SystemRandom::new(), signed.as_bytes()).unwrap())
        )
    }
}

/// Returns the configs of a listener that verifies tokens with the keys at `url`.
pub fn validating_configs(url: &str) -> String {
    format!(
        "sasl.enabled.mechanisms=OAUTHBEARER
         oauthbearer.sasl.jaas.config={OAUTH};
         oauthbearer.sasl.server.callback.handler.class=\
             org.apache.kafka.common.security.oauthbearer.OAuthBearerValidatorCallbackHandler
         oauthbearer.sasl.oauthbearer.jwks.endpoint.url={url}
         sasl.oauthbearer.jwks.endpoint.retry.backoff.max.ms=0
         sasl.oauthbearer.expected.audience=other, kafka
         sasl.oauthbearer.expected.issuer=idp\n"
    )
}

pub fn allow(url: &str) -> String {
    format!("-Dorg.apache.kafka.sasl.oauthbearer.allowed.urls=file:/other,{url}")
}

pub fn validating_listener(url: &str, more: &str) -> Result<ServerLogin, ConfigError> {
    server(&(validating_configs(url) + more), &allow(url))
}

/// An HTTP server. It gives its responses in order, and repeats the last one.
pub struct Provider {
    pub url: String,
    pub address: SocketAddr,
    state: Arc<(Mutex<State>, Condvar)>,
}

#[derive(Default)]
struct State {
    responses: Vec<(u16, String)>,
    requests: Vec<String>,
    is_stopped: bool,
}

impl Provider {
    pub fn http(responses: &[(u16, &str)]) -> Self {
        Self::start(None, responses)
    }

    /// Starts a server with the certificate for `localhost` of the stores in [`STORES`].
    pub fn https(responses: &[(u16, &str)]) -> Self {
        let configs =
            format!("ssl.keystore.location={STORES}/server.p12\nssl.keystore.password=store-secret");
        let tls =
            ServerTls::load(TlsSettings::parse(&lookup(&configs)).unwrap(), ListenerUse::Clients).unwrap();
        Self::start(Some(tls), responses)
    }

    fn start(tls: Option<ServerTls>, responses: &[(u16, &str)]) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap();
        let url = format!("{}://{address}/path", if tls.is_some() { "https" } else { "http" });
        let provider = Self { url, address, state: Arc::default() };
        provider.respond(responses);
        let state = Arc::clone(&provider.state);
        thread::spawn(move || {
            for socket in listener.incoming().flatten().take_while(|_| !state.0.lock().is_stopped) {
                // A client that rejects the certificate or the response closes the connection early.
                let _ = match &tls {
                    Some(tls) => {
                        let connection = rustls::ServerConnection::new(tls.config()).unwrap();
                        serve(rustls::StreamOwned::new(connection, socket), &state)
                    }
                    None => serve(socket, &state),
                };
            }
        });
        provider
    }

    pub fn respond(&self, responses: &[(u16, &str)]) {
        self.state.0.lock().responses =
            responses.iter().map(|(status, body)| (*status, (*body).into())).collect();
    }

    /// Withholds all responses until the result is dropped.
    pub fn hang(&self) -> impl Drop {
        self.state.0.lock()
    }

    /// Returns the requests so far, each with its headers and body.
    pub fn requests(&self) -> Vec<String> {
        self.state.0.lock().requests.clone()
    }

    /// Waits until the response to a new request has been processed, which the request after it shows.
    pub fn wait_for_refresh(&self) {
        let mut state = self.state.0.lock();
        let count = state.requests.len() + 2;
        let waited =
            self.state.1.wait_while_for(&mut state, |s| s.requests.len() < count, Duration::from_secs(60));
        assert!(!waited.timed_out());
    }
}

impl Drop for Provider {
    fn drop(&mut self) {
        self.state.0.lock().is_stopped = true;
        let _ = TcpStream::connect(self.address);
    }
}

fn serve(stream: impl Read + Write, state: &(Mutex<State>, Condvar)) -> io::Result<()> {
    let (mut reader, mut request) = (BufReader::new(stream), String::new());
    while !request.ends_with("\r\n\r\n") {
        if reader.read_line(&mut request)? == 0 {
            return Ok(());
        }
    }
    let length = request.lines().find_map(|line| line.strip_prefix("content-length: ")?.parse().ok());
    reader.by_ref().take(length.unwrap_or(0)).read_to_string(&mut request)?;
    let (status, body) = {
        let mut state = state.0.lock();
        state.requests.push(request);
        if state.responses.len() > 1 { state.responses.remove(0) } else { state.responses[0].clone() }
    };
    state.1.notify_all();
    let location = if status / 100 == 3 { format!("location: {body}\r\n") } else { String::new() };
    let response = format!("HTTP/1.1 {status} X\r\n{location}content-length: {}\r\n\r\n{body}", body.len());
    reader.get_mut().write_all(response.as_bytes())?;
    reader.get_mut().flush()
}
