//! The takeover of three Apache ZooKeeper servers that were killed under load.

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsString;
use std::fs;
use std::net::{SocketAddr, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::thread::JoinHandle;

use anyhow::{Context, Result, bail, ensure};
use fastrand::Rng;
use ottla_e2e::cluster::pause;
use ottla_e2e::node::Implementation::{Apache, Ottla};
use ottla_e2e::zookeeper::Ensemble;
use ottla_zk_protocol::{ANY_VERSION, Acl, Batch, Request, Response, flags};

use super::{LIMIT, Recipes, wait_until};
use crate::zookeeper_differential::workload::client::{Client, Session};
use crate::zookeeper_differential::{config, dial, workload};

const ROOT: &str = "/load";
const WRITERS: u64 = 4;
/// The writes between two faults. ZooKeeper takes several snapshots in that time.
const WRITES_PER_PHASE: usize = 700;

/// kazoo stays connected throughout, and must keep its sessions, ephemeral znodes, lock and watch.
pub fn ottla_continues_from_the_directories_of_an_ensemble() -> Result<()> {
    let mut ensemble = Ensemble::start(Apache, 3, &(config() + "snapCount=200\npreAllocSize=64\n"))?;
    let mut kazoo = Recipes::kazoo(&ensemble)?;
    kazoo.await_rounds()?;
    connect(ensemble.address(1))?.expect(&create(ROOT, &[], flags::PERSISTENT))?;
    let load = Load::start(&ensemble);
    load.await_writes()?;
    let first_leader = ensemble.leader()?;
    ensemble.kill(first_leader)?;
    load.await_writes()?;
    ensemble.launch_as(&[first_leader], Apache)?;
    load.await_writes()?;
    let leader = ensemble.leader()?;
    let short =
        ensemble.ids().into_iter().find(|id| ![first_leader, leader].contains(id)).context("a third")?;
    ensemble.kill(short)?;
    load.await_writes()?;
    drop(load);
    let (number, zxid) = create_sequential(ensemble.address(leader))?;
    let znodes = workload::dump(dial(&ensemble, leader as usize - 1)?, ROOT)?;
    ensure!(znodes.len() > 300 && zxid >> 32 > 1, "{} znodes at zxid {zxid:#x}", znodes.len());
    ensemble.kill(leader)?;
    ensemble.kill(first_leader)?;
    let files = zookeeper_files(&ensemble)?;

    ensemble.launch_as(&[short, first_leader], Ottla)?;
    kazoo.await_rounds()?;
    ensemble.launch_as(&[leader], Ottla)?;
    let mut imported_zxids = BTreeSet::new();
    for (index, id) in ensemble.ids().into_iter().enumerate() {
        workload::compare(&znodes, &workload::dump(dial(&ensemble, index)?, ROOT)?)?;
        let log = ensemble.logged(id);
        let (_, rest) =
            log.split_once("files up to zxid ").with_context(|| format!("no import in:\n{log}"))?;
        imported_zxids.extend(rest.split_whitespace().next().map(str::to_owned));
    }
    ensure!(imported_zxids.len() > 1, "all directories had the same length");
    let next = create_sequential(ensemble.address(short))?;
    ensure!(next.0 == number + 1 && next.1 > zxid, "{next:?} does not continue {:?}", (number, zxid));
    kazoo.await_rounds()?;
    kazoo.finish()?;
    ensure!(zookeeper_files(&ensemble)? == files, "ZooKeeper's files have changed");
    Ok(())
}

fn connect(address: SocketAddr) -> Result<Client<TcpStream>> {
    let stream = TcpStream::connect(address)?;
    stream.set_read_timeout(Some(LIMIT))?;
    Client::connect(stream, Session::default())?.context("open a session")
}

fn create<'a>(path: &'a str, data: &'a [u8], flags: i32) -> Request<'a> {
    Request::Create2 { path, data: Some(data), acl: vec![Acl::OPEN], flags }
}

/// Returns the sequence number and the zxid of a new znode.
fn create_sequential(address: SocketAddr) -> Result<(u32, i64)> {
    let prefix = format!("{ROOT}/");
    match connect(address)?.expect(&create(&prefix, &[], flags::SEQUENTIAL))? {
        Response::Created { path, stat } => Ok((path[prefix.len()..].parse()?, stat.czxid)),
        other => bail!("unexpected response {other:?}"),
    }
}

/// Returns the content of every file in `version-2`, by server and name.
fn zookeeper_files(ensemble: &Ensemble) -> Result<BTreeMap<(i32, OsString), Vec<u8>>> {
    let mut files = BTreeMap::new();
    for id in ensemble.ids() {
        for entry in fs::read_dir(ensemble.data(id).join("version-2"))? {
            let entry = entry?;
            files.insert((id, entry.file_name()), fs::read(entry.path())?);
        }
    }
    Ok(files)
}

/// Threads that change the same znodes until they are dropped, so that ZooKeeper's snapshots are fuzzy.
struct Load {
    progress: Arc<Progress>,
    writers: Vec<JoinHandle<()>>,
}

#[derive(Default)]
struct Progress {
    writes: AtomicUsize,
    is_stopped: AtomicBool,
}

impl Load {
    fn start(ensemble: &Ensemble) -> Self {
        let progress = Arc::<Progress>::default();
        let writer = |seed| {
            let addresses: Vec<_> = ensemble.ids().into_iter().map(|id| ensemble.address(id)).collect();
            let (progress, mut rng) = (Arc::clone(&progress), Rng::with_seed(seed));
            std::thread::spawn(move || {
                while !progress.is_stopped.load(Ordering::Relaxed) {
                    // A session whose server dies stays open, with its ephemeral znodes.
                    if write_in_session(addresses[rng.usize(..addresses.len())], &mut rng, &progress).is_err()
                    {
                        pause();
                    }
                }
            })
        };
        Self { writers: (0..WRITERS).map(writer).collect(), progress }
    }

    fn await_writes(&self) -> Result<()> {
        let writes = || self.progress.writes.load(Ordering::Relaxed);
        let wanted = writes() + WRITES_PER_PHASE;
        wait_until("more writes", || Ok(writes() >= wanted))
    }
}

impl Drop for Load {
    fn drop(&mut self) {
        self.progress.is_stopped.store(true, Ordering::Relaxed);
        self.writers.drain(..).for_each(|writer| _ = writer.join());
    }
}

fn write_in_session(address: SocketAddr, rng: &mut Rng, progress: &Progress) -> Result<()> {
    let mut client = connect(address)?;
    for _ in 0..50 {
        let (parent, data) = (format!("{ROOT}/{}", rng.u8(..8)), vec![rng.u8(..); rng.usize(..300)]);
        let (child, queue) = (format!("{parent}/{}", rng.u8(..2)), format!("{ROOT}/queue-"));
        let (digest, version) = (format!("user{}:hash", rng.u16(..)), ANY_VERSION);
        let delete = |path| Request::Delete { path, version };
        let request = match rng.u8(..12) {
            0 => create(&parent, &data, flags::PERSISTENT),
            1 => create(&child, &data, flags::PERSISTENT),
            2 => create(&queue, &data, flags::EPHEMERAL_SEQUENTIAL),
            3 | 4 => delete(&child),
            5 | 6 => Request::SetData { path: &parent, data: Some(&data), version },
            7 => {
                let acl = vec![Acl::OPEN, Acl { scheme: "digest", id: &digest, ..Acl::OPEN }];
                Request::SetAcl { path: &parent, acl, version }
            }
            8 => {
                let again = [&parent, &child].map(|path| create(path, &data, flags::PERSISTENT));
                Request::Multi { requests: Batch([&[delete(&parent)], &again[..]].concat()) }
            }
            _ => create(&queue, &data, flags::SEQUENTIAL),
        };
        // A write that fails is a transaction too.
        _ = client.call(&request)?;
        progress.writes.fetch_add(1, Ordering::Relaxed);
    }
    client.expect(&Request::CloseSession).map(drop)
}
