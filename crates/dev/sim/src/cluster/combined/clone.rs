//! A copy of all nodes that runs beside them, on its own network and with their store.

use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use ottla_commit_log::disk::CrashImage;
use ottla_rpc::RpcNetwork;
use ottla_store::{BoxFuture, MemoryStore, Parts, Store, StoreError};

use super::plan::Part;
use super::state::Combined;
use crate::cluster::client::Client;
use crate::cluster::findings::Event;
use crate::cluster::host::{Driven, Host};
use crate::cluster::net::Net;
use crate::cluster::run::{Run, WAIT_MS_MAX};
use crate::cluster::session::Shared;
use crate::cluster::topics::{SECOND_TOPIC, TOPIC};
use crate::cluster::world::CLIENTS;
use crate::probes;

const TOPICS: [&str; 2] = [TOPIC, SECOND_TOPIC];

/// How long the clone runs after it has deleted its topics. An owner would delete their objects within that time.
const LINGER_MS: u64 = 5_000;

/// The cluster's store as the clone sees it. The run fails if the clone changes an object.
#[derive(Debug)]
struct Guarded(Arc<MemoryStore>, Shared<Combined>);

impl Guarded {
    fn change(&self, action: &str, key: &str) -> &MemoryStore {
        self.1.lock().history.fail(format!("the clone {action} {key}"));
        &self.0
    }
}

impl Store for Guarded {
    fn get<'a>(
        &'a self,
        key: &'a str,
        range: Option<Range<u64>>,
    ) -> BoxFuture<'a, Result<Bytes, StoreError>> {
        self.0.get(key, range)
    }

    fn put<'a>(&'a self, key: &'a str, bytes: Bytes) -> BoxFuture<'a, Result<(), StoreError>> {
        self.change("writes", key).put(key, bytes)
    }

    fn put_parts<'a>(
        &'a self,
        key: &'a str,
        size: u64,
        parts: &'a Parts<'a>,
    ) -> BoxFuture<'a, Result<(), StoreError>> {
        self.change("writes", key).put_parts(key, size, parts)
    }

    fn delete<'a>(&'a self, key: &'a str) -> BoxFuture<'a, Result<(), StoreError>> {
        self.change("deletes", key).delete(key)
    }

    fn list<'a>(&'a self, prefix: &'a str) -> BoxFuture<'a, Result<Vec<(String, u64)>, StoreError>> {
        self.0.list(prefix)
    }
}

impl Run<'_, Combined> {
    /// Copies the running nodes, or stops them for that. The clone starts once they use the store.
    pub(super) fn run_clone(&mut self) -> Result<(), String> {
        let mut random = self.shared.lock().plan.stream(Part::Clone);
        let (is_live, brokers) = (random.number().is_multiple_of(2), self.world.brokers as usize);
        if !is_live {
            self.shut_down_all()?;
        }
        let (net, store) = (Net::new(self.world.random.number(), 3), self.world.store.clone());
        let store = Arc::new(Guarded(store, self.shared.clone()));
        let mut hosts: Vec<Host> =
            self.world.hosts.iter().map(|host| host.copy(&net, store.clone())).collect();
        self.world.held_down.clear();
        self.await_sync()?;
        self.await_store()?;
        self.world.note(format!(
            "a clone starts, copied from {} nodes",
            if is_live { "running" } else { "stopped" }
        ));
        let (began, clients) = (self.world.now_ms, Driven::new(self.world.now_ms, 0, 0));
        hosts.iter_mut().for_each(|host| host.start(began));
        let mut client =
            Client::new(RpcNetwork::over(net.of(CLIENTS)), brokers as i32, 0, Arc::default(), -1);
        clients.spawn(async move {
            for topic in TOPICS {
                client.delete(topic).await;
            }
        });
        let mut end_ms = None;
        while end_ms.is_none_or(|end_ms| self.world.now_ms < end_ms) {
            self.advance(1)?;
            let now_ms = self.world.now_ms;
            net.deliver(now_ms);
            hosts.iter().for_each(|host| host.run_until(now_ms));
            probes::take_lines().iter().for_each(|line| self.world.note(format!("clone: {line}")));
            clients.run_until(now_ms);
            if end_ms.is_none() && hosts[..brokers].iter().all(has_noticed) {
                end_ms = Some(now_ms + LINGER_MS);
            } else if end_ms.is_none() && now_ms > began + WAIT_MS_MAX {
                return Err("the clone has not deleted its topics and reported the store".to_owned());
            }
        }
        hosts.iter_mut().for_each(|host| host.crash(CrashImage::ProcessKilled));
        self.shared.lock().history.count(Event::Clone);
        Ok(())
    }
}

/// Returns whether a broker of the clone has no topic left, and reports that the store is not its own.
fn has_noticed(host: &Host) -> bool {
    host.node().is_some_and(|node| {
        let problem = node.broker().tiering.as_ref().and_then(|it| it.store_problem());
        TOPICS.iter().all(|topic| node.image().topics.by_name(topic).is_none())
            && problem.is_some_and(|it| it.contains("copy"))
    })
}
