//! The limit for three replicas. This program receives produce requests, checksums them, appends each to its
//! partition's file, forwards them to two peers that do the same, and responds when both have.
//!
//! It keeps no offsets, indexes or order and parses no record, and its followers do not fetch. It uses a thread per
//! connection, so it is not a strict lower bound: large batches may cost a node less.

use std::fs::File;
use std::io::{Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::sync::{Arc, Mutex, PoisonError};

use anyhow::{Context, Result, ensure};
use ottla_record::crc;
use rustix::fs::FallocateFlags;

use super::send_range;

/// The argument that makes this program one of the three.
pub const COMMAND: &str = "limit-replica";

/// What a leader says first to its follower: a frame of no bytes.
const LEADER: [u8; 4] = [0; 4];
/// A response is a frame of the same kind.
const ANSWER_BYTES: usize = 4;
/// Where in a produce request of the bench, behind its length, the partition stands.
const PARTITION_AT: usize = 47;
/// Space is reserved so far ahead, as a node does.
const ALLOCATED_BYTES: u64 = 4 << 20;

/// What has this program be one of the three on `address`.
pub fn arguments(
    address: SocketAddr,
    partitions: i32,
    followers: impl Iterator<Item = SocketAddr>,
) -> Vec<String> {
    let own = [COMMAND.to_owned(), address.to_string(), partitions.to_string()];
    own.into_iter().chain(followers.map(|follower| follower.to_string())).collect()
}

/// Serves until killed, with its files in the current directory.
pub fn serve(mut arguments: impl Iterator<Item = String>) -> Result<()> {
    let address = arguments.next().context("the address argument is missing")?;
    let partitions = arguments.next().context("the number of partitions is missing")?.parse()?;
    let node = Arc::new(Node {
        logs: (0..partitions).map(Log::create).collect::<Result<_>>()?,
        followers: arguments.collect(),
    });
    for stream in TcpListener::bind(address).context("listen")?.incoming() {
        let (stream, node) = (stream?, Arc::clone(&node));
        std::thread::spawn(move || node.serve(stream));
    }
    Ok(())
}

struct Node {
    logs: Vec<Log>,
    followers: Vec<String>,
}

impl Node {
    fn serve(&self, mut stream: TcpStream) -> Result<()> {
        stream.set_nodelay(true)?;
        let mut buffer = vec![0; 4 << 20];
        stream.read_exact(&mut buffer[..LEADER.len()])?;
        let (mut followers, mut filled) = match buffer.starts_with(&LEADER) {
            true => (Vec::new(), 0),
            false => {
                (self.followers.iter().map(|address| lead(address)).collect::<Result<_>>()?, LEADER.len())
            }
        };
        let mut responses = Vec::new();
        loop {
            let received = stream.read(&mut buffer[filled..])?;
            ensure!(received > 0, "closed");
            filled += received;
            let (runs, frames) = checked_runs(&buffer[..filled])?;
            let Some(whole) = runs.last().map(|(_, run)| run.end) else { continue };
            let mut position = 0;
            for (partition, run) in &runs {
                position = self.logs[*partition].append(&buffer[run.clone()])?;
            }
            for follower in &mut followers {
                match &runs[..] {
                    [(partition, run)] => {
                        send_range(follower, &self.logs[*partition].file, position, run.len())?
                    }
                    _ => follower.write_all(&buffer[..whole])?,
                }
            }
            responses.resize(frames * ANSWER_BYTES, 0);
            followers.iter_mut().try_for_each(|follower| follower.read_exact(&mut responses))?;
            stream.write_all(&responses)?;
            buffer.copy_within(whole..filled, 0);
            filled -= whole;
        }
    }
}

/// A connection to a follower.
fn lead(address: &str) -> Result<TcpStream> {
    let mut stream = TcpStream::connect(address).context("connect to a follower")?;
    stream.set_nodelay(true)?;
    stream.write_all(&LEADER)?;
    Ok(stream)
}

/// Frames behind each other that are of one partition.
type Run = (usize, Range<usize>);

/// Checksums the whole frames at the beginning of `received`; their runs, and how many frames they are.
fn checked_runs(received: &[u8]) -> Result<(Vec<Run>, usize)> {
    let (mut runs, mut frames, mut start) = (Vec::<Run>::new(), 0, 0);
    while let Some((length, rest)) = received[start..].split_first_chunk::<4>()
        && let Some(frame) = rest.get(..u32::from_be_bytes(*length) as usize)
    {
        std::hint::black_box(crc::crc32c(frame));
        let partition =
            frame.get(PARTITION_AT..).and_then(<[u8]>::first_chunk).context("parse a produce request")?;
        let (partition, end) = (u32::from_be_bytes(*partition) as usize, start + length.len() + frame.len());
        match runs.last_mut() {
            Some((last, run)) if *last == partition => run.end = end,
            _ => runs.push((partition, start..end)),
        }
        (frames, start) = (frames + 1, end);
    }
    Ok((runs, frames))
}

struct Log {
    file: File,
    end: Mutex<u64>,
}

impl Log {
    fn create(partition: i32) -> Result<Self> {
        let file = File::create_new(format!("log-{partition}")).context("create a file")?;
        Ok(Self { file, end: Mutex::new(0) })
    }

    /// Where the bytes begin.
    fn append(&self, bytes: &[u8]) -> Result<u64> {
        let mut end = self.end.lock().unwrap_or_else(PoisonError::into_inner);
        let start = *end;
        *end += bytes.len() as u64;
        if start.div_ceil(ALLOCATED_BYTES) < end.div_ceil(ALLOCATED_BYTES) {
            let allocated = start.next_multiple_of(ALLOCATED_BYTES);
            rustix::fs::fallocate(&self.file, FallocateFlags::KEEP_SIZE, allocated, ALLOCATED_BYTES)?;
        }
        self.file.write_all_at(bytes, start)?;
        Ok(start)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::connection::{PRODUCE_VERSION, Topic, frame, produce_request};

    #[test]
    fn requests_of_the_bench_are_sorted_by_their_partitions() {
        let topic = Topic { name: String::new(), id: Default::default(), partitions: 100 };
        let request = |partition| produce_request(&topic, partition, &"a batch".into());
        let frames =
            [7, 7, 99, 3].map(|partition| frame(&request(partition), PRODUCE_VERSION).unwrap().concat());
        let (received, bytes) = (frames.concat(), frames[0].len());
        let runs = vec![(7, 0..2 * bytes), (99, 2 * bytes..3 * bytes)];
        assert_eq!(checked_runs(&received[..received.len() - 1]).unwrap(), (runs, 3));
    }
}
