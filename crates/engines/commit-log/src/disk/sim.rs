//! A disk in memory that knows what a crash may take away.
//!
//! Each file keeps its durable contents separately from later writes, and so does the set of names. [`SimDisk::crash`]
//! returns the disk that a process would find after a crash. In this model, any subset of a file's unsynced writes
//! survives, possibly torn at sector boundaries. A prefix of the name changes survives (as on a journalling file
//! system), and `sync_dir` makes every name change up to the last one in that directory durable. Everything is
//! deterministic: the same calls and seed give the same image.

mod damage;
mod interruption;
mod mount;

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::fmt::Debug;
use std::io::{self, IoSlice};
use std::os::fd::BorrowedFd;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use ottla_model::random::Random;
use parking_lot::Mutex;

use super::{DirEntry, Disk, DiskFile, FileIdentity, Naming, OpenMode};

use damage::Defects;
pub use damage::SimDamage;
use interruption::Interruption;
use mount::Mount;

/// What a torn write is a multiple of, as on real disks.
const SECTOR_BYTES: u64 = 512;

/// What is left after a crash.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum CrashImage {
    /// The process died, the machine did not: everything written is there.
    ProcessKilled,
    /// Power loss at its worst: nothing unsynced is there.
    LoseUnsynced,
    /// Power loss in between: some unsynced writes are there, some in part, by this seed.
    Torn(u64),
    /// Like `Torn`, but a torn write keeps any of its sectors, not only a prefix.
    Scattered(u64),
}

/// What goes wrong, counted in operations that change the disk (writes, lengths, syncs, names).
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum SimFault {
    /// Operation number `n` (from 0) and all after it fail without effect: the moment of a crash.
    StopAt(u64),
    /// The `n`-th sync from now (from 0) fails, and what it should have made durable is lost for ever.
    FailSync(u64),
    /// The `n`-th write from now (from 0) fails after half of its bytes.
    FailWrite(u64),
    /// The disk holds this many bytes. A write that needs more fails after the bytes that fit.
    Full(u64),
    /// The disk has room for this many more files and directories than it holds now.
    InodesLeft(usize),
    /// No file is opened while this many are open.
    OpenFilesMax(usize),
}

/// A disk in memory; clones are the same disk.
#[derive(Clone, Debug, Default)]
pub struct SimDisk {
    state: Arc<Mutex<State>>,
}

#[derive(Debug, Default)]
struct State {
    inodes: HashMap<u64, Inode>,
    next_inode: u64,
    names: Names,
    durable_names: Names,
    name_changes: Vec<NameChange>,
    locked: HashMap<PathBuf, ()>,
    operations: u64,
    stop_at: Option<u64>,
    fail_sync: Option<u64>,
    fail_write: Option<u64>,
    full_at: Option<u64>,
    names_max: Option<usize>,
    /// The inode of each open descriptor.
    open_files: Vec<u64>,
    open_files_max: Option<usize>,
    sick_dir: Option<PathBuf>,
    /// The file whose writes and syncs alone count towards a failure.
    aimed_at: Option<PathBuf>,
    interruption: Option<Interruption>,
    clock_ms: i64,
    mount: Mount,
}

type Names = BTreeMap<PathBuf, Node>;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Node {
    Dir,
    File(u64),
}

#[derive(Debug, Default, Clone)]
struct Inode {
    data: Vec<u8>,
    durable: Vec<u8>,
    unsynced: Vec<Change>,
    modified_ms: i64,
    /// Zeros after `data` from [`DiskFile::extend`]. They occupy space but no memory, and cannot be read.
    padding: u64,
    /// The number of failed write-backs. Only descriptors that were open at the time report them.
    write_back_errors: u64,
    is_cold: bool,
    syncs: u64,
    defects: Defects,
}

#[derive(Debug, Clone)]
enum Change {
    Write { position: u64, bytes: Vec<u8> },
    SetLen(u64),
}

#[derive(Debug, Clone)]
enum NameChange {
    Put(PathBuf, Node),
    Rename(PathBuf, PathBuf),
    Remove(PathBuf),
}

impl SimDisk {
    pub fn new() -> Self {
        Self::default()
    }

    /// How many operations have changed the disk so far.
    pub fn operations(&self) -> u64 {
        self.state.lock().operations
    }

    /// What files' modification times are set to from now on.
    pub fn set_clock_ms(&self, ms: i64) {
        self.state.lock().clock_ms = ms;
    }

    /// Arms a fault.
    pub fn inject(&self, fault: SimFault) {
        let mut state = self.state.lock();
        match fault {
            SimFault::StopAt(n) => state.stop_at = Some(n),
            SimFault::FailSync(n) => state.fail_sync = Some(n),
            SimFault::FailWrite(n) => state.fail_write = Some(n),
            SimFault::Full(bytes) => state.full_at = Some(bytes),
            SimFault::InodesLeft(count) => state.names_max = Some(state.names.len() + count),
            SimFault::OpenFilesMax(count) => state.open_files_max = Some(count),
        }
    }

    /// Limits [`SimFault::FailSync`] and [`SimFault::FailWrite`] to one file and to its replacement.
    pub fn aim_at(&self, path: &Path) {
        self.state.lock().aimed_at = Some(path.to_owned());
    }

    /// Returns whether an injected failure of a sync or a write is still pending, because no call has triggered it yet.
    pub fn is_armed(&self) -> bool {
        let state = self.state.lock();
        state.fail_sync.or(state.fail_write).is_some()
    }

    /// Everything in `dir` fails from now on, to be read or written: one disk of several.
    pub fn fail_dir(&self, dir: &Path) {
        self.state.lock().sick_dir = Some(dir.to_owned());
    }

    /// Loses all unsynced writes, as a failed write-back does. They can still be read. Only the next sync of a file
    /// that is open now reports the error.
    pub fn fail_write_back(&self) {
        for inode in self.state.lock().inodes.values_mut() {
            inode.write_back_errors += u64::from(!std::mem::take(&mut inode.unsynced).is_empty());
        }
    }

    /// Makes the next read of every file miss the page cache.
    pub fn drop_page_cache(&self) {
        for inode in self.state.lock().inodes.values_mut() {
            inode.is_cold = true;
            inode.defects.reveal(&mut inode.data);
        }
    }

    /// Returns how often the existing files whose paths match have been synced.
    pub fn syncs(&self, matches: impl Fn(&Path) -> bool) -> u64 {
        let state = self.state.lock();
        let files =
            state.names.keys().filter(|path| matches(path)).filter_map(|path| state.file_id(path).ok());
        files.map(|id| state.inodes[&id].syncs).sum()
    }

    /// Returns the path, the inode and the length of every file. No fault affects this.
    pub fn files(&self) -> Vec<(PathBuf, u64, u64)> {
        let state = self.state.lock();
        let file = |(path, node): (&PathBuf, &Node)| match node {
            Node::File(id) => Some((path.clone(), *id, state.inodes[id].len())),
            Node::Dir => None,
        };
        state.names.iter().filter_map(file).collect()
    }

    /// Returns the number of open descriptors.
    pub fn open_files(&self) -> usize {
        self.state.lock().open_files.len()
    }

    /// Returns the bytes that all files occupy, including removed files that are still open.
    pub fn used_bytes(&self) -> u64 {
        self.state.lock().used()
    }

    /// Returns whether an operation failed because of [`SimFault::StopAt`].
    pub fn stopped(&self) -> bool {
        let state = self.state.lock();
        state.stop_at.is_some_and(|stop_at| state.operations > stop_at)
    }

    /// Disarms all faults.
    pub fn heal(&self) {
        let mut state = self.state.lock();
        (state.stop_at, state.fail_sync, state.fail_write, state.full_at) = (None, None, None, None);
        (state.names_max, state.open_files_max, state.sick_dir) = (None, None, None);
    }

    /// Like [`CrashImage::ProcessKilled`], but unsynced writes and names stay unsynced, so a later power failure can
    /// still lose them.
    pub fn kill(&self) -> SimDisk {
        let state = self.state.lock();
        let after = State {
            inodes: state.inodes.clone(),
            next_inode: state.next_inode,
            names: state.names.clone(),
            durable_names: state.durable_names.clone(),
            name_changes: state.name_changes.clone(),
            clock_ms: state.clock_ms,
            mount: state.mount,
            ..State::default()
        };
        SimDisk { state: Arc::new(Mutex::new(after)) }
    }

    /// The disk as the next process finds it. This one stays as it is.
    pub fn crash(&self, image: CrashImage) -> SimDisk {
        let state = self.state.lock();
        let mut random = Random::new(match image {
            CrashImage::Torn(seed) | CrashImage::Scattered(seed) => seed,
            _ => 0,
        });
        let names = match image {
            CrashImage::ProcessKilled => state.names.clone(),
            CrashImage::LoseUnsynced => state.durable_names.clone(),
            CrashImage::Torn(_) | CrashImage::Scattered(_) => {
                let mut names = state.durable_names.clone();
                let kept = random.below(state.name_changes.len() as u64 + 1) as usize;
                state.name_changes[..kept].iter().for_each(|change| change.apply(&mut names));
                names
            }
        };
        let mut after = State { next_inode: state.next_inode, clock_ms: state.clock_ms, ..State::default() };
        for node in names.values() {
            let Node::File(id) = node else { continue };
            let inode = &state.inodes[id];
            let data = match image {
                CrashImage::ProcessKilled => inode.data.clone(),
                CrashImage::LoseUnsynced => inode.durable.clone(),
                CrashImage::Torn(_) => inode.torn(&mut random),
                CrashImage::Scattered(_) => inode.scattered(&mut random),
            };
            let (modified_ms, padding) = (inode.modified_ms, inode.padding);
            let defects = inode.defects.after_crash();
            let inode =
                Inode { durable: data.clone(), data, modified_ms, padding, defects, ..Inode::default() };
            after.inodes.insert(*id, inode);
        }
        after.durable_names = names.clone();
        after.names = names;
        after.mount = state.mount.after(image);
        SimDisk { state: Arc::new(Mutex::new(after)) }
    }
}

impl State {
    /// Counts one operation that changes the disk; fails from the armed stop on.
    fn check_health(&self, path: &Path) -> io::Result<()> {
        match &self.sick_dir {
            Some(dir) if path.starts_with(dir) => Err(rustix::io::Errno::IO.into()),
            _ => Ok(()),
        }
    }

    fn operate(&mut self, path: &Path) -> io::Result<()> {
        self.operations += 1;
        self.check_health(path)?;
        match self.stop_at {
            Some(stop_at) if self.operations > stop_at => Err(io::Error::other("the machine has stopped")),
            _ => Ok(()),
        }
    }

    fn is_aimed_at(&self, path: &Path) -> bool {
        self.aimed_at.as_ref().is_none_or(|aim| aim == path || super::temporary_path(aim) == path)
    }

    fn change_name(&mut self, change: NameChange) {
        change.apply(&mut self.names);
        self.name_changes.push(change);
    }

    fn file_id(&self, path: &Path) -> io::Result<u64> {
        match self.names.get(path) {
            Some(Node::File(id)) => Ok(*id),
            Some(Node::Dir) => Err(io::ErrorKind::IsADirectory.into()),
            None => Err(io::ErrorKind::NotFound.into()),
        }
    }

    fn used(&self) -> u64 {
        let named = self.names.values().filter_map(|node| match node {
            Node::File(id) => Some(id),
            Node::Dir => None,
        });
        let live: BTreeSet<&u64> = named.chain(&self.open_files).collect();
        live.into_iter().map(|id| self.inodes[id].len()).sum()
    }

    fn free_inodes(&self) -> Option<u64> {
        self.names_max.map(|max| max.saturating_sub(self.names.len()) as u64)
    }

    fn check_inode_left(&self) -> io::Result<()> {
        if self.free_inodes() == Some(0) { Err(io::ErrorKind::StorageFull.into()) } else { Ok(()) }
    }

    fn free(&self) -> u64 {
        self.full_at.map_or(u64::MAX, |total| total.saturating_sub(self.used()))
    }
}

impl NameChange {
    fn apply(&self, names: &mut Names) {
        match self {
            NameChange::Put(path, node) => {
                names.insert(path.clone(), *node);
            }
            NameChange::Remove(path) => drop(take_tree(names, path)),
            NameChange::Rename(from, to) => {
                for (name, node) in take_tree(names, from) {
                    if let Ok(rest) = name.strip_prefix(from) {
                        let name = if rest.as_os_str().is_empty() { to.clone() } else { to.join(rest) };
                        names.insert(name, node);
                    }
                }
            }
        }
    }

    fn touches(&self, dir: &Path) -> bool {
        match self {
            NameChange::Put(path, _) | NameChange::Remove(path) => path.parent() == Some(dir),
            NameChange::Rename(from, to) => from.parent() == Some(dir) || to.parent() == Some(dir),
        }
    }
}

/// Removes a name and all names below it, and returns them.
fn take_tree(names: &mut Names, root: &Path) -> Vec<(PathBuf, Node)> {
    let tree = names.range(root.to_owned()..).take_while(|(name, _)| name.starts_with(root));
    let tree: Vec<_> = tree.map(|(name, node)| (name.clone(), *node)).collect();
    tree.iter().for_each(|(name, _)| _ = names.remove(name));
    tree
}

impl Inode {
    fn len(&self) -> u64 {
        self.data.len() as u64 + self.padding
    }

    fn scattered(&self, random: &mut Random) -> Vec<u8> {
        let mut data = self.durable.clone();
        for change in &self.unsynced {
            match change {
                Change::Write { position, bytes } => {
                    let first_len = (SECTOR_BYTES - position % SECTOR_BYTES) as usize;
                    let (first, rest) = bytes.split_at(first_len.min(bytes.len()));
                    let mut position = *position;
                    for sector in [first].into_iter().chain(rest.chunks(SECTOR_BYTES as usize)) {
                        if random.below(3) > 0 {
                            apply(&mut data, &Change::Write { position, bytes: sector.to_vec() });
                        }
                        position += sector.len() as u64;
                    }
                }
                Change::SetLen(_) if random.below(3) > 0 => apply(&mut data, change),
                Change::SetLen(_) => {}
            }
        }
        data
    }

    fn torn(&self, random: &mut Random) -> Vec<u8> {
        let mut data = self.durable.clone();
        for change in &self.unsynced {
            match (change, random.below(3)) {
                (_, 0) => {}
                (Change::Write { position, bytes }, 1) => {
                    let end = position + random.below(bytes.len() as u64 + 1);
                    let end = (end - end % SECTOR_BYTES).max(*position);
                    let kept = (end - position) as usize;
                    // The length may have become durable without the bytes.
                    let len = (position + bytes.len() as u64).max(data.len() as u64);
                    apply(&mut data, &Change::SetLen(len));
                    apply(&mut data, &Change::Write { position: *position, bytes: bytes[..kept].to_vec() });
                }
                (change, _) => apply(&mut data, change),
            }
        }
        data
    }
}

fn apply(data: &mut Vec<u8>, change: &Change) {
    match change {
        Change::SetLen(len) => data.resize(*len as usize, 0),
        Change::Write { position, bytes } => {
            let start = *position as usize;
            let end = start + bytes.len();
            if data.len() < end {
                data.resize(end, 0);
            }
            data[start..end].copy_from_slice(bytes);
        }
    }
}

impl Disk for SimDisk {
    fn open(&self, path: &Path, mode: OpenMode) -> io::Result<Arc<dyn DiskFile>> {
        let mut state = self.state.lock();
        state.check_health(path)?;
        if state.open_files_max.is_some_and(|max| state.open_files.len() >= max) {
            return Err(rustix::io::Errno::MFILE.into());
        }
        let id = match (state.file_id(path), mode) {
            (Ok(id), OpenMode::CreateEmpty) => {
                state.operate(path)?;
                let clock_ms = state.clock_ms;
                let inode = state.inodes.get_mut(&id).expect("every name has an inode");
                inode.data.clear();
                inode.defects = Defects::default();
                inode.unsynced.push(Change::SetLen(0));
                inode.modified_ms = clock_ms;
                id
            }
            (Ok(id), _) => id,
            (Err(error), OpenMode::Create | OpenMode::CreateEmpty)
                if error.kind() == io::ErrorKind::NotFound =>
            {
                state.operate(path)?;
                if !path.parent().is_some_and(|dir| state.names.get(dir) == Some(&Node::Dir)) {
                    return Err(error);
                }
                state.check_inode_left()?;
                let id = state.next_inode;
                state.next_inode += 1;
                let modified_ms = state.clock_ms;
                state.inodes.insert(id, Inode { modified_ms, ..Inode::default() });
                state.change_name(NameChange::Put(path.to_owned(), Node::File(id)));
                id
            }
            (Err(error), _) => return Err(error),
        };
        state.open_files.push(id);
        let errors_seen = AtomicU64::new(state.inodes[&id].write_back_errors);
        Ok(Arc::new(SimFile { id, path: path.to_owned(), mode, errors_seen, state: self.state.clone() }))
    }

    fn list(&self, dir: &Path) -> io::Result<Vec<DirEntry>> {
        let state = self.state.lock();
        state.check_health(dir)?;
        if state.names.get(dir) != Some(&Node::Dir) {
            return Err(io::ErrorKind::NotFound.into());
        }
        Ok(state
            .names
            .range(dir.to_owned()..)
            .take_while(|(name, _)| name.starts_with(dir))
            .filter(|(name, _)| name.parent() == Some(dir))
            .filter_map(|(name, node)| {
                let name = name.file_name()?.to_str()?.to_owned();
                Some(match node {
                    Node::Dir => DirEntry { name, is_dir: true, len: 0 },
                    Node::File(id) => DirEntry { name, is_dir: false, len: state.inodes[id].len() },
                })
            })
            .collect())
    }

    fn create_dir(&self, dir: &Path) -> io::Result<()> {
        let mut state = self.state.lock();
        let ancestors: Vec<PathBuf> = dir.ancestors().map(Path::to_owned).collect();
        for dir in ancestors.into_iter().rev() {
            if !state.names.contains_key(&dir) {
                state.operate(&dir)?;
                state.check_inode_left()?;
                state.change_name(NameChange::Put(dir, Node::Dir));
            }
        }
        Ok(())
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        let mut state = self.state.lock();
        state.operate(from)?;
        if !state.names.contains_key(from) {
            return Err(io::ErrorKind::NotFound.into());
        }
        state.change_name(NameChange::Rename(from.to_owned(), to.to_owned()));
        Ok(())
    }

    fn remove_file(&self, path: &Path) -> io::Result<()> {
        let mut state = self.state.lock();
        state.operate(path)?;
        state.file_id(path)?;
        state.change_name(NameChange::Remove(path.to_owned()));
        Ok(())
    }

    fn remove_dir(&self, dir: &Path) -> io::Result<()> {
        let mut state = self.state.lock();
        state.operate(dir)?;
        if state.names.get(dir) != Some(&Node::Dir) {
            return Err(io::ErrorKind::NotFound.into());
        }
        state.change_name(NameChange::Remove(dir.to_owned()));
        Ok(())
    }

    fn sync_dir(&self, dir: &Path) -> io::Result<()> {
        let mut state = self.state.lock();
        state.operate(dir)?;
        if let Some(last) = state.name_changes.iter().rposition(|change| change.touches(dir)) {
            let durable: Vec<_> = state.name_changes.drain(..=last).collect();
            durable.iter().for_each(|change| change.apply(&mut state.durable_names));
        }
        Ok(())
    }

    fn sync_all(&self, dir: &Path) -> io::Result<()> {
        let mut guard = self.state.lock();
        guard.operate(dir)?;
        let state = &mut *guard;
        let fails = state.is_aimed_at(dir) && strikes(&mut state.fail_sync);
        for inode in state.inodes.values_mut() {
            let unsynced = std::mem::take(&mut inode.unsynced);
            if !fails {
                unsynced.iter().for_each(|change| apply(&mut inode.durable, change));
            }
        }
        if fails {
            return Err(io::Error::other("injected sync error"));
        }
        let changes = std::mem::take(&mut state.name_changes);
        changes.iter().for_each(|change| change.apply(&mut state.durable_names));
        Ok(())
    }

    fn lock(&self, path: &Path) -> io::Result<Option<Box<dyn Send + Sync + Debug>>> {
        self.open(path, OpenMode::Create)?;
        let mut state = self.state.lock();
        if state.locked.insert(path.to_owned(), ()).is_some() {
            return Ok(None);
        }
        Ok(Some(Box::new(SimLock { path: path.to_owned(), state: self.state.clone() })))
    }

    fn modified_ms(&self, path: &Path) -> io::Result<i64> {
        let state = self.state.lock();
        Ok(state.inodes[&state.file_id(path)?].modified_ms)
    }

    fn set_modified_ms(&self, path: &Path, ms: i64) -> io::Result<()> {
        let mut state = self.state.lock();
        let id = state.file_id(path)?;
        state.inodes.get_mut(&id).expect("every name has an inode").modified_ms = ms;
        Ok(())
    }

    fn space(&self, _path: &Path) -> io::Result<(u64, u64)> {
        let state = self.state.lock();
        let total = state.full_at.unwrap_or(1 << 40);
        Ok((total, total.saturating_sub(state.used())))
    }

    fn free_inodes(&self, _path: &Path) -> io::Result<Option<u64>> {
        Ok(self.state.lock().free_inodes())
    }

    fn identity(&self, path: &Path) -> io::Result<Option<FileIdentity>> {
        let state = self.state.lock();
        Ok(Some(state.mount.identity(state.file_id(path)?)))
    }
}

#[derive(Debug)]
struct SimLock {
    path: PathBuf,
    state: Arc<Mutex<State>>,
}

impl Drop for SimLock {
    fn drop(&mut self) {
        self.state.lock().locked.remove(&self.path);
    }
}

struct SimFile {
    id: u64,
    /// When it was opened.
    path: PathBuf,
    mode: OpenMode,
    errors_seen: AtomicU64,
    state: Arc<Mutex<State>>,
}

impl Debug for SimFile {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "SimFile({})", self.id)
    }
}

impl Drop for SimFile {
    fn drop(&mut self) {
        let open_files = &mut self.state.lock().open_files;
        let at = open_files.iter().rposition(|id| *id == self.id).expect("every descriptor is listed");
        open_files.swap_remove(at);
    }
}

impl SimFile {
    fn inode<'a>(&self, state: &'a mut State) -> &'a mut Inode {
        state.inodes.get_mut(&self.id).expect("every open file has an inode")
    }

    fn change(&self, state: &mut State, change: Change) {
        let clock_ms = state.clock_ms;
        let inode = self.inode(state);
        apply(&mut inode.data, &change);
        inode.defects.overwrite(&change);
        inode.unsynced.push(change);
        inode.modified_ms = clock_ms;
    }
}

/// Counts down an armed fault; true when it strikes.
fn strikes(counter: &mut Option<u64>) -> bool {
    match counter {
        Some(0) => {
            *counter = None;
            true
        }
        Some(n) => {
            *n -= 1;
            false
        }
        None => false,
    }
}

impl DiskFile for SimFile {
    fn read_at(&self, buf: &mut [u8], position: u64) -> io::Result<usize> {
        let mut state = self.state.lock();
        state.check_health(&self.path)?;
        self.inode(&mut state).is_cold &= self.mode == OpenMode::Direct;
        let Inode { data, defects, .. } = &state.inodes[&self.id];
        let start = usize::try_from(position).unwrap_or(usize::MAX).min(data.len());
        let n = buf.len().min(data.len() - start);
        buf[..n].copy_from_slice(&data[start..start + n]);
        defects.apply_to_read(&mut buf[..n], position, self.mode)
    }

    fn read_cached_at(&self, buf: &mut [u8], position: u64) -> io::Result<usize> {
        self.run_interruption(interruption::Call::ReadOrSync);
        let is_cold = self.inode(&mut self.state.lock()).is_cold;
        match if is_cold { 0 } else { self.read_at(buf, position)? } {
            0 => Err(io::ErrorKind::WouldBlock.into()),
            count => Ok(count),
        }
    }

    fn write_all_vectored_at(&self, bufs: &[IoSlice<'_>], position: u64) -> io::Result<()> {
        self.run_interruption(interruption::Call::Write);
        let mut state = self.state.lock();
        state.operate(&self.path)?;
        let mut bytes = Vec::with_capacity(bufs.iter().map(|buf| buf.len()).sum());
        bufs.iter().for_each(|buf| bytes.extend_from_slice(buf));
        if state.is_aimed_at(&self.path) && strikes(&mut state.fail_write) {
            bytes.truncate(bytes.len() / 2);
            self.change(&mut state, Change::Write { position, bytes });
            return Err(io::Error::other("injected write error"));
        }
        let room = state.inodes[&self.id].len().saturating_add(state.free()).saturating_sub(position);
        if room < bytes.len() as u64 {
            bytes.truncate(room as usize);
            if room > 0 {
                self.change(&mut state, Change::Write { position, bytes });
            }
            return Err(io::ErrorKind::StorageFull.into());
        }
        self.change(&mut state, Change::Write { position, bytes });
        Ok(())
    }

    fn len(&self) -> io::Result<u64> {
        Ok(self.state.lock().inodes[&self.id].len())
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        let mut state = self.state.lock();
        state.operate(&self.path)?;
        let inode = self.inode(&mut state);
        let data_len = if inode.padding > 0 { len.min(inode.data.len() as u64) } else { len };
        inode.padding = len - data_len;
        self.change(&mut state, Change::SetLen(data_len));
        Ok(())
    }

    fn extend(&self, len: u64) -> io::Result<()> {
        let mut state = self.state.lock();
        state.operate(&self.path)?;
        let grows = len.saturating_sub(state.inodes[&self.id].len());
        if grows > state.free() {
            return Err(io::ErrorKind::StorageFull.into());
        }
        self.inode(&mut state).padding += grows;
        Ok(())
    }

    fn sync(&self) -> io::Result<()> {
        self.run_interruption(interruption::Call::ReadOrSync);
        let mut state = self.state.lock();
        state.operate(&self.path)?;
        let fails = state.is_aimed_at(&self.path) && strikes(&mut state.fail_sync);
        let inode = self.inode(&mut state);
        inode.syncs += 1;
        let unsynced = std::mem::take(&mut inode.unsynced);
        if fails
            || self.errors_seen.swap(inode.write_back_errors, Ordering::Relaxed) < inode.write_back_errors
        {
            return Err(io::Error::other("injected sync error"));
        }
        unsynced.iter().for_each(|change| apply(&mut inode.durable, change));
        Ok(())
    }

    fn allocate(&self, _position: u64, _len: u64) {}

    fn naming(&self, path: &Path) -> io::Result<Naming> {
        let state = self.state.lock();
        Ok(match state.file_id(path) {
            Ok(id) if id == self.id => Naming::Unchanged,
            Err(_) if state.names.values().any(|node| *node == Node::File(self.id)) => Naming::Moved,
            _ => Naming::Lost,
        })
    }

    fn as_fd(&self) -> Option<BorrowedFd<'_>> {
        None
    }
}

#[cfg(test)]
mod tests;
