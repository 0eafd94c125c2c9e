//! Seeded random operations by three clients, and their transcript without anything that differs between runs.
//!
//! The tests of this crate run them on a `Database`, and the black-box tests on Ottla and Apache ZooKeeper. In a
//! transcript, `#n` is the zxid of step n and `$n` is the session that step n opened.

pub mod client;
mod requests;

use std::collections::BTreeMap;
use std::io::{self, Read, Write};
use std::ops::Range;

use anyhow::{Context, Result, ensure};
use client::{Client, Session};
use fastrand::Rng;
use ottla_zk_protocol::{Acl, Decode, ErrorCode, Request, Response, ResponseHeader, Stat, WatchEvent};
use requests::Requests;
pub use requests::{SUPER_DIGEST, SUPER_SECRET};

/// The seeds of the recording of Apache ZooKeeper.
pub const RECORDED_SEEDS: Range<u64> = 0..4;
const STEPS_PER_SEED: usize = 500;
const CLIENTS: usize = 3;

/// Runs the operations of each seed below a root of its own. `dial` connects the client with the given index from
/// 127.0.0.1. The server must allow TTL znodes and have the [`SUPER_DIGEST`].
///
/// Returns the transcript and the sessions that stay open.
pub fn run<W: Read + Write>(
    seeds: Range<u64>,
    dial: &dyn Fn(usize) -> io::Result<W>,
) -> Result<(Vec<String>, Vec<Session>)> {
    let mut run =
        Run { dial, clients: Vec::new(), offline: BTreeMap::new(), transcript: Transcript::default() };
    let mut sessions = Vec::new();
    for seed in seeds {
        run.run_seed(seed)
            .with_context(|| format!("seed {seed}, after {:?}", run.transcript.lines.last()))?;
        sessions.extend(run.clients.drain(..).flatten().map(|client| client.session));
        sessions.extend(std::mem::take(&mut run.offline).into_values());
    }
    Ok((run.transcript.lines, sessions))
}

/// Fails with the first line that differs, and the lines before it.
pub fn compare(expected: &[impl AsRef<str>], actual: &[String]) -> Result<()> {
    for (index, (expected, line)) in expected.iter().zip(actual).enumerate() {
        let (before, expected) = (&actual[index.saturating_sub(10)..index], expected.as_ref());
        ensure!(
            expected == line,
            "after\n{}\nApache ZooKeeper: {expected}\nOttla:            {line}",
            before.join("\n")
        );
    }
    ensure!(expected.len() == actual.len(), "expected {} lines, but got {}", expected.len(), actual.len());
    Ok(())
}

/// Returns a line with the exact data, ACL and `Stat` of `root` and each znode below it, except `/zookeeper/config`.
pub fn dump(wire: impl Read + Write, root: &str) -> Result<Vec<String>> {
    let mut client = Client::connect(wire, Session::default())?.context("open a session")?;
    client.log_in(SUPER_SECRET)?;
    let (mut lines, mut pending) = (Vec::new(), vec![root.to_owned()]);
    while let Some(path) = &pending.pop() {
        let data = brief(&client.expect(&Request::GetData { path, watch: false })?);
        if let Response::Acl { acl, .. } = client.expect(&Request::GetAcl { path })? {
            lines.push(format!("{path} {data} {}", brief(&acl)));
        }
        if let Response::Names(names) = client.expect(&Request::GetChildren { path, watch: false })? {
            let children = names.iter().map(|name| format!("{}/{name}", path.trim_end_matches('/')));
            pending.extend(children.filter(|child| child != "/zookeeper/config"));
        }
    }
    client.expect(&Request::CloseSession)?;
    lines.sort();
    Ok(lines)
}

struct Run<'a, W> {
    dial: &'a dyn Fn(usize) -> io::Result<W>,
    /// `None` while a client is not connected.
    clients: Vec<Option<Client<W>>>,
    /// The open sessions of the clients that are not connected.
    offline: BTreeMap<usize, Session>,
    transcript: Transcript,
}

impl<W: Read + Write> Run<'_, W> {
    fn run_seed(&mut self, seed: u64) -> Result<()> {
        let root = format!("/{seed}");
        let below = |names: &[&str]| names.iter().map(|name| format!("{root}{name}")).collect::<Vec<_>>();
        let paths = below(&[
            "", "/", "/a", "/a", "/a", "/b", "/b", "/\u{e9}", "/a/", "/a/a", "/a/a", "/b/a", "/a/a/a",
        ]);
        let (containers, mut sequential) = (below(&["/box", "/a/box"]), Vec::new());
        let mut rng = Rng::with_seed(seed);
        self.clients.resize_with(CLIENTS, || None);
        for index in 0..CLIENTS {
            self.connect(index, Session::default())?;
        }
        self.call(0, &Request::Create { path: &root, data: None, acl: vec![Acl::OPEN], flags: 0 })?;
        for _ in 0..STEPS_PER_SEED {
            let (index, recent) = (rng.usize(..CLIENTS), sequential.len().saturating_sub(3));
            let mut requests = Requests {
                rng: rng.fork(),
                paths: &paths,
                containers: &containers,
                sequential: &sequential[recent..],
            };
            match (self.clients[index].is_some(), rng.u8(..100)) {
                (true, 0) => {
                    let session = self.clients[index].as_ref().context("a client")?.session.clone();
                    self.call(index, &Request::CloseSession)?;
                    ensure!(!self.connect(index, session)?, "a closed session was resumed");
                    self.connect(index, Session::default())?;
                }
                (true, 1 | 2) => {
                    self.offline.extend(self.clients[index].take().map(|client| (index, client.session)))
                }
                (true, _) => {
                    let created = self.call(index, &requests.any())?;
                    sequential.extend(created.filter(|path| path.contains("00000")));
                }
                (false, ..25) => self.resume(index, &mut requests)?,
                (false, _) => {}
            }
        }
        Ok(())
    }

    /// Connects a client, and returns whether the server accepted the session.
    fn connect(&mut self, index: usize, session: Session) -> Result<bool> {
        let (step, is_new) = (self.transcript.next_step(), session.id == 0);
        self.clients[index] = Client::connect((self.dial)(index)?, session)?;
        let mut result = "expired".to_owned();
        if let Some(client) = &self.clients[index] {
            ensure!(is_new != self.transcript.sessions.contains_key(&client.session.id), "wrong session id");
            result = format!("${}", self.transcript.sessions.entry(client.session.id).or_insert(step));
        }
        self.transcript.lines.push(format!("{step} c{index} connect => {result}"));
        Ok(self.clients[index].is_some())
    }

    /// Tries a wrong password, resumes the session, and restores random watches.
    fn resume(&mut self, index: usize, requests: &mut Requests<'_>) -> Result<()> {
        let session = self.offline.remove(&index).context("a session to resume")?;
        let zxid = session.last_zxid;
        ensure!(
            !self.connect(index, Session { password: [1; 16], ..session })?,
            "a wrong password was accepted"
        );
        ensure!(self.connect(index, session)?, "the session has expired");
        let mut paths = |max| (0..requests.rng.u8(..=max)).map(|_| requests.path()).collect();
        let (data, exist, child, persistent, recursive) = (paths(4), paths(3), paths(4), paths(1), paths(1));
        let request = match requests.rng.u8(..3) {
            0 => Request::SetWatches { zxid, data, exist, child },
            _ => Request::SetWatches2 { zxid, data, exist, child, persistent, recursive },
        };
        self.call(index, &request).map(drop)
    }

    /// Records a request, its result, and the events of all clients. Returns the path that it created.
    fn call(&mut self, index: usize, request: &Request<'_>) -> Result<Option<String>> {
        let (step, transcript) = (self.transcript.next_step(), &mut self.transcript);
        let (zxid, result) = self.clients[index].as_mut().context("a client")?.call(request)?;
        let is_write = request.op().is_write() && !matches!(request, Request::Sync { .. });
        if is_write && result.is_ok() {
            ensure!(
                transcript.steps.keys().next_back().is_none_or(|last| *last < zxid),
                "the zxid did not rise"
            );
            transcript.steps.insert(zxid, step);
        }
        let created = match result {
            Ok(Response::Path(path) | Response::Created { path, .. }) if is_write => Some(path.to_owned()),
            _ => None,
        };
        let result = transcript.result(result)?;
        let mut shown = request.clone();
        if let Request::SetWatches { zxid, .. } | Request::SetWatches2 { zxid, .. } = &mut shown {
            *zxid = transcript.steps.range(..=*zxid).next_back().map_or(0, |(_, step)| *step as i64);
        }
        transcript.lines.push(format!("{step} c{index} {} => {result}", brief(&shown)));
        for (other, client) in self.clients.iter_mut().enumerate() {
            let Some(client) = client else { continue };
            // The writer's events precede its response. Another client's server may lag.
            if is_write && other != index {
                client.expect(&Request::Sync { path: "/" })?;
            }
            let mut events = Vec::new();
            for body in client.events.drain(..) {
                let (header, event) = <(ResponseHeader, WatchEvent<'_>)>::decode(&mut &body[..])?;
                let zxid = transcript.zxid(header.zxid)?;
                events.push(format!("  c{other} {zxid} {} {:?} {}", event.kind, event.path, event.state));
            }
            if *request == Request::CloseSession {
                // Apache ZooKeeper deletes the ephemeral znodes in the order of a hash table.
                events.sort();
            }
            transcript.lines.extend(events);
        }
        Ok(created)
    }
}

#[derive(Default)]
struct Transcript {
    lines: Vec<String>,
    step: usize,
    /// The step of each successful write's zxid.
    steps: BTreeMap<i64, usize>,
    /// The step that opened each session.
    sessions: BTreeMap<i64, usize>,
    /// The time of each zxid, which must be the same in every `Stat`.
    times: BTreeMap<i64, i64>,
}

impl Transcript {
    fn next_step(&mut self) -> usize {
        self.step += 1;
        self.step
    }

    fn zxid(&self, zxid: i64) -> Result<String> {
        match self.steps.get(&zxid) {
            Some(step) => Ok(format!("#{step}")),
            None if zxid <= 0 => Ok(zxid.to_string()),
            None if self.steps.keys().all(|&known| zxid < known) => Ok("earlier".to_owned()),
            None => anyhow::bail!("no write had the zxid {zxid:#x}"),
        }
    }

    fn stat(&mut self, stat: Stat) -> Result<String> {
        for (zxid, time) in [(stat.czxid, stat.ctime), (stat.mzxid, stat.mtime)] {
            let is_plausible = (zxid == 0) == (time == 0) && *self.times.entry(zxid).or_insert(time) == time;
            ensure!(is_plausible, "{stat:?} has a wrong time");
        }
        let (czxid, mzxid, pzxid) = (self.zxid(stat.czxid)?, self.zxid(stat.mzxid)?, self.zxid(stat.pzxid)?);
        let owner = match stat.ephemeral_owner {
            0 => 0,
            id => *self.sessions.get(&id).context("the owner is no session")?,
        };
        let Stat { version, cversion, aversion, data_length, num_children, .. } = stat;
        Ok(format!(
            "({czxid} {mzxid} {pzxid} v{version} c{cversion} a{aversion} ${owner} {data_length}B {num_children})"
        ))
    }

    /// Describes a result. Lists are sorted, because Apache ZooKeeper takes their order from hash tables.
    fn result(&mut self, result: Result<Response<'_>, ErrorCode>) -> Result<String> {
        Ok(match result {
            Err(ErrorCode(code)) => code.to_string(),
            Ok(Response::Created { path, stat }) => format!("{path} {}", self.stat(stat)?),
            Ok(Response::Stat(stat)) => self.stat(stat)?,
            Ok(Response::Data { data, stat }) => format!("{} {}", brief(&data), self.stat(stat)?),
            Ok(Response::Acl { acl, stat }) => format!("{} {}", sorted(acl), self.stat(stat)?),
            Ok(Response::Names(names)) => sorted(names),
            Ok(Response::Children { names, stat }) => format!("{} {}", sorted(names), self.stat(stat)?),
            Ok(Response::Identities(identities)) => sorted(identities),
            Ok(Response::Multi(parts)) => {
                format!(
                    "[{}]",
                    parts.into_iter().map(|part| self.result(part)).collect::<Result<Vec<_>>>()?.join("; ")
                )
            }
            Ok(other) => brief(&other),
        })
    }
}

fn sorted<T: Ord + std::fmt::Debug>(mut items: Vec<T>) -> String {
    items.sort();
    brief(&items)
}

/// Returns the `Debug` form without field names and most punctuation.
fn brief(value: &impl std::fmt::Debug) -> String {
    let text =
        format!("{value:?}").replace(&format!("[{:?}]", Acl::OPEN), "open").replace(['{', '}', ','], "");
    text.split_whitespace().filter(|word| !word.ends_with(':')).collect::<Vec<_>>().join(" ")
}
