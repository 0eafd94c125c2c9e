//! A listener on a real socket: requests, HTTPS, and each limit.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http_body_util::BodyExt;
use ottla_http::{Handler, HttpListener, Limits, Peer, Request, StatusCode, response, text};
use ottla_tls::{CertificateAuthority, ClientTls, ListenerUse, ServerTls, TlsSettings, server_name};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::sync::mpsc;
use tokio::task::JoinHandle;
use tokio_rustls::TlsConnector;

const GET: &str = "GET / HTTP/1.1\r\nConnection: close\r\n\r\n";
const SHORT: Duration = Duration::from_millis(50);

fn echo() -> Handler {
    Handler::new(|request: Request| async move {
        let peer = *request.extensions().get::<Peer>().unwrap();
        let body = request.into_body().collect().await.unwrap().to_bytes();
        text(StatusCode::OK, format!("{} bytes, https {}", body.len(), peer.is_https))
    })
}

async fn start(limits: Limits, tls: Option<ServerTls>, handler: Handler) -> (SocketAddr, JoinHandle<()>) {
    let listener = HttpListener::bind_with("127.0.0.1", 0, tls.map(Arc::new), limits).await.unwrap();
    (listener.address(), tokio::spawn(listener.serve(handler)))
}

/// Sends `request` and returns what arrives until the connection ends. A reset counts as its end.
async fn exchange(mut stream: impl AsyncRead + AsyncWrite + Unpin, request: &str) -> String {
    let mut received = Vec::new();
    let _ = stream.write_all(request.as_bytes()).await;
    let _ = stream.read_to_end(&mut received).await;
    String::from_utf8_lossy(&received).into_owned()
}

async fn send(address: SocketAddr, request: &str) -> String {
    exchange(TcpStream::connect(address).await.unwrap(), request).await
}

fn post(length: usize, sent: usize) -> String {
    format!("POST / HTTP/1.1\r\nConnection: close\r\nContent-Length: {length}\r\n\r\n{}", "x".repeat(sent))
}

#[tokio::test]
async fn handler_receives_the_whole_body_and_the_peer() {
    let (address, _) = start(Limits::default(), None, echo()).await;
    assert!(send(address, &post(300_000, 300_000)).await.ends_with("300000 bytes, https false\n"));
}

#[tokio::test]
async fn oversized_and_malformed_requests_get_their_status() {
    let (address, _) = start(Limits { body_bytes_max: 10, ..Limits::default() }, None, echo()).await;
    // The head ends exactly at the limit, so that no unread byte turns the close into a reset.
    let long_head = format!("{:x<32768}", "GET / HTTP/1.1\r\nCookie: ");
    for (request, status) in [
        (post(10, 10), 200),
        (post(11, 0), 413),
        ("POST / HTTP/1.1\r\nTransfer-Encoding: chunked\r\n\r\n".into(), 411),
        (long_head, 431),
        ("\0\0\0\x0a\0\x12".into(), 400),
    ] {
        let response = send(address, &request).await;
        assert!(response.starts_with(&format!("HTTP/1.1 {status} ")), "{status}: {response}");
    }
}

#[tokio::test]
async fn chunked_body_is_accepted_up_to_the_limit_if_the_listener_allows_it() {
    let (address, _) = start(Limits { body_bytes_max: 10, ..Limits::for_programs(0) }, None, echo()).await;
    let head = "POST / HTTP/1.1\r\nConnection: close\r\nTransfer-Encoding: chunked\r\n\r\n6\r\nabcdef\r\n";
    let response = send(address, &format!("{head}4\r\nghij\r\n0\r\n\r\n")).await;
    assert!(response.ends_with("10 bytes, https false\n"), "{response}");
    let response = send(address, &format!("{head}5\r\nghijk")).await;
    assert!(response.starts_with("HTTP/1.1 413 "), "{response}");
}

#[tokio::test]
async fn connection_is_closed_when_its_head_or_body_stalls() {
    let (address, _) = start(Limits { head_timeout: SHORT, ..Limits::default() }, None, echo()).await;
    assert_eq!(send(address, "").await, "");
    assert_eq!(send(address, "GET / HT").await, "");
    let (address, _) = start(Limits { transfer_timeout: SHORT, ..Limits::default() }, None, echo()).await;
    assert!(send(address, &post(10, 5)).await.starts_with("HTTP/1.1 408 "));
}

#[tokio::test]
async fn response_is_dropped_when_the_peer_does_not_read_it() {
    struct Page(Vec<u8>, #[expect(dead_code, reason = "reports the drop")] mpsc::Sender<()>);
    impl AsRef<[u8]> for Page {
        fn as_ref(&self) -> &[u8] {
            &self.0
        }
    }
    let (held, mut dropped) = mpsc::channel(1);
    let held = std::sync::Mutex::new(Some(held));
    let handler = Handler::new(move |_| {
        let page = Page(vec![0; 64 << 20], held.lock().unwrap().take().unwrap());
        async { response(StatusCode::OK, "text/plain", Bytes::from_owner(page)) }
    });
    let (address, _) = start(Limits { transfer_timeout: SHORT, ..Limits::default() }, None, handler).await;
    let mut stream = TcpStream::connect(address).await.unwrap();
    stream.write_all(GET.as_bytes()).await.unwrap();
    assert_eq!(dropped.recv().await, None);
}

#[tokio::test]
async fn address_with_half_of_the_connections_loses_its_oldest_idle_one() {
    let (address, _) = start(Limits { connections_max: 4, ..Limits::default() }, None, echo()).await;
    let first = TcpStream::connect(address).await.unwrap();
    let second = TcpStream::connect(address).await.unwrap();
    assert!(send(address, GET).await.starts_with("HTTP/1.1 200 "));
    assert_eq!(exchange(first, GET).await, "");
    assert!(exchange(second, GET).await.starts_with("HTTP/1.1 200 "));
}

/// Only Linux has more than one loopback address by default.
#[cfg(target_os = "linux")]
#[tokio::test]
async fn addresses_that_stall_at_any_stage_do_not_keep_another_out() {
    let (head_timeout, transfer_timeout) = (Duration::from_secs(3600), Duration::from_secs(3600));
    let limits = Limits { connections_max: 8, head_timeout, transfer_timeout, ..Limits::default() };
    let handler = Handler::new(|request: Request| match request.uri().path() {
        "/never" => Box::pin(std::future::pending()),
        _ => echo().call(request),
    });
    for sent in
        ["", "G", "GET / HTTP/1.1\r\n\r\n", "GET /never HTTP/1.1\r\n\r\n", &post(limits.body_bytes_max, 1)]
    {
        let ((address, _), mut crowd) = (start(limits, None, handler.clone()).await, Vec::new());
        for host in [2, 2, 2, 2, 3, 3, 3, 3] {
            let socket = tokio::net::TcpSocket::new_v4().unwrap();
            socket.bind(([127, 0, 0, host], 0).into()).unwrap();
            let mut stream = socket.connect(address).await.unwrap();
            stream.write_all(sent.as_bytes()).await.unwrap();
            crowd.push(stream);
        }
        assert!(send(address, &post(20_000, 20_000)).await.starts_with("HTTP/1.1 200 "), "{sent:?}");
    }
}

#[tokio::test]
async fn dropping_the_loop_closes_the_port_and_its_connections() {
    let (address, serving) = start(Limits::default(), None, echo()).await;
    let mut open = TcpStream::connect(address).await.unwrap();
    open.write_all(b"GET / HTTP/1.1\r\n\r\n").await.unwrap();
    open.read_u8().await.unwrap();
    serving.abort();
    assert!(serving.await.is_err());
    assert_eq!(exchange(open, GET).await.matches("0 bytes").count(), 1);
    assert!(TcpStream::connect(address).await.is_err());
}

#[tokio::test]
async fn https_listener_serves_only_tls() {
    let dir = tempfile::tempdir().unwrap();
    let authority = CertificateAuthority::generate("ca").unwrap();
    let settings = |store: &str, pem: &str| {
        let path = dir.path().join(store);
        std::fs::write(&path, pem).unwrap();
        let lookup = |name: &str| match name.strip_prefix(&format!("ssl.{store}."))? {
            "type" => Some("PEM".to_owned()),
            "location" => Some(path.display().to_string()),
            _ => None,
        };
        TlsSettings::parse(&lookup).unwrap()
    };
    let keys = authority.issue("node", &["localhost"]).unwrap().key_store_pem();
    let server = ServerTls::load(settings("keystore", keys.expose()), ListenerUse::Clients).unwrap();
    let client = ClientTls::load(settings("truststore", authority.certificate_pem())).unwrap();
    let (address, _) = start(Limits::default(), Some(server), echo()).await;
    let stream = TcpStream::connect(address).await.unwrap();
    let stream = TlsConnector::from(client.config()).connect(server_name("localhost").unwrap(), stream);
    assert!(exchange(stream.await.unwrap(), GET).await.ends_with("0 bytes, https true\n"));
    assert!(!send(address, GET).await.contains("HTTP"));
}

/// Returns a handler that never responds to `/never`. It reports the arrival of such a request with a receiver that
/// closes when the handler's future is dropped.
fn stalling() -> (Handler, mpsc::UnboundedReceiver<mpsc::Receiver<()>>) {
    let (arrivals, arrived) = mpsc::unbounded_channel();
    let handler = Handler::new(move |request: Request| match request.uri().path() {
        "/never" => {
            let (held, dropped) = mpsc::channel(1);
            arrivals.send(dropped).unwrap();
            Box::pin(async move {
                let _held = held;
                std::future::pending().await
            })
        }
        _ => echo().call(request),
    });
    (handler, arrived)
}

#[tokio::test]
async fn handler_is_dropped_when_the_peer_closes_its_connection() {
    let (handler, mut arrived) = stalling();
    let (address, _) = start(Limits::default(), None, handler).await;
    for rest in ["\r\n", "Content-Length: 2\r\n\r\n{}", "\r\n\r\n", &format!("\r\n{GET}")] {
        let mut stream = TcpStream::connect(address).await.unwrap();
        stream.write_all(format!("POST /never HTTP/1.1\r\n{rest}").as_bytes()).await.unwrap();
        let mut dropped = arrived.recv().await.unwrap();
        drop(stream);
        assert_eq!(dropped.recv().await, None);
    }
}

#[tokio::test]
async fn chunked_body_is_charged_with_its_size() {
    let listener = HttpListener::bind_with("127.0.0.1", 0, None, Limits::for_programs(0)).await.unwrap();
    let ((handler, mut arrived), address, usage) = (stalling(), listener.address(), listener.usage());
    tokio::spawn(listener.serve(handler));
    let mut open = Vec::new();
    for count in 1..=20 {
        let head = "POST /never HTTP/1.1\r\nTransfer-Encoding: chunked\r\n\r\n";
        let mut stream = TcpStream::connect(address).await.unwrap();
        stream
            .write_all(format!("{head}8000\r\n{}\r\n0\r\n\r\n", "x".repeat(0x8000)).as_bytes())
            .await
            .unwrap();
        open.push((stream, arrived.recv().await));
        assert_eq!(usage.bodies().0, count * 0x8000);
    }
}

#[cfg(target_os = "linux")]
#[tokio::test]
async fn bodies_of_one_address_leave_room_for_those_of_another() {
    let (handler, mut arrived) = stalling();
    let limits = Limits { body_bytes_max: 20_000, bodies_bytes_max: 80_000, ..Limits::default() };
    let ((address, _), mut crowd) = (start(limits, None, handler).await, Vec::new());
    for _ in 0..8 {
        let socket = tokio::net::TcpSocket::new_v4().unwrap();
        socket.bind(([127, 0, 0, 2], 0).into()).unwrap();
        let mut stream = socket.connect(address).await.unwrap();
        stream.write_all(post(20_000, 20_000).replacen('/', "/never", 1).as_bytes()).await.unwrap();
        crowd.push(stream);
    }
    let _handled = (arrived.recv().await, arrived.recv().await);
    assert!(send(address, &post(20_000, 20_000)).await.starts_with("HTTP/1.1 200 "));
    assert!(arrived.is_empty());
}
