//! A scripted peer on the loopback interface, for this crate's tests. It only sends ApiVersions responses.

use std::time::Duration;

use ottla_protocol::api::api_versions::{ApiVersion, ApiVersionsResponse};
use ottla_protocol::{ApiKey, Segment, encode_response};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};

use crate::{Connection, NodeAddress, RpcError, RpcNetwork, SetupTimeout, connect};

/// A timeout that no passing test reaches.
pub const TIMEOUT: Duration = Duration::from_secs(30);
/// The highest version of ApiVersions that the peer of [`Listener::established`] advertises.
pub const VERSION_MAX: i16 = 2;

pub struct Listener {
    socket: TcpListener,
    pub address: NodeAddress,
}

impl Listener {
    pub async fn bind() -> Self {
        let socket = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = NodeAddress { host: "localhost".into(), port: socket.local_addr().unwrap().port() };
        Self { socket, address }
    }

    pub async fn accept(&self) -> Peer {
        Peer { stream: self.socket.accept().await.unwrap().0 }
    }

    pub async fn connect<T>(&self) -> Result<Connection<T>, RpcError> {
        connect(&RpcNetwork::new(), &self.address, "test".into(), SetupTimeout::Total(TIMEOUT)).await
    }

    /// Returns both ends of a connection after its handshake.
    pub async fn established<T>() -> (Connection<T>, Peer) {
        let listener = Self::bind().await;
        let peer = async {
            let mut peer = listener.accept().await;
            let version = ApiKey::ApiVersions.stable_versions().max;
            peer.respond(version, &supporting(ApiKey::ApiVersions, VERSION_MAX)).await;
            peer
        };
        let (connection, peer) = tokio::join!(listener.connect(), peer);
        (connection.unwrap(), peer)
    }
}

pub struct Peer {
    pub stream: TcpStream,
}

/// The header fields of a request that the peer has read.
pub struct Header {
    pub version: i16,
    pub correlation_id: i32,
}

impl Peer {
    pub async fn read_request(&mut self) -> Header {
        let mut frame = vec![0; self.stream.read_i32().await.unwrap() as usize];
        self.stream.read_exact(&mut frame).await.unwrap();
        Header {
            version: i16::from_be_bytes(frame[2..4].try_into().unwrap()),
            correlation_id: i32::from_be_bytes(frame[4..8].try_into().unwrap()),
        }
    }

    /// Reads one request and sends `response` in `version`.
    pub async fn respond(&mut self, version: i16, response: &ApiVersionsResponse) -> Header {
        let header = self.read_request().await;
        for segment in encode_response(ApiKey::ApiVersions, version, header.correlation_id, response).unwrap()
        {
            let Segment::Bytes(bytes) = segment else { panic!("ApiVersions has no file ranges") };
            self.stream.write_all(&bytes).await.unwrap();
        }
        header
    }
}

/// Returns a response that only has a throttle time.
pub fn throttling(throttle_time_ms: i32) -> ApiVersionsResponse {
    ApiVersionsResponse { throttle_time_ms, ..Default::default() }
}

/// Returns a response that lists only `key`, from version 0 to `max_version`.
pub fn supporting(key: ApiKey, max_version: i16) -> ApiVersionsResponse {
    let api_keys = vec![ApiVersion { api_key: key as i16, min_version: 0, max_version }];
    ApiVersionsResponse { api_keys, ..Default::default() }
}
