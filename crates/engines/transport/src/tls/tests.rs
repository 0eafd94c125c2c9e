//! Tests of TLS connections over TCP and over pipes, against each other and against rustls' own buffered streams.

use std::collections::VecDeque;
use std::io::{Read, Write};

use bytes::Bytes;
use parking_lot::Mutex;
use rustls::pki_types::{PrivateKeyDer, ServerName};
use rustls::server::WebPkiClientVerifier;
use rustls::version::{TLS12, TLS13};
use rustls::{
    AlertDescription, ClientConfig, ClientConnection, RootCertStore, ServerConfig, StreamOwned,
    SupportedProtocolVersion,
};
use tokio::io::{AsyncReadExt, AsyncWriteExt, ReadBuf};
use tokio::net::{TcpListener, TcpStream};

use super::*;
use crate::{Budget, Connection, ConnectionLimits, FileRange, FileSource, Pipe, Received, SendFromFd};

/// A self-signed certificate for `localhost` with its key.
struct Identity {
    certificate: CertificateDer<'static>,
    key: PrivateKeyDer<'static>,
}

impl Identity {
    fn new() -> Self {
        let generated = rcgen::generate_simple_self_signed(["localhost".to_owned()]).unwrap();
        let key = PrivateKeyDer::Pkcs8(generated.signing_key.serialize_der().into());
        Self { certificate: generated.cert.der().clone(), key }
    }

    fn roots(&self) -> Arc<RootCertStore> {
        let mut roots = RootCertStore::empty();
        roots.add(self.certificate.clone()).unwrap();
        Arc::new(roots)
    }

    /// Returns the config of a server that requires the certificate of `client`.
    fn server(&self, client: &Identity) -> Arc<ServerConfig> {
        let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
        let verifier = WebPkiClientVerifier::builder_with_provider(client.roots(), Arc::clone(&provider));
        let config = ServerConfig::builder_with_provider(provider)
            .with_safe_default_protocol_versions()
            .unwrap()
            .with_client_cert_verifier(verifier.build().unwrap())
            .with_single_cert(vec![self.certificate.clone()], self.key.clone_key());
        Arc::new(config.unwrap())
    }

    /// Returns the config of a client that trusts `server`.
    fn client(&self, server: &Identity, version: &'static SupportedProtocolVersion) -> ClientConfig {
        ClientConfig::builder_with_provider(Arc::new(rustls::crypto::aws_lc_rs::default_provider()))
            .with_protocol_versions(&[version])
            .unwrap()
            .with_root_certificates(server.roots())
            .with_client_auth_cert(vec![self.certificate.clone()], self.key.clone_key())
            .unwrap()
    }
}

fn localhost() -> ServerName<'static> {
    "localhost".try_into().unwrap()
}

/// One direction of a pipe.
#[derive(Debug, Default)]
struct Flow {
    bytes: VecDeque<u8>,
    is_closed: bool,
    reader: Option<Waker>,
    writer: Option<Waker>,
}

/// One end of a pipe whose capacity is less than a record, so that every record is split.
#[derive(Debug)]
struct End {
    incoming: Arc<Mutex<Flow>>,
    outgoing: Arc<Mutex<Flow>>,
}

impl Pipe for End {
    fn poll_read_ready(&self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let mut flow = self.incoming.lock();
        flow.reader = Some(cx.waker().clone());
        if flow.bytes.is_empty() && !flow.is_closed { Poll::Pending } else { Poll::Ready(Ok(())) }
    }

    fn poll_read(&self, cx: &mut Context<'_>, room: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        ready!(self.poll_read_ready(cx))?;
        let mut flow = self.incoming.lock();
        let count = flow.bytes.read(room.initialize_unfilled_to(room.remaining().min(7_001)))?;
        room.advance(count);
        flow.writer.take().into_iter().for_each(Waker::wake);
        Poll::Ready(Ok(()))
    }

    fn poll_write(&self, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        let mut flow = self.outgoing.lock();
        let count = bytes.len().min(7_001 - flow.bytes.len());
        flow.bytes.extend(&bytes[..count]);
        flow.reader.take().into_iter().for_each(Waker::wake);
        flow.writer = Some(cx.waker().clone());
        if count == 0 { Poll::Pending } else { Poll::Ready(Ok(count)) }
    }
}

impl Drop for End {
    fn drop(&mut self) {
        let mut flow = self.outgoing.lock();
        flow.is_closed = true;
        flow.reader.take().into_iter().for_each(Waker::wake);
    }
}

fn pipes() -> (Stream, Stream) {
    let (up, down) = (Arc::default(), Arc::default());
    let first = End { incoming: Arc::clone(&up), outgoing: Arc::clone(&down) };
    (Stream::Pipe(Box::new(first)), Stream::Pipe(Box::new(End { incoming: down, outgoing: up })))
}

async fn sockets() -> (TcpStream, TcpStream) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let client = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
    (client, listener.accept().await.unwrap().0)
}

fn pool() -> Arc<BufferPool> {
    BufferPool::new(64 << 20)
}

fn connection(stream: impl Into<Stream>, pool: &Arc<BufferPool>) -> Connection {
    let limits = ConnectionLimits { frame_bytes_max: 10 << 20, large_first_bytes: 1 << 20 };
    Connection::new(stream, limits, Arc::clone(pool), Budget::new(64 << 20))
}

/// Returns the client and the server after their handshake. Only the server uses `server_pool`.
async fn established(
    streams: (impl Into<Stream>, impl Into<Stream>),
    version: &'static SupportedProtocolVersion,
    server_pool: &Arc<BufferPool>,
) -> (Connection, Connection) {
    let (client_id, server_id) = (Identity::new(), Identity::new());
    let (mut client, mut server) = (connection(streams.0, &pool()), connection(streams.1, server_pool));
    let (connected, accepted) = tokio::join!(
        client.connect_tls(Arc::new(client_id.client(&server_id, version)), localhost()),
        server.accept_tls(server_id.server(&client_id))
    );
    connected.unwrap();
    accepted.unwrap();
    assert_eq!(server.peer_certificates(), Some(&[client_id.certificate][..]));
    (client, server)
}

async fn next_frame(connection: &mut Connection) -> io::Result<Option<Bytes>> {
    let mut received = Received::Bytes;
    while received == Received::Bytes {
        match connection.next_frame()? {
            None => received = connection.receive().await?,
            frame => return Ok(frame),
        }
    }
    Ok(None)
}

fn pattern(len: usize) -> Bytes {
    let period: Vec<u8> = (0..251).collect();
    Bytes::from(period.repeat(len / 251 + 1)).slice(..len)
}

fn push_length(connection: &mut Connection, len: usize) {
    connection.outgoing().push_bytes(Bytes::copy_from_slice(&(len as i32).to_be_bytes()));
}

fn push_frame(connection: &mut Connection, payload: Bytes) {
    push_length(connection, payload.len());
    connection.outgoing().push_bytes(payload);
}

fn poll_once<T>(poll: impl FnOnce(&mut Context<'_>) -> Poll<T>) -> Poll<T> {
    poll(&mut Context::from_waker(Waker::noop()))
}

#[tokio::test]
async fn frames_of_every_size_arrive_in_order_over_sockets_and_pipes() {
    let sizes =
        [0, 1, 16_380, 16_381, 100_000, CHUNK_BYTES - 4, CHUNK_BYTES - 3, 3_000_000, 200_000, 7, 90_000];
    for version in [&TLS12, &TLS13] {
        let pool = pool();
        let ends =
            [established(sockets().await, version, &pool).await, established(pipes(), version, &pool).await];
        for (mut client, mut server) in ends {
            let send = async move {
                sizes.into_iter().for_each(|size| push_frame(&mut client, pattern(size)));
                client.flush().await.unwrap();
                assert_eq!(next_frame(&mut client).await.unwrap().unwrap(), "done");
            };
            let receive = async move {
                for size in sizes {
                    assert!(next_frame(&mut server).await.unwrap().unwrap() == pattern(size), "{size} bytes");
                }
                push_frame(&mut server, "done".into());
                assert_eq!(next_frame(&mut server).await.unwrap(), None);
            };
            tokio::join!(send, receive);
        }
    }
}

/// A file of which nothing is in the page cache. It records the threads that read it.
#[derive(Debug)]
struct ColdFile(Bytes, Mutex<Vec<std::thread::ThreadId>>);

impl FileSource for ColdFile {
    fn with_fd(&self, _: &mut SendFromFd<'_>) -> Option<io::Result<usize>> {
        None
    }

    fn read_at(&self, buf: &mut [u8], position: u64) -> io::Result<usize> {
        self.1.lock().push(std::thread::current().id());
        Read::read(&mut &self.0[position as usize..], buf)
    }

    fn read_cached_at(&self, _: &mut [u8], _: u64) -> io::Result<usize> {
        Err(ErrorKind::WouldBlock.into())
    }
}

#[tokio::test]
async fn file_ranges_are_encrypted_and_cold_ones_are_loaded_on_another_thread() {
    let content = pattern(5_000_000);
    let mut warm = tempfile::tempfile().unwrap();
    warm.write_all(&content).unwrap();
    let cold = Arc::new(ColdFile(content.clone(), Mutex::default()));
    for file in [Arc::new(warm) as Arc<dyn FileSource>, cold.clone()] {
        let (mut client, mut server) = established(sockets().await, &TLS13, &pool()).await;
        let ranges = [(10, 4_500_000), (7, 1), (300, 16_384), (0, 200_000)];
        for (position, len) in ranges {
            push_length(&mut server, len);
            let range = FileRange { file: Arc::clone(&file), position: position as u64, len: len as u64 };
            server.outgoing().push_file(range);
        }
        let receive = async {
            for (position, len) in ranges {
                assert!(next_frame(&mut client).await.unwrap().unwrap() == content[position..position + len]);
            }
        };
        tokio::join!(server.flush(), receive).0.unwrap();
        server.outgoing().push_file(FileRange { file, position: 4_999_999, len: 2 });
        assert_eq!(server.flush().await.unwrap_err().kind(), ErrorKind::UnexpectedEof);
    }
    assert_ne!(cold.1.lock()[0], std::thread::current().id());
}

#[tokio::test]
async fn small_frames_share_one_record() {
    let (up, down) = (Arc::<Mutex<Flow>>::default(), Arc::default());
    let end = |incoming, outgoing| Stream::Pipe(Box::new(End { incoming, outgoing }));
    let streams = (end(Arc::clone(&down), Arc::clone(&up)), end(Arc::clone(&up), down));
    let (mut client, mut server) = established(streams, &TLS13, &pool()).await;
    (0..100).for_each(|_| push_frame(&mut client, pattern(6)));
    client.flush().await.unwrap();
    // A header, the content type and a tag.
    assert_eq!(up.lock().bytes.len(), 1_000 + 5 + 1 + 16);

    // A damaged record fails the receive, and the sender gets the alert.
    up.lock().bytes[500] ^= 1;
    let cause = |error: io::Error| error.downcast::<rustls::Error>().unwrap();
    assert_eq!(cause(next_frame(&mut server).await.unwrap_err()), rustls::Error::DecryptError);
    drop(server);
    let error = cause(next_frame(&mut client).await.unwrap_err());
    assert_eq!(error, rustls::Error::AlertReceived(AlertDescription::BadRecordMac));
}

#[tokio::test]
async fn encrypted_bytes_count_as_unsent_until_the_socket_has_taken_them() {
    let (mut client, mut server) = established(pipes(), &TLS13, &pool()).await;
    push_frame(&mut client, pattern(10_000));
    assert!(poll_once(|cx| client.poll_flush(cx)).is_pending());
    assert_eq!(client.outgoing().len(), 10_004);
    tokio::join!(client.flush(), next_frame(&mut server)).0.unwrap();
    assert_eq!(client.outgoing().len(), 0);
}

#[tokio::test]
async fn idle_connection_holds_no_pooled_buffer_and_a_restricted_one_takes_none() {
    let pool = pool();
    let (mut client, mut server) = established(pipes(), &TLS13, &pool).await;
    server.restrict(200_000);
    push_frame(&mut client, pattern(200_000));
    tokio::join!(client.flush(), next_frame(&mut server)).1.unwrap();
    assert_eq!(pool.unused(), (0, 0));

    server.lift_restriction();
    push_frame(&mut client, pattern(100_000));
    tokio::join!(client.flush(), next_frame(&mut server)).1.unwrap();
    push_frame(&mut server, pattern(10));
    server.flush().await.unwrap();
    // The server becomes idle with part of a record.
    push_frame(&mut client, pattern(10_000));
    assert!(poll_once(|cx| client.poll_flush(cx)).is_pending());
    assert!(poll_once(|cx| server.poll_receive(cx)).is_pending());
    // The chunks for ciphertext and frames, and the buffers for plaintext and records.
    let (chunks, large) = pool.unused();
    assert!(chunks >= 2 && large == 2, "{chunks} chunks, {large} large buffers");
    assert!(tokio::join!(client.flush(), next_frame(&mut server)).1.unwrap().unwrap() == pattern(10_000));
}

/// The peer is rustls' buffered stream, which reports an end without close_notify as an error.
#[tokio::test]
async fn key_updates_fragmented_handshakes_and_close_notify_interoperate() {
    let (client_id, server_id) = (Identity::new(), Identity::new());
    let (socket, accepted) = sockets().await;
    let socket = socket.into_std().unwrap();
    socket.set_nonblocking(false).unwrap();
    let mut config = client_id.client(&server_id, &TLS13);
    config.max_fragment_size = Some(32);
    let peer = std::thread::spawn(move || {
        let mut peer =
            StreamOwned::new(ClientConnection::new(Arc::new(config), localhost()).unwrap(), socket);
        for round in 0..3 {
            peer.write_all(&[0, 0, 0, 1, round]).unwrap();
            peer.conn.refresh_traffic_keys().unwrap();
            let mut echo = [0; 5];
            peer.read_exact(&mut echo).unwrap();
            assert_eq!(echo[4], round);
        }
        peer.conn.send_close_notify();
        peer.flush().unwrap();
        assert_eq!(peer.read(&mut [0]).unwrap(), 0);
    });
    let mut server = connection(accepted, &pool());
    server.accept_tls(server_id.server(&client_id)).await.unwrap();
    while let Some(frame) = next_frame(&mut server).await.unwrap() {
        push_frame(&mut server, frame);
    }
    drop(server);
    peer.join().unwrap();
}

#[tokio::test]
async fn both_sides_learn_why_a_certificate_was_rejected() {
    let (client_id, server_id, other) = (Identity::new(), Identity::new(), Identity::new());
    for version in [&TLS12, &TLS13] {
        for is_server_trusted in [false, true] {
            let (client, server) = sockets().await;
            let (trusted_server, trusted_client) =
                if is_server_trusted { (&server_id, &other) } else { (&other, &client_id) };
            let connect = async {
                let mut client = connection(client, &pool());
                match client
                    .connect_tls(Arc::new(client_id.client(trusted_server, version)), localhost())
                    .await
                {
                    Err(HandshakeError::Tls(error)) => return error,
                    result => result.unwrap(),
                }
                push_frame(&mut client, pattern(10));
                next_frame(&mut client).await.unwrap_err().downcast().unwrap()
            };
            let accept = async {
                let mut server = connection(server, &pool());
                let result = server.accept_tls(server_id.server(trusted_client)).await;
                assert_eq!(server.peer_certificates(), None);
                let Err(HandshakeError::Tls(error)) = result else { panic!("{result:?}") };
                error
            };
            let (client, server) = tokio::join!(connect, accept);
            let (rejecting, rejected) = if is_server_trusted { (server, client) } else { (client, server) };
            assert!(matches!(rejecting, rustls::Error::InvalidCertificate(_)), "{rejecting}");
            assert!(matches!(rejected, rustls::Error::AlertReceived(_)), "{rejected}");
        }
    }
}

#[tokio::test]
async fn failed_handshake_says_what_the_peer_sent() {
    // A ClientHello of 60,000 bytes, sent in records of one byte.
    let message = [1, 0, 0xea, 0x60].into_iter().chain(std::iter::repeat(0));
    let fragments: Vec<u8> = message.take(14_000).flat_map(|byte| [0x16, 3, 1, 0, 1, byte]).collect();
    let cases: [(&[u8], &str); 5] = [
        (b"", "before it sent any part"),
        (&[0x16, 3, 1, 0, 200, 1], "during the TLS handshake"),
        (&[0, 0, 0, 10, 0, 18, 0, 0, 0, 0, 0, 1, 0, 0], "Kafka's protocol in plaintext"),
        (b"GET / HTTP/1.1\r\n\r\n", "does not speak TLS"),
        (&fragments, "takes more than 81920 bytes"),
    ];
    let identity = Identity::new();
    for (bytes, expected) in cases {
        let ((mut peer, server), pool) = (sockets().await, pool());
        let send = async {
            peer.write_all(bytes).await.unwrap();
            let _ = peer.shutdown().await;
        };
        let mut server = connection(server, &pool);
        let error = tokio::join!(server.accept_tls(identity.server(&identity)), send).0.unwrap_err();
        assert!(error.to_string().contains(expected), "{error}");
        assert_eq!(pool.unused(), (0, 0));
        push_frame(&mut server, "secret".into());
        assert!(server.flush().await.is_err(), "a failed handshake must not fall back to plaintext");
        if matches!(error, HandshakeError::Plaintext) {
            assert_eq!(peer.read_u16().await.unwrap(), 0x1503, "the peer gets an alert");
        }
    }
}

#[tokio::test]
async fn tls_client_on_a_plaintext_port_is_recognised_by_both_sides() {
    let (identity, (client, server)) = (Identity::new(), sockets().await);
    let serve = async { next_frame(&mut connection(server, &pool())).await.unwrap_err() };
    let mut client = connection(client, &pool());
    let connect = client.connect_tls(Arc::new(identity.client(&identity, &TLS13)), localhost());
    let (connected, served) = tokio::join!(connect, serve);
    assert!(matches!(connected, Err(HandshakeError::Silent)), "{connected:?}");
    assert!(served.downcast::<crate::FrameError>().unwrap().is_tls());
}
