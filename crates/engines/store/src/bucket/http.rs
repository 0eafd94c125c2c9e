//! The HTTP transport below `object_store`. Unlike that crate's own, it reports the [`Progress`] of each request,
//! adds the [`Checksum`] of an upload, and filters a [`Listing`].

use std::convert::Infallible;
use std::sync::Arc;

use bytes::Bytes;
use futures_util::stream;
use http_body_util::BodyExt;
use object_store::ClientOptions;
use object_store::client::{
    HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpRequestBody, HttpResponse,
    HttpResponseBody, HttpService,
};
use reqwest::{Body, Method, Url};
use tokio::time::Instant;

use super::checksum::Checksum;
use super::http_options;
use super::listing::Listing;
use super::progress::Progress;
use crate::store::BoxFuture;

/// The pieces in which a connection takes the body of an upload.
const PIECE_BYTES: usize = 128 << 10;

/// Creates the transports of one store: that of its bucket, and those of its sources of credentials.
#[derive(Debug)]
pub(super) struct Connector {
    pub checksum: Arc<Checksum>,
}

impl HttpConnector for Connector {
    fn connect(&self, options: &ClientOptions) -> object_store::Result<HttpClient> {
        Ok(HttpClient::new(Transport {
            client: http_options::client(options)?,
            checksum: Arc::clone(&self.checksum),
        }))
    }
}

#[derive(Debug)]
struct Transport {
    client: reqwest::Client,
    checksum: Arc<Checksum>,
}

impl HttpService for Transport {
    fn call<'a: 'future, 'future>(
        &'a self,
        request: HttpRequest,
    ) -> BoxFuture<'future, Result<HttpResponse, HttpError>> {
        Box::pin(self.exchange(request))
    }
}

impl Transport {
    async fn exchange(&self, mut request: HttpRequest) -> Result<HttpResponse, HttpError> {
        let progress = Progress::current();
        let body = std::mem::replace(request.body_mut(), HttpRequestBody::empty());
        let document = body.as_bytes().cloned();
        let is_upload = document.is_none() && request.method() == Method::PUT;
        let body = match document {
            Some(document) => document.into(),
            None => {
                // The payload of an upload is one buffer, so this copies nothing.
                let payload = body.collect().await?.to_bytes();
                if is_upload {
                    self.checksum.add(&mut request, &payload).map_err(invalid)?;
                }
                in_pieces(payload, progress.clone())
            }
        };
        let (head, _) = request.into_parts();
        let mut request =
            reqwest::Request::new(head.method, Url::parse(&head.uri.to_string()).map_err(invalid)?);
        (*request.headers_mut(), *request.body_mut()) = (head.headers, Some(body));

        let mut received = self.client.execute(request).await.map_err(classify)?;
        progress.advance();
        let (status, headers) = (received.status(), std::mem::take(received.headers_mut()));
        if is_upload && status.is_success() {
            self.checksum.check_response(&headers);
        }
        let body = Body::from(received).map_err(classify).map_frame(move |frame| {
            progress.advance();
            frame
        });
        let mut response = HttpResponse::new(match head.extensions.get::<Listing>() {
            Some(listing) => listing.without_foreign_keys(body.collect().await?.to_bytes()).into(),
            None => HttpResponseBody::new(body),
        });
        (*response.status_mut(), *response.headers_mut()) = (status, headers);
        Ok(response)
    }
}

/// Returns a body that reports each piece that the connection takes, which it does only while its buffers have room.
fn in_pieces(mut payload: Bytes, progress: Progress) -> Body {
    let began = Instant::now();
    Body::wrap_stream(stream::iter(std::iter::from_fn(move || {
        if payload.is_empty() {
            return None;
        }
        let piece = payload.split_to(payload.len().min(PIECE_BYTES));
        match payload.is_empty() {
            true => progress.finish_sending(began),
            false => progress.advance(),
        }
        Some(Ok::<_, Infallible>(piece))
    })))
}

fn invalid(error: impl std::error::Error + Send + Sync + 'static) -> HttpError {
    HttpError::new(HttpErrorKind::InvalidRequest, error)
}

/// Converts an error of the connection, without its URL, which may contain a token.
fn classify(error: reqwest::Error) -> HttpError {
    let kind = if error.is_builder() {
        HttpErrorKind::InvalidRequest
    } else if error.is_timeout() {
        HttpErrorKind::Timeout
    } else if error.is_connect() {
        HttpErrorKind::Connect
    } else if error.is_redirect() {
        HttpErrorKind::Unknown
    } else {
        // `object_store` repeats any request after this kind, and all of ours are safe to repeat.
        HttpErrorKind::Request
    };
    HttpError::new(kind, error.without_url())
}
