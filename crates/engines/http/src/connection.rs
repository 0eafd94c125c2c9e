//! One connection: the TLS handshake, and each request from its head to the handler.

use std::convert::Infallible;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use bytes::BytesMut;
use http_body_util::{BodyExt, Full};
use hyper::StatusCode;
use hyper::body::{Body, Incoming};
use hyper::header::{CONNECTION, HeaderValue};
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use ottla_tls::ServerTls;
use ottla_transport::{Admitted, Budget, FairSemaphore, HandshakeError, Holder};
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
/// The time for which a request that makes no progress gives way only to an address that has fewer connections.
const REQUEST_PROTECTION: Duration = Duration::from_secs(3);
/// The same for a response that is being streamed, such as a live tail.
const STREAM_PROTECTION: Duration = Duration::from_secs(24 * 3600);

/// What the connections of a listener share.
pub(crate) struct Connections {
    pub handler: Handler,
    pub tls: Option<Arc<ServerTls>>,
    pub limits: Limits,
    pub bodies: Arc<Budget>,
    /// Limits the large bodies that are being received, so that those of one address cannot use up `bodies`.
    pub uploads: FairSemaphore,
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
        let address = client.peer.address;
        let Some(tls) = &self.tls else { return self.serve_requests(stream, client).await };
        let accept =
            |config| async { TlsAcceptor::from(config).accept(stream).await.map_err(HandshakeError::Io) };
        match timeout(self.limits.head_timeout, tls.handshake(accept)).await {
            Ok(Ok(stream)) => self.serve_requests(stream, client).await,
            Ok(Err(error)) => {
                debug!(peer = %address, "the TLS handshake of an HTTP connection failed: {error}")
            }
            Err(_) => debug!(peer = %address, "the TLS handshake of an HTTP connection timed out"),
        }
    }

    async fn serve_requests(&self, stream: impl AsyncRead + AsyncWrite + Unpin, client: &Client) {
        let service =
            service_fn(|request| async move { Ok::<_, Infallible>(self.respond(request, client).await) });
        let connection = http1::Builder::new()
            .timer(TokioTimer::new())
            .header_read_timeout(self.limits.head_timeout)
            .max_buf_size(HEAD_BYTES_MAX)
            .serve_connection(TokioIo::new(stream), service);
        if let Err(error) = connection.await {
            debug!(peer = %client.peer.address, "closed an HTTP connection: {error}");
        }
    }

    async fn respond(&self, request: hyper::Request<Incoming>, client: &Client) -> Response {
        let (mut head, mut body) = request.into_parts();
        let Limits { body_bytes_max, transfer_timeout, accepts_chunks, .. } = self.limits;
        let length = match body.size_hint().exact() {
            None if accepts_chunks => body_bytes_max,
            None => return reject(StatusCode::LENGTH_REQUIRED, "a request body needs a Content-Length"),
            Some(length) if length > body_bytes_max as u64 => {
                let cause = format!("the request body has {length} bytes; the limit is {body_bytes_max}");
                return reject(StatusCode::PAYLOAD_TOO_LARGE, &cause);
            }
            Some(length) => length as usize,
        };
        let receive = async {
            let (mut upload, mut charge) = (None, None);
            if length > SMALL_BODY_BYTES_MAX {
                let permit = upload.insert(self.uploads.acquire(&client.holder).await);
                charge = Some(self.bodies.charge(length).await);
                permit.set_evictable(REQUEST_PROTECTION);
            }
            let mut bytes = BytesMut::with_capacity(body.size_hint().lower() as usize);
            while bytes.len() <= length
                && let Some(frame) = body.frame().await
            {
                bytes.extend_from_slice(&frame?.into_data().unwrap_or_default());
                if let Some(permit) = &upload {
                    permit.set_evictable(REQUEST_PROTECTION);
                }
            }
            Ok::<_, hyper::Error>((bytes.freeze(), charge))
        };
        let (bytes, _charge) = match timeout(transfer_timeout, receive).await {
            Ok(Ok((bytes, _))) if bytes.len() > length => {
                let cause = format!("the request body exceeds the limit of {body_bytes_max} bytes");
                return reject(StatusCode::PAYLOAD_TOO_LARGE, &cause);
            }
            Ok(Ok(received)) => received,
            Ok(Err(_)) => return reject(StatusCode::BAD_REQUEST, "the request body is incomplete"),
            Err(_) => return reject(StatusCode::REQUEST_TIMEOUT, "the request body did not arrive in time"),
        };
        head.extensions.insert(client.peer);
        head.extensions.insert(client.holder.clone());
        client.place.set_evictable(REQUEST_PROTECTION);
        let response = self.handler.call(Request::from_parts(head, Full::new(bytes))).await;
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
