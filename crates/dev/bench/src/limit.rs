//! The limit program, which does only the work that every broker must do.
//!
//! It receives all produce requests that have arrived, verifies their checksums, decompresses compressed batches,
//! stores the requests with one write to a preallocated file, and responds. With replication, it forwards them to its
//! peers before it responds. It serves fetches with `sendfile`.
//!
//! It parses no records, keeps no offsets or indexes, and has one file for all partitions. Its followers send no
//! fetches. It trusts its clients to complete each frame and to read their responses.

mod check;
mod node;
mod replicated;
mod storage;

use std::net::TcpListener;
use std::path::Path;

use anyhow::{Context, Result};

use crate::connection::Frame;
use crate::subject::{Subject, free_ports};
use node::Node;
use storage::Log;
pub use storage::Variant;

/// The argument that makes this program the limit.
pub const COMMAND: &str = "limit";

/// Starts `nodes` limit programs with empty files. Each one replicates its requests to all the others.
pub fn start(home: &Path, variant: Variant, nodes: usize) -> Result<Vec<Subject>> {
    let ports = (0..nodes).map(|_| free_ports()).collect::<Result<Vec<_>>>()?;
    let start_one = |id: usize| {
        let peers = ports.iter().filter(|other| **other != ports[id]).map(|other| other[1]);
        let addresses = ports[id].into_iter().chain(peers).map(|address| address.to_string());
        let arguments = [COMMAND, variant.name()].map(str::to_owned).into_iter().chain(addresses).collect();
        let mut node = Subject::limit(home.join(format!("limit-{id}")), ports[id][0], arguments)?;
        node.start()?;
        node.connect()?;
        Ok(node)
    };
    (0..nodes).map(start_one).collect()
}

/// Returns a request for a range of the file. Only [`Variant::PageCache`] serves it.
pub fn fetch_frame(position: u64, bytes: u32) -> Frame {
    let body = [&node::FETCH[..], &position.to_be_bytes(), &bytes.to_be_bytes()].concat();
    vec![[&(body.len() as u32).to_be_bytes(), &body[..]].concat().into()]
}

/// Serves until killed, with its files in the current directory. The arguments are the variant, the address for
/// clients, the address for leaders, and the addresses of the followers.
pub fn serve(mut arguments: impl Iterator<Item = String>) -> Result<()> {
    let mut next = || arguments.next().context("an argument of the limit program is missing");
    let (name, clients, leaders) = (next()?, next()?, next()?);
    let variant = Variant::ALL.into_iter().find(|variant| variant.name() == name);
    let variant = variant.with_context(|| format!("{name} is no variant of the limit program"))?;
    let followers = arguments.map(|address| address.parse()).collect::<Result<_, _>>()?;
    let leaders = TcpListener::bind(leaders).context("listen for leaders")?;
    std::thread::spawn(move || replicated::accept_leaders(&leaders, Path::new("."), variant));
    let node = Node::new(Log::create(Path::new("log"), variant)?, followers)?;
    node.serve(&TcpListener::bind(clients).context("listen for clients")?)
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::io::Write;
    use std::net::SocketAddr;
    use std::path::PathBuf;

    use bytes::Bytes;
    use ottla_record::{Codec, HEADER_BYTES, crc};
    use tempfile::TempDir;

    use super::*;
    use crate::connection::{Connection, PRODUCE_VERSION, Topic, frame, produce_request};
    use crate::payload;

    /// A leader and its followers, which run on threads until the test process exits.
    struct Nodes {
        address: SocketAddr,
        files: Vec<PathBuf>,
        _home: TempDir,
    }

    impl Nodes {
        fn start(variant: Variant, followers: usize) -> Self {
            let home = tempfile::tempdir().unwrap();
            let listen = || {
                let listener = TcpListener::bind("127.0.0.1:0").unwrap();
                (listener.local_addr().unwrap(), listener)
            };
            let (mut files, mut addresses) = (vec![home.path().join("log")], Vec::new());
            for id in 0..followers {
                let ((address, listener), directory) = (listen(), home.path().join(id.to_string()));
                fs::create_dir(&directory).unwrap();
                files.push(directory.join("replica-0"));
                addresses.push(address);
                std::thread::spawn(move || replicated::accept_leaders(&listener, &directory, variant));
            }
            let node = Node::new(Log::create(&files[0], variant).unwrap(), addresses).unwrap();
            let (address, listener) = listen();
            std::thread::spawn(move || node.serve(&listener));
            Self { address, files, _home: home }
        }

        fn connect(&self) -> Connection {
            Connection::open(self.address).unwrap()
        }

        /// Asserts that each file holds these frames and nothing else, apart from zeros between them.
        fn assert_stored(&self, frames: &[Vec<u8>]) {
            for path in &self.files {
                let content = fs::read(path).unwrap();
                let mut rest = &content[..];
                for frame in frames {
                    let zeros = |bytes: &[u8]| bytes.iter().take_while(|byte| **byte == 0).count();
                    rest =
                        rest[zeros(rest) - zeros(frame)..].strip_prefix(&frame[..]).expect("the next frame");
                }
                assert!(rest == vec![0; rest.len()], "{} has other bytes", path.display());
            }
        }
    }

    fn topic() -> Topic {
        Topic::unnamed(100)
    }

    fn produce_frame(partition: i32, batch: &Bytes) -> Vec<u8> {
        frame(&produce_request(&topic(), partition, batch), PRODUCE_VERSION).unwrap().concat()
    }

    #[test]
    fn acknowledged_requests_are_in_the_file_of_every_replica() {
        let batches = [(1, Codec::None), (9000, Codec::None), (150, Codec::Lz4), (150, Codec::Zstd)]
            .map(|(records, codec)| payload::build(records, codec));
        let frames: Vec<_> = (0..12).map(|n| produce_frame(n as i32, &batches[n % 4])).collect();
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
            nodes.assert_stored(&frames);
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
            nodes.assert_stored(&[produce_frame(0, &valid)]);
        }
    }

    #[test]
    fn fetch_returns_the_requested_range_of_what_was_written() {
        let (nodes, batch) = (Nodes::start(Variant::PageCache, 0), payload::build(100, Codec::None));
        nodes.connect().produce(&topic(), 0, &batch).unwrap();
        let fetch = |position, bytes| {
            let mut stream = nodes.connect().into_stream();
            stream.write_all(&fetch_frame(position, bytes).concat()).unwrap();
            Connection::of(stream).read_frame()
        };
        let stored = produce_frame(0, &batch);
        assert_eq!(fetch(7, 5000).unwrap(), stored[7..5007]);
        assert!(fetch(1, stored.len() as u32).is_err(), "preallocated space was served");
    }
}
