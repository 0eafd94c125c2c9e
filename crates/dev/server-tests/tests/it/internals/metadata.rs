use std::sync::{Arc, mpsc};

use ottla_metadata::{MetadataChanges, MetadataImage};
use ottla_model::{LeaderEpoch, Millis, Offset};
use ottla_protocol::records::metadata::{MetadataRecord, NoOpRecord, ProducerIdsRecord};
use ottla_quorum::Committed;
use ottla_server::metadata::{MetadataLoader, Publisher};
use tokio::sync::oneshot;

struct Slow {
    seen: mpsc::Sender<i64>,
    resume: mpsc::Receiver<()>,
}

impl Publisher for Slow {
    fn publish(&mut self, _: &MetadataChanges, image: &Arc<MetadataImage>) {
        self.seen.send(image.producer_ids.next_producer_id).unwrap();
        self.resume.recv().unwrap();
    }
}

fn batch(offset: i64, record: MetadataRecord) -> [Committed; 1] {
    let (base, end) = (Offset(offset), Offset(offset + 1));
    let (epoch, timestamp) = (LeaderEpoch(1), Millis(0));
    [Committed { base, end, epoch, timestamp, records: vec![record], size_bytes: 1 }]
}

fn ids(next_producer_id: i64) -> MetadataRecord {
    ProducerIdsRecord { broker_id: 1, broker_epoch: 1, next_producer_id }.into()
}

/// The quorum thread can receive a publisher's notification between a commit and the loading of its records.
#[test]
fn committed_records_are_not_published_before_they_are_loaded() {
    let (mut loader, _handle) = MetadataLoader::new();
    loader.load(&batch(0, ids(1000))).unwrap();
    assert_eq!(loader.published_end(Offset(2)), Offset(1));
    loader.load(&batch(1, ids(2000))).unwrap();
    assert_eq!(loader.published_end(Offset(2)), Offset(2));
}

/// A slow publisher delays only the responses that depend on images it has not applied yet.
#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn slow_publisher_does_not_block_loading_and_gets_images_in_order() {
    let (mut loader, handle) = MetadataLoader::new();
    loader.load(&batch(0, ids(1000))).unwrap();
    assert_eq!((handle.offset(), loader.published_end(Offset(1))), (Offset(0), Offset(1)));
    let (seen, saw) = mpsc::channel();
    let (proceed, resume) = mpsc::channel();
    let (done, published) = mpsc::channel();
    let (added, is_added) = oneshot::channel();
    let publisher = Box::new(Slow { seen, resume });
    loader.add_publisher(publisher, added, move |offset| done.send(offset).unwrap()).unwrap();
    assert_eq!(saw.recv(), Ok(1000));
    proceed.send(()).unwrap();
    is_added.await.unwrap();

    loader.load(&batch(1, ids(2000))).unwrap();
    assert_eq!(saw.recv(), Ok(2000));
    // An image without changes is also published in order.
    loader.load(&batch(2, NoOpRecord {}.into())).unwrap();
    assert_eq!(loader.image().producer_ids.next_producer_id, 2000);
    assert_eq!((handle.offset(), loader.published_end(Offset(3))), (Offset(0), Offset(1)));
    proceed.send(()).unwrap();
    for offset in [1, 2] {
        if offset == 2 {
            assert_eq!(saw.recv(), Ok(2000));
            proceed.send(()).unwrap();
        }
        assert_eq!(published.recv(), Ok(Offset(offset)));
        loader.published(Offset(offset));
    }
    assert_eq!((handle.offset(), loader.published_end(Offset(3))), (Offset(2), Offset(3)));
    // While the publishers are idle, such an image is published immediately.
    loader.load(&batch(3, NoOpRecord {}.into())).unwrap();
    assert_eq!((handle.offset(), loader.published_end(Offset(4))), (Offset(3), Offset(4)));
    loader.close().await;
}
