//! The socket calls that differ between operating systems.
//!
//! Linux sends file ranges with `sendfile` and coalesces packets with `TCP_CORK` and `MSG_MORE`. Other systems copy
//! file ranges through a pooled buffer and do not coalesce. The cargo feature `portable` selects that path on Linux
//! too, so that it can be tested there.

use std::io;
use std::sync::Arc;

use rustix::net::send;
use tokio::io::Interest;
use tokio::net::TcpStream;

pub(crate) use self::imp::{page_in, send_file, send_flags, set_cork};
use crate::buffer::BufferPool;
use crate::outgoing::{FileRange, FileSource};

/// The size of the buffer through which file ranges are copied.
pub(crate) const COPY_BUFFER_BYTES: usize = 128 * 1024;

/// Whether more data follows a send immediately.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum More {
    Follows,
    None,
}

/// Sets the options that every accepted or connected socket has.
pub(crate) fn configure(stream: &TcpStream) -> io::Result<()> {
    stream.set_nodelay(true)?;
    socket2::SockRef::from(stream).set_keepalive(true)?;
    // Replaces MSG_NOSIGNAL, which rustix does not offer on Apple's systems.
    #[cfg(target_vendor = "apple")]
    rustix::net::sockopt::set_socket_nosigpipe(stream, true)?;
    Ok(())
}

#[cfg(all(target_os = "linux", not(feature = "portable")))]
mod imp {
    use std::fs::File;
    use std::sync::LazyLock;

    use rustix::net::{SendFlags, sockopt};

    use super::*;

    static DEV_NULL: LazyLock<Option<File>> =
        LazyLock::new(|| File::options().write(true).open("/dev/null").ok());

    /// Loads up to `count` bytes into the page cache, without copying them. Returns their number, or 0 at the end of
    /// the file. Blocks.
    pub(crate) fn page_in(file: &dyn FileSource, position: u64, count: usize) -> io::Result<usize> {
        let discarded = DEV_NULL.as_ref().and_then(|null| {
            file.with_fd(&mut |file| Ok(rustix::fs::sendfile(null, file, Some(&mut { position }), count)?))
        });
        discarded.and_then(Result::ok).map_or_else(|| page_in_copied(file, position, count), Ok)
    }

    /// Returns the flags of a send. With [`More::Follows`] the kernel holds back a partial packet.
    pub(crate) fn send_flags(more: More) -> SendFlags {
        match more {
            More::Follows => SendFlags::NOSIGNAL | SendFlags::MORE,
            More::None => SendFlags::NOSIGNAL,
        }
    }

    /// Makes the kernel hold back partial packets until the cork is removed.
    pub(crate) fn set_cork(stream: &TcpStream, corked: bool) -> io::Result<()> {
        Ok(sockopt::set_tcp_cork(stream, corked)?)
    }

    /// Sends up to `count` bytes from the start of `range`. Returns the number sent, or 0 at the end of the file.
    pub(crate) fn send_file(
        stream: &TcpStream,
        range: &FileRange,
        count: usize,
        pool: &Arc<BufferPool>,
    ) -> io::Result<usize> {
        let mut position = range.position;
        let sent = range.file.with_fd(&mut |file| {
            stream.try_io(Interest::WRITABLE, || {
                Ok(rustix::fs::sendfile(stream, file, Some(&mut position), count)?)
            })
        });
        sent.unwrap_or_else(|| send_copied(stream, range, count, pool))
    }
}

#[cfg(any(not(target_os = "linux"), feature = "portable"))]
mod imp {
    use rustix::net::SendFlags;

    use super::*;
    pub(crate) use super::{page_in_copied as page_in, send_copied as send_file};

    pub(crate) fn send_flags(_: More) -> SendFlags {
        #[cfg(target_vendor = "apple")]
        return SendFlags::empty();
        #[cfg(not(target_vendor = "apple"))]
        SendFlags::NOSIGNAL
    }

    pub(crate) fn set_cork(_: &TcpStream, _corked: bool) -> io::Result<()> {
        Ok(())
    }
}

/// Loads up to `count` bytes into the page cache by reading them. Returns their number, or 0 at the end of the file.
pub(crate) fn page_in_copied(file: &dyn FileSource, position: u64, count: usize) -> io::Result<usize> {
    file.read_at(&mut vec![0; count.min(COPY_BUFFER_BYTES)], position)
}

/// Sends up to `count` bytes from the start of `range` through a pooled buffer. Returns the number sent, or 0 at the
/// end of the file.
///
/// Bytes that the socket does not accept are read again by the next call, so a blocked connection holds no buffer.
pub(crate) fn send_copied(
    stream: &TcpStream,
    range: &FileRange,
    count: usize,
    pool: &Arc<BufferPool>,
) -> io::Result<usize> {
    // Inside `try_io`, so that the file is not read while the socket is known to be full.
    stream.try_io(Interest::WRITABLE, || {
        let mut buffer = pool.large(COPY_BUFFER_BYTES);
        let mut sent = 0;
        while sent < count {
            let room = &mut buffer.bytes[..COPY_BUFFER_BYTES.min(count - sent)];
            let step = range.file.read_at(room, range.position + sent as u64).and_then(|read| match read {
                0 => Ok((0, 0)),
                _ => Ok((read, send(stream, &room[..read], send_flags(More::None))?)),
            });
            match step {
                Ok((read, written)) if read > 0 && written == read => sent += written,
                Ok((_, written)) => return Ok(sent + written),
                // The caller must account for the bytes already sent. A lasting error recurs at the next call.
                Err(_) if sent > 0 => break,
                Err(error) => return Err(error),
            }
        }
        Ok(sent)
    })
}

#[cfg(test)]
mod tests {
    use std::io::Write;

    use tokio::io::AsyncReadExt;
    use tokio::net::TcpListener;

    use super::*;
    use crate::outgoing::SendFromFd;

    /// A source without a descriptor that returns short reads, and an error at its end.
    #[derive(Debug)]
    struct ShortReads(Vec<u8>);

    impl FileSource for ShortReads {
        fn with_fd(&self, _: &mut SendFromFd<'_>) -> Option<io::Result<usize>> {
            None
        }

        fn read_at(&self, buf: &mut [u8], position: u64) -> io::Result<usize> {
            let rest = &self.0[position as usize..];
            let len = rest.len().min(buf.len()).min(50_001);
            buf[..len].copy_from_slice(&rest[..len]);
            if len == 0 { Err(io::Error::other("bad sector")) } else { Ok(len) }
        }
    }

    fn content() -> Vec<u8> {
        (0..1_000_000u32).map(|i| (i % 251) as u8).collect()
    }

    fn file() -> Arc<dyn FileSource> {
        let mut file = tempfile::tempfile().unwrap();
        file.write_all(&content()).unwrap();
        Arc::new(file)
    }

    /// Sends a range through a send buffer so small that writes are partial. Returns the bytes that the peer received
    /// and the number left unsent at the end of the file.
    async fn transfer(mut range: FileRange) -> (Vec<u8>, io::Result<u64>) {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let stream = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
        let (mut peer, _) = listener.accept().await.unwrap();
        configure(&stream).unwrap();
        socket2::SockRef::from(&stream).set_send_buffer_size(16 * 1024).unwrap();
        let sender = async move {
            let pool = BufferPool::new(1 << 20);
            while range.len > 0 {
                match send_file(&stream, &range, range.len as usize, &pool) {
                    Ok(0) => break,
                    Ok(sent) => {
                        range.position += sent as u64;
                        range.len -= sent as u64;
                    }
                    Err(error) if error.kind() == io::ErrorKind::WouldBlock => stream.writable().await?,
                    Err(error) => return Err(error),
                }
            }
            Ok(range.len)
        };
        let mut received = Vec::new();
        let (unsent, read) = tokio::join!(sender, peer.read_to_end(&mut received));
        read.unwrap();
        (received, unsent)
    }

    #[tokio::test]
    async fn range_arrives_intact_despite_partial_writes_and_short_reads() {
        for file in [file(), Arc::new(ShortReads(content()))] {
            let (received, unsent) = transfer(FileRange { file, position: 7, len: 900_000 }).await;
            assert_eq!(unsent.unwrap(), 0);
            assert!(received == content()[7..900_007]);
        }
    }

    #[tokio::test]
    async fn send_stops_at_the_end_of_a_short_file() {
        let (received, unsent) = transfer(FileRange { file: file(), position: 700_000, len: 500_000 }).await;
        assert_eq!(unsent.unwrap(), 200_000);
        assert!(received == content()[700_000..]);
    }

    #[tokio::test]
    async fn read_error_is_returned_after_the_bytes_before_it() {
        let file = Arc::new(ShortReads(content()));
        let (received, unsent) = transfer(FileRange { file, position: 999_000, len: 5_000 }).await;
        assert_eq!(unsent.unwrap_err().to_string(), "bad sector");
        assert!(received == content()[999_000..]);
    }
}
