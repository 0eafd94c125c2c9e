//! Loads a file range into the page cache on another thread, so that sending it does not block the connection's thread.

use std::future::Future;
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use tokio::sync::Semaphore;
use tokio::task::{JoinHandle, spawn_blocking};

use crate::outgoing::FileRange;
use crate::platform;

/// The most bytes that are checked or loaded at a time.
const WINDOW_BYTES: u64 = 2 * 1024 * 1024;
/// The distance between the bytes that are probed. Each probe is a system call, and pages are evicted in long runs.
const PROBE_STRIDE_BYTES: usize = 512 * 1024;

/// Limits the threads of a process that wait for a disk on behalf of connections.
static LOADS: Semaphore = Semaphore::const_new(64);

/// The state of the file range at the front of a send queue.
#[derive(Debug, Default)]
pub(crate) struct PageIn {
    /// The bytes at the start of the range that were found in the page cache, or are being loaded into it.
    checked_bytes: u64,
    loading: Option<JoinHandle<()>>,
}

impl PageIn {
    /// Waits until the load in progress, if any, has completed.
    pub fn poll_loaded(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        if let Some(loading) = &mut self.loading {
            // If the load has failed, the send reports the error.
            let _ = ready!(Pin::new(loading).poll(cx));
            self.loading = None;
        }
        Poll::Ready(())
    }

    /// Returns whether the start of the range has been checked or loaded.
    pub fn is_checked(&self) -> bool {
        self.checked_bytes > 0
    }

    /// Returns how many bytes at the start of `range` are in the page cache, or `None` if they must be loaded first.
    pub fn cached_bytes(&mut self, range: &FileRange) -> Option<u64> {
        if !self.is_checked() {
            let len = range.len.min(WINDOW_BYTES);
            let is_cold = |at| {
                let probed = range.file.read_cached_at(&mut [0], range.position + at);
                probed.is_err_and(|error| error.kind() == io::ErrorKind::WouldBlock)
            };
            if !range.file.is_cached() && (0..len).step_by(PROBE_STRIDE_BYTES).chain([len - 1]).any(is_cold) {
                return None;
            }
            self.checked_bytes = len;
        }
        Some(self.checked_bytes)
    }

    /// Starts to load the first bytes of `range`. [`Self::poll_loaded`] must follow.
    pub fn load(&mut self, range: &FileRange) {
        self.checked_bytes = range.len.min(WINDOW_BYTES);
        let (file, mut position) = (Arc::clone(&range.file), range.position);
        let end = position + self.checked_bytes;
        let read = move || {
            while position < end {
                match platform::page_in(&*file, position, (end - position) as usize) {
                    Ok(0) | Err(_) => break,
                    Ok(count) => position += count as u64,
                }
            }
        };
        self.loading = Some(tokio::spawn(async move {
            let _permit = LOADS.acquire().await;
            let _ = spawn_blocking(read).await;
        }));
    }

    /// Records that `count` bytes were sent from the front of the queue.
    pub fn advance(&mut self, count: u64) {
        self.checked_bytes = self.checked_bytes.saturating_sub(count);
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;

    use parking_lot::Mutex;
    use tokio::io::AsyncReadExt;
    use tokio::net::{TcpListener, TcpStream};

    use super::*;
    use crate::{Budget, BufferPool, Connection, ConnectionLimits, FileSource, SendFromFd};

    /// A file of sevens, of which only the first `cached` bytes are in the page cache. The disk delivers the rest when
    /// it receives a message.
    #[derive(Debug)]
    struct SlowDisk {
        cached: Mutex<u64>,
        deliver: Mutex<mpsc::Receiver<()>>,
    }

    impl FileSource for SlowDisk {
        fn with_fd(&self, _: &mut SendFromFd<'_>) -> Option<io::Result<usize>> {
            None
        }

        fn read_at(&self, buf: &mut [u8], position: u64) -> io::Result<usize> {
            if position + buf.len() as u64 > *self.cached.lock() {
                let timeout = std::time::Duration::from_secs(20);
                self.deliver.lock().recv_timeout(timeout).expect("the read blocks the runtime's only thread");
                *self.cached.lock() = u64::MAX;
            }
            buf.fill(7);
            Ok(buf.len())
        }

        fn read_cached_at(&self, buf: &mut [u8], position: u64) -> io::Result<usize> {
            let len = self.cached.lock().saturating_sub(position).min(buf.len() as u64) as usize;
            buf[..len].fill(7);
            if len == 0 { Err(io::ErrorKind::WouldBlock.into()) } else { Ok(len) }
        }
    }

    #[tokio::test]
    async fn other_tasks_run_while_a_range_is_read_from_the_disk() {
        for (len, cached) in
            [(5_000, 0), (5_000, 4_096), (1_000_000, 0), (1_000_000, 999_000), (5 << 20, 3 << 20)]
        {
            let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
            let mut peer = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
            let (stream, _) = listener.accept().await.unwrap();
            let limits = ConnectionLimits { frame_bytes_max: 1024, large_first_bytes: 1024 };
            let mut connection =
                Connection::new(stream, limits, BufferPool::new(1 << 20), Budget::new(1 << 20));
            let (deliver, delivered) = mpsc::channel();
            let file = Arc::new(SlowDisk { cached: Mutex::new(cached), deliver: Mutex::new(delivered) });
            connection.outgoing().push_bytes(bytes::Bytes::from_static(&[7]));
            connection.outgoing().push_file(FileRange { file: file.clone(), position: 0, len });
            let reader = tokio::spawn(async move {
                let mut received = Vec::new();
                peer.read_to_end(&mut received).await.unwrap();
                received
            });
            // This task shares the thread with the connection, and releases the disk only once a read waits for it.
            tokio::spawn(async move {
                while !file.deliver.is_locked() {
                    tokio::task::yield_now().await;
                }
                deliver.send(()).unwrap();
            });
            connection.flush().await.unwrap();
            drop(connection);
            assert!(reader.await.unwrap() == vec![7; len as usize + 1], "{len} bytes, {cached} cached");
        }
    }
}
