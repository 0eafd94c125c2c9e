//! Jute values from a reader, with the running checksum that seals a snapshot.

use std::io::{self, BufReader, ErrorKind, Read};

use ottla_zk_protocol::{Decode, DecodeError};
use zlib_rs::adler32::adler32;

const BUFFER_BYTES: usize = 64 << 10;
const FILE_VERSION: i32 = 2;

/// A file that is read from start to end. Its end in the middle of a value is `UnexpectedEof`.
pub struct Stream<R> {
    reader: BufReader<R>,
    /// The Adler-32 of all bytes so far.
    pub checksum: u32,
}

impl<R: Read> Stream<R> {
    pub fn new(reader: R) -> Self {
        Self { reader: BufReader::with_capacity(BUFFER_BYTES, reader), checksum: 1 }
    }

    /// Reads the header of a snapshot or log. A header of zeros, which was never written, counts as the end.
    pub fn header(&mut self, magic: [u8; 4]) -> io::Result<()> {
        match self.fixed::<(i32, i32, i64), 16>()? {
            (0, 0, 0) => Err(ErrorKind::UnexpectedEof.into()),
            (found, FILE_VERSION, _) if found.to_be_bytes() == magic => Ok(()),
            _ => Err(invalid("the file does not start with the header of ZooKeeper's format version 2")),
        }
    }

    /// Reads a value that takes `BYTES` bytes.
    pub fn fixed<T: for<'a> Decode<'a>, const BYTES: usize>(&mut self) -> io::Result<T> {
        let mut bytes = [0; BYTES];
        self.reader.read_exact(&mut bytes)?;
        self.checksum = adler32(self.checksum, &bytes);
        T::decode(&mut &bytes[..]).map_err(invalid)
    }

    pub fn int(&mut self) -> io::Result<i32> {
        self.fixed::<_, 4>()
    }

    pub fn long(&mut self) -> io::Result<i64> {
        self.fixed::<_, 8>()
    }

    /// Reads a buffer into `storage`, which grows only with the bytes that the file has.
    pub fn buffer<'a>(&mut self, storage: &'a mut Vec<u8>) -> io::Result<Option<&'a [u8]>> {
        let length = match self.int()? {
            -1 => return Ok(None),
            length => u64::try_from(length).map_err(|_| invalid(DecodeError::Length(length)))?,
        };
        storage.clear();
        if ((&mut self.reader).take(length).read_to_end(storage)? as u64) < length {
            return Err(ErrorKind::UnexpectedEof.into());
        }
        self.checksum = adler32(self.checksum, storage);
        Ok(Some(storage))
    }

    pub fn string<'a>(&mut self, storage: &'a mut Vec<u8>) -> io::Result<&'a str> {
        str::from_utf8(self.buffer(storage)?.unwrap_or_default()).map_err(|_| invalid(DecodeError::Utf8))
    }
}

pub fn invalid(cause: impl Into<Box<dyn std::error::Error + Send + Sync>>) -> io::Error {
    io::Error::new(ErrorKind::InvalidData, cause)
}
