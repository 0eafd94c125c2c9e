//! Raw frames over a socket: just enough of Kafka's protocol to poll a node and to say what no client would say.
//!
//! Deliberately independent of Ottla's codec. Strings and arrays here are of the non-flexible kind unless a
//! name says compact.

use std::collections::BTreeMap;
use std::io::{self, ErrorKind, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};

/// A request or response body being written.
#[derive(Clone, Debug, Default)]
pub struct Body(pub Vec<u8>);

impl Body {
    pub fn new() -> Body {
        Body::default()
    }
    pub fn i8(mut self, value: i8) -> Body {
        self.0.push(value as u8);
        self
    }
    pub fn i16(mut self, value: i16) -> Body {
        self.0.extend(value.to_be_bytes());
        self
    }
    pub fn i32(mut self, value: i32) -> Body {
        self.0.extend(value.to_be_bytes());
        self
    }
    pub fn i64(mut self, value: i64) -> Body {
        self.0.extend(value.to_be_bytes());
        self
    }
    pub fn string(self, text: &str) -> Body {
        self.i16(text.len() as i16).raw(text.as_bytes())
    }
    pub fn bytes(self, bytes: &[u8]) -> Body {
        self.i32(bytes.len() as i32).raw(bytes)
    }
    /// An unsigned varint.
    pub fn varint(mut self, mut value: u32) -> Body {
        while value >= 0x80 {
            self.0.push(value as u8 | 0x80);
            value >>= 7;
        }
        self.0.push(value as u8);
        self
    }
    pub fn compact(self, text: &str) -> Body {
        self.varint(text.len() as u32 + 1).raw(text.as_bytes())
    }
    pub fn raw(mut self, bytes: &[u8]) -> Body {
        self.0.extend(bytes);
        self
    }
}

/// Whether a request's header carries tagged fields.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Header {
    /// Version 1: key, version, correlation id, client id.
    Plain,
    /// Version 2: the same and tagged fields.
    Flexible,
}

/// A request without its length: header and body.
pub fn request(key: i16, version: i16, correlation: i32, header: Header, body: Body) -> Vec<u8> {
    let head = Body::new().i16(key).i16(version).i32(correlation).string("e2e");
    let head = if header == Header::Flexible { head.varint(0) } else { head };
    head.raw(&body.0).0
}

/// A frame: length and payload.
pub fn framed(payload: &[u8]) -> Vec<u8> {
    Body::new().bytes(payload).0
}

/// ApiVersions version 0.
pub fn api_versions_request() -> Vec<u8> {
    request(18, 0, 1, Header::Plain, Body::new())
}

/// What came back on a socket.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum Reply {
    /// A response frame without its length.
    Frame(Vec<u8>),
    /// The other side closed or reset the connection.
    Closed,
    /// Nothing before the timeout.
    Silence,
}

/// The credentials with which a connection is opened. The default is plaintext without a login.
#[derive(Clone, Debug, Default)]
pub struct Access {
    pub tls: Option<Arc<rustls::ClientConfig>>,
    /// The user and the password for PLAIN.
    pub plain: Option<(String, String)>,
}

impl Access {
    /// Connects, and completes the TLS handshake and the login. Reads fail after `timeout`.
    pub fn connect(&self, address: SocketAddr, timeout: Duration) -> Result<Connection> {
        let mut connection = Connection::open(address, timeout)?;
        if let Some(config) = &self.tls {
            let mut tls = rustls::ClientConnection::new(Arc::clone(config), address.ip().into())?;
            while tls.is_handshaking() {
                tls.complete_io(&mut connection.stream).context("complete the TLS handshake")?;
            }
            connection.tls = Some(Box::new(tls));
        }
        if let Some((user, password)) = &self.plain {
            connection.log_in(user, password)?;
        }
        Ok(connection)
    }
}

/// A connection on which frames are written and read one by one.
pub struct Connection {
    pub stream: TcpStream,
    tls: Option<Box<rustls::ClientConnection>>,
}

impl Connection {
    /// Connects. Reads fail after `timeout`.
    pub fn open(address: SocketAddr, timeout: Duration) -> Result<Connection> {
        let stream = TcpStream::connect_timeout(&address, Duration::from_secs(20)).context("connect")?;
        stream.set_read_timeout(Some(timeout)).context("set a read timeout")?;
        stream.set_write_timeout(Some(Duration::from_secs(10))).context("set a write timeout")?;
        stream.set_nodelay(true).context("set nodelay")?;
        Ok(Connection { stream, tls: None })
    }

    /// Logs in with PLAIN, by version 1 of SaslHandshake and SaslAuthenticate.
    pub fn log_in(&mut self, user: &str, password: &str) -> Result<()> {
        let response = self.query(&request(17, 1, 10, Header::Plain, Body::new().string("PLAIN")))?;
        let error = Cursor(&response).i16()?;
        ensure!(error == 0, "SaslHandshake: error {error}");
        let token = Body::new().bytes(format!("\0{user}\0{password}").as_bytes());
        let response = self.query(&request(36, 1, 11, Header::Plain, token))?;
        let mut cursor = Cursor(&response);
        let (error, message) = (cursor.i16()?, cursor.string()?);
        ensure!(error == 0, "SaslAuthenticate as {user}: error {error}: {message}");
        Ok(())
    }

    /// Returns the negotiated version of TLS, or `None` for plaintext.
    pub fn tls_version(&self) -> Option<rustls::ProtocolVersion> {
        self.tls.as_ref()?.protocol_version()
    }

    /// Returns the certificate chain that the node presented, in DER.
    pub fn certificates(&self) -> Vec<Vec<u8>> {
        let chain = self.tls.as_ref().and_then(|tls| tls.peer_certificates()).unwrap_or_default();
        chain.iter().map(|certificate| certificate.to_vec()).collect()
    }

    /// Sends bytes unchanged. A closed connection is not an error here; the next read reports it.
    pub fn send(&mut self, bytes: &[u8]) {
        let _ = match &mut self.tls {
            Some(tls) => {
                let mut stream = rustls::Stream::new(&mut **tls, &mut self.stream);
                stream.write_all(bytes).and_then(|()| stream.flush())
            }
            None => self.stream.write_all(bytes),
        };
    }

    fn read_exact(&mut self, buffer: &mut [u8]) -> io::Result<()> {
        match &mut self.tls {
            Some(tls) => rustls::Stream::new(&mut **tls, &mut self.stream).read_exact(buffer),
            None => self.stream.read_exact(buffer),
        }
    }

    /// Reads one frame.
    pub fn read(&mut self) -> Reply {
        let mut length = [0; 4];
        match self.read_exact(&mut length) {
            Ok(()) => {}
            Err(error) if matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::TimedOut) => {
                return Reply::Silence;
            }
            Err(_) => return Reply::Closed,
        }
        let length = u32::from_be_bytes(length) as usize;
        if length > 256 << 20 {
            return Reply::Closed;
        }
        let mut payload = vec![0; length];
        match self.read_exact(&mut payload) {
            Ok(()) => Reply::Frame(payload),
            Err(error) if matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::TimedOut) => {
                Reply::Silence
            }
            Err(_) => Reply::Closed,
        }
    }

    /// Sends a request and returns its response, `None` if the node closed the connection.
    pub fn call(&mut self, payload: &[u8]) -> Result<Option<Vec<u8>>> {
        self.send(&framed(payload));
        match self.read() {
            Reply::Frame(frame) => Ok(Some(frame)),
            Reply::Closed => Ok(None),
            Reply::Silence => bail!("timed out waiting for a response"),
        }
    }

    /// Like [`Connection::call`], but requires a response, and checks and strips its correlation id.
    pub fn query(&mut self, payload: &[u8]) -> Result<Vec<u8>> {
        let frame = self.call(payload)?.context("the node closed the connection")?;
        ensure!(
            frame.len() >= 4 && payload.get(4..8) == frame.get(..4),
            "the response has the wrong correlation id"
        );
        Ok(frame[4..].to_vec())
    }

    /// The versions of each key that ApiVersions offers, apart from Ottla's Diagnose, which Apache Kafka lacks.
    pub fn offered(&mut self) -> Result<BTreeMap<i16, (i16, i16)>> {
        const DIAGNOSE: i16 = 20001;
        let response = self.query(&api_versions_request())?;
        let mut cursor = Cursor(&response);
        let error = cursor.i16()?;
        ensure!(error == 0, "ApiVersions: error {error}");
        let apis = (0..cursor.i32()?).map(|_| Ok((cursor.i16()?, (cursor.i16()?, cursor.i16()?))));
        let mut apis: BTreeMap<_, _> = apis.collect::<Result<_>>()?;
        apis.remove(&DIAGNOSE);
        Ok(apis)
    }

    /// What Metadata (version 1, all topics) says.
    pub fn metadata(&mut self) -> Result<Metadata> {
        let response = self.query(&request(3, 1, 2, Header::Plain, Body::new().i32(-1)))?;
        let mut cursor = Cursor(&response);
        let mut metadata = Metadata::default();
        for _ in 0..cursor.i32()? {
            let (id, host, port) = (cursor.i32()?, cursor.string()?, cursor.i32()?);
            let _rack = cursor.string()?;
            metadata.brokers.insert(id, format!("{host}:{port}"));
        }
        let _controller = cursor.i32()?;
        for _ in 0..cursor.i32()? {
            let (_error, topic, _internal) = (cursor.i16()?, cursor.string()?, cursor.i8()?);
            for _ in 0..cursor.i32()? {
                let (_error, partition, leader) = (cursor.i16()?, cursor.i32()?, cursor.i32()?);
                let mut ids = || (0..cursor.i32()?).map(|_| cursor.i32()).collect::<Result<Vec<_>>>();
                let (replicas, isr) = (ids()?, ids()?);
                metadata.partitions.insert((topic.clone(), partition), Replicas { leader, replicas, isr });
            }
        }
        Ok(metadata)
    }

    /// Which offset of the metadata log the broker has applied, by ApiVersions (version 3).
    fn applied(&mut self) -> Result<i64> {
        let body = Body::new().compact("e2e").compact("1").varint(0);
        let response = self.query(&request(18, 3, 9, Header::Flexible, body))?;
        let mut cursor = Cursor(&response);
        let (_error, apis) = (cursor.i16()?, cursor.varint()?);
        cursor.take(7 * apis.saturating_sub(1))?;
        let _throttle = cursor.i32()?;
        for _ in 0..cursor.varint()? {
            let (tag, size) = (cursor.varint()?, cursor.varint()?);
            let field = cursor.take(size)?;
            if tag == 1 {
                return Ok(i64::from_be_bytes(field.try_into()?));
            }
        }
        bail!("the ApiVersions response has no offset of the metadata log")
    }

    /// Queries the metadata quorum with DescribeQuorum, which only the leader serves.
    pub fn quorum(&mut self) -> Result<Quorum> {
        let body = Body::new().varint(2).compact("__cluster_metadata").varint(2).i32(0).raw(&[0; 3]);
        // Before Apache Kafka 3.9, the response has no messages and no directory ids.
        let version = self.offered()?.get(&55).context("DescribeQuorum is not offered")?.1.min(2);
        let response = self.query(&request(55, version, 5, Header::Flexible, body))?;
        let mut cursor = Cursor(&response);
        let skip_message =
            |cursor: &mut Cursor<'_>| if version < 2 { Ok(()) } else { cursor.short().map(drop) };
        let (_tags, error, ()) = (cursor.i8()?, cursor.i16()?, skip_message(&mut cursor)?);
        ensure!(error == 0, "DescribeQuorum: error {error}");
        let (_topics, _name, _partitions, _partition) =
            (cursor.i8()?, cursor.short()?, cursor.i8()?, cursor.i32()?);
        let (error, ()) = (cursor.i16()?, skip_message(&mut cursor)?);
        ensure!(error == 0, "DescribeQuorum of the metadata partition: error {error}");
        let (leader, epoch, high_watermark) = (cursor.i32()?, cursor.i32()?, cursor.i64()?);
        let mut voters = BTreeMap::new();
        for _ in 1..cursor.i8()? {
            voters.insert(cursor.i32()?, cursor.take(if version < 2 { 0 } else { 16 })?.to_vec());
            let (_log_end, _fetched, _caught_up, _tags) =
                (cursor.i64()?, cursor.i64()?, cursor.i64()?, cursor.i8()?);
        }
        Ok(Quorum { leader, epoch, high_watermark, voters })
    }

    /// Creates a topic on one node and waits until every partition has a leader that responds.
    pub fn create_topic(&mut self, name: &str, partitions: i32, configs: &[(&str, &str)]) -> Result<()> {
        self.request_topic(name, partitions, 1, configs)?;
        (0..partitions).try_for_each(|partition| self.await_leader(name, partition))
    }

    /// Has a topic created; its leaders may not know yet.
    pub fn request_topic(
        &mut self,
        name: &str,
        partitions: i32,
        replicas: i16,
        configs: &[(&str, &str)],
    ) -> Result<()> {
        let error = self.send_create_topic(name, partitions, replicas, configs)?;
        ensure!(error == 0, "create topic {name}: error {error}");
        Ok(())
    }

    /// Sends CreateTopics (version 2), and returns the topic's error code.
    pub fn send_create_topic(
        &mut self,
        name: &str,
        partitions: i32,
        replicas: i16,
        configs: &[(&str, &str)],
    ) -> Result<i16> {
        let mut body =
            Body::new().i32(1).string(name).i32(partitions).i16(replicas).i32(0).i32(configs.len() as i32);
        for (key, value) in configs {
            body = body.string(key).string(value);
        }
        let body = self.query(&request(19, 2, 3, Header::Plain, body.i32(10_000).i8(0)))?;
        let mut cursor = Cursor(&body);
        let (_throttle, _count, _topic) = (cursor.i32()?, cursor.i32()?, cursor.string()?);
        cursor.i16()
    }

    /// Has a partition moved to these replicas by AlterPartitionReassignments (version 0).
    pub fn reassign(&mut self, topic: &str, partition: i32, replicas: &[i32]) -> Result<()> {
        let body = Body::new().i32(10_000).varint(2).compact(topic).varint(2).i32(partition);
        let body = replicas.iter().fold(body.varint(replicas.len() as u32 + 1), |body, id| body.i32(*id));
        let response = self.query(&request(45, 0, 6, Header::Flexible, body.raw(&[0; 3])))?;
        let mut cursor = Cursor(&response);
        let (_tags, _throttle, error) = (cursor.i8()?, cursor.i32()?, cursor.i16()?);
        ensure!(error == 0, "reassign {topic}-{partition}: error {error}");
        Ok(())
    }

    /// The error of each of the broker's log directories by DescribeLogDirs (version 1, of no topic).
    pub fn log_dir_errors(&mut self) -> Result<BTreeMap<String, i16>> {
        let response = self.query(&request(35, 1, 8, Header::Plain, Body::new().i32(0)))?;
        let mut cursor = Cursor(&response);
        let _throttle = cursor.i32()?;
        let mut errors = BTreeMap::new();
        for _ in 0..cursor.i32()? {
            let (error, dir, topics) = (cursor.i16()?, cursor.string()?, cursor.i32()?);
            ensure!(
                topics == 0,
                "DescribeLogDirs returned {topics} topics in {dir}, but none were requested"
            );
            errors.insert(dir, error);
        }
        Ok(errors)
    }

    /// A consumer's Fetch (version 4) from an offset on: the error, and whole batches, of which the first may begin
    /// before the offset.
    pub fn fetch(&mut self, topic: &str, partition: i32, offset: i64) -> Result<(i16, Vec<u8>)> {
        let body = Body::new().i32(-1).i32(100).i32(1).i32(1 << 20).i8(0);
        let body = body.i32(1).string(topic).i32(1).i32(partition).i64(offset).i32(1 << 20);
        let response = self.query(&request(1, 4, 7, Header::Plain, body))?;
        let mut cursor = Cursor(&response);
        let (_throttle, _topics, _name) = (cursor.i32()?, cursor.i32()?, cursor.string()?);
        let (_partitions, _partition, error) = (cursor.i32()?, cursor.i32()?, cursor.i16()?);
        let (_high_watermark, _last_stable, aborted) = (cursor.i64()?, cursor.i64()?, cursor.i32()?);
        cursor.take(16 * usize::try_from(aborted).unwrap_or(0))?;
        let batches = if cursor.i32()? > 0 { cursor.0.to_vec() } else { Vec::new() };
        Ok((error, batches))
    }

    /// Requests the end offset until the broker has become the partition's leader.
    pub fn await_leader(&mut self, topic: &str, partition: i32) -> Result<()> {
        let body = Body::new().i32(-1).i32(1).string(topic).i32(1).i32(partition).i64(-1);
        let deadline = Instant::now() + Duration::from_secs(20);
        loop {
            let response = self.query(&request(2, 1, 4, Header::Plain, body.clone()))?;
            let mut cursor = Cursor(&response);
            let (_topics, _name, _partitions, _partition) =
                (cursor.i32()?, cursor.string()?, cursor.i32()?, cursor.i32()?);
            match cursor.i16()? {
                0 => return Ok(()),
                // Metadata propagation sends no notification (tidy: thread::sleep).
                3 | 5 | 6 if Instant::now() < deadline => std::thread::sleep(Duration::from_millis(5)),
                error => bail!("{topic}-{partition} has no leader: error {error}"),
            }
        }
    }
}

/// Waits until all reachable brokers have applied the metadata that is committed now. An Apache Kafka broker applies a
/// change after the controller has responded, and only after it has created the logs of the previous change.
pub fn await_applied(bootstrap: &str) -> Result<()> {
    await_applied_as(&Access::default(), bootstrap)
}

/// Like [`await_applied`], on secured brokers.
pub fn await_applied_as(access: &Access, bootstrap: &str) -> Result<()> {
    let open = |address: &str| access.connect(address.parse().ok()?, Duration::from_secs(20)).ok();
    let mut brokers: Vec<_> = bootstrap.split(',').filter_map(open).collect();
    let deadline = Instant::now() + Duration::from_secs(60);
    let mut committed = None;
    while committed.is_none() {
        ensure!(Instant::now() < deadline, "no broker reports the high watermark of the metadata log");
        committed = brokers.iter_mut().find_map(|broker| Some(broker.quorum().ok()?.high_watermark));
        if committed.is_none() {
            crate::process::pause();
        }
    }
    for broker in &mut brokers {
        while Some(broker.applied()? + 1) < committed {
            ensure!(Instant::now() < deadline, "a broker does not apply the metadata up to {committed:?}");
            // Metadata propagation sends no notification (tidy: thread::sleep).
            std::thread::sleep(Duration::from_millis(5));
        }
    }
    Ok(())
}

/// Makes a single broker create `__consumer_offsets`, and waits until it has loaded all partitions of that topic.
pub fn await_coordinators(address: SocketAddr) -> Result<()> {
    await_coordinators_as(&Access::default(), address)
}

/// Like [`await_coordinators`], on a secured broker.
pub fn await_coordinators_as(access: &Access, address: SocketAddr) -> Result<()> {
    const UNKNOWN_MEMBER_ID: i16 = 25;
    let mut connection = access.connect(address, Duration::from_secs(20))?;
    let deadline = Instant::now() + Duration::from_secs(60);
    let mut await_code = |key: i16, body: Body, expected: i16| {
        let payload = request(key, 0, 1, Header::Plain, body);
        loop {
            let code = Cursor(&connection.query(&payload)?).i16()?;
            if code == expected {
                return Ok(());
            }
            ensure!(
                Instant::now() < deadline,
                "the group coordinator still returns error {code} for API {key}"
            );
            crate::process::pause();
        }
    };
    await_code(10, Body::new().string("any"), 0)?;
    // Consecutive characters have consecutive hashes, so these group ids cover all 50 partitions.
    ('A'..).take(50).try_for_each(|id| {
        await_code(12, Body::new().string(&id.to_string()).i32(1).string("m"), UNKNOWN_MEMBER_ID)
    })
}

/// The metadata quorum as its leader sees it.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Quorum {
    pub leader: i32,
    pub epoch: i32,
    pub high_watermark: i64,
    /// The directory id of each voter.
    pub voters: BTreeMap<i32, Vec<u8>>,
}

/// A partition as a broker sees it.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Replicas {
    /// -1 without one.
    pub leader: i32,
    pub replicas: Vec<i32>,
    pub isr: Vec<i32>,
}

/// The cluster as a broker sees it.
#[derive(Clone, Debug, Default)]
pub struct Metadata {
    /// Unfenced brokers: id and `host:port`.
    pub brokers: BTreeMap<i32, String>,
    pub partitions: BTreeMap<(String, i32), Replicas>,
}

/// Reads a response's fields in order.
pub struct Cursor<'a>(pub &'a [u8]);

impl<'a> Cursor<'a> {
    pub fn take(&mut self, count: usize) -> Result<&'a [u8]> {
        let (head, rest) = self.0.split_at_checked(count).context("the response ends early")?;
        self.0 = rest;
        Ok(head)
    }
    pub fn i8(&mut self) -> Result<i8> {
        Ok(self.take(1)?[0] as i8)
    }
    pub fn i16(&mut self) -> Result<i16> {
        Ok(i16::from_be_bytes(self.take(2)?.try_into()?))
    }
    pub fn i32(&mut self) -> Result<i32> {
        Ok(i32::from_be_bytes(self.take(4)?.try_into()?))
    }
    pub fn i64(&mut self) -> Result<i64> {
        Ok(i64::from_be_bytes(self.take(8)?.try_into()?))
    }
    /// An unsigned varint.
    pub fn varint(&mut self) -> Result<usize> {
        let (mut value, mut shift) = (0, 0);
        loop {
            let byte = self.i8()? as u8;
            value |= usize::from(byte & 0x7f) << shift;
            shift += 7;
            if byte < 0x80 || shift > 28 {
                return Ok(value);
            }
        }
    }
    pub fn string(&mut self) -> Result<String> {
        let length = self.i16()?;
        Ok(if length < 0 {
            String::new()
        } else {
            String::from_utf8_lossy(self.take(length as usize)?).into_owned()
        })
    }
    /// A compact string, null included, of less than 127 bytes.
    pub fn short(&mut self) -> Result<&'a [u8]> {
        let length = self.i8()?;
        self.take(usize::try_from(length)?.saturating_sub(1))
    }
    pub fn bytes(&mut self) -> Result<&'a [u8]> {
        let length = self.i32()?;
        self.take(length.max(0) as usize)
    }
}
