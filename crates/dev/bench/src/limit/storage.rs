//! The limit program's files, and the buffer from which they are written.

use std::fs::File;
use std::io::IoSlice;
use std::net::TcpStream;
use std::ops::Range;
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;
use std::sync::{Mutex, MutexGuard};

use anyhow::{Context, Result, ensure};
use rustix::fs::{FallocateFlags, OFlags};
use rustix::net::{RecvFlags, SendFlags};

/// The alignment of a direct write's memory, position and length.
const BLOCK_BYTES: usize = 4096;
/// The space by which all files together grow ahead of the writes, and the bounds of one file's share.
const PREALLOCATED_BYTES: u64 = 256 << 20;
const STEP_BYTES_MIN: u64 = 64 << 10;
const STEP_BYTES_MAX: u64 = 64 << 20;
/// The kernel's limit on the pieces of one write.
const SLICES_MAX: usize = 1024;
/// Enough for the largest round and a frame of 8 MiB. Only the pages that are used become resident.
const BUFFER_BYTES: usize = 16 << 20;

/// The way in which the files are written. Targets refer to [`Variant::PageCache`].
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Variant {
    PageCache,
    /// With `O_DIRECT`. To avoid a copy, each write is padded to whole blocks with the bytes around it in the round.
    Direct,
}

impl Variant {
    pub const ALL: [Self; 2] = [Self::PageCache, Self::Direct];

    pub fn name(self) -> &'static str {
        match self {
            Self::PageCache => "page-cache",
            Self::Direct => "direct",
        }
    }

    /// Returns the amount after which a round is written even though more has arrived. A copy is cheapest while its
    /// source is in the processor's cache, whereas a direct write has a high fixed cost.
    pub(super) fn round_bytes(self) -> usize {
        match self {
            Self::PageCache => 512 << 10,
            Self::Direct => 4 << 20,
        }
    }
}

/// The frames that are written together, in block-aligned memory.
pub struct Round {
    memory: Vec<u8>,
    start: usize,
    len: usize,
    /// The partition of each run of consecutive frames, and its place in the round.
    runs: Vec<(usize, Range<usize>)>,
}

impl Round {
    pub fn new() -> Self {
        let memory = vec![0; BUFFER_BYTES + 2 * BLOCK_BYTES];
        Self { start: memory.as_ptr().align_offset(BLOCK_BYTES), memory, len: 0, runs: Vec::new() }
    }

    pub fn len(&self) -> usize {
        self.len
    }

    /// Marks a frame to be written to a partition's file.
    pub fn assign(&mut self, frame: Range<usize>, partition: usize) {
        match self.runs.last_mut() {
            Some((last, run)) if *last == partition && run.end == frame.start => run.end = frame.end,
            _ => self.runs.push((partition, frame)),
        }
    }

    /// Discards the frames after the first `len` bytes.
    pub fn truncate(&mut self, len: usize) {
        self.len = len;
        self.runs.retain_mut(|(_, run)| {
            run.end = run.end.min(len);
            run.start < len
        });
    }

    pub fn bytes(&self) -> &[u8] {
        &self.memory[self.start..][..self.len]
    }

    /// Adds at most `bytes_max` of the bytes that have arrived. Returns their number, which is 0 after a disconnect.
    pub fn receive_available(&mut self, stream: &TcpStream, bytes_max: usize) -> Result<usize> {
        self.receive(stream, bytes_max, RecvFlags::empty())
    }

    /// Waits until the round has at least `len` bytes.
    pub fn receive_until(&mut self, stream: &TcpStream, len: usize) -> Result<()> {
        while self.len < len {
            ensure!(self.receive(stream, len - self.len, RecvFlags::WAITALL)? > 0, "a frame is incomplete");
        }
        Ok(())
    }

    fn receive(&mut self, stream: &TcpStream, bytes: usize, flags: RecvFlags) -> Result<usize> {
        ensure!(self.len + bytes <= BUFFER_BYTES, "a frame of at least {bytes} bytes is too large");
        let (received, _) =
            rustix::net::recv(stream, &mut self.memory[self.start + self.len..][..bytes], flags)?;
        self.len += received;
        Ok(received)
    }

    /// Returns the bytes that a variant writes for a run.
    fn written(&self, run: &Range<usize>, variant: Variant) -> &[u8] {
        let unit = if variant == Variant::Direct { BLOCK_BYTES } else { 1 };
        &self.memory[self.start..][run.start / unit * unit..run.end.next_multiple_of(unit)]
    }
}

/// A range of a partition's file.
pub struct Extent {
    pub partition: usize,
    pub position: u64,
    pub bytes: u32,
}

/// A node's files, one for each partition. Each is used by one thread only, so the locks are not contended.
pub struct Logs {
    pub variant: Variant,
    logs: Vec<Mutex<Log>>,
}

impl Logs {
    pub fn create(directory: &Path, variant: Variant, partitions: usize) -> Result<Self> {
        let step_bytes =
            (PREALLOCATED_BYTES / partitions.max(1) as u64).clamp(STEP_BYTES_MIN, STEP_BYTES_MAX);
        let create = |partition| {
            Log::create(&directory.join(format!("log-{partition}")), variant, step_bytes).map(Mutex::new)
        };
        Ok(Self { variant, logs: (0..partitions).map(create).collect::<Result<_>>()? })
    }

    pub fn partitions(&self) -> usize {
        self.logs.len()
    }

    /// Writes the round with one system call per partition, and returns where it is stored.
    pub fn append(&self, round: &mut Round) -> Result<Vec<Extent>> {
        if self.variant == Variant::Direct {
            round.memory[round.start..][round.len..round.len.next_multiple_of(BLOCK_BYTES)].fill(0);
        }
        round.runs.sort_unstable_by_key(|(partition, run)| (*partition, run.start));
        let (mut extents, mut slices) = (Vec::with_capacity(round.runs.len()), Vec::new());
        for runs in round.runs.chunk_by(|a, b| a.0 == b.0).flat_map(|runs| runs.chunks(SLICES_MAX)) {
            slices.clear();
            slices.extend(runs.iter().map(|(_, run)| IoSlice::new(round.written(run, self.variant))));
            let partition = runs[0].0;
            let Range { start, end } = self.lock(partition)?.append(&slices)?;
            extents.push(Extent { partition, position: start, bytes: (end - start) as u32 });
        }
        Ok(extents)
    }

    /// Sends the extents as one frame, without copying them.
    pub fn send(&self, stream: &TcpStream, extents: &[Extent]) -> Result<()> {
        ensure!(self.variant == Variant::PageCache, "only the page cache variant reads its files");
        // Otherwise each extent would wake the receiver.
        let cork = |is_on| match extents {
            [_] => Ok(()),
            _ => rustix::net::sockopt::set_tcp_cork(stream, is_on),
        };
        cork(true)?;
        send_length(stream, extents.iter().map(|extent| extent.bytes).sum())?;
        for extent in extents {
            self.lock(extent.partition)?.send(stream, extent.position, extent.bytes)?;
        }
        Ok(cork(false)?)
    }

    fn lock(&self, partition: usize) -> Result<MutexGuard<'_, Log>> {
        let log =
            self.logs.get(partition).with_context(|| format!("partition {partition} does not exist"))?;
        log.lock().ok().context("a thread panicked during a write")
    }
}

/// A preallocated file that is appended to.
struct Log {
    file: File,
    end: u64,
    allocated: u64,
    /// The step in which the file grows ahead of the writes.
    step_bytes: u64,
}

impl Log {
    fn create(path: &Path, variant: Variant, step_bytes: u64) -> Result<Self> {
        let flags = if variant == Variant::Direct { OFlags::DIRECT } else { OFlags::empty() };
        let file = File::options()
            .read(true)
            .write(true)
            .create_new(true)
            .custom_flags(flags.bits() as i32)
            .open(path);
        let file = file.with_context(|| format!("create {} ({})", path.display(), variant.name()))?;
        Ok(Self { file, end: 0, allocated: 0, step_bytes })
    }

    /// Writes the slices with one system call, and returns their place in the file.
    fn append(&mut self, slices: &[IoSlice<'_>]) -> Result<Range<u64>> {
        let (position, bytes) = (self.end, slices.iter().map(|slice| slice.len()).sum::<usize>());
        self.end += bytes as u64;
        if self.end > self.allocated {
            let growth = self.end.next_multiple_of(self.step_bytes) - self.allocated;
            // This also sets the file's length, which the writes then leave unchanged.
            rustix::fs::fallocate(&self.file, FallocateFlags::empty(), self.allocated, growth)
                .context("preallocate the file")?;
            self.allocated += growth;
        }
        let written = rustix::io::pwritev(&self.file, slices, position).context("write the file")?;
        ensure!(written == bytes, "only {written} of {bytes} bytes were written");
        Ok(position..self.end)
    }

    fn send(&self, stream: &TcpStream, mut position: u64, bytes: u32) -> Result<()> {
        let end = position.saturating_add(bytes.into());
        ensure!(end <= self.end, "position {end} is past the end of the log at {}", self.end);
        while position < end {
            let rest = (end - position) as usize;
            ensure!(
                rustix::fs::sendfile(stream, &self.file, Some(&mut position), rest)? > 0,
                "the file has shrunk"
            );
        }
        Ok(())
    }
}

/// Queues a frame's length, which the kernel sends together with the body.
pub fn send_length(stream: &TcpStream, bytes: u32) -> Result<()> {
    ensure!(rustix::net::send(stream, &bytes.to_be_bytes(), SendFlags::MORE)? == 4, "a send was interrupted");
    Ok(())
}
