//! Makes ureq use `ottla-tls`, so that an identity provider is trusted by the same stores and rules as a broker.

use std::io::{self, Read, Write};

use ottla_auth::LoginModule;
use ottla_tls::{ClientTls, Failure, Side, TlsError, TlsSettings};
use rustls::{ClientConnection, StreamOwned};
use ureq::config::Config;
use ureq::unversioned::resolver::DefaultResolver;
use ureq::unversioned::transport::{
    Buffers, ConnectProxyConnector, ConnectionDetails, Connector, Either, LazyBuffers, NextTimeout,
    TcpConnector, Transport, TransportAdapter,
};
use ureq::{Agent, Proxy, ProxyProtocol};

use crate::configs::Configs;
use crate::{ConfigError, SystemProperties};

/// Returns an HTTP client. It trusts the first of: the module's `ssl.truststore.*` options, librdkafka's `https.ca.*`,
/// the system property `javax.net.ssl.trustStore`, and the system's roots.
pub fn agent(config: Config, configs: &Configs<'_>, module: &LoginModule) -> Result<Agent, TlsError> {
    let has_own_store = module.options_with_prefix("ssl.truststore.").next().is_some();
    let has_ca = ["https.ca.location", "https.ca.pem"].iter().any(|name| configs.text(name).is_some());
    let property = |name: &str| configs.system.get(name).filter(|_| !has_ca).map(str::to_owned);
    let lookup = |name: &str| match name {
        _ if has_own_store || module.option(name).is_some() => module.option(name).map(str::to_owned),
        "ssl.ca.location" => configs.text("https.ca.location"),
        "ssl.ca.pem" => configs.text("https.ca.pem"),
        "ssl.truststore.location" => property("javax.net.ssl.trustStore"),
        "ssl.truststore.password" => property("javax.net.ssl.trustStorePassword"),
        "ssl.truststore.type" => property("javax.net.ssl.trustStoreType"),
        _ => None,
    };
    let tls = if config.https_only() { Some(ClientTls::load(TlsSettings::parse(&lookup)?)?) } else { None };
    Ok(Agent::with_parts(
        config,
        ConnectProxyConnector::default().chain(TcpConnector::default()).chain(TlsConnector(tls)),
        DefaultResolver::default(),
    ))
}

/// Returns the proxy that Java's `https.proxyHost`, `https.proxyPort` and `http.nonProxyHosts` describe.
pub fn proxy(system: &SystemProperties) -> Result<Option<Proxy>, ConfigError> {
    let Some(host) = system.get("https.proxyHost").filter(|host| !host.is_empty()) else { return Ok(None) };
    let port = system.get("https.proxyPort").unwrap_or("443").parse();
    let port = port.map_err(|_| ConfigError::new("-Dhttps.proxyPort", "not a port number"))?;
    let exempt = system.get("http.nonProxyHosts").unwrap_or("localhost|127.*|[::1]").split('|');
    let proxy =
        exempt.fold(Proxy::builder(ProxyProtocol::Http).host(host).port(port), |p, host| p.no_proxy(host));
    proxy.build().map(Some).map_err(|_| ConfigError::new("-Dhttps.proxyHost", "not a host name"))
}

/// Returns the cause of a failed TLS handshake.
pub fn explain(error: &ureq::Error) -> Option<Failure> {
    match error {
        ureq::Error::Io(error) => ottla_tls::explain_io(error, Side::Client),
        _ => None,
    }
}

/// The step that adds TLS to a connection. It has no settings if the configured URL is not HTTPS.
#[derive(Debug)]
struct TlsConnector(Option<ClientTls>);

impl<Tcp: Transport> Connector<Tcp> for TlsConnector {
    type Out = Either<Tcp, TlsTransport>;

    fn connect(
        &self,
        details: &ConnectionDetails<'_>,
        tcp: Option<Tcp>,
    ) -> Result<Option<Self::Out>, ureq::Error> {
        let Some(tcp) = tcp else { return Ok(None) };
        if !details.needs_tls() {
            return Ok(Some(Either::A(tcp)));
        }
        let tls = self
            .0
            .as_ref()
            .ok_or(ureq::Error::Tls("the URL redirects to HTTPS; configure the target instead"))?;
        tls.reload_if_changed();
        let connection = tls.connect(details.uri.host().unwrap_or_default()).map_err(io::Error::other)?;
        let socket = TransportAdapter::new(tcp.boxed(), details.current_time.clone());
        let mut stream = StreamOwned::new(connection, socket);
        stream.sock.set_timeout(details.timeout);
        stream.conn.complete_io(&mut stream.sock)?;
        let buffers =
            LazyBuffers::new(details.config.input_buffer_size(), details.config.output_buffer_size());
        Ok(Some(Either::B(TlsTransport { stream, buffers })))
    }
}

struct TlsTransport {
    stream: StreamOwned<ClientConnection, TransportAdapter>,
    buffers: LazyBuffers,
}

impl Transport for TlsTransport {
    fn buffers(&mut self) -> &mut dyn Buffers {
        &mut self.buffers
    }

    fn transmit_output(&mut self, length: usize, timeout: NextTimeout) -> Result<(), ureq::Error> {
        self.stream.sock.set_timeout(timeout);
        self.stream.write_all(&self.buffers.output()[..length])?;
        Ok(self.stream.flush()?)
    }

    fn await_input(&mut self, timeout: NextTimeout) -> Result<bool, ureq::Error> {
        self.stream.sock.set_timeout(timeout);
        let length = self.stream.read(self.buffers.input_append_buf())?;
        self.buffers.input_appended(length);
        Ok(length > 0)
    }

    /// Returns false, because connections are not reused.
    fn is_open(&mut self) -> bool {
        false
    }

    fn is_tls(&self) -> bool {
        true
    }
}

impl std::fmt::Debug for TlsTransport {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("TlsTransport")
    }
}
