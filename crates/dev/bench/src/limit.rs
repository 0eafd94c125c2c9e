//! The limit program, which does only the work that every broker must do.
//!
//! It receives all produce requests that have arrived, verifies their checksums, decompresses compressed batches,
//! stores the requests with one write to each partition's preallocated file, and responds. With replication, it
//! forwards them to its peers before it responds. It serves fetches with `sendfile`.
//!
//! It parses no records, and keeps no offsets or indexes. Its followers send no fetches. It trusts its clients to
//! complete each frame and to read their responses.

mod check;
mod node;
mod replicated;
mod storage;

use std::net::TcpListener;
use std::path::Path;
use std::sync::Arc;

use anyhow::{Context, Result};
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

use crate::connection::Frame;
use crate::subject::{Subject, free_ports};
use node::Node;
use storage::Logs;
pub use storage::Variant;

/// The argument that makes this program the limit.
pub const COMMAND: &str = "limit";

/// Starts `nodes` limit programs with empty files. Each one replicates its requests to all the others.
pub fn start(home: &Path, variant: Variant, nodes: usize, partitions: i32) -> Result<Vec<Subject>> {
    let ports = (0..nodes).map(|_| free_ports()).collect::<Result<Vec<_>>>()?;
    let start_one = |id: usize| {
        let peers = ports.iter().filter(|other| **other != ports[id]).map(|other| other[1]);
        let addresses = ports[id].into_iter().chain(peers).map(|address| address.to_string());
        let arguments = [COMMAND, variant.name(), &partitions.to_string()]
            .map(str::to_owned)
            .into_iter()
            .chain(addresses)
            .collect();
        let mut node = Subject::limit(home.join(format!("limit-{id}")), ports[id][0], arguments)?;
        node.start()?;
        node.connect()?;
        Ok(node)
    };
    (0..nodes).map(start_one).collect()
}

/// Returns a request for a range of a partition's file. Only [`Variant::PageCache`] serves it.
pub fn fetch_frame(partition: i32, position: u64, bytes: u32) -> Frame {
    let body =
        [&node::FETCH[..], &partition.to_be_bytes(), &position.to_be_bytes(), &bytes.to_be_bytes()].concat();
    vec![[&(body.len() as u32).to_be_bytes(), &body[..]].concat().into()]
}

/// Serves until killed, with its files in the current directory. The arguments are the variant, the number of
/// partitions, the address for clients, the address for leaders, and the addresses of the followers.
pub fn serve(mut arguments: impl Iterator<Item = String>) -> Result<()> {
    let mut next = || arguments.next().context("an argument of the limit program is missing");
    let (name, partitions, clients, leaders) = (next()?, next()?, next()?, next()?);
    let variant = Variant::ALL.into_iter().find(|variant| variant.name() == name);
    let variant = variant.with_context(|| format!("{name} is no variant of the limit program"))?;
    let followers = arguments.map(|address| address.parse()).collect::<Result<_, _>>()?;
    let leaders = TcpListener::bind(leaders).context("listen for leaders")?;
    let descriptors = getrlimit(Resource::Nofile);
    setrlimit(Resource::Nofile, Rlimit { current: descriptors.maximum, ..descriptors })
        .context("raise the limit on open files")?;
    let logs = Arc::new(Logs::create(Path::new("."), variant, partitions.parse()?)?);
    let node = Node::new(Arc::clone(&logs), followers)?;
    std::thread::spawn(move || replicated::accept_leaders(&leaders, &logs));
    node.serve(&TcpListener::bind(clients).context("listen for clients")?)
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::io::Write;
    use std::net::SocketAddr;

    use bytes::Bytes;
    use ottla_record::{Codec, HEADER_BYTES, crc};
    use tempfile::TempDir;

    use super::*;
    use crate::connection::{Connection, PRODUCE_VERSION, Topic, frame, produce_request};
    use crate::payload;

    const PARTITIONS: usize = 32;

    /// A leader and its followers, which run on threads until the test process exits.
    struct Nodes {
        address: SocketAddr,
        variant: Variant,
        homes: Vec<TempDir>,
    }

    impl Nodes {
        fn start(variant: Variant, followers: usize) -> Self {
            let homes: Vec<_> = (0..=followers).map(|_| tempfile::tempdir().unwrap()).collect();
            let logs = |home: &TempDir| Arc::new(Logs::create(home.path(), variant, PARTITIONS).unwrap());
            let listen = || {
                let listener = TcpListener::bind("127.0.0.1:0").unwrap();
                (listener.local_addr().unwrap(), listener)
            };
            let mut addresses = Vec::new();
            for logs in homes[1..].iter().map(logs) {
                let (address, listener) = listen();
                addresses.push(address);
                std::thread::spawn(move || replicated::accept_leaders(&listener, &logs));
            }
            let node = Node::new(logs(&homes[0]), addresses).unwrap();
            let (address, listener) = listen();
            std::thread::spawn(move || node.serve(&listener));
            Self { address, variant, homes }
        }

        fn connect(&self) -> Connection {
            Connection::open(self.address).unwrap()
        }

        /// Asserts that a partition's file on each node holds these frames and nothing else, apart from padding.
        fn assert_stored(&self, partition: i32, frames: &[Vec<u8>]) {
            let padding_max = if self.variant == Variant::Direct { 4095 } else { 0 };
            for home in &self.homes {
                let content = fs::read(home.path().join(format!("log-{partition}"))).unwrap();
                let (mut end, mut gap_max) = (0, padding_max);
                for frame in frames {
                    let start = (end..=end + gap_max).find(|start| content[*start..].starts_with(frame));
                    (end, gap_max) = (start.expect("the next frame") + frame.len(), 2 * padding_max);
                }
                let rest = &content[end.next_multiple_of(padding_max + 1)..];
                assert!(rest == vec![0; rest.len()], "partition {partition} has other bytes");
            }
        }
    }

    fn topic() -> Topic {
        Topic::unnamed(PARTITIONS as i32)
    }

    fn produce_frame(partition: i32, batch: &Bytes) -> Vec<u8> {
        frame(&produce_request(&topic(), partition, batch), PRODUCE_VERSION).unwrap().concat()
    }

    #[test]
    fn acknowledged_requests_are_in_their_partitions_file_on_every_replica() {
        let batches = [(1, Codec::None), (9000, Codec::None), (150, Codec::Lz4), (150, Codec::Zstd)]
            .map(|(records, codec)| payload::build(records, codec));
        let partitions = [0, 0, 1, 0, 1, 2, 2, 1, 2, 0, 1, 1];
        let frames: Vec<_> = (0..12).map(|n| produce_frame(partitions[n], &batches[n % 4])).collect();
        for (variant, followers) in Variant::ALL.into_iter().flat_map(|variant| [(variant, 0), (variant, 2)])
        {
            let nodes = Nodes::start(variant, followers);
            for pipelined in frames.chunks(6) {
                let mut stream = nodes.connect().into_stream();
                stream.write_all(&pipelined.concat()).unwrap();
                let mut connection = Connection::of(stream);
                for _ in pipelined {
                    crate::connection::check_produced(connection.read_frame().unwrap(), PRODUCE_VERSION)
                        .unwrap();
                }
            }
            for partition in 0..4 {
                let own = (0..12).filter(|n| partitions[*n] == partition).map(|n| frames[n].clone());
                nodes.assert_stored(partition, &own.collect::<Vec<_>>());
            }
        }
    }

    #[test]
    fn batch_with_a_bad_checksum_or_bad_compression_is_neither_stored_nor_acknowledged() {
        let valid = payload::build(10, Codec::None);
        let [mut bad_checksum, mut bad_compression] =
            [valid.to_vec(), payload::build(10, Codec::Lz4).to_vec()];
        *bad_checksum.last_mut().unwrap() ^= 1;
        bad_compression[HEADER_BYTES] ^= 1;
        let checksum = crc::crc32c(&bad_compression[check::CRC_START..]);
        bad_compression[check::CRC_START - 4..check::CRC_START].copy_from_slice(&checksum.to_be_bytes());
        for variant in Variant::ALL {
            let nodes = Nodes::start(variant, 2);
            for invalid in [&bad_checksum, &bad_compression] {
                assert!(nodes.connect().produce(&topic(), 0, &invalid.clone().into()).is_err());
            }
            assert_eq!(nodes.connect().produce(&topic(), 0, &valid).unwrap(), 0);
            nodes.assert_stored(0, &[produce_frame(0, &valid)]);
        }
    }

    #[test]
    fn fetch_returns_the_requested_range_of_what_was_written() {
        let (nodes, batch) = (Nodes::start(Variant::PageCache, 0), payload::build(100, Codec::None));
        nodes.connect().produce(&topic(), 3, &batch).unwrap();
        let fetch = |position, bytes| {
            let mut stream = nodes.connect().into_stream();
            stream.write_all(&fetch_frame(3, position, bytes).concat()).unwrap();
            Connection::of(stream).read_frame()
        };
        let stored = produce_frame(3, &batch);
        assert_eq!(fetch(7, 5000).unwrap(), stored[7..5007]);
        assert!(fetch(1, stored.len() as u32).is_err(), "preallocated space was served");
    }
}
