//! A source's leader that has been replaced, and does not know it.

use std::sync::Arc;
use std::sync::atomic::{AtomicI32, Ordering};

use bytes::Bytes;
use ottla_poll::until_async;
use ottla_protocol::api::fetch::FetchRequest;
use ottla_protocol::{ApiKey, Decoder, Message};
use ottla_server::api::{Intervention, RequestContext, RequestHook};
use ottla_server::environment::Environment;

use super::Site;
use crate::cluster::Cluster;
use crate::node::TestNode;
use crate::requests::{create_assigned, reassign};

/// The nodes whose fetches fail, or 0 for none.
#[derive(Debug, Default)]
struct Cuts {
    /// It gets no metadata.
    outdated: AtomicI32,
    /// With any node here, a mirror cannot fetch in the new leader epoch.
    mirror: AtomicI32,
}

impl RequestHook for Cuts {
    fn intervene(&self, context: &RequestContext, body: Bytes) -> Option<Intervention> {
        let body = (context.api_key == ApiKey::Fetch).then_some(body)?;
        let request = FetchRequest::decode(&mut Decoder::new(body), context.api_version).ok()?;
        let is_cut = match context.client_id.as_deref().is_some_and(|id| id.starts_with("mirror-")) {
            true => {
                let epoch = request.topics.first()?.partitions.first()?.current_leader_epoch;
                self.mirror.load(Ordering::Relaxed) > 0 && epoch > 0
            }
            false => request.replica_state.replica_id == self.outdated.load(Ordering::Relaxed),
        };
        is_cut.then_some(Intervention::Close)
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn shorter_log_of_a_deposed_source_leader_does_not_fail_the_partition() {
    let cuts = Arc::new(Cuts::default());
    let environment = Environment { hook: Some(cuts.clone()), ..Environment::default() };
    let configs = "controller.quorum.fetch.timeout.ms=20000\nbroker.session.timeout.ms=20000\n";
    let (cluster, node) = tokio::join!(Cluster::start_in(3, environment, configs), TestNode::start(""));
    let successor = cluster.active().await;
    let deposed = successor % 3 + 1;
    let [old, new] = [deposed, successor].map(|id| Site::of(cluster.node(id)));
    let leads = |id: usize| {
        let handle = cluster.node(id).node.broker().partitions.by_name("t", 0).ok()?;
        handle.leadership().leads.then_some(())
    };
    new.send(&create_assigned("t", &[&[deposed as i32, successor as i32]], &[]), 7).await;
    until_async(async || leads(deposed)).await;
    old.write("a").await;

    cuts.outdated.store(deposed as i32, Ordering::Relaxed);
    // The fetch that the controller has parked returns with this change.
    new.send(&create_assigned("other", &[&[successor as i32]], &[]), 7).await;
    new.send(&reassign([0], Some(&[successor as i32])), 0).await;
    until_async(async || leads(successor)).await;
    new.write("b c").await;
    let destination = Site::of(&node.running);
    destination.create_mirror(&new, &[]).await;
    destination.create_mirrored().await;
    destination.await_end(3).await;

    cuts.mirror.store(1, Ordering::Relaxed);
    destination.create_mirror(&old, &[]).await;
    let is_judged = |text: &str| text.contains("has been replaced") || text.contains("has lost records");
    let report = destination.await_report(|it| it.error.as_deref().is_some_and(is_judged)).await;
    assert!(leads(deposed).is_some() && !report.is_failed, "{report:?}");

    cuts.mirror.store(0, Ordering::Relaxed);
    cuts.outdated.store(0, Ordering::Relaxed);
    new.write("d").await;
    destination.await_end(4).await;
}
