//! A client with one request in flight, over a socket or an in-memory server.

use std::io::{Read, Write};

use anyhow::{Result, ensure};
use ottla_zk_protocol::{
    ConnectRequest, ConnectResponse, Credentials, Decode, ErrorCode, Request, Response, ResponseHeader,
    write_frame, xid,
};

/// Long enough that no session expires during a test.
pub const TIMEOUT_MS: i32 = 3_600_000;

/// The state that a client keeps between connections. The default opens a new session.
#[derive(Clone, Default)]
pub struct Session {
    pub id: i64,
    pub password: [u8; 16],
    pub last_zxid: i64,
}

pub struct Client<W> {
    wire: W,
    pub session: Session,
    xid: i32,
    /// The bodies of the events that were received and not yet taken.
    pub events: Vec<Vec<u8>>,
    response: Vec<u8>,
}

impl<W: Read + Write> Client<W> {
    /// Opens or resumes a session. Returns `None` if the server reports it as expired.
    pub fn connect(wire: W, session: Session) -> Result<Option<Self>> {
        let mut frame = Vec::new();
        let Session { id: session_id, ref password, last_zxid: last_zxid_seen } = session;
        let request =
            ConnectRequest { last_zxid_seen, timeout_ms: TIMEOUT_MS, session_id, password, read_only: None };
        write_frame(&mut frame, &request);
        let mut client = Self { wire, session, xid: 0, events: Vec::new(), response: Vec::new() };
        client.wire.write_all(&frame)?;
        let body = client.receive()?;
        let response = ConnectResponse::decode(&mut &body[..])?;
        (client.session.id, client.session.password) = (response.session_id, response.password.try_into()?);
        Ok((response.timeout_ms > 0).then_some(client))
    }

    /// Sends a request, and returns the zxid of the response and its result.
    pub fn call(&mut self, request: &Request<'_>) -> Result<(i64, Result<Response<'_>, ErrorCode>)> {
        self.xid += 1;
        let xid = match request {
            Request::Ping => xid::PING,
            Request::Auth { .. } => xid::AUTH,
            Request::SetWatches { .. } | Request::SetWatches2 { .. } => xid::SET_WATCHES,
            _ => self.xid,
        };
        let mut frame = Vec::new();
        request.write(xid, &mut frame);
        self.wire.write_all(&frame)?;
        self.response = self.receive()?;
        while i32::decode(&mut &self.response[..])? == xid::EVENT {
            let next = self.receive()?;
            self.events.push(std::mem::replace(&mut self.response, next));
        }
        let mut body = &self.response[..];
        let header = ResponseHeader::decode(&mut body)?;
        ensure!(header.xid == xid, "the response to xid {xid} has xid {}", header.xid);
        self.session.last_zxid = self.session.last_zxid.max(header.zxid);
        let result = match header.error {
            ErrorCode::OK => Ok(Response::decode(request.op(), &mut body)?),
            error => Err(error),
        };
        ensure!(body.is_empty(), "the response to {request:?} has {} bytes too many", body.len());
        Ok((header.zxid, result))
    }

    /// Sends a request that must succeed.
    pub fn expect(&mut self, request: &Request<'_>) -> Result<Response<'_>> {
        Ok(self.call(request)?.1?)
    }

    pub fn log_in(&mut self, secret: &str) -> Result<()> {
        self.expect(&Request::Auth { kind: 0, scheme: "digest", secret: Credentials(secret.as_bytes()) })
            .map(drop)
    }

    fn receive(&mut self) -> Result<Vec<u8>> {
        let mut length = [0; 4];
        self.wire.read_exact(&mut length)?;
        let mut body = vec![0; usize::try_from(i32::from_be_bytes(length))?];
        self.wire.read_exact(&mut body)?;
        Ok(body)
    }
}
