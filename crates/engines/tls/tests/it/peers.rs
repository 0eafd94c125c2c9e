//! Servers and clients from lists of configs, and a handshake between them.

use std::fmt::Display;
use std::sync::Arc;

use ottla_tls::rustls::{ClientConfig, ClientConnection, Connection, ServerConfig, ServerConnection};
use ottla_tls::{
    ClientTls, Failure, ListenerUse, ServerTls, Side, TlsError, TlsSettings, explain, server_name,
    subject_name,
};

pub type Configs<'a> = &'a [(&'a str, &'a str)];

pub const KEY_STORE: &str = "ssl.keystore.location";
pub const TRUST_STORE: &str = "ssl.truststore.location";
pub const STORE_PASSWORD: (&str, &str) = ("ssl.keystore.password", "store-secret");
pub const KEY_PASSWORD: (&str, &str) = ("ssl.key.password", "key-secret");
pub const SERVER_KEY: Configs<'_> = &[(KEY_STORE, "testdata/server.jks"), STORE_PASSWORD, KEY_PASSWORD];
pub const CLIENT_KEY: Configs<'_> = &[(KEY_STORE, "testdata/client.jks"), STORE_PASSWORD];
pub const TRUST_CA: Configs<'_> = &[(TRUST_STORE, "testdata/ca.pem")];
pub const REQUIRED: Configs<'_> = &[("ssl.client.auth", "required")];

/// Returns a file of `testdata` as text.
pub fn text(name: &str) -> String {
    std::fs::read_to_string(format!("testdata/{name}")).unwrap()
}

/// Parses lists of configs, of which a later one overrides an earlier one.
pub fn parse(configs: &[Configs<'_>]) -> Result<TlsSettings, TlsError> {
    let configs = configs.concat();
    TlsSettings::parse(&|name| {
        configs.iter().rfind(|(key, _)| *key == name).map(|(_, value)| (*value).to_owned())
    })
}

pub fn try_server(configs: &[Configs<'_>]) -> Result<ServerTls, TlsError> {
    ServerTls::load(parse(configs)?, ListenerUse::Clients)
}

pub fn try_client(configs: &[Configs<'_>]) -> Result<ClientTls, TlsError> {
    ClientTls::load(parse(configs)?)
}

pub fn server(configs: &[Configs<'_>]) -> Arc<ServerConfig> {
    try_server(configs).unwrap_or_else(|error| panic!("{error}")).config()
}

pub fn client(configs: &[Configs<'_>]) -> Arc<ClientConfig> {
    try_client(configs).unwrap_or_else(|error| panic!("{error}")).config()
}

#[derive(Debug)]
pub struct Established {
    pub client: Connection,
    pub server: Connection,
}

impl Established {
    pub fn principal(&self) -> Option<String> {
        self.server.peer_certificates().map(|chain| subject_name(&chain[0]).unwrap())
    }

    pub fn server_chain(&self) -> Vec<String> {
        self.client.peer_certificates().unwrap().iter().map(|der| subject_name(der).unwrap()).collect()
    }
}

/// What each side reports about a failed handshake.
#[derive(Debug)]
pub struct Rejected {
    pub client: Failure,
    pub server: Failure,
}

impl Rejected {
    #[track_caller]
    pub fn assert(&self, at_client: &str, at_server: &str) {
        assert_contains(&self.client, at_client);
        assert_contains(&self.server, at_server);
        assert!(self.client.is_authentication && self.server.is_authentication, "{self:?}");
    }
}

pub fn connect(client: &Arc<ClientConfig>, server: &Arc<ServerConfig>) -> Result<Established, Rejected> {
    connect_to("localhost", client, server)
}

pub fn connect_to(
    host: &str,
    client: &Arc<ClientConfig>,
    server: &Arc<ServerConfig>,
) -> Result<Established, Rejected> {
    let mut client = ClientConnection::new(client.clone(), server_name(host).unwrap()).unwrap().into();
    let mut server = ServerConnection::new(server.clone()).unwrap().into();
    let (mut at_client, mut at_server) = (None, None);
    // A handshake with a HelloRetryRequest and a final alert takes three round trips.
    for _ in 0..4 {
        at_server = at_server.or(deliver(&mut client, &mut server, Side::Server));
        at_client = at_client.or(deliver(&mut server, &mut client, Side::Client));
    }
    match (at_client, at_server) {
        (None, None) if !client.is_handshaking() && !server.is_handshaking() => {
            Ok(Established { client, server })
        }
        (Some(client), Some(server)) => Err(Rejected { client, server }),
        other => panic!("the sides disagree: {other:?}"),
    }
}

fn deliver(from: &mut Connection, to: &mut Connection, side: Side) -> Option<Failure> {
    let mut bytes = Vec::new();
    while from.wants_write() {
        from.write_tls(&mut bytes).unwrap();
    }
    receive(to, &bytes, side)
}

pub fn receive(to: &mut Connection, mut bytes: &[u8], side: Side) -> Option<Failure> {
    while !bytes.is_empty() {
        to.read_tls(&mut bytes).unwrap();
        if let Err(error) = to.process_new_packets() {
            return Some(explain(&error, side));
        }
    }
    None
}

#[track_caller]
pub fn assert_contains(message: &impl Display, expected: &str) {
    let message = message.to_string();
    assert!(message.contains(expected) && !message.contains('\n'), "{message:?} should contain {expected:?}");
}
