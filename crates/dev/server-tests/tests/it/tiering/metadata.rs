//! The tier's metadata outlasts a power failure, and a leader that does not respond.

use bytes::Bytes;
use ottla_commit_log::disk::CrashImage;
use ottla_commit_log::{Disk, SimDisk, names};
use ottla_protocol::ApiKey;
use ottla_server::api::{Intervention, RequestContext, RequestHook};
use parking_lot::Mutex;

use super::*;
use crate::requests::{create_assigned, create_with};

/// Less than the timeout of a request to another broker.
const BEFORE_TIMEOUT: Duration = Duration::from_secs(25);

#[tokio::test(flavor = "multi_thread")]
async fn power_failure_after_local_retention_leaves_the_segments_listed_without_a_journal() {
    let (disk, store) = (SimDisk::new(), MemoryStore::new());
    let on = |disk: &SimDisk, store| Environment { disk: Arc::new(disk.clone()), ..environment(store) };
    let node = TestNode::start_in(on(&disk, &store), CONFIGS).await;
    let mut client = node.client().await;
    assert_eq!(client.send(&create_with("t", 1, &TIERED), 7).await.topics[0].error_code, 0);
    until_async(async || list(&mut client, LATEST_TIERED).await.is_ok()).await;
    write(&mut client, 0, 0..41).await;
    await_local_start(&mut client, 40).await;

    // The old process changes its store when it stops.
    let copy = MemoryStore::new();
    store.keys().iter().for_each(|key| _ = store.object(key).map(|bytes| copy.insert(key, bytes)));
    let crashed = disk.crash(CrashImage::LoseUnsynced);
    assert!(!crashed.list(&node.data_dir()).unwrap().iter().any(|it| names::is_journal_file(&it.name)));
    let node = node.restart_in(on(&crashed, &copy), || ()).await;
    let metadata = node.running.node.broker().partitions.by_name(METADATA_TOPIC, 0).unwrap();
    assert_eq!(metadata.view().log_end_offset(), Offset(2 * 10));
    let mut client = node.client().await;
    until_async(async || list(&mut client, LATEST_TIERED).await == Ok(39)).await;
    node.running.stop().await;
}

/// Never handles the next request of this kind that tiering sends from broker 1.
#[derive(Debug, Default)]
struct Silence(Mutex<Option<ApiKey>>);

impl RequestHook for Silence {
    fn intervene(&self, request: &RequestContext, _: Bytes) -> Option<Intervention> {
        let is_tiering = request.client_id.as_deref() == Some("broker-1-tiering");
        let silenced = self.0.lock().take_if(|key| is_tiering && request.api_key == *key);
        silenced.map(|_| Intervention::Delay(Duration::from_secs(3600)))
    }
}

/// Moves the tier's metadata to broker 1, while that waits for the response to a request of the kind `key`.
async fn replace_silent_leader(key: ApiKey) {
    let (store, silence) = (MemoryStore::new(), Arc::<Silence>::default());
    let environment = Environment { hook: Some(silence.clone()), ..environment(&store) };
    let extra =
        format!("{CONFIGS}broker.session.timeout.ms=20000\ncontroller.quorum.fetch.timeout.ms=10000\n");
    let mut cluster = Cluster::start_in(2, environment, &extra).await;
    let mut client = connect(&cluster, 1).await;
    let metadata = create_assigned(METADATA_TOPIC, &[&[2]], &[("retention.ms", "-1")]);
    for request in [metadata, create_assigned("t", &[&[1]], &TIERED)] {
        assert_eq!(client.send(&request, 7).await.topics[0].error_code, 0);
    }
    until_async(async || list(&mut client, LATEST_TIERED).await.is_ok()).await;
    *silence.0.lock() = Some(key);
    write(&mut client, 0, 0..5).await;
    until_async(async || silence.0.lock().is_none()).await;

    let resumes = async {
        let mut request = reassign([0], Some(&[1]));
        request.topics[0].name = METADATA_TOPIC.into();
        assert_eq!(client.send(&request, 0).await.responses[0].partitions[0].error_code, 0);
        until_async(async || list(&mut client, LATEST_TIERED).await == Ok(3)).await;
    };
    tokio::time::timeout(BEFORE_TIMEOUT, resumes).await.expect("tiering does not wait for the former leader");
    cluster.stop_all().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn read_does_not_wait_for_a_replaced_leader() {
    replace_silent_leader(ApiKey::Fetch).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn write_does_not_wait_for_a_replaced_leader() {
    replace_silent_leader(ApiKey::Produce).await;
}
