//! Ctrl-C and SIGTERM for commands that must finish their work. The first signal ends the input, so that the command
//! flushes, commits and leaves its group as usual. A second signal exits the process.

use std::io::{self, PipeReader, Read};
use std::os::fd::AsFd;
use std::sync::Arc;
use std::sync::atomic::{AtomicU8, Ordering};

use rustix::event::{self, PollFd, PollFlags};
use tokio::runtime::Builder;
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::watch;

/// The exit code for the first signal, or 0.
static RECEIVED: AtomicU8 = AtomicU8::new(0);

/// Returns the exit code for the first signal, if any [`Interrupt`] has received one.
pub fn received() -> Option<u8> {
    Some(RECEIVED.load(Ordering::Relaxed)).filter(|status| *status != 0)
}

/// A listener for SIGINT and SIGTERM.
#[derive(Clone)]
pub struct Interrupt {
    status: watch::Receiver<Option<u8>>,
    /// The first signal closes the other end of this pipe, which wakes a thread that is polling a file.
    open: Arc<PipeReader>,
}

impl Interrupt {
    /// Installs the handlers. From then on, the first signal no longer terminates the process.
    pub fn listen() -> io::Result<Self> {
        let runtime = Builder::new_current_thread().enable_io().build()?;
        let listen = |kind| {
            let _inside = runtime.enter();
            signal(kind)
        };
        let (mut interrupt, mut terminate) =
            (listen(SignalKind::interrupt())?, listen(SignalKind::terminate())?);
        let (sender, status) = watch::channel(None);
        let (open, writer) = io::pipe()?;
        std::thread::spawn(move || {
            runtime.block_on(async {
                let mut next = async || {
                    tokio::select! {
                        _ = interrupt.recv() => 130_u8,
                        _ = terminate.recv() => 143,
                    }
                };
                let status = next().await;
                RECEIVED.store(status, Ordering::Relaxed);
                sender.send_replace(Some(status));
                drop(writer);
                std::process::exit(next().await.into());
            })
        });
        Ok(Self { status, open: Arc::new(open) })
    }

    /// Returns the exit code for the signal, if one was received.
    pub fn status(&self) -> Option<u8> {
        *self.status.borrow()
    }

    /// Waits for a signal.
    pub async fn received(&mut self) {
        // The sender lives as long as the process.
        let _ = self.status.wait_for(Option::is_some).await;
    }

    /// Wraps a file so that reads fail after a signal, including a read that is already waiting.
    pub fn reader<F: Read + AsFd>(&self, file: F) -> impl Read + use<F> {
        Reader { file, open: Arc::clone(&self.open) }
    }
}

struct Reader<F> {
    file: F,
    open: Arc<PipeReader>,
}

impl<F: Read + AsFd> Read for Reader<F> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let mut fds = [PollFd::new(&self.file, PollFlags::IN), PollFd::new(&*self.open, PollFlags::IN)];
        rustix::io::retry_on_intr(|| event::poll(&mut fds, None))?;
        match fds[1].revents().is_empty() {
            true => self.file.read(buffer),
            false => Err(io::Error::other("stopped by a signal")),
        }
    }
}
