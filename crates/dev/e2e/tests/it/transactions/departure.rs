//! A producer commits offsets in transactions while their group's coordinator is killed or stopped, and stays down.

use std::thread;
use std::time::Duration;

use anyhow::{Context, Result};
use ottla_client::CoordinatorKey;
use ottla_e2e::cluster::{Cluster, Hosts, Shape};
use ottla_e2e::node::Implementation;

use super::observer::Observer;
use super::worker::{Library, Worker};

/// The rounds of each signal. A hang of librdkafka depends on a race.
const ROUNDS: usize = 4;
/// The transactions that must commit before and after each departure.
const COMMITS: usize = 10;
const PAUSE: Duration = Duration::from_millis(50);

pub fn run(library: Library) -> Result<()> {
    let shape = Shape::of(&[Implementation::under_test(); 3]);
    let extra = format!("{}broker.session.timeout.ms=9000\n", super::PROPERTIES);
    let mut cluster = Cluster::start(&Shape { extra, hosts: Hosts::Loopback, ..shape })?;
    let outcome = rounds(&mut cluster, library);
    cluster.explained(outcome)
}

fn rounds(cluster: &mut Cluster, library: Library) -> Result<()> {
    let observer = Observer::new(&cluster.bootstrap())?;
    observer.create_topics(&["t"], &[&[1, 2, 3]])?;
    for round in 0..2 * ROUNDS {
        let (group, is_kill) = (format!("g{round}"), round % 2 == 0);
        let mut worker = Worker::start(library, &cluster.bootstrap())?;
        worker.call(&format!("init p {group} 60000"))?;
        commit(&mut worker, &group, || true)?;
        let id = observer.coordinator(&CoordinatorKey::Group(group.as_str().into()))?;
        thread::scope(|scope| {
            let node = cluster.node_mut(id);
            let leaving = scope.spawn(move || if is_kill { node.kill() } else { node.stop().map(drop) });
            commit(&mut worker, &group, || leaving.is_finished())?;
            leaving.join().expect("stopping a node does not panic")
        })
        .with_context(|| format!("round {round}"))?;
        cluster.launch(&[id])?;
        cluster.await_in_sync()?;
    }
    Ok(())
}

/// Runs transactions until [`COMMITS`] have committed while `counts` holds. A call that hangs is an error.
fn commit(worker: &mut Worker, group: &str, counts: impl Fn() -> bool) -> Result<()> {
    let mut count = 0;
    while count < COMMITS {
        worker.call("begin p")?;
        let mut is_committed = true;
        for step in ["send p t 0:x", &format!("offsets p {group} t 0:{count}"), "commit p"] {
            is_committed = is_committed && worker.try_call(step)?.is_ok();
        }
        if !is_committed {
            worker.call("abort p")?;
        }
        count += usize::from(is_committed && counts());
        // tidy: thread::sleep paces the transactions, as the work of an application does.
        thread::sleep(PAUSE);
    }
    Ok(())
}
