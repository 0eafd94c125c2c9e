//! An async interface to a connection that one task owns. Nodes use it for requests to other nodes.

use std::future::poll_fn;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use ottla_protocol::api::api_versions::ApiVersionsResponse;
use ottla_protocol::{
    AnyMessage, ApiKey, PrivateRequest, Request, decode_any_response, decode_private_response,
    decode_response, encode_any_request, encode_private_request, encode_request,
};
use ottla_transport::BufferPool;
use tokio::time::{Instant, Sleep, sleep};

use crate::connection::{Completed, Connection, Expect};
use crate::error::RpcError;
use crate::handshake::{SetupTimeout, connect};
use crate::network::{NodeAddress, RpcNetwork};

/// A connection to another node. It does not reconnect: see [`RpcError`] for the errors that end it.
#[derive(Debug)]
pub struct NodeClient {
    connection: Connection<()>,
    request_timeout: Duration,
    /// Stays registered between responses, because postponing a timer does not lock the timer wheel.
    timer: Option<Pin<Box<Sleep>>>,
}

impl NodeClient {
    /// Connects, negotiates API versions and authenticates. `request_timeout` limits each of these steps and each later
    /// wait for a response. Time in which the peer throttles the connection does not count.
    pub async fn connect(
        network: &RpcNetwork,
        address: &NodeAddress,
        client_id: &str,
        request_timeout: Duration,
    ) -> Result<Self, RpcError> {
        let connection =
            connect(network, address, client_id.into(), SetupTimeout::PerStep(request_timeout)).await?;
        Ok(Self { connection, request_timeout, timer: None })
    }

    /// Returns the peer's ApiVersions response: its API keys, versions and features.
    pub fn peer(&self) -> &ApiVersionsResponse {
        self.connection.peer()
    }

    /// Returns the bytes of all requests that were queued and of all responses that were received.
    pub fn transferred_bytes(&self) -> (u64, u64) {
        self.connection.transferred_bytes()
    }

    /// Returns the highest stable version of `key` that both sides support.
    pub fn version_of(&self, key: ApiKey) -> Option<i16> {
        self.connection.version_of(key, key.stable_versions())
    }

    /// Returns whether the peer is throttling this connection, so that a new request would wait.
    pub fn is_throttled(&self) -> bool {
        self.connection.is_throttled()
    }

    /// Takes further buffers from `pool`, and receives the socket's events on the current runtime.
    pub fn move_here(&mut self, pool: &Arc<BufferPool>) {
        self.connection.channel.socket.move_here(pool);
        self.timer = None;
    }

    /// Queues a request in the highest common version. Responses arrive in request order.
    pub fn send<R: Request>(&mut self, request: &R) -> Result<(), RpcError> {
        let version = self.version_of(R::KEY).ok_or(RpcError::UnsupportedVersion(R::KEY))?;
        self.send_version(request, version)
    }

    /// Queues a request in the given version.
    pub fn send_version<R: Request>(&mut self, request: &R, version: i16) -> Result<(), RpcError> {
        let encode = |_: &(), id, client_id| encode_request(request, version, id, Some(client_id));
        self.connection
            .push((), R::KEY, version, Expect::Response, encode)
            .map_err(|((), error)| error.into())
    }

    /// Returns the number of requests whose responses have not been received.
    pub fn in_flight(&self) -> usize {
        self.connection.in_flight().len()
    }

    /// Sends the queued requests without waiting for a response. Those that need a re-authentication first are sent by
    /// the next receive.
    pub async fn flush(&mut self) -> Result<(), RpcError> {
        let flush = |cx: &mut Context<'_>| match self.connection.poll_flush(cx) {
            Poll::Pending if self.connection.is_authenticating() => Poll::Ready(Ok(())),
            flushed => flushed,
        };
        Ok(poll_fn(flush).await?)
    }

    /// Waits for the response to the oldest in-flight request, which must be an `R`. Cancel safe.
    pub async fn receive<R: Request>(&mut self) -> Result<R::Response, RpcError> {
        let Completed { frame, version, .. } = self.next_response().await?;
        Ok(decode_response::<R>(frame, version)?.1)
    }

    /// Sends a request and waits for its response. Responses to earlier requests are discarded.
    pub async fn call<R: Request>(&mut self, request: &R) -> Result<R::Response, RpcError> {
        self.send(request)?;
        self.discard_earlier_responses().await?;
        self.receive::<R>().await
    }

    /// As [`Self::call`], for a request whose type is known only at run time.
    ///
    /// # Panics
    /// Panics if `request` is not the message of an API.
    pub async fn call_any(&mut self, request: &AnyMessage) -> Result<AnyMessage, RpcError> {
        let key = request.schema().api_key.and_then(ApiKey::from_i16).expect("the message is a request");
        let version = self.version_of(key).ok_or(RpcError::UnsupportedVersion(key))?;
        let encode = |_: &(), id, client_id| encode_any_request(key, request, version, id, Some(client_id));
        self.connection.push((), key, version, Expect::Response, encode).map_err(|((), error)| error)?;
        self.discard_earlier_responses().await?;
        Ok(decode_any_response(key, self.next_response().await?.frame, version)?.1)
    }

    /// As [`Self::call`], for an API that only Ottla has. Returns `None`, and sends nothing, if the peer lacks it.
    pub async fn call_private<R: PrivateRequest>(
        &mut self,
        request: &R,
    ) -> Result<Option<R::Response>, RpcError> {
        let Some(version) = self.connection.version_of(R::KEY, R::VERSIONS) else { return Ok(None) };
        let encode = |_: &(), id, client_id| encode_private_request(request, version, id, Some(client_id));
        self.connection.push((), R::KEY, version, Expect::Response, encode).map_err(|((), error)| error)?;
        self.discard_earlier_responses().await?;
        Ok(Some(decode_private_response::<R>(self.next_response().await?.frame, version)?.1))
    }

    /// Waits until the connection ends, and returns the cause. Responses are discarded. Cancel safe.
    pub async fn closed(&mut self) -> RpcError {
        loop {
            if let Err(error) = poll_fn(|cx| self.connection.poll_response(cx)).await {
                return error;
            }
        }
    }

    async fn discard_earlier_responses(&mut self) -> Result<(), RpcError> {
        while self.in_flight() > 1 {
            self.next_response().await?;
        }
        Ok(())
    }

    async fn next_response(&mut self) -> Result<Completed<()>, RpcError> {
        let pause = self.connection.throttled_until().map_or(Duration::ZERO, |until| until - Instant::now());
        let limit = self.request_timeout.saturating_add(pause);
        let timer = self.timer.get_or_insert_with(|| Box::pin(sleep(limit)));
        if let Some(deadline) = Instant::now().checked_add(limit) {
            timer.as_mut().reset(deadline);
        }
        poll_fn(|cx| match self.connection.poll_response(cx) {
            Poll::Pending => timer.as_mut().poll(cx).map(|()| Err(RpcError::TimedOut(self.request_timeout))),
            response => response,
        })
        .await
    }
}

#[cfg(test)]
mod tests {
    use ottla_protocol::api::api_versions::ApiVersionsRequest;
    use ottla_protocol::api::metadata::MetadataRequest;

    use super::*;
    use crate::mock_peer::{Listener, Peer, TIMEOUT, VERSION_MAX, throttling};

    async fn client(request_timeout: Duration) -> (NodeClient, Peer) {
        let (connection, peer) = Listener::established().await;
        (NodeClient { connection, request_timeout, timer: None }, peer)
    }

    #[tokio::test]
    async fn call_discards_responses_to_earlier_requests() {
        let (mut client, mut peer) = client(TIMEOUT).await;
        let request = ApiVersionsRequest::default();
        client.send(&request).unwrap();
        let peer = async {
            for throttle_time_ms in [1, 2] {
                assert_eq!(
                    peer.respond(VERSION_MAX, &throttling(throttle_time_ms)).await.version,
                    VERSION_MAX
                );
            }
        };
        assert_eq!(tokio::join!(client.call(&request), peer).0.unwrap().throttle_time_ms, 2);
        assert_eq!(client.in_flight(), 0);
    }

    #[tokio::test]
    async fn timeout_of_a_pipelined_request_starts_when_the_throttle_ends() {
        let (mut client, mut peer) = client(TIMEOUT).await;
        let request = ApiVersionsRequest::default();
        client.send(&request).unwrap();
        client.send(&request).unwrap();
        client.flush().await.unwrap();
        peer.respond(VERSION_MAX, &throttling(600_000)).await;
        client.receive::<ApiVersionsRequest>().await.unwrap();
        assert!(client.is_throttled());

        tokio::time::pause();
        let error = client.receive::<ApiVersionsRequest>().await.unwrap_err();
        assert!(matches!(error, RpcError::TimedOut(TIMEOUT)), "{error}");
        let since_pause = client.connection.throttled_until().unwrap().elapsed();
        assert_eq!(since_pause.as_secs(), TIMEOUT.as_secs());
    }

    #[tokio::test]
    async fn call_fails_for_an_unsupported_api_or_a_silent_peer() {
        let (mut client, _peer) = client(Duration::from_millis(10)).await;
        let error = client.call(&MetadataRequest::default()).await.unwrap_err();
        assert!(matches!(error, RpcError::UnsupportedVersion(ApiKey::Metadata)), "{error}");
        assert_eq!(client.in_flight(), 0);
        let error = client.call(&ApiVersionsRequest::default()).await.unwrap_err();
        assert_eq!(error.to_string(), "no response within 10 ms");
    }
}
