//! Requests, responses, and the function from one to the other.

use std::convert::Infallible;
use std::error::Error;
use std::future::poll_fn;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::sync::Arc;

use bytes::Bytes;
use http_body_util::combinators::UnsyncBoxBody;
use http_body_util::{BodyExt, Full};
use hyper::StatusCode;
use hyper::header::{CONTENT_TYPE, HeaderValue, X_CONTENT_TYPE_OPTIONS};
use hyper::http::Extensions;
use ottla_transport::Pending;
use tower_service::Service;

/// A request with its complete body. Its extensions contain the [`Peer`], the
/// [`BodyCharge`](crate::BodyCharge), and the connection's [`Holder`](ottla_transport::Holder).
pub type Request = hyper::Request<Full<Bytes>>;
/// The body of a response, which may stream for as long as the peer reads it.
pub type Body = UnsyncBoxBody<Bytes, Box<dyn Error + Send + Sync>>;
/// A response.
pub type Response = hyper::Response<Body>;

/// The other end of a request's connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Peer {
    pub address: SocketAddr,
    pub is_https: bool,
}

impl Peer {
    /// Returns the address of a request's connection, or the unspecified address for a request from this process.
    /// Headers such as `X-Forwarded-For` do not count, because any client can send them.
    pub fn address_of(extensions: &Extensions) -> IpAddr {
        extensions.get::<Self>().map_or(Ipv4Addr::UNSPECIFIED.into(), |peer| peer.address.ip().to_canonical())
    }
}

/// A function that responds to requests.
#[derive(Clone)]
pub struct Handler(Arc<dyn Fn(Request) -> Pending<'static, Response> + Send + Sync>);

impl Handler {
    /// Wraps an asynchronous function.
    pub fn new<F>(respond: impl Fn(Request) -> F + Send + Sync + 'static) -> Self
    where
        F: Future<Output = Response> + Send + 'static,
    {
        Self(Arc::new(move |request| Box::pin(respond(request))))
    }

    /// Wraps a tower service, such as a router of axum.
    pub fn of_service<S, B>(service: S) -> Self
    where
        S: Service<Request, Response = hyper::Response<B>, Error = Infallible>,
        S: Clone + Send + Sync + 'static,
        S::Future: Send,
        B: hyper::body::Body<Data = Bytes> + Send + 'static,
        B::Error: Into<Box<dyn Error + Send + Sync>>,
    {
        Self::new(move |request| {
            let mut service = service.clone();
            async move {
                let Ok(()) = poll_fn(|cx| service.poll_ready(cx)).await;
                let Ok(response) = service.call(request).await;
                response.map(|body| body.map_err(Into::into).boxed_unsync())
            }
        })
    }

    /// Responds to one request.
    pub fn call(&self, request: Request) -> Pending<'static, Response> {
        (self.0)(request)
    }
}

/// Returns a response whose whole body is known.
pub fn response(status: StatusCode, content_type: &'static str, body: Bytes) -> Response {
    let mut response = Response::new(Full::new(body).map_err(Into::into).boxed_unsync());
    *response.status_mut() = status;
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static(content_type));
    response.headers_mut().insert(X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"));
    response
}

/// Returns a response in plain text, with a newline added.
pub fn text(status: StatusCode, text: impl std::fmt::Display) -> Response {
    response(status, "text/plain; charset=utf-8", format!("{text}\n").into())
}
