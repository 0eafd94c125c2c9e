//! One connection: the TLS handshake, and each request from its head to the handler.

use std::convert::Infallible;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use http_body_util::{BodyExt, Full};
use hyper::StatusCode;
use hyper::body::{Body, Incoming};
use hyper::header::{CONNECTION, HeaderValue};
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use ottla_tls::ServerTls;
use ottla_transport::{Admitted, HandshakeError, Holder};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio::time::timeout;
use tokio_rustls::TlsAcceptor;
use tracing::debug;

use crate::body::Bodies;
use crate::handler::{Handler, Peer, Request, Response, text};
use crate::limits::Limits;
use crate::write_timeout::{CloseWatch, WriteTimeout};

/// The time for which a request that makes no progress gives way only to an address that has fewer connections.
const REQUEST_PROTECTION: Duration = Duration::from_secs(3);
/// The same for a response that is being streamed, such as a live tail.
const STREAM_PROTECTION: Duration = Duration::from_secs(24 * 3600);

/// What the connections of a listener share.
pub(crate) struct Connections {
    pub handler: Handler,
    pub tls: Option<Arc<ServerTls>>,
    pub limits: Limits,
    pub bodies: Bodies,
}

/// A connection's peer, and its place among the listener's connections. The place is always evictable.
pub(crate) struct Client {
    pub peer: Peer,
    pub holder: Holder,
    pub place: Arc<Admitted<Option<IpAddr>>>,
}

/// Ends the protection of a connection when its response is dropped.
struct Responding(Arc<Admitted<Option<IpAddr>>>);

impl Drop for Responding {
    fn drop(&mut self) {
        self.0.set_evictable(Duration::ZERO);
    }
}

impl Connections {
    /// Serves a connection until either side closes it.
    pub async fn serve(&self, stream: TcpStream, client: &Client) {
        let stream = WriteTimeout::new(stream, self.limits.transfer_timeout);
        let (address, close) = (client.peer.address, stream.close_watch());
        let Some(tls) = &self.tls else { return self.serve_requests(stream, client, &close).await };
        let accept =
            |config| async { TlsAcceptor::from(config).accept(stream).await.map_err(HandshakeError::Io) };
        match timeout(self.limits.head_timeout, tls.handshake(accept)).await {
            Ok(Ok(stream)) => self.serve_requests(stream, client, &close).await,
            Ok(Err(error)) => {
                debug!(peer = %address, "the TLS handshake of an HTTP connection failed: {error}")
            }
            Err(_) => debug!(peer = %address, "the TLS handshake of an HTTP connection timed out"),
        }
    }

    async fn serve_requests(
        &self,
        stream: impl AsyncRead + AsyncWrite + Unpin,
        client: &Client,
        close: &CloseWatch,
    ) {
        let service =
            service_fn(
                |request| async move { Ok::<_, Infallible>(self.respond(request, client, close).await) },
            );
        let connection = http1::Builder::new()
            .timer(TokioTimer::new())
            .header_read_timeout(self.limits.head_timeout)
            .max_buf_size(self.limits.head_bytes_max)
            .serve_connection(TokioIo::new(stream), service);
        if let Err(error) = connection.await {
            debug!(peer = %client.peer.address, "closed an HTTP connection: {error}");
        }
    }

    async fn respond(
        &self,
        request: hyper::Request<Incoming>,
        client: &Client,
        close: &CloseWatch,
    ) -> Response {
        let (mut head, body) = request.into_parts();
        let (bytes, charge) = match self.bodies.receive(body, &client.holder).await {
            Ok(received) => received,
            Err((status, cause)) => return reject(status, &cause),
        };
        head.extensions.insert(charge.clone());
        head.extensions.insert(client.peer);
        head.extensions.insert(client.holder.clone());
        client.place.set_evictable(REQUEST_PROTECTION);
        let response = tokio::select! {
            biased;
            response = self.handler.call(Request::from_parts(head, Full::new(bytes))) => response,
            () = close.closed() => return reject(StatusCode::BAD_REQUEST, "the peer has closed the connection"),
        };
        if response.body().size_hint().exact().is_none() {
            client.place.set_evictable(STREAM_PROTECTION);
        }
        let responding = Responding(Arc::clone(&client.place));
        // The closure makes the body own the guard.
        let hold = move |error| {
            let _held = &responding;
            error
        };
        response.map(|body| body.map_err(hold).boxed_unsync())
    }
}

/// Returns a response that closes the connection, because the request's body has not been read.
fn reject(status: StatusCode, cause: &str) -> Response {
    let mut response = text(status, cause);
    response.headers_mut().insert(CONNECTION, HeaderValue::from_static("close"));
    response
}
