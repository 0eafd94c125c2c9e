//! One connection: the TLS handshake, and each request from its head to the handler.

use std::convert::Infallible;
use std::net::SocketAddr;
use std::sync::Arc;

use bytes::BytesMut;
use http_body_util::{BodyExt, Full};
use hyper::StatusCode;
use hyper::body::{Body, Incoming};
use hyper::header::{CONNECTION, HeaderValue};
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use ottla_tls::ServerTls;
use ottla_transport::{Budget, HandshakeError};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio::time::timeout;
use tokio_rustls::TlsAcceptor;
use tracing::debug;

use crate::handler::{Handler, Peer, Request, Response, text};
use crate::limits::Limits;
use crate::write_timeout::WriteTimeout;

/// The size of a request's line and headers. A larger head gets status 431.
const HEAD_BYTES_MAX: usize = 32 << 10;
/// A body up to this size, such as that of a login form, never waits for the budget.
const SMALL_BODY_BYTES_MAX: usize = 16 << 10;

/// What the connections of a listener share.
pub(crate) struct Connections {
    pub handler: Handler,
    pub tls: Option<Arc<ServerTls>>,
    pub limits: Limits,
    pub bodies: Arc<Budget>,
}

impl Connections {
    /// Serves a connection until either side closes it.
    pub async fn serve(&self, stream: TcpStream, address: SocketAddr) {
        let stream = WriteTimeout::new(stream, self.limits.transfer_timeout);
        let peer = Peer { address, is_https: self.tls.is_some() };
        let Some(tls) = &self.tls else { return self.serve_requests(stream, peer).await };
        let accept =
            |config| async { TlsAcceptor::from(config).accept(stream).await.map_err(HandshakeError::Io) };
        match timeout(self.limits.head_timeout, tls.handshake(accept)).await {
            Ok(Ok(stream)) => self.serve_requests(stream, peer).await,
            Ok(Err(error)) => {
                debug!(peer = %address, "the TLS handshake of an HTTP connection failed: {error}")
            }
            Err(_) => debug!(peer = %address, "the TLS handshake of an HTTP connection timed out"),
        }
    }

    async fn serve_requests(&self, stream: impl AsyncRead + AsyncWrite + Unpin, peer: Peer) {
        let service =
            service_fn(|request| async move { Ok::<_, Infallible>(self.respond(request, peer).await) });
        let connection = http1::Builder::new()
            .timer(TokioTimer::new())
            .header_read_timeout(self.limits.head_timeout)
            .max_buf_size(HEAD_BYTES_MAX)
            .serve_connection(TokioIo::new(stream), service);
        if let Err(error) = connection.await {
            debug!(peer = %peer.address, "closed an HTTP connection: {error}");
        }
    }

    async fn respond(&self, request: hyper::Request<Incoming>, peer: Peer) -> Response {
        let (mut head, mut body) = request.into_parts();
        let Limits { body_bytes_max, transfer_timeout, .. } = self.limits;
        let length = match body.size_hint().exact() {
            None => return reject(StatusCode::LENGTH_REQUIRED, "a request body needs a Content-Length"),
            Some(length) if length > body_bytes_max as u64 => {
                let cause = format!("the request body has {length} bytes; the limit is {body_bytes_max}");
                return reject(StatusCode::PAYLOAD_TOO_LARGE, &cause);
            }
            Some(length) => length as usize,
        };
        let receive = async {
            let charge = match length > SMALL_BODY_BYTES_MAX {
                true => Some(self.bodies.charge(length).await),
                false => None,
            };
            let mut bytes = BytesMut::with_capacity(length);
            while let Some(frame) = body.frame().await {
                bytes.extend_from_slice(&frame?.into_data().unwrap_or_default());
            }
            Ok::<_, hyper::Error>((bytes.freeze(), charge))
        };
        let (bytes, _charge) = match timeout(transfer_timeout, receive).await {
            Ok(Ok(received)) => received,
            Ok(Err(_)) => return reject(StatusCode::BAD_REQUEST, "the request body is incomplete"),
            Err(_) => return reject(StatusCode::REQUEST_TIMEOUT, "the request body did not arrive in time"),
        };
        head.extensions.insert(peer);
        self.handler.call(Request::from_parts(head, Full::new(bytes))).await
    }
}

/// Returns a response that closes the connection, because the request's body has not been read.
fn reject(status: StatusCode, cause: &str) -> Response {
    let mut response = text(status, cause);
    response.headers_mut().insert(CONNECTION, HeaderValue::from_static("close"));
    response
}
