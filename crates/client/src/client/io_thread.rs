//! A client's I/O thread: a single-threaded runtime with all its sockets, timers and tasks. The application may use any
//! runtime of its own, or none.

use std::sync::Arc;
use std::thread::JoinHandle;

use parking_lot::Mutex;
use tokio::runtime::{Builder, Handle};
use tokio::sync::Notify;

use crate::error::{Error, Result};

/// Owns the thread. Dropping this value or calling [`Self::stop`] stops the thread and all its tasks.
pub(crate) struct IoThread {
    handle: Handle,
    stop: Arc<Notify>,
    thread: Mutex<Option<JoinHandle<()>>>,
}

impl IoThread {
    pub fn start() -> Result<Self> {
        let runtime = Builder::new_current_thread().enable_all().build();
        let runtime =
            runtime.map_err(|error| Error::invalid(format!("cannot start the client's runtime: {error}")))?;
        let handle = runtime.handle().clone();
        let stop = Arc::new(Notify::new());
        let stopped = Arc::clone(&stop);
        let inherit_timers = ottla_timers::inherited();
        let run = move || {
            inherit_timers();
            runtime.block_on(stopped.notified());
            runtime.shutdown_background();
        };
        let thread = std::thread::Builder::new().name("ottla-client".into()).spawn(run);
        let thread = thread
            .map_err(|error| Error::invalid(format!("cannot start the client's I/O thread: {error}")))?;
        Ok(Self { handle, stop, thread: Mutex::new(Some(thread)) })
    }

    pub fn handle(&self) -> &Handle {
        &self.handle
    }

    /// Stops all tasks and joins the thread, unless called on that thread.
    pub fn stop(&self) {
        self.stop.notify_one();
        // Join without holding the lock, because dropping a task may call this method too.
        let thread = self.thread.lock().take();
        if let Some(thread) = thread
            && thread.thread().id() != std::thread::current().id()
        {
            // The thread has already reported any panic, and there is no caller to return it to.
            let _ = thread.join();
        }
    }
}

impl Drop for IoThread {
    fn drop(&mut self) {
        self.stop();
    }
}
