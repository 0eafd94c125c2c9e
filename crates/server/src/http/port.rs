//! The HTTP ports that belong to one hosted service each.
//!
//! The node opens them with its other ports, so that one that is taken stops the start. They respond with 503 until
//! their service has started, and for good if it cannot start.

use std::future::ready;
use std::net::SocketAddr;
use std::sync::{Arc, OnceLock};

use ottla_http::{Handler, HttpListener, Limits, ListenError, Response, StatusCode};
use ottla_tls::ServerTls;
use tokio::runtime::Handle;
use tokio::task::JoinHandle;
use tracing::warn;

use crate::config::{HttpConfig, PROXY_LISTENER, REGISTRY_LISTENER, ServerConfig};

/// The ports of a broker's hosted services.
#[derive(Default)]
pub struct ServicePorts {
    /// `schema.registry.listener`.
    pub registry: Option<ServicePort>,
    /// `rest.proxy.listener`.
    pub proxy: Option<ServicePort>,
}

/// An open port. Dropping it closes the port.
pub struct ServicePort {
    address: SocketAddr,
    url: String,
    mounted: Arc<OnceLock<Handler>>,
    serving: JoinHandle<()>,
}

impl ServicePorts {
    /// Opens the configured ports, and serves them on `runtime`.
    pub(crate) async fn open(
        config: &ServerConfig,
        tls: Option<Arc<ServerTls>>,
        connections_max: usize,
        runtime: &Handle,
    ) -> Result<Self, ListenError> {
        let (mut ports, registry) = (Self::default(), &config.registry);
        for (port, listener, key, loss, text_bytes) in [
            (
                &mut ports.registry,
                &registry.listener,
                REGISTRY_LISTENER,
                "no schema registry",
                registry.schema_bytes_max,
            ),
            (&mut ports.proxy, &registry.proxy_listener, PROXY_LISTENER, "no HTTP proxy", 0),
        ] {
            let Some(listener) = listener.as_ref().filter(|_| config.roles.broker) else { continue };
            let limits = Limits { connections_max, ..Limits::for_programs(text_bytes) };
            let bound = bind(listener, tls.clone(), limits, runtime, (key, loss)).await?;
            *port = bound.map(|listener| ServicePort::serve(listener, runtime));
        }
        Ok(ports)
    }

    /// Closes the ports, and returns when they are free.
    pub(crate) async fn close(self) {
        for mut port in self.registry.into_iter().chain(self.proxy) {
            port.serving.abort();
            let _ = (&mut port.serving).await;
        }
    }
}

impl ServicePort {
    fn serve(listener: HttpListener, runtime: &Handle) -> Self {
        let (address, url, mounted) =
            (listener.address(), listener.url(), Arc::<OnceLock<Handler>>::default());
        let service = Arc::clone(&mounted);
        let handler = Handler::new(move |request| {
            let response = service.get().map(|handler| handler.call(request));
            async move {
                match response {
                    Some(response) => response.await,
                    None => unavailable("The node is starting"),
                }
            }
        });
        Self { address, url, mounted, serving: runtime.spawn(listener.serve(handler)) }
    }

    /// Returns the bound address.
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// Returns the URL of the bound address, without a trailing slash.
    pub fn url(&self) -> &str {
        &self.url
    }

    /// Passes all requests to `handler`. Only the first call has an effect.
    pub fn mount(&self, handler: Handler) {
        self.mounted.get_or_init(|| handler);
    }

    /// Responds to all requests with `message`, unless a handler is mounted.
    pub(crate) fn report_off(&self, message: &str) {
        let message = message.to_owned();
        self.mount(Handler::new(move |_| ready(unavailable(&message))));
    }
}

/// Returns the error of a service that is not running. `message` must need no escapes in JSON.
fn unavailable(message: &str) -> Response {
    let body = format!(r#"{{"error_code":50301,"message":"{message}"}}"#);
    ottla_http::response(StatusCode::SERVICE_UNAVAILABLE, "application/json", body.into())
}

impl Drop for ServicePort {
    fn drop(&mut self) {
        self.serving.abort();
    }
}

/// Opens the port that the config `key` names. If an optional one cannot be opened, warns of `loss` and returns `None`.
pub(super) async fn bind(
    config: &HttpConfig,
    tls: Option<Arc<ServerTls>>,
    limits: Limits,
    runtime: &Handle,
    (key, loss): (&str, &str),
) -> Result<Option<HttpListener>, ListenError> {
    let address = config.address.clone();
    let tls =
        address.is_https.then(|| tls.expect("invariant: an HTTPS listener is never served as plaintext"));
    // A socket belongs to the runtime that creates it.
    let is_built_in = config.is_optional;
    let bind = async move {
        match is_built_in {
            true => HttpListener::bind_loopback(address.port, limits).await,
            false => HttpListener::bind_with(&address.host, address.port, tls, limits).await,
        }
    };
    match runtime.spawn(bind).await.expect("invariant: the runtime outlives the node") {
        Err(error) if config.is_optional => {
            warn!("{loss}: {error}; choose another address with --override {key}=HOST:PORT");
            Ok(None)
        }
        listener => listener.map(Some),
    }
}
