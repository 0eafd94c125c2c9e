//! The load: prepared frames over blocking sockets, several in flight, a thread per connection.

use std::io::{self, IoSlice, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::os::fd::AsFd;
use std::thread::ScopedJoinHandle;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use bytes::Bytes;
use rustix::net::RecvFlags;

use crate::connection::{Connection, Frame};

/// The stream of a load thread.
pub trait Socket: Read + Write + Send + 'static {
    /// Receives at most `buffer.len()` bytes whose content is not needed.
    fn skip(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.read(buffer)
    }
}

impl Socket for TcpStream {
    /// The kernel discards the bytes without copying them.
    fn skip(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        Ok(rustix::net::recv(self.as_fd(), buffer, RecvFlags::TRUNC)?.1)
    }
}

/// What one connection does.
pub struct Script {
    pub address: SocketAddr,
    /// Sent one after the other, and over again from the start.
    pub frames: Vec<Frame>,
    /// How many requests in all.
    pub requests: usize,
    pub in_flight: usize,
    /// Nothing is sent after this time.
    pub until: Option<Instant>,
    pub responses: Answers,
}

/// How responses are checked.
#[derive(Clone, Copy)]
pub enum Answers {
    /// Read whole and given to the function.
    Checked(fn(Bytes) -> Result<()>),
    /// Of so many bytes each, or near: received but not copied out of the kernel.
    Large { least_bytes: usize },
    /// Read and forgotten.
    Any,
}

/// Runs the scripts concurrently. Returns the number of responses, and the time from the first request to the last
/// response.
pub fn run(scripts: Vec<Script>) -> Result<(usize, Duration)> {
    run_over(scripts, |script| Ok(Connection::open(script.address)?.into_stream()))
}

/// As [`run`], over the streams that `open` returns.
pub fn run_over<S: Socket>(
    scripts: Vec<Script>,
    open: impl Fn(&Script) -> Result<S>,
) -> Result<(usize, Duration)> {
    let connections = scripts.iter().map(open).collect::<Result<Vec<_>>>()?;
    let begun = Instant::now();
    let threads: Vec<_> = scripts
        .into_iter()
        .zip(connections)
        .map(|(script, stream)| std::thread::spawn(move || play(&script, stream)))
        .collect();
    let mut answered = 0;
    for thread in threads {
        answered += thread.join().ok().context("a load thread panicked")??;
    }
    Ok((answered, begun.elapsed()))
}

/// Waits for a load thread, and returns its result.
pub fn joined<T>(thread: ScopedJoinHandle<'_, Result<T>>) -> Result<T> {
    thread.join().ok().context("a load thread panicked")?
}

fn play(script: &Script, mut stream: impl Socket) -> Result<usize> {
    let mut sent = 0;
    let mut answered = 0;
    let mut inbox = Inbox::new();
    let mut frames = script.frames.iter().cycle();
    let mut slices: Vec<IoSlice<'_>> = Vec::new();
    loop {
        let over = script.until.is_some_and(|until| Instant::now() >= until);
        while !over && sent < script.requests && sent - answered < script.in_flight {
            slices.extend(frames.next().into_iter().flatten().map(|piece| IoSlice::new(piece)));
            sent += 1;
        }
        write_all(&mut stream, &mut slices)?;
        if answered == sent {
            return Ok(answered);
        }
        answered += inbox.receive(&mut stream, script.responses)?;
    }
}

/// Writes all slices and clears the list.
pub fn write_all(stream: &mut impl Write, slices: &mut Vec<IoSlice<'_>>) -> Result<()> {
    let mut rest = &mut slices[..];
    while !rest.is_empty() {
        // The kernel takes 1,024 pieces at most.
        let most = rest.len().min(512);
        let written = stream.write_vectored(&rest[..most]).context("send requests")?;
        IoSlice::advance_slices(&mut rest, written);
    }
    slices.clear();
    Ok(())
}

/// The receive buffer of a connection.
pub struct Inbox {
    buffer: Vec<u8>,
    start: usize,
    end: usize,
}

impl Inbox {
    pub fn new() -> Self {
        Self { buffer: vec![0; 1 << 20], start: 0, end: 0 }
    }

    /// Waits for at least one complete response, and returns how many arrived.
    pub fn receive(&mut self, stream: &mut impl Socket, responses: Answers) -> Result<usize> {
        if let Answers::Large { least_bytes } = responses {
            return discard(stream, least_bytes, &mut self.buffer).map(|()| 1);
        }
        let mut whole = 0;
        loop {
            while let Some((length, rest)) = self.buffer[self.start..self.end].split_first_chunk::<4>() {
                let length = u32::from_be_bytes(*length) as usize;
                if rest.len() < length {
                    ensure!(length + 4 <= self.buffer.len(), "unexpected response of {length} bytes");
                    break;
                }
                if let Answers::Checked(check) = responses {
                    check(Bytes::copy_from_slice(&rest[..length]))?;
                }
                self.start += 4 + length;
                whole += 1;
            }
            if whole > 0 {
                return Ok(whole);
            }
            self.buffer.copy_within(self.start..self.end, 0);
            self.end -= self.start;
            self.start = 0;
            let received = stream.read(&mut self.buffer[self.end..]).context("receive responses")?;
            ensure!(received > 0, "the node closed the connection");
            self.end += received;
        }
    }
}

/// Receives one response and checks only its length.
fn discard(stream: &mut impl Socket, least_bytes: usize, buffer: &mut [u8]) -> Result<()> {
    let mut length = [0; 4];
    stream.read_exact(&mut length).context("receive a response")?;
    let length = u32::from_be_bytes(length) as usize;
    ensure!(
        length >= least_bytes,
        "the response has {length} bytes, but at least {least_bytes} were expected"
    );
    let mut rest = length;
    while rest > 0 {
        let want = rest.min(buffer.len());
        let received = stream.skip(&mut buffer[..want]).context("receive a response")?;
        ensure!(received > 0, "the node closed the connection");
        rest -= received;
    }
    Ok(())
}
