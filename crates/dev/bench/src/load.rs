//! The load: prepared frames over blocking sockets, several in flight, a thread per connection.
//!
//! Without a pace, a connection sends a request as soon as it has room for one. With a pace, each request has an
//! intended send time, and its latency counts from then, so a slow node cannot hide a delay by slowing the load.

use std::collections::VecDeque;
use std::io::{IoSlice, Read, Write};
use std::net::TcpStream;
use std::sync::{Arc, Barrier, OnceLock};
use std::thread::{self, ScopedJoinHandle};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use bytes::Bytes;
use rustix::event::{PollFd, PollFlags, Timespec, poll};

use crate::connection::{Frame, check_produced};
use crate::percentiles::Percentiles;

/// Linux may delay a wake-up by this time, or by a small share of a long timeout.
const TIMER_SLACK: Duration = Duration::from_micros(50);
/// A paced run has fallen behind if most requests of its second half wait for longer than this.
const BEHIND: Duration = Duration::from_millis(50);

/// The stream of a load thread.
pub trait Socket: Read + Write + Send {
    /// Returns whether there are bytes to read, after waiting at most `timeout` for them.
    fn is_readable(&mut self, timeout: Duration) -> Result<bool>;
}

impl Socket for TcpStream {
    fn is_readable(&mut self, timeout: Duration) -> Result<bool> {
        Ok(poll(&mut [PollFd::new(self, PollFlags::IN)], Some(&Timespec::try_from(timeout)?))? > 0)
    }
}

/// The requests of one connection.
pub struct Script {
    pub socket: Box<dyn Socket>,
    /// Sent in a cycle that begins at `first_frame`.
    pub frames: Arc<[Frame]>,
    pub first_frame: usize,
    pub requests: usize,
    pub in_flight: usize,
    /// No request is sent after this time.
    pub duration_max: Duration,
    pub pace: Option<Pace>,
    pub responses: Responses,
}

/// The intended send times of a connection's requests.
#[derive(Clone, Copy)]
pub struct Pace {
    /// The time of the first request, from the start of the run.
    pub delay: Duration,
    pub interval: Duration,
}

impl Pace {
    /// Returns the intended send time of a request, from the start of the run.
    pub fn due(self, request: usize) -> Duration {
        self.delay + self.interval.mul_f64(request as f64)
    }
}

/// How responses are checked.
#[derive(Clone, Copy)]
pub enum Responses {
    /// Decoded, and checked for an error.
    Produce { version: i16 },
    /// Checked for their length, and not copied out of the kernel.
    Large { bytes_min: usize },
}

/// The result of running scripts.
#[derive(Clone, Debug)]
pub struct Run {
    pub begun: Instant,
    /// The nodes' CPU time.
    pub cpu: Duration,
    pub wall: Duration,
    pub bytes: usize,
    pub requests: usize,
    /// The time from sending a request, or from its intended send time, until its response.
    pub latency: Percentiles,
    /// The longest latency in ms among the requests that were due in each second. Empty without a pace.
    pub timeline: Vec<f64>,
    /// Whether the nodes kept up with the pace. A single stall does not count as falling behind.
    pub is_on_schedule: bool,
}

impl Run {
    pub fn cpu_per_gib(&self) -> f64 {
        self.cpu.as_secs_f64() * f64::from(1 << 30) / self.bytes as f64
    }

    pub fn cpu_us_per_request(&self) -> f64 {
        self.cpu.as_secs_f64() * 1e6 / self.requests as f64
    }

    pub fn mib_per_second(&self) -> f64 {
        self.bytes as f64 / f64::from(1 << 20) / self.wall.as_secs_f64()
    }

    pub fn requests_per_second(&self) -> f64 {
        self.requests as f64 / self.wall.as_secs_f64()
    }

    pub fn p99_ms(&self) -> f64 {
        self.latency.p99 / 1e3
    }
}

/// Runs the scripts concurrently. `cpu` returns the nodes' CPU time so far.
pub fn run(mut scripts: Vec<Script>, bytes_each: usize, cpu: impl Fn() -> Result<Duration>) -> Result<Run> {
    let paces: Vec<_> = scripts.iter().map(|script| script.pace).collect();
    let (start, end) = (&OnceLock::new(), &Barrier::new(scripts.len()));
    thread::scope(|scope| {
        let spawn = |script| {
            scope.spawn(move || {
                let latencies = play(script, *start.wait());
                // The exit of a thousand threads would delay the last requests of the others.
                end.wait();
                latencies
            })
        };
        let threads: Vec<_> = scripts.iter_mut().map(spawn).collect();
        let before = cpu();
        let begun = *start.get_or_init(Instant::now);
        let latencies = threads.into_iter().map(joined).collect::<Result<Vec<_>>>()?;
        let (wall, cpu) = (begun.elapsed(), cpu()?.saturating_sub(before?));
        let paced: Vec<_> =
            paces.iter().zip(&latencies).filter_map(|(pace, it)| Some(((*pace)?, &it[..]))).collect();
        let requests = latencies.iter().map(Vec::len).sum();
        Ok(Run {
            begun,
            cpu,
            wall,
            bytes: requests * bytes_each,
            requests,
            latency: Percentiles::of(latencies.concat()),
            timeline: timeline(&paced),
            is_on_schedule: is_on_schedule(&paced),
        })
    })
}

/// Returns [`Run::timeline`], from the pace and the latencies of each connection.
fn timeline(connections: &[(Pace, &[Duration])]) -> Vec<f64> {
    let mut longest_ms: Vec<f64> = Vec::new();
    for (pace, latencies) in connections {
        for (request, latency) in latencies.iter().enumerate() {
            let second = (pace.due(request) - pace.delay).as_secs() as usize;
            longest_ms.resize(longest_ms.len().max(second + 1), 0.0);
            longest_ms[second] = longest_ms[second].max(latency.as_micros() as f64 / 1e3);
        }
    }
    longest_ms
}

fn is_on_schedule(connections: &[(Pace, &[Duration])]) -> bool {
    let second_halves = connections.iter().flat_map(|(_, latencies)| &latencies[latencies.len() / 2..]);
    let late = second_halves.clone().filter(|latency| **latency > BEHIND).count();
    2 * late <= second_halves.count()
}

/// Waits for a load thread, and returns its result.
pub fn joined<T>(thread: ScopedJoinHandle<'_, Result<T>>) -> Result<T> {
    thread.join().ok().context("a load thread panicked")?
}

/// Returns the latency of each request.
fn play(script: &mut Script, begun: Instant) -> Result<Vec<Duration>> {
    let mut frames = script.frames.iter().cycle().skip(script.first_frame);
    let (mut inbox, mut slices) = (Inbox::new(), Vec::new());
    let (mut send_times, mut latencies) = (VecDeque::new(), Vec::new());
    loop {
        let now = begun.elapsed();
        // The send time of the next request, if there is one and it has room.
        let next = |in_flight: usize| {
            let sent = latencies.len() + in_flight;
            let is_left = sent < script.requests && (sent == 0 || now < script.duration_max);
            (is_left && in_flight < script.in_flight).then(|| script.pace.map_or(now, |pace| pace.due(sent)))
        };
        while let Some(due) = next(send_times.len()).filter(|due| *due <= now) {
            slices.extend(frames.next().into_iter().flatten().map(|piece| IoSlice::new(piece)));
            send_times.push_back(due);
        }
        write_all(&mut script.socket, &mut slices)?;
        match next(send_times.len()) {
            None if send_times.is_empty() => return Ok(latencies),
            Some(due) if !script.socket.is_readable(timeout_until(begun + due))? => continue,
            _ => {}
        }
        let received = inbox.receive(&mut *script.socket, script.responses)?;
        ensure!(received <= send_times.len(), "the node sent a response without a request");
        let now = begun.elapsed();
        latencies.extend(send_times.drain(..received).map(|sent| now - sent));
    }
}

/// Returns a timeout that expires no later than `due`.
fn timeout_until(due: Instant) -> Duration {
    due.saturating_duration_since(Instant::now() + TIMER_SLACK).mul_f64(0.99)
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
        Self { buffer: vec![0; 16 << 10], start: 0, end: 0 }
    }

    /// Waits for at least one complete response, and returns how many arrived.
    pub fn receive(&mut self, stream: &mut dyn Socket, responses: Responses) -> Result<usize> {
        if let Responses::Large { bytes_min } = responses {
            self.buffer.resize(1 << 20, 0);
            return discard(stream, bytes_min, &mut self.buffer).map(|()| 1);
        }
        let mut complete = 0;
        loop {
            while let Some((length, rest)) = self.buffer[self.start..self.end].split_first_chunk::<4>() {
                let length = u32::from_be_bytes(*length) as usize;
                if rest.len() < length {
                    ensure!(length + 4 <= self.buffer.len(), "unexpected response of {length} bytes");
                    break;
                }
                if let Responses::Produce { version } = responses {
                    check_produced(Bytes::copy_from_slice(&rest[..length]), version)?;
                }
                self.start += 4 + length;
                complete += 1;
            }
            if complete > 0 {
                return Ok(complete);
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
fn discard(stream: &mut dyn Socket, bytes_min: usize, buffer: &mut [u8]) -> Result<()> {
    let mut length = [0; 4];
    stream.read_exact(&mut length).context("receive a response")?;
    let length = u32::from_be_bytes(length) as usize;
    ensure!(length >= bytes_min, "the response has {length} bytes, but at least {bytes_min} were expected");
    let mut rest = length;
    while rest > 0 {
        let want = rest.min(buffer.len());
        let received = stream.read(&mut buffer[..want]).context("receive a response")?;
        ensure!(received > 0, "the node closed the connection");
        rest -= received;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::io;

    use super::*;

    /// A node that responds to each one-byte request with an empty frame.
    #[derive(Default)]
    struct Echo {
        unread: usize,
    }

    impl Write for Echo {
        fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
            self.unread += 4 * bytes.len();
            Ok(bytes.len())
        }

        fn flush(&mut self) -> io::Result<()> {
            Ok(())
        }
    }

    impl Read for Echo {
        fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
            let length = buffer.len().min(self.unread);
            buffer[..length].fill(0);
            self.unread -= length;
            Ok(length)
        }
    }

    impl Socket for Echo {
        fn is_readable(&mut self, _: Duration) -> Result<bool> {
            Ok(self.unread > 0)
        }
    }

    #[test]
    fn growing_queue_is_behind_the_schedule_but_a_stall_is_not() {
        let pace = Pace { delay: Duration::from_millis(20), interval: Duration::from_millis(500) };
        let stall = [1, 1, 1, 1, 900, 400, 1, 2].map(Duration::from_millis);
        let queue = [1, 20, 40, 60, 80, 100, 120, 140].map(Duration::from_millis);
        assert!(is_on_schedule(&[(pace, &stall)]));
        assert!(!is_on_schedule(&[(pace, &queue)]));
        assert_eq!(timeline(&[(pace, &stall), (pace, &queue)]), [20.0, 60.0, 900.0, 140.0]);
    }

    #[test]
    fn paced_latency_counts_from_the_intended_send_time() {
        let second = Duration::from_secs(1);
        let mut script = Script {
            socket: Box::new(Echo::default()),
            frames: [vec![Bytes::from_static(b"x")]].into(),
            first_frame: 0,
            requests: 3,
            in_flight: 1,
            duration_max: Duration::MAX,
            pace: Some(Pace { delay: second, interval: 2 * second }),
            responses: Responses::Large { bytes_min: 0 },
        };
        // The requests were due 9, 7 and 5 seconds ago.
        let latencies = play(&mut script, Instant::now() - 10 * second).unwrap();
        assert_eq!(latencies.len(), 3);
        assert!(
            latencies.iter().zip([9, 7, 5]).all(|(latency, late)| *latency >= late * second),
            "{latencies:?}"
        );
    }
}
