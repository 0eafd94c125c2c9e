//! One server's tree and connections: the entry points for requests and for committed log entries.

use core::net::IpAddr;
use std::borrow::Cow;

use ottla_zk_protocol::{
    Decode, DecodeError, Encode, ErrorCode, EventKind, OpCode, Request, RequestHeader, perms, write_event,
    write_response,
};

use crate::acl::AclList;
use crate::identities::is_same_secret;
use crate::read::Reader;
use crate::tree::{CONFIG_PATH, Session, Tree};
use crate::watches::{ConnectionId, Watches};
use crate::write::{Change, Transaction, Writer};
use crate::znode::parent_path;
use crate::{Attachment, Command, HashMap, Identities};

/// The configs of one server. Servers with different configs still apply the log alike.
#[derive(Clone)]
pub struct Config {
    /// The data of `/zookeeper/config`.
    pub ensemble: String,
    /// The digest id of the user that passes every ACL check (`DigestAuthenticationProvider.superDigest`).
    pub super_digest: Option<String>,
    /// Whether clients may create TTL znodes (`extendedTypesEnabled`).
    pub ttl_nodes: bool,
    /// The memory for the watches of one connection. A watch takes about 200 bytes plus its path.
    pub watch_bytes_per_connection_max: usize,
    /// The memory for all watches.
    pub watch_bytes_max: usize,
}

impl Default for Config {
    fn default() -> Self {
        Self {
            ensemble: String::new(),
            super_digest: None,
            ttl_nodes: false,
            watch_bytes_per_connection_max: 256 << 20,
            watch_bytes_max: 1 << 30,
        }
    }
}

/// The state of one server.
pub struct Database {
    config: Config,
    tree: Tree,
    connections: HashMap<ConnectionId, Connection>,
    watches: Watches,
    /// Empty between log entries.
    journal: Vec<Change>,
    /// The response to the last log entry.
    response: Vec<u8>,
}

struct Connection {
    session: Attachment,
    identities: Identities,
}

/// The server's next step for a connection after [`Database::read`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[must_use]
pub enum Flow {
    Continue,
    /// Send the pending frames, and close the connection for this reason.
    Close(&'static str),
}

/// The result of a log entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Outcome<'a> {
    /// A session was opened or resumed. Any older connection of it must be closed.
    Connected {
        session: Attachment,
        timeout_ms: i32,
    },
    /// The session to resume is unknown, or the password is wrong.
    Rejected,
    /// The response to the oldest pending write of the connection with this attachment.
    Response {
        session: Attachment,
        frame: &'a [u8],
    },
    /// A session ended. `frame` is the response to `closeSession`, or empty if the session expired.
    Closed {
        session: Attachment,
        frame: &'a [u8],
    },
    None,
}

/// Returns whether `body` is an `auth` request, which is served on arrival instead of in its turn.
pub fn is_auth(mut body: &[u8]) -> bool {
    RequestHeader::decode(&mut body).is_ok_and(|header| header.op == OpCode::AUTH)
}

impl Database {
    pub fn new(config: Config, mut tree: Tree) -> Self {
        let slot = tree.find(CONFIG_PATH).expect("every tree has the system znodes");
        tree.replace(slot, tree.get(slot).with_data(Some(config.ensemble.as_bytes())));
        let watches =
            Watches::new(config.watch_bytes_per_connection_max, config.watch_bytes_max, tree.hasher.clone());
        Self {
            config,
            tree,
            connections: HashMap::default(),
            watches,
            journal: Vec::new(),
            response: Vec::new(),
        }
    }

    pub fn tree(&self) -> &Tree {
        &self.tree
    }

    /// Registers a connection after its [`Outcome::Connected`].
    pub fn open(&mut self, connection: ConnectionId, session: Attachment, peer: IpAddr) {
        self.connections.insert(connection, Connection { session, identities: Identities::new(peer) });
    }

    /// Drops a connection's identities and watches. Its session stays open.
    pub fn close(&mut self, connection: ConnectionId) {
        self.connections.remove(&connection);
        self.watches.remove_connection(connection);
    }

    /// Returns the session id and the path of each watch, sorted.
    pub fn watches(&self) -> impl Iterator<Item = (i64, &str)> {
        let mut sessions: Vec<_> =
            self.connections.iter().map(|(id, open)| (open.session.session_id, *id)).collect();
        sessions.sort_unstable();
        sessions
            .into_iter()
            .flat_map(|(session_id, id)| self.watches.paths(id).map(move |path| (session_id, path)))
    }

    /// Returns the number of pairs of a connection and a path that it watches.
    pub fn watch_count(&self) -> usize {
        self.watches.count()
    }

    /// Appends the [`Command`] for `body` and returns true if it is a well-formed write, `sync` or `closeSession`.
    /// Every other request is for [`Self::read`].
    pub fn prepare(&self, connection: ConnectionId, body: &[u8], command: &mut Vec<u8>) -> bool {
        let mut input = body;
        if let Ok(RequestHeader { op, .. }) = RequestHeader::decode(&mut input)
            && op.is_write()
            && Request::decode(op, &mut input).is_ok()
            && let Some(Connection { session, identities }) = self.connections.get(&connection)
        {
            let (identities, ttl_nodes) = (Cow::Borrowed(identities), self.config.ttl_nodes);
            Command::Request { session: *session, identities, ttl_nodes, body }.encode(command);
            return true;
        }
        false
    }

    /// Serves a request that is not logged, and appends the frames to send. It also serves `sync`, without waiting.
    pub fn read(&mut self, connection: ConnectionId, mut body: &[u8], out: &mut Vec<u8>) -> Flow {
        let Some(Connection { session, identities }) = self.connections.get_mut(&connection) else {
            return Flow::Close("the connection has no session");
        };
        let Ok(RequestHeader { xid, op }) = RequestHeader::decode(&mut body) else {
            return Flow::Close("a frame is shorter than a request header");
        };
        let mut zxid = self.tree.last_zxid;
        let (result, flow) = match Request::decode(op, &mut body) {
            Ok(Request::Auth { scheme, secret, .. }) => {
                // The response overtakes earlier requests, so it must not advance the client's last zxid.
                zxid = 0;
                match identities.authenticate(scheme, secret.0, self.config.super_digest.as_deref()) {
                    Ok(()) => (Ok(()), Flow::Continue),
                    Err(reason) => (Err(ErrorCode::AUTH_FAILED), Flow::Close(reason)),
                }
            }
            Ok(Request::Sasl { .. }) => (Err(ErrorCode::AUTH_FAILED), Flow::Close("SASL is not supported")),
            Ok(request) => {
                let (tree, watches, session_id) = (&self.tree, &mut self.watches, session.session_id);
                let mut reader = Reader { tree, watches, connection, session_id, identities };
                // Clients ignore the response to `setWatches`, so an error would lose watches unnoticed.
                if reader.restore_watches(&request, out).is_err() {
                    return Flow::Close("the watches to restore exceed the memory limit");
                }
                write_response(out, xid, zxid, |out| reader.execute(&request, out));
                return Flow::Continue;
            }
            Err(_) if matches!(Request::decode(op, &mut &[][..]), Err(DecodeError::Type(_))) => {
                (Err(ErrorCode::UNIMPLEMENTED), Flow::Close("a request has an unknown type"))
            }
            Err(_) => (Err(ErrorCode::MARSHALLING_ERROR), Flow::Continue),
        };
        write_response(out, xid, zxid, |_| result);
        flow
    }

    /// Records that the log has reached `zxid` with an entry that is no command.
    pub fn advance(&mut self, zxid: i64) {
        self.tree.last_zxid = self.tree.last_zxid.max(zxid);
    }

    /// Applies a committed [`Command`] with the leader's wall-clock time. `notify` receives the frame of each watch
    /// event, which the server must send before the response.
    ///
    /// An error means that the log is corrupt or from a newer version; the tree is then unchanged.
    ///
    /// # Panics
    ///
    /// Panics unless `zxid` is greater than the last one.
    pub fn apply(
        &mut self,
        zxid: i64,
        time_ms: i64,
        mut command: &[u8],
        mut notify: impl FnMut(ConnectionId, &[u8]),
    ) -> Result<Outcome<'_>, DecodeError> {
        assert!(zxid > self.tree.last_zxid, "zxid {zxid:#x} follows {:#x}", self.tree.last_zxid);
        let Self { tree, journal, response, connections, watches, .. } = self;
        response.clear();
        let mut transaction = Transaction { tree, journal, zxid, time_ms };
        let outcome = match Command::decode(&mut command)? {
            Command::Connect { session_id, password, timeout_ms } => {
                connect(transaction.tree, zxid, session_id, password, timeout_ms)
            }
            Command::Request { session, identities, ttl_nodes, mut body } => {
                let RequestHeader { xid, op } = RequestHeader::decode(&mut body)?;
                let request = Request::decode(op, &mut body)?;
                let writer = Writer { session_id: session.session_id, identities: &identities, ttl_nodes };
                let attached = check_attachment(transaction.tree, session);
                write_response(response, xid, zxid, |out| {
                    attached.and_then(|()| transaction.execute(&writer, &request, out))
                });
                match (op, attached) {
                    (OpCode::CLOSE_SESSION, Ok(())) => Outcome::Closed { session, frame: response },
                    _ => Outcome::Response { session, frame: response },
                }
            }
            Command::ExpireSession { session } if check_attachment(transaction.tree, session).is_ok() => {
                transaction.close_session(session.session_id);
                Outcome::Closed { session, frame: &[] }
            }
            Command::ExpireSession { .. } => Outcome::None,
            Command::Reap { path } => {
                transaction.remove_if(path, |znode| znode.is_reapable(time_ms));
                Outcome::None
            }
        };
        tree.last_zxid = zxid;
        if watches.count() == 0 {
            journal.clear();
        }
        let mut frame = Vec::new();
        let mut send = |kind, path: &str, acl: &AclList| {
            frame.clear();
            for id in watches.trigger(kind, path) {
                if connections.get(&id).is_some_and(|open| acl.check(perms::READ, &open.identities).is_ok()) {
                    if frame.is_empty() {
                        write_event(&mut frame, zxid, kind, path);
                    }
                    notify(id, &frame);
                }
            }
        };
        for Change { kind, znode, parent } in journal.drain(..) {
            send(kind, znode.path(), &znode.acl);
            if let Some(((acl, _), path)) = parent.zip(parent_path(znode.path())) {
                send(EventKind::CHILDREN_CHANGED, path, &acl);
            }
        }
        Ok(outcome)
    }
}

/// Opens or resumes a session. A new session's id is its zxid, unless an imported session has that id.
fn connect(
    tree: &mut Tree,
    zxid: i64,
    mut session_id: i64,
    password: &[u8],
    timeout_ms: i32,
) -> Outcome<'static> {
    let Ok(password) = password.try_into() else { return Outcome::Rejected };
    if session_id == 0 {
        session_id = zxid;
        while tree.sessions.contains_key(&session_id) {
            session_id += 1;
        }
    } else if !tree
        .sessions
        .get(&session_id)
        .is_some_and(|session| is_same_secret(session.password, password))
    {
        return Outcome::Rejected;
    }
    tree.sessions.insert(session_id, Session { timeout_ms, generation: zxid, password });
    Outcome::Connected { session: Attachment { session_id, generation: zxid }, timeout_ms }
}

fn check_attachment(tree: &Tree, attachment: Attachment) -> Result<(), ErrorCode> {
    let session = tree.sessions.get(&attachment.session_id).ok_or(ErrorCode::SESSION_EXPIRED)?;
    if session.generation == attachment.generation { Ok(()) } else { Err(ErrorCode::SESSION_MOVED) }
}
