//! Planted bugs in the forwarding of writes: they change the frames that a member sends to the leader.

use std::io;
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll};

use ottla_transport::{BoundPort, ListenError, ListenOptions, Network, Pending, Pipe, Stream};
use ottla_zk_protocol::{Encode, split_frame};
use tokio::io::ReadBuf;

use crate::planted_bug::PlantedBug;

/// The first byte of a forwarded write.
const FORWARD: u8 = 6;

/// Returns a member's network with the bug, if it is one of forwarding.
pub fn network(network: Arc<dyn Network>, planted_bug: Option<PlantedBug>) -> Arc<dyn Network> {
    match planted_bug {
        Some(bug @ (PlantedBug::RepeatForward | PlantedBug::ReorderForwards)) => {
            Arc::new(Tampered(network, bug))
        }
        _ => network,
    }
}

#[derive(Debug)]
struct Tampered(Arc<dyn Network>, PlantedBug);

impl Network for Tampered {
    fn bind<'a>(
        &'a self,
        options: ListenOptions<'a>,
    ) -> Pending<'a, Result<Box<dyn BoundPort>, ListenError>> {
        self.0.bind(options)
    }

    fn connect<'a>(&'a self, host: &'a str, port: u16) -> Pending<'a, io::Result<Stream>> {
        Box::pin(async move {
            let Stream::Pipe(pipe) = self.0.connect(host, port).await? else {
                unreachable!("the network is simulated")
            };
            Ok(Stream::Pipe(Box::new(TamperedPipe { pipe, bug: self.1, partial: Mutex::default() })))
        })
    }
}

#[derive(Debug)]
struct TamperedPipe {
    pipe: Box<dyn Pipe>,
    bug: PlantedBug,
    /// The start of a frame whose end has not been written yet.
    partial: Mutex<Vec<u8>>,
}

impl Pipe for TamperedPipe {
    fn poll_read_ready(&self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.pipe.poll_read_ready(cx)
    }

    fn poll_read(&self, cx: &mut Context<'_>, room: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        self.pipe.poll_read(cx, room)
    }

    /// The workload never fills the pipe, so the pipe takes all bytes.
    fn poll_write(&self, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        let mut partial = self.partial.lock().expect("the simulator has one thread");
        partial.extend(bytes);
        let (mut rest, mut frames) = (&partial[..], Vec::new());
        while let Ok(Some((frame, after))) = split_frame(rest, usize::MAX) {
            frames.push(frame);
            rest = after;
        }
        match (self.bug, &frames[..]) {
            (PlantedBug::RepeatForward, [.., [FORWARD, ..], [FORWARD, ..]]) => {
                frames.extend_from_within(frames.len() - 1..)
            }
            (PlantedBug::ReorderForwards, [[FORWARD, ..], [FORWARD, ..], ..]) => frames.swap(0, 1),
            _ => {}
        }
        let mut changed = Vec::new();
        frames.iter().for_each(|frame| frame.encode(&mut changed));
        *partial = rest.to_vec();
        self.pipe.poll_write(cx, &changed).map_ok(|_| bytes.len())
    }
}
