//! Runtimes whose nodes have a shorter timer.

use ottla_timers::Timer;

/// Runs a test on several threads, on each of which `timer` takes this time.
pub fn with_timer(timer: Timer, ms: u64, test: impl Future<Output = ()>) {
    let (mut runtime, _timer) = (tokio::runtime::Builder::new_multi_thread(), timer.set_ms(ms));
    runtime.on_thread_start(ottla_timers::inherited());
    runtime.enable_all().build().unwrap().block_on(test);
}
