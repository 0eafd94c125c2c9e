//! A ZooKeeper session on a blocking socket, with pipelined requests. It sends no pings.

use std::collections::VecDeque;
use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use ottla_zk_protocol::{
    ConnectRequest, ConnectResponse, Decode, ErrorCode, FRAME_BYTES_MAX, PASSWORD_BYTES, Request, Response,
    ResponseHeader, split_frame, write_frame,
};

use crate::connection::Connection;

/// The longest session timeout that a server grants with the usual `tickTime`.
const SESSION_TIMEOUT_MS: i32 = 40_000;
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(60);

pub struct Session {
    stream: TcpStream,
    last_xid: i32,
}

impl Session {
    pub fn open(address: SocketAddr) -> Result<Self> {
        Self::open_within(address, RESPONSE_TIMEOUT)
    }

    /// Opens a session, or fails if the handshake takes longer than `timeout`.
    pub fn open_within(address: SocketAddr, timeout: Duration) -> Result<Self> {
        let request = ConnectRequest {
            last_zxid_seen: 0,
            timeout_ms: SESSION_TIMEOUT_MS,
            session_id: 0,
            password: &[0; PASSWORD_BYTES],
            read_only: Some(false),
        };
        let (mut stream, mut frame) = (Connection::open(address)?.into_stream(), Vec::new());
        write_frame(&mut frame, &request);
        stream.write_all(&frame)?;
        stream.set_read_timeout(Some(timeout))?;
        let response = Connection::of(&stream).read_frame()?;
        stream.set_read_timeout(Some(RESPONSE_TIMEOUT))?;
        ensure!(ConnectResponse::decode(&mut &response[..])?.timeout_ms > 0, "the session was rejected");
        Ok(Self { stream, last_xid: 0 })
    }

    /// Sends one request, and passes its successful response to `check`.
    pub fn call(&mut self, request: &Request<'_>, check: impl Fn(Response<'_>) -> Result<()>) -> Result<()> {
        self.pipeline(std::iter::once(request), 1, check).map(drop)
    }

    /// Sends the requests with at most `in_flight` outstanding, and passes each response to `check`. Returns their
    /// latencies, or an error if one fails or is out of order.
    pub fn pipeline<'a, 'b: 'a>(
        &mut self,
        requests: impl Iterator<Item = &'a Request<'b>>,
        in_flight: usize,
        check: impl Fn(Response<'_>) -> Result<()>,
    ) -> Result<Vec<Duration>> {
        let (mut requests, mut pending, mut latencies) = (requests.fuse(), VecDeque::new(), Vec::new());
        let (mut output, mut input, mut filled) = (Vec::new(), vec![0; 64 << 10], 0);
        loop {
            let sent_at = Instant::now();
            for request in requests.by_ref().take(in_flight - pending.len()) {
                self.last_xid += 1;
                request.write(self.last_xid, &mut output);
                pending.push_back((self.last_xid, request.op(), sent_at));
            }
            if pending.is_empty() {
                return Ok(latencies);
            }
            self.stream.write_all(&output).context("send requests")?;
            output.clear();
            let received = self.stream.read(&mut input[filled..]).context("receive responses")?;
            ensure!(received > 0, "the server closed the connection, or sent an oversized response");
            let (received_at, end) = (Instant::now(), filled + received);
            let mut rest = &input[..end];
            while let Some((mut frame, after)) = split_frame(rest, FRAME_BYTES_MAX)? {
                let header = ResponseHeader::decode(&mut frame)?;
                let (xid, op, sent_at) = pending.pop_front().context("a response has no request")?;
                ensure!(
                    (header.xid, header.error) == (xid, ErrorCode::OK),
                    "{op} with xid {xid}: {header:?}"
                );
                check(Response::decode(op, &mut frame)?)?;
                latencies.push(received_at - sent_at);
                rest = after;
            }
            filled = rest.len();
            input.copy_within(end - filled..end, 0);
        }
    }
}
