//! Replication in the limit program. A leader sends each round as one frame. A follower verifies the checksums, writes
//! the round, and responds with one byte.
//!
//! A follower has a thread and a file for each leader, so two nodes that lead each other cannot deadlock.

use std::io::{Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::path::Path;

use anyhow::{Context, Result};
use bytes::Buf;

use super::check;
use super::storage::{Log, Round, Variant, send_length};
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

    /// Sends a round that is at `position` in `log`, and waits until every follower has written it.
    pub fn replicate(&mut self, log: &Log, position: u64, round: &[u8]) -> Result<()> {
        while let Some(address) = self.unconnected.pop() {
            self.streams.push(Connection::open(address)?.into_stream());
        }
        for stream in &mut self.streams {
            match log.variant {
                Variant::PageCache => log.send(stream, position, round.len() as u32)?,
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

/// Follows each leader that connects, with a file in `directory`.
pub fn accept_leaders(listener: &TcpListener, directory: &Path, variant: Variant) {
    for (number, stream) in listener.incoming().flatten().enumerate() {
        let path = directory.join(format!("replica-{number}"));
        std::thread::spawn(move || {
            if let Err(error) = Log::create(&path, variant).and_then(|log| follow(stream, log)) {
                eprintln!("closing the connection of a leader: {error:#}");
            }
        });
    }
}

fn follow(mut stream: TcpStream, mut log: Log) -> Result<()> {
    stream.set_nodelay(true)?;
    let (mut round, mut length) = (Round::new(), [0; 4]);
    loop {
        stream.read_exact(&mut length)?;
        round.len = 0;
        round.receive_until(&stream, u32::from_be_bytes(length) as usize)?;
        let mut frames = round.bytes();
        while !frames.is_empty() {
            let bytes = frames.try_get_u32()? as usize;
            check::produce_request(
                frames.split_off(..bytes).context("a frame is truncated")?,
                |_, _| Ok(()),
            )?;
        }
        log.append(&mut round)?;
        stream.write_all(&[0])?;
    }
}
