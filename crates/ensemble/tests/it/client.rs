//! A client that shows the frames as they arrive.

use std::io::{ErrorKind, Read, Write};
use std::net::TcpStream;

use ottla_poll::until;
use ottla_zk_protocol::{
    ANY_VERSION, Acl, ConnectRequest, ConnectResponse, Decode, ErrorCode, OpCode, Request, Response,
    ResponseHeader, WatchEvent, write_frame, xid,
};

use crate::servers::TIMEOUT;

pub trait Stream: Read + Write {}
impl<T: Read + Write> Stream for T {}

#[derive(Clone)]
pub struct Session {
    pub id: i64,
    pub password: Vec<u8>,
    pub timeout_ms: i32,
    pub last_zxid: i64,
}

impl Session {
    pub fn new(timeout_ms: i32) -> Self {
        Self { id: 0, password: vec![0; 16], timeout_ms, last_zxid: 0 }
    }
}

pub struct Client {
    pub stream: Box<dyn Stream>,
    pub session: Session,
    /// The types of the requests sent so far. A request's xid is its index.
    sent: Vec<OpCode>,
}

pub fn create(path: &str, flags: i32) -> Request<'_> {
    Request::Create { path, data: None, acl: vec![Acl::OPEN], flags }
}

pub fn set<'a>(path: &'a str, data: &'a str) -> Request<'a> {
    Request::SetData { path, data: Some(data.as_bytes()), version: ANY_VERSION }
}

pub fn get(path: &str) -> Request<'_> {
    Request::GetData { path, watch: false }
}

pub fn tcp(port: u16) -> TcpStream {
    let stream = TcpStream::connect(("127.0.0.1", port)).unwrap();
    stream.set_read_timeout(Some(TIMEOUT)).unwrap();
    stream
}

impl Client {
    pub fn connect(port: u16) -> Self {
        Self::resume(port, &Session::new(60_000))
    }

    /// Repeats the handshake until the server responds, as clients do.
    pub fn resume(port: u16, session: &Session) -> Self {
        until(|| Self::handshake(tcp(port), session))
    }

    /// Returns `None` if the server closes the connection without a response.
    pub fn handshake(stream: impl Stream + 'static, session: &Session) -> Option<Self> {
        let mut client = Self { stream: Box::new(stream), session: session.clone(), sent: Vec::new() };
        let Session { id: session_id, ref password, timeout_ms, last_zxid: last_zxid_seen } = *session;
        let mut out = Vec::new();
        write_frame(
            &mut out,
            &ConnectRequest { last_zxid_seen, timeout_ms, session_id, password, read_only: Some(false) },
        );
        client.stream.write_all(&out).ok()?;
        let frame = client.frame()?;
        let ConnectResponse { timeout_ms, session_id: id, password, .. } =
            Decode::decode(&mut &frame[..]).unwrap();
        client.session = Session { id, password: password.to_vec(), timeout_ms, last_zxid: last_zxid_seen };
        Some(client)
    }

    /// Returns the next frame, or `None` if the connection is closed.
    pub fn frame(&mut self) -> Option<Vec<u8>> {
        let mut length = [0; 4];
        if let Err(error) = self.stream.read_exact(&mut length) {
            assert!(
                ![ErrorKind::WouldBlock, ErrorKind::TimedOut].contains(&error.kind()),
                "no frame arrived"
            );
            return None;
        }
        let mut frame = vec![0; u32::from_be_bytes(length) as usize];
        self.stream.read_exact(&mut frame).ok().map(|()| frame)
    }

    pub fn send(&mut self, requests: &[Request<'_>]) {
        let mut out = Vec::new();
        for request in requests {
            request.write(self.sent.len() as i32, &mut out);
            self.sent.push(request.op());
        }
        self.stream.write_all(&out).unwrap();
    }

    /// Describes the next response or event.
    pub fn next(&mut self) -> String {
        let Some(frame) = self.frame() else { return "closed".into() };
        let body = &mut &frame[..];
        let header = ResponseHeader::decode(body).unwrap();
        self.session.last_zxid = self.session.last_zxid.max(header.zxid);
        if header.xid == xid::EVENT {
            let event = WatchEvent::decode(body).unwrap();
            return format!("event {} {}", event.kind.0, event.path);
        }
        if header.error != ErrorCode::OK {
            return format!("error {}", header.error.0);
        }
        match Response::decode(self.sent[header.xid as usize], body).unwrap() {
            Response::Path(path) => path.into(),
            Response::Stat(stat) => format!("version {}", stat.version),
            Response::Data { data, .. } => {
                format!("data {}", String::from_utf8_lossy(data.unwrap_or_default()))
            }
            Response::Count(count) => format!("count {count}"),
            _ => "ok".into(),
        }
    }

    /// Sends `requests` at once, and describes as many frames.
    pub fn call(&mut self, requests: &[Request<'_>]) -> Vec<String> {
        self.send(requests);
        requests.iter().map(|_| self.next()).collect()
    }
}
