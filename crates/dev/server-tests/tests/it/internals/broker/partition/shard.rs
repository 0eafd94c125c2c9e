use std::sync::Arc;

use ottla_model::{Millis, Monotonic};
use ottla_replication::FollowerFetch;
use ottla_server::broker::partition::{Slot, StagedAppend};
use ottla_server::internals::{QueuedTask, Shard, ShardResults, ShardedPartition};
use parking_lot::Mutex;

enum NoPartition {}

impl ShardedPartition for NoPartition {
    fn stage(&mut self, _: StagedAppend, _: Millis) -> bool {
        match *self {}
    }

    fn write_staged(&mut self, _: Monotonic) {}

    fn fetched(&mut self, _: FollowerFetch, _: Monotonic) {}

    fn run_task(&mut self, _: QueuedTask, _: &mut ShardResults, _: Millis) {}

    fn committed(&mut self, _: Monotonic) {}
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn concurrent_tasks_run_once_and_in_order_per_caller() {
    const CALLERS: usize = 8;
    const TASKS: usize = 5_000;
    let shard = Shard::<NoPartition>::new();
    let seen: Arc<Mutex<Vec<Vec<usize>>>> = Arc::new(Mutex::new(vec![Vec::new(); CALLERS]));
    let callers: Vec<_> = (0..CALLERS)
        .map(|caller| {
            let (shard, seen) = (Arc::clone(&shard), Arc::clone(&seen));
            tokio::spawn(async move {
                for task in 0..TASKS {
                    let seen = Arc::clone(&seen);
                    // `try_lock` would fail if two tasks ran concurrently.
                    shard.submit(move |_| {
                        seen.try_lock().expect("a shard runs one task at a time")[caller].push(task);
                    });
                }
            })
        })
        .collect();
    for caller in callers {
        caller.await.unwrap();
    }
    // Work that a spawned task took over was queued earlier, so it completes before this task.
    shard.run(|_| ()).await;
    for tasks in seen.lock().iter() {
        assert_eq!(*tasks, (0..TASKS).collect::<Vec<_>>());
    }
}

#[tokio::test]
async fn unknown_slot_has_no_partition() {
    let shard = Shard::<NoPartition>::new();
    assert!(shard.run(|state| state.partition(Slot(3)).is_none() && state.take(Slot(3)).is_none()).await);
}
