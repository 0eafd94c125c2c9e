//! An imitation of S3 on loopback, with a slow link and faults, and a clock that runs its scenarios quickly.
//!
//! The server runs in the test's runtime, and has one bucket, `bucket`. Google Cloud Storage's client can use it too.

use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use crc_fast::CrcAlgorithm;
use parking_lot::Mutex;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::{TcpSocket, TcpStream};
use tokio::sync::{mpsc, watch};
use tokio::time::{Instant, sleep_until};

/// The unit in which connections share the link.
const PACKET_BYTES: usize = 64 << 10;

/// What the server does with a request.
#[derive(Clone, Copy, Debug)]
pub enum Reaction {
    Serve,
    /// Responds with this status and error code.
    Reject(u16, &'static str),
    /// Changes a bit of the body, and then serves the request.
    Flip,
    /// Neither reads the body nor responds.
    Hang,
    /// Sends half of the response's body, and then hangs.
    Stall,
}

/// The head of a request.
#[derive(Clone, Debug)]
pub struct Head {
    pub method: String,
    pub key: String,
    pub part: Option<usize>,
    pub headers: BTreeMap<String, String>,
    query: String,
}

pub struct Imitation {
    pub address: SocketAddr,
    pub objects: Mutex<BTreeMap<String, Vec<u8>>>,
    /// All requests so far.
    pub heads: watch::Sender<Vec<Head>>,
    parts: Mutex<BTreeMap<String, BTreeMap<usize, Vec<u8>>>>,
    react: Box<dyn Fn(&Head) -> Reaction + Send + Sync>,
    /// The bytes per second of a slow link, and the time from which it is free.
    link: Mutex<Option<(usize, Instant)>>,
}

impl Imitation {
    pub fn start(react: impl Fn(&Head) -> Reaction + Send + Sync + 'static) -> Arc<Self> {
        let socket = TcpSocket::new_v4().unwrap();
        // Large buffers would hide the slow link from the client.
        socket.set_recv_buffer_size(4 * PACKET_BYTES as u32).unwrap();
        socket.bind("127.0.0.1:0".parse().unwrap()).unwrap();
        let listener = socket.listen(128).unwrap();
        let (objects, heads, parts, link) = Default::default();
        let (address, react) = (listener.local_addr().unwrap(), Box::new(react));
        let server = Arc::new(Self { address, objects, heads, parts, react, link });
        let shared = Arc::clone(&server);
        tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                // An error means that the client has cancelled its request.
                tokio::spawn(Arc::clone(&shared).serve(stream));
            }
        });
        server
    }

    /// Limits the bodies of all requests and responses together.
    pub fn limit(&self, bytes_per_second: usize) {
        *self.link.lock() = Some((bytes_per_second, Instant::now()));
    }

    /// Returns the number of requests that `matches` selects.
    pub fn count(&self, matches: impl Fn(&Head) -> bool) -> usize {
        self.heads.borrow().iter().filter(|head| matches(head)).count()
    }

    /// Waits until `count` requests for parts have arrived.
    pub async fn await_parts(&self, count: usize) {
        let is_reached = |heads: &Vec<Head>| heads.iter().filter(|head| head.part.is_some()).count() >= count;
        self.heads.subscribe().wait_for(is_reached).await.unwrap();
    }

    async fn serve(self: Arc<Self>, stream: TcpStream) -> io::Result<()> {
        let mut stream = BufReader::new(stream);
        let head = Head::read(&mut stream).await?;
        self.heads.send_modify(|heads| heads.push(head.clone()));
        let reaction = (self.react)(&head);
        if let Reaction::Hang = reaction {
            return std::future::pending().await;
        }
        let mut body = vec![0; head.headers.get("content-length").map_or(0, |it| it.parse().unwrap())];
        for packet in body.chunks_mut(PACKET_BYTES) {
            stream.read_exact(packet).await?;
            self.pass_link(packet.len()).await;
        }
        if let Reaction::Flip = reaction {
            body[0] ^= 1;
        }
        let (status, body) = match reaction {
            Reaction::Reject(status, code) => error(status, code),
            _ if !head.has_checksum_of(&body) => error(400, "BadDigest"),
            _ => self.apply(&head, body),
        };
        let headers = "etag: 1\r\nlast-modified: Thu, 01 Jan 2026 00:00:00 GMT\r\nconnection: close";
        let start = format!("HTTP/1.1 {status} X\r\n{headers}\r\ncontent-length: {}\r\n\r\n", body.len());
        stream.write_all(start.as_bytes()).await?;
        if let Reaction::Stall = reaction {
            stream.write_all(&body[..body.len() / 2]).await?;
            return std::future::pending().await;
        }
        for packet in body.chunks(PACKET_BYTES) {
            self.pass_link(packet.len()).await;
            stream.write_all(packet).await?;
        }
        Ok(())
    }

    async fn pass_link(&self, bytes: usize) {
        let arrival = self.link.lock().as_mut().map(|(rate, free)| {
            // The link may catch up by one step of the clock, so that the steps do not slow it down.
            *free = (*free).max(Instant::now() - STEP) + Duration::from_secs_f64(bytes as f64 / *rate as f64);
            *free
        });
        if let Some(arrival) = arrival {
            sleep_until(arrival).await;
        }
    }

    fn apply(&self, head: &Head, body: Vec<u8>) -> (u16, Vec<u8>) {
        let (mut objects, mut parts, key) = (self.objects.lock(), self.parts.lock(), head.key.clone());
        match (head.method.as_str(), head.part) {
            ("GET", _) => return objects.get(&key).map_or(error(404, "NoSuchKey"), |it| (200, it.clone())),
            ("PUT", None) => _ = objects.insert(key, body),
            ("PUT", Some(part)) => _ = parts.entry(key).or_default().insert(part, body),
            ("POST", _) if head.is_completion() => {
                let object = Vec::from_iter(parts.remove(&key).unwrap().into_values()).concat();
                objects.insert(key, object);
            }
            ("DELETE", _) if head.query.is_empty() => _ = objects.remove(&key),
            _ => _ = parts.remove(&key),
        }
        (200, b"<Result><UploadId>u</UploadId><ETag>1</ETag></Result>".to_vec())
    }
}

fn error(status: u16, code: &str) -> (u16, Vec<u8>) {
    (status, format!("<Error><Code>{code}</Code></Error>").into())
}

impl Head {
    async fn read(stream: &mut BufReader<TcpStream>) -> io::Result<Self> {
        let mut text = String::new();
        while !text.ends_with("\r\n\r\n") {
            if stream.read_line(&mut text).await? == 0 {
                return Err(io::ErrorKind::UnexpectedEof.into());
            }
        }
        let words: Vec<&str> = text.splitn(3, ' ').collect();
        let (path, query) = words[1].split_once('?').unwrap_or((words[1], ""));
        let headers = text.lines().filter_map(|line| line.split_once(": "));
        Ok(Self {
            method: words[0].to_owned(),
            key: path.strip_prefix("/bucket/").unwrap().to_owned(),
            part: query.split('&').find_map(|pair| pair.strip_prefix("partNumber=")?.parse().ok()),
            headers: headers.map(|(name, value)| (name.to_owned(), value.to_owned())).collect(),
            query: query.to_owned(),
        })
    }

    pub fn is_completion(&self) -> bool {
        self.method == "POST" && self.query.starts_with("uploadId=")
    }

    /// Returns false if the request has a CRC that differs from that of `body`.
    fn has_checksum_of(&self, body: &[u8]) -> bool {
        let crc = |algorithm, bytes: usize| {
            BASE64_STANDARD.encode(&crc_fast::checksum(algorithm, body).to_be_bytes()[8 - bytes..])
        };
        self.headers.iter().all(|(name, value)| match name.as_str() {
            "x-amz-checksum-crc64nvme" => *value == crc(CrcAlgorithm::Crc64Nvme, 8),
            "x-goog-hash" => *value == format!("crc32c={}", crc(CrcAlgorithm::Crc32Iscsi, 4)),
            _ => true,
        })
    }
}

/// How far the scaled clock advances at a time.
const STEP: Duration = Duration::from_millis(50);

/// Runs the paused clock of the test at up to 50 times the real speed, until the test ends.
///
/// Left alone, a paused clock jumps to the next timeout whenever the tasks wait for a socket. This one takes a step
/// only after the runtime has polled the sockets, so a busy machine slows it down and causes no timeout.
pub fn scale_clock() {
    let (sender, mut ticks) = mpsc::channel(1);
    // The clock does not jump while a blocking task runs.
    tokio::task::spawn_blocking(move || {
        while sender.blocking_send(()).is_ok() {
            std::thread::park_timeout(STEP / 50);
        }
    });
    tokio::spawn(async move {
        while ticks.recv().await.is_some() {
            tokio::time::advance(STEP).await;
        }
    });
}
