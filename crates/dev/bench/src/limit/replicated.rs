//! Replication in the limit program. A leader sends each round as one frame. A follower verifies the checksums, writes
//! the round, and responds with one byte.
//!
//! A follower has a thread for each leader, so two nodes that lead each other cannot deadlock.

use std::io::{Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::sync::Arc;

use anyhow::{Context, Result};
use bytes::Buf;

use super::check;
use super::storage::{Extent, Logs, Round, Variant, send_length};
use crate::connection::Connection;

/// A leader's connections to its followers. They are opened for the first round, when all nodes have started.
pub struct Followers {
    unconnected: Vec<SocketAddr>,
    streams: Vec<TcpStream>,
}

impl Followers {
    pub fn new(addresses: Vec<SocketAddr>) -> Self {
        Self { unconnected: addresses, streams: Vec::new() }
    }

    /// Sends a round that is stored in `extents`, and waits until every follower has written it.
    pub fn replicate(&mut self, logs: &Logs, extents: &[Extent], round: &[u8]) -> Result<()> {
        while let Some(address) = self.unconnected.pop() {
            self.streams.push(Connection::open(address)?.into_stream());
        }
        for stream in &mut self.streams {
            match logs.variant {
                Variant::PageCache => logs.send(stream, extents)?,
                Variant::Direct => {
                    send_length(stream, round.len() as u32)?;
                    stream.write_all(round)?;
                }
            }
        }
        let mut streams = self.streams.iter_mut();
        streams.try_for_each(|stream| stream.read_exact(&mut [0])).context("wait for a follower")
    }
}

/// Follows each leader that connects.
pub fn accept_leaders(listener: &TcpListener, logs: &Arc<Logs>) {
    for stream in listener.incoming().flatten() {
        let logs = Arc::clone(logs);
        std::thread::spawn(move || {
            if let Err(error) = follow(stream, &logs) {
                eprintln!("closing the connection of a leader: {error:#}");
            }
        });
    }
}

fn follow(mut stream: TcpStream, logs: &Logs) -> Result<()> {
    stream.set_nodelay(true)?;
    let (mut round, mut length) = (Round::new(), [0; 4]);
    loop {
        stream.read_exact(&mut length)?;
        round.truncate(0);
        round.receive_until(&stream, u32::from_be_bytes(length) as usize)?;
        let mut start = 0;
        while start < round.len() {
            let end = start + 4 + (&round.bytes()[start..]).try_get_u32()? as usize;
            let frame = round.bytes().get(start + 4..end).context("a frame is truncated")?;
            let (_, partition) = check::produce_request(frame, |_, _| Ok(()))?;
            round.assign(start..end, partition);
            start = end;
        }
        logs.append(&mut round)?;
        stream.write_all(&[0])?;
    }
}
