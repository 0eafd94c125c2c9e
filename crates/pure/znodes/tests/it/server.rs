//! A standalone server in memory, which commits each command at once.

use std::cell::RefCell;
use std::collections::{BTreeMap, VecDeque};
use std::io::{self, Read, Write};
use std::rc::Rc;

use ottla_zk_protocol::{Acl, ConnectRequest, ConnectResponse, Decode, Encode, Request, write_frame};
use ottla_znodes::{Command, Config, ConnectionId, Database, Flow, Outcome, Tree};

use crate::workload::SUPER_DIGEST;
use crate::workload::client::{Client, Session};

#[derive(Clone)]
pub struct Server(pub Rc<RefCell<State>>);

pub struct State {
    pub database: Database,
    pub time_ms: i64,
    /// The zxid, time and command of each entry.
    pub log: Vec<(i64, i64, Vec<u8>)>,
    /// The unread bytes of each connection that was ever dialed.
    outputs: BTreeMap<ConnectionId, VecDeque<u8>>,
}

/// A connection. Each `write` is one frame, and `read` fails instead of blocking.
pub struct Wire {
    server: Server,
    id: ConnectionId,
    is_connected: bool,
}

pub fn config() -> Config {
    Config { super_digest: Some(SUPER_DIGEST.to_owned()), ttl_nodes: true, ..Config::default() }
}

pub fn create(path: &str, flags: i32) -> Request<'_> {
    Request::Create { path, data: None, acl: vec![Acl::OPEN], flags }
}

impl Server {
    pub fn new(config: Config, tree: Tree) -> Self {
        let database = Database::new(config, tree);
        Self(Rc::new(RefCell::new(State { database, time_ms: 1, log: Vec::new(), outputs: BTreeMap::new() })))
    }

    pub fn empty() -> Self {
        Self::new(config(), Tree::new())
    }

    pub fn dial(&self) -> Wire {
        let outputs = &mut self.0.borrow_mut().outputs;
        let id = ConnectionId(outputs.len() as u64);
        outputs.insert(id, VecDeque::new());
        Wire { server: self.clone(), id, is_connected: false }
    }

    pub fn client(&self) -> Client<Wire> {
        self.resume(Session::default()).unwrap()
    }

    pub fn resume(&self, session: Session) -> Option<Client<Wire>> {
        Client::connect(self.dial(), session).unwrap()
    }

    /// Commits a command of the server's own.
    pub fn commit(&self, command: &Command<'_>) {
        self.0.borrow_mut().commit(&encoded(command));
    }

    pub fn tree<T>(&self, read: impl FnOnce(&Tree) -> T) -> T {
        read(self.0.borrow().database.tree())
    }
}

pub fn encoded(value: &impl Encode) -> Vec<u8> {
    let mut bytes = Vec::new();
    value.encode(&mut bytes);
    bytes
}

impl State {
    fn commit(&mut self, command: &[u8]) -> Outcome<'_> {
        let zxid = self.database.tree().last_zxid() + 1;
        self.time_ms += 1;
        self.log.push((zxid, self.time_ms, command.to_vec()));
        let notify = |id, frame: &[u8]| self.outputs.get_mut(&id).unwrap().extend(frame);
        self.database.apply(zxid, self.time_ms, command, notify).unwrap()
    }

    fn connect(&mut self, id: ConnectionId, mut body: &[u8], out: &mut Vec<u8>) {
        let ConnectRequest { session_id, password, timeout_ms, read_only, .. } =
            Decode::decode(&mut body).unwrap();
        let password = if session_id == 0 { &[7; 16] } else { password };
        let mut response = ConnectResponse::expired(read_only);
        if let Outcome::Connected { session, .. } =
            self.commit(&encoded(&Command::Connect { session_id, password, timeout_ms }))
        {
            self.database.open(id, session, [127, 0, 0, 1].into());
            response = ConnectResponse { timeout_ms, session_id: session.session_id, password, read_only };
        }
        write_frame(out, &response);
    }
}

impl Write for Wire {
    fn write(&mut self, frame: &[u8]) -> io::Result<usize> {
        let state = &mut *self.server.0.borrow_mut();
        let (body, mut command, mut out) = (&frame[4..], Vec::new(), Vec::new());
        if !std::mem::replace(&mut self.is_connected, true) {
            state.connect(self.id, body, &mut out);
        } else if state.database.prepare(self.id, body, &mut command) {
            let (Outcome::Response { frame, .. } | Outcome::Closed { frame, .. }) = state.commit(&command)
            else {
                panic!("a write has a response");
            };
            out.extend(frame);
        } else if let Flow::Close(_) = state.database.read(self.id, body, &mut out) {
            state.database.close(self.id);
        }
        state.outputs.get_mut(&self.id).unwrap().extend(out);
        Ok(frame.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl Read for Wire {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.server.0.borrow_mut().outputs.get_mut(&self.id).unwrap().read(buffer)
    }
}

impl Drop for Wire {
    fn drop(&mut self) {
        self.server.0.borrow_mut().database.close(self.id);
    }
}
