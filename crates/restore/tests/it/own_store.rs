//! A restore whose node has another store than the one with the backup.

use ottla_backup::Heartbeat;
use ottla_model::{Millis, NodeId};
use ottla_restore::{Contents, OwnStore, Plan};
use ottla_store::MemoryStore;
use ottla_tier::SegmentObject;

use crate::bucket::{Bucket, CLUSTER, PREFIX, error_of, running};

#[tokio::test(start_paused = true)]
async fn related_cluster_that_runs_on_the_own_store_is_found_although_the_copy_lacks_it() {
    let copy = Bucket::new([]);
    copy.beat(CLUSTER, Heartbeat::STOPPED, 5);
    let (source, restored) = (copy.source(None).await.unwrap(), copy.plan().await.cluster_id);
    for (cluster, is_related) in [(CLUSTER, true), (&restored, true), ("other", false)] {
        let live = Bucket(MemoryStore::new());
        live.beat(cluster, running(1), 6);
        let own = OwnStore::find(&source, live.0.clone(), PREFIX).await.unwrap();
        assert_eq!(own.later_user(&source), is_related.then_some((cluster, Millis(6))));
        live.beat(cluster, running(2), 7);
        match is_related {
            true => {
                assert!(error_of(own.backup.watch().await).contains(&format!("{cluster} is still running")))
            }
            false => own.backup.check_unchanged().await.unwrap(),
        }
    }
}

#[tokio::test]
async fn own_store_must_have_every_object_of_the_restored_segments_under_its_prefix() {
    let bucket = Bucket::new([]);
    bucket.beat(CLUSTER, Heartbeat::STOPPED, 5);
    bucket.segment(("orders", 0), 0..10, &[]);
    let keys = bucket.segment(("orders", 0), 10..20, &[]);
    let source = bucket.source(None).await.unwrap();
    let contents = Contents::read(&source, &|_| true).await.unwrap();
    let plan = Plan::new(&contents, &[NodeId(1)]).unwrap();
    let (copy, moved) = (MemoryStore::new(), |key: &str| key.replace(PREFIX, "moved/"));
    for key in bucket.0.keys() {
        copy.insert(&moved(&key), bucket.0.object(&key).unwrap());
    }
    let own = OwnStore::find(&source, copy.clone(), "moved/").await.unwrap();
    assert_eq!(own.later_user(&source), None);
    own.check_segments(&contents, &plan).await.unwrap();
    for object in [SegmentObject::Log, SegmentObject::Indexes, SegmentObject::Manifest] {
        let key = moved(&keys.of(object));
        let expected = format!("it lacks 1 of the 2 restored segments: the object {key} ");
        let intact = copy.remove(&key).unwrap();
        assert!(error_of(own.check_segments(&contents, &plan).await).starts_with(&expected));
        copy.insert(&key, intact.slice(1..));
        assert!(error_of(own.check_segments(&contents, &plan).await).starts_with(&expected));
        copy.insert(&key, intact);
    }
}
