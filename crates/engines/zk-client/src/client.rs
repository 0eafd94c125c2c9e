//! The requests of a session. Paths are relative to the chroot.

use std::collections::{BTreeMap, VecDeque};
use std::io::{self, ErrorKind};
use std::time::{Duration, Instant};

use ottla_zk_protocol::{
    Acl, Credentials, Decode, ErrorCode, EventKind, FRAME_BYTES_MAX, Request, Response, ResponseHeader, Stat,
    WatchEvent, WatchMode, flags, validate_path, xid,
};

use crate::connection::Connection;
use crate::{Config, Error};

/// The most requests that are sent before their responses are read. They must fit into the socket buffers.
const IN_FLIGHT_MAX: usize = 256;
/// The most watch events that may arrive while the caller sends requests instead of reading them.
const QUEUED_EVENTS_MAX: usize = 100_000;
/// How long a dropped client waits for the server to close its session.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(1);

/// A znode's content. Null data reads as empty.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Znode {
    pub data: Vec<u8>,
    pub stat: Stat,
}

/// Znodes by path.
pub type Znodes = BTreeMap<String, Znode>;

/// A change of a watched znode.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Event {
    pub kind: EventKind,
    pub path: String,
}

/// A ZooKeeper session. Dropping it closes the session.
///
/// The session expires if the caller neither sends a request nor waits in [`Client::next_event`] for its timeout.
pub struct Client {
    connection: Connection,
    chroot: String,
    timeout: Duration,
    last_xid: i32,
    last_sent: Instant,
    events: VecDeque<Event>,
}

/// Returns the path of a child.
pub fn child_path(parent: &str, name: &str) -> String {
    format!("{}/{name}", parent.trim_end_matches('/'))
}

impl Client {
    /// Opens a session and sends the credentials, if there are any.
    pub fn connect(config: &Config) -> Result<Self, Error> {
        if config.digest.as_ref().is_some_and(|digest| !digest.expose().contains(':')) {
            return Err(Error::Invalid("digest credentials must have the form NAME:PASSWORD".to_owned()));
        }
        let mut client = Self {
            connection: Connection::open(config)?,
            chroot: config.chroot.clone(),
            timeout: config.timeout,
            last_xid: 0,
            last_sent: Instant::now(),
            events: VecDeque::new(),
        };
        if let Some(digest) = &config.digest {
            let secret = Credentials(digest.expose().as_bytes());
            client.send(xid::AUTH, &Request::Auth { kind: 0, scheme: "digest", secret })?;
            if client.response(xid::AUTH)?.0 != ErrorCode::OK {
                return Err(Error::Unreachable("the server rejected digest authentication".to_owned()));
            }
        }
        Ok(client)
    }

    /// Waits until this session's server has applied everything that its leader has committed.
    pub fn sync(&mut self) -> Result<(), Error> {
        self.call("/", &Request::Sync { path: "/" }, |_| Some(()))
    }

    pub fn get(&mut self, path: &str) -> Result<Znode, Error> {
        self.call(path, &Request::GetData { path: &self.absolute(path)?, watch: false }, znode)
    }

    /// Returns the sorted names of a znode's children.
    pub fn children(&mut self, path: &str) -> Result<Vec<String>, Error> {
        self.call(path, &Request::GetChildren { path: &self.absolute(path)?, watch: false }, names)
    }

    /// Returns the paths of all znodes below `path`, each after its parent.
    pub fn descendants(&mut self, path: &str) -> Result<Vec<String>, Error> {
        let mut level: Vec<String> = self.children(path)?.iter().map(|name| child_path(path, name)).collect();
        let mut all = Vec::new();
        while !level.is_empty() {
            let next = self.children_of_all(&level)?;
            all.append(&mut level);
            level = next;
        }
        Ok(all)
    }

    /// Reads the znodes at and below `roots`, and leaves out those that do not exist. The read is not atomic.
    pub fn read_trees(&mut self, roots: &[&str]) -> Result<Znodes, Error> {
        let mut level: Vec<String> = roots.iter().map(|root| (*root).to_owned()).collect();
        let mut all = Znodes::new();
        while !level.is_empty() {
            let found = self.read_all(&level, |path| Request::GetData { path, watch: false }, znode)?;
            let parents = found.iter().filter(|(_, znode)| znode.stat.num_children > 0);
            level = self.children_of_all(&parents.map(|(path, _)| path.clone()).collect::<Vec<_>>())?;
            all.extend(found);
        }
        Ok(all)
    }

    /// Creates a znode that is open to everyone, and returns its path. `mode` is one of [`flags`].
    pub fn create(&mut self, path: &str, data: &[u8], mode: i32) -> Result<String, Error> {
        // The name of a sequential znode may be empty before its number is appended.
        let absolute = match mode {
            flags::SEQUENTIAL | flags::EPHEMERAL_SEQUENTIAL if path.ends_with('/') => {
                child_path(&self.absolute(if path == "/" { path } else { &path[..path.len() - 1] })?, "")
            }
            _ => self.absolute(path)?,
        };
        let request =
            Request::Create { path: &absolute, data: Some(data), acl: vec![Acl::OPEN], flags: mode };
        let created = self.call(path, &request, |response| match response {
            Response::Path(path) => Some(path.to_owned()),
            _ => None,
        })?;
        Ok(relative(&self.chroot, &created))
    }

    /// Replaces a znode's data if it has this version. The version -1 matches any.
    pub fn set(&mut self, path: &str, data: &[u8], version: i32) -> Result<(), Error> {
        self.call(path, &Request::SetData { path: &self.absolute(path)?, data: Some(data), version }, |_| {
            Some(())
        })
    }

    /// Deletes a znode without children if it has this version. The version -1 matches any.
    pub fn delete(&mut self, path: &str, version: i32) -> Result<(), Error> {
        self.call(path, &Request::Delete { path: &self.absolute(path)?, version }, |_| Some(()))
    }

    /// Sets a persistent watch. The znode need not exist.
    pub fn watch(&mut self, path: &str, mode: WatchMode) -> Result<(), Error> {
        self.call(path, &Request::AddWatch { path: &self.absolute(path)?, mode }, |_| Some(()))
    }

    /// Waits for the next watch event, and keeps the session alive meanwhile.
    pub fn next_event(&mut self) -> Result<Event, Error> {
        let interval = (self.connection.session_timeout / 3).max(Duration::from_millis(1));
        loop {
            if let Some(event) = self.events.pop_front() {
                return Ok(event);
            }
            // Events do not count as activity of the session, so pings are due even while they keep arriving.
            let until_ping = interval.saturating_sub(self.last_sent.elapsed());
            if until_ping.is_zero() {
                self.send(xid::PING, &Request::Ping)?;
                self.response(xid::PING)?;
                continue;
            }
            self.connection.set_timeout(until_ping)?;
            let received = self.receive();
            self.connection.set_timeout(self.timeout)?;
            match received {
                Ok(None) => {}
                Ok(Some(_)) => return Err(Error::Unexpected),
                Err(Error::Disconnected(error)) if error.kind() == ErrorKind::TimedOut => {}
                Err(error) => return Err(error),
            }
        }
    }

    fn children_of_all(&mut self, parents: &[String]) -> Result<Vec<String>, Error> {
        let found = self.read_all(parents, |path| Request::GetChildren { path, watch: false }, names)?;
        Ok(found
            .iter()
            .flat_map(|(parent, names)| names.iter().map(|name| child_path(parent, name)))
            .collect())
    }

    /// Sends a pipelined request for each path, and returns the results of the paths that exist.
    fn read_all<T>(
        &mut self,
        paths: &[String],
        request: fn(&str) -> Request<'_>,
        convert: fn(Response<'_>) -> Option<T>,
    ) -> Result<Vec<(String, T)>, Error> {
        let mut found = Vec::new();
        for paths in paths.chunks(IN_FLIGHT_MAX) {
            let (mut frames, mut xids) = (Vec::new(), Vec::new());
            for path in paths {
                let xid = self.next_xid();
                request(&self.absolute(path)?).write(xid, &mut frames);
                xids.push(xid);
            }
            self.send_frames(&frames)?;
            // Read every response before an error is returned, so that the session stays usable.
            let responses = xids.into_iter().map(|xid| self.response(xid)).collect::<Result<Vec<_>, _>>()?;
            for (path, response) in paths.iter().zip(responses) {
                if response.0 != ErrorCode::NO_NODE {
                    found.push((path.clone(), decode(path, &request(path), &response, convert)?));
                }
            }
        }
        Ok(found)
    }

    fn call<T>(
        &mut self,
        path: &str,
        request: &Request<'_>,
        convert: fn(Response<'_>) -> Option<T>,
    ) -> Result<T, Error> {
        let xid = self.next_xid();
        self.send(xid, request)?;
        decode(path, request, &self.response(xid)?, convert)
    }

    fn send(&mut self, xid: i32, request: &Request<'_>) -> Result<(), Error> {
        let mut frame = Vec::new();
        request.write(xid, &mut frame);
        // A server would close the connection without naming the cause.
        if frame.len() - 4 > FRAME_BYTES_MAX {
            let bytes = frame.len() - 4;
            return Err(Error::Invalid(format!(
                "the request has {bytes} bytes, but the limit is {FRAME_BYTES_MAX}"
            )));
        }
        Ok(self.send_frames(&frame)?)
    }

    fn send_frames(&mut self, frames: &[u8]) -> io::Result<()> {
        self.last_sent = Instant::now();
        self.connection.send(frames)
    }

    /// Waits for the next response, which must have this xid, and returns its error code and its body.
    fn response(&mut self, xid: i32) -> Result<(ErrorCode, Vec<u8>), Error> {
        loop {
            match self.receive()? {
                Some((header, body)) if header.xid == xid => return Ok((header.error, body)),
                Some(_) => return Err(Error::Unexpected),
                None => {}
            }
        }
    }

    /// Reads one frame. Queues an event, and returns a response.
    fn receive(&mut self) -> Result<Option<(ResponseHeader, Vec<u8>)>, Error> {
        let mut body = self.connection.receive()?;
        let header = ResponseHeader::decode(&mut body)?;
        if header.xid != xid::EVENT {
            return Ok(Some((header, body.to_vec())));
        }
        if self.events.len() == QUEUED_EVENTS_MAX {
            return Err(
                io::Error::other(format!("more than {QUEUED_EVENTS_MAX} watch events are unread")).into()
            );
        }
        let WatchEvent { kind, path, .. } = WatchEvent::decode(&mut body)?;
        self.events.push_back(Event { kind, path: relative(&self.chroot, path) });
        Ok(None)
    }

    fn next_xid(&mut self) -> i32 {
        self.last_xid = self.last_xid.checked_add(1).unwrap_or(1);
        self.last_xid
    }

    fn absolute(&self, path: &str) -> Result<String, Error> {
        validate_path(path)
            .map_err(|error| Error::Invalid(format!("{path:?} is not a znode path: {error}")))?;
        Ok(if path == "/" && !self.chroot.is_empty() {
            self.chroot.clone()
        } else {
            self.chroot.clone() + path
        })
    }
}

impl Drop for Client {
    fn drop(&mut self) {
        // If this fails, the session expires instead.
        let _ = self.connection.set_timeout(CLOSE_TIMEOUT);
        let _ = self.call("/", &Request::CloseSession, |_| Some(()));
    }
}

fn relative(chroot: &str, path: &str) -> String {
    match path.strip_prefix(chroot).unwrap_or(path) {
        "" => "/".to_owned(),
        rest => rest.to_owned(),
    }
}

fn decode<T>(
    path: &str,
    request: &Request<'_>,
    (code, body): &(ErrorCode, Vec<u8>),
    convert: fn(Response<'_>) -> Option<T>,
) -> Result<T, Error> {
    if *code != ErrorCode::OK {
        return Err(Error::Rejected { path: path.to_owned(), code: *code });
    }
    convert(Response::decode(request.op(), &mut body.as_slice())?).ok_or(Error::Unexpected)
}

fn znode(response: Response<'_>) -> Option<Znode> {
    let Response::Data { data, stat } = response else { return None };
    Some(Znode { data: data.unwrap_or_default().to_vec(), stat })
}

fn names(response: Response<'_>) -> Option<Vec<String>> {
    let Response::Names(mut names) = response else { return None };
    names.sort_unstable();
    Some(names.into_iter().map(str::to_owned).collect())
}
