//! A group of tasks with threads of their own, for a feature whose work must not delay the network threads.

use std::io;
use std::pin::Pin;

use parking_lot::Mutex;
use tokio::runtime::{Builder, Handle, Runtime};
use tokio::task::JoinSet;

use crate::{clock, loops};

type Task = Pin<Box<dyn Future<Output = ()> + Send>>;

/// The tasks and their runtime. On a single-threaded runtime, they run on that one.
pub struct Workers {
    handle: Handle,
    runtime: Option<Runtime>,
    state: Mutex<State>,
}

enum State {
    Paused(Vec<Task>),
    Running(JoinSet<()>),
    Stopped,
}

impl Workers {
    /// Starts the threads. Tasks wait for [`Self::resume`]. Must be called inside a runtime.
    pub fn start(name: &str, threads: usize) -> io::Result<Self> {
        let (current, clock) = (Handle::current(), clock::of_thread());
        let mut builder = Builder::new_multi_thread();
        builder.worker_threads(threads).thread_name(name).enable_io().enable_time();
        let inherit_timers = ottla_timers::inherited();
        builder.on_thread_start(move || {
            clock::set_for_thread(clock.clone());
            inherit_timers();
        });
        let runtime = (!loops::is_one_thread(&current)).then(|| builder.build()).transpose()?;
        let handle = runtime.as_ref().map_or(current, |runtime| runtime.handle().clone());
        Ok(Self { handle, runtime, state: Mutex::new(State::Paused(Vec::new())) })
    }

    pub fn handle(&self) -> &Handle {
        &self.handle
    }

    /// Adds a task, unless the group has stopped. Any thread may call it.
    pub fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) {
        self.spawn_boxed(Box::pin(task));
    }

    fn spawn_boxed(&self, task: Task) {
        match &mut *self.state.lock() {
            State::Paused(waiting) => waiting.push(task),
            State::Running(tasks) => {
                while tasks.try_join_next().is_some() {}
                tasks.spawn_on(task, &self.handle);
            }
            State::Stopped => {}
        }
    }

    /// Runs the tasks that have been added, and later ones at once.
    pub fn resume(&self) {
        let state = &mut *self.state.lock();
        if let State::Paused(waiting) = state {
            let mut tasks = JoinSet::new();
            waiting.drain(..).for_each(|task| _ = tasks.spawn_on(task, &self.handle));
            *state = State::Running(tasks);
        }
    }

    /// Cancels the tasks.
    pub fn abort(&self) {
        drop(self.take());
    }

    /// Cancels the tasks, and waits until they have ended.
    pub async fn stop(&self) {
        if let State::Running(mut tasks) = self.take() {
            tasks.shutdown().await;
        }
    }

    fn take(&self) -> State {
        std::mem::replace(&mut *self.state.lock(), State::Stopped)
    }
}

impl Drop for Workers {
    fn drop(&mut self) {
        // The last owner may be one of the tasks.
        if let Some(runtime) = self.runtime.take() {
            runtime.shutdown_background();
        }
    }
}
