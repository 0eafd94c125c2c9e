//! A proxy in front of a test broker that rewrites its responses, so that the broker appears older or throttles.

use std::io::{self, Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use ottla_client::ClientConfig;
use ottla_client::protocol::{ApiKey, Encoder, Message, Request, ResponseHeader, decode_response};
use ottla_testing::TestBroker;

/// A response on its way to the client.
pub struct Response {
    pub key: ApiKey,
    pub version: i16,
    /// How long the proxy reads no request after it has sent this response, like a broker that enforces a quota.
    pub mute: Duration,
    frame: Bytes,
}

impl Response {
    /// Changes the response if it belongs to an `R`.
    pub fn edit<R: Request>(&mut self, edit: impl FnOnce(&mut R::Response)) {
        if self.key == R::KEY {
            let (_, mut body) = decode_response::<R>(self.frame.clone(), self.version).unwrap();
            edit(&mut body);
            self.replace(&body, self.version);
        }
    }

    /// Replaces the response with `body`, encoded in `version`.
    pub fn replace(&mut self, body: &impl Message, version: i16) {
        let correlation_id = i32::from_be_bytes(*self.frame.first_chunk().unwrap());
        let mut e = Encoder::new();
        ResponseHeader { correlation_id }.encode(&mut e, self.key.response_header_version(version)).unwrap();
        body.encode(&mut e, version).unwrap();
        self.frame = e.finish_bytes().unwrap();
    }
}

/// Starts a broker that advertises the address of a proxy. Returns the broker and the config for its clients.
pub fn start_behind_proxy(
    rewrite: impl Fn(&mut Response) + Send + Sync + 'static,
) -> (TestBroker, ClientConfig) {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap();
    let broker = crate::start(&format!(
        "advertised.listeners=PLAINTEXT://{address}\ngroup.initial.rebalance.delay.ms=0"
    ));
    serve(listener, broker.address(), rewrite);
    (broker, ClientConfig::new(&address.to_string()))
}

/// Forwards the connections of `listener` to `broker`, one request at a time. Does not support `acks=0`.
pub fn serve(
    listener: TcpListener,
    broker: SocketAddr,
    rewrite: impl Fn(&mut Response) + Send + Sync + 'static,
) {
    let rewrite = Arc::new(rewrite);
    std::thread::spawn(move || {
        for client in listener.incoming() {
            let rewrite = Arc::clone(&rewrite);
            // An error means that one side has closed its connection.
            std::thread::spawn(move || forward(client?, TcpStream::connect(broker)?, &*rewrite));
        }
    });
}

fn forward(mut client: TcpStream, mut broker: TcpStream, rewrite: &impl Fn(&mut Response)) -> io::Result<()> {
    loop {
        let request = read_frame(&mut client)?;
        write_frame(&mut broker, &request)?;
        let [key, version] = [0, 2].map(|at| i16::from_be_bytes([request[at], request[at + 1]]));
        let (key, frame) = (ApiKey::from_i16(key).unwrap(), read_frame(&mut broker)?);
        let mut response = Response { key, version, mute: Duration::ZERO, frame };
        rewrite(&mut response);
        write_frame(&mut client, &response.frame)?;
        // The pause is the behaviour that is imitated (tidy: thread::sleep).
        std::thread::sleep(response.mute);
    }
}

fn read_frame(stream: &mut TcpStream) -> io::Result<Bytes> {
    let mut length = [0; 4];
    stream.read_exact(&mut length)?;
    let mut frame = vec![0; u32::from_be_bytes(length) as usize];
    stream.read_exact(&mut frame)?;
    Ok(frame.into())
}

fn write_frame(stream: &mut TcpStream, frame: &[u8]) -> io::Result<()> {
    stream.write_all(&[&(frame.len() as u32).to_be_bytes(), frame].concat())
}
