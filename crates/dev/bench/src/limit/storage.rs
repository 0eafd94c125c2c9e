//! The limit program's file, and the buffer from which it is written.

use std::fs::File;
use std::net::TcpStream;
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::Path;

use anyhow::{Context, Result, ensure};
use rustix::fs::{FallocateFlags, OFlags};
use rustix::net::{RecvFlags, SendFlags};

/// The alignment of a direct write's memory, position and length.
const BLOCK_BYTES: usize = 4096;
/// The step in which the file grows ahead of the writes.
const PREALLOCATED_BYTES: u64 = 64 << 20;
/// Enough for the largest round and a frame of 8 MiB. Only the pages that are used become resident.
const BUFFER_BYTES: usize = 16 << 20;

/// The way in which the file is written. The variant that uses less CPU time in a cell is that cell's limit.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Variant {
    PageCache,
    /// With `O_DIRECT`. Each write is padded with zeros to a whole block.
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
    pub len: usize,
}

impl Round {
    pub fn new() -> Self {
        let memory = vec![0; BUFFER_BYTES + 2 * BLOCK_BYTES];
        Self { start: memory.as_ptr().align_offset(BLOCK_BYTES), memory, len: 0 }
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

    fn padded(&mut self) -> &[u8] {
        let blocks = &mut self.memory[self.start..][..self.len.next_multiple_of(BLOCK_BYTES)];
        blocks[self.len..].fill(0);
        blocks
    }
}

/// A preallocated file that is appended to.
pub struct Log {
    pub variant: Variant,
    file: File,
    end: u64,
    allocated: u64,
}

impl Log {
    pub fn create(path: &Path, variant: Variant) -> Result<Self> {
        let flags = if variant == Variant::Direct { OFlags::DIRECT } else { OFlags::empty() };
        let file = File::options()
            .read(true)
            .write(true)
            .create_new(true)
            .custom_flags(flags.bits() as i32)
            .open(path);
        let file = file.with_context(|| format!("create {} ({})", path.display(), variant.name()))?;
        Ok(Self { variant, file, end: 0, allocated: 0 })
    }

    /// Writes the round with one system call, and returns its position.
    pub fn append(&mut self, round: &mut Round) -> Result<u64> {
        let bytes = if self.variant == Variant::Direct { round.padded() } else { round.bytes() };
        let position = self.end;
        self.end += bytes.len() as u64;
        if self.end > self.allocated {
            // This also sets the file's length, which the writes then leave unchanged.
            rustix::fs::fallocate(&self.file, FallocateFlags::empty(), self.allocated, PREALLOCATED_BYTES)
                .context("preallocate the file")?;
            self.allocated += PREALLOCATED_BYTES;
        }
        self.file.write_all_at(bytes, position).context("write the file")?;
        Ok(position)
    }

    /// Sends a range of the file as a frame, without copying it.
    pub fn send(&self, stream: &TcpStream, mut position: u64, bytes: u32) -> Result<()> {
        let end = position.saturating_add(bytes.into());
        ensure!(self.variant == Variant::PageCache, "only the page cache variant reads its file");
        ensure!(end <= self.end, "position {end} is past the end of the log at {}", self.end);
        send_length(stream, bytes)?;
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
