//! The node's view of the cluster: builds metadata images from committed records and publishes them.
//!
//! This module owns the latest image and the order in which the node's components receive it. Images are built on the
//! quorum thread and published on another thread, so that creating a thousand logs does not block the quorum. The
//! module must not depend on the source of the records or on the controller.

use std::io;
use std::sync::Arc;

use arc_swap::ArcSwap;
use ottla_metadata::{MetadataChanges, MetadataDelta, MetadataImage, Provenance, ReplayError};
use ottla_model::{Millis, Offset};
use ottla_protocol::records::metadata::MetadataRecord;
use tokio::sync::{mpsc, oneshot};

use crate::quorum::Committed;
use crate::quorum::snapshot::SnapshotId;
use ottla_runtime::loops::{self, Loop};
use ottla_runtime::watch;

/// A component that applies new metadata. Publishers are called on the publishing thread in registration order, before
/// the clients that caused the change receive their responses.
pub trait Publisher: Send {
    /// Applies `image`. `changes` lists every difference from the previous image, and may list more.
    fn publish(&mut self, changes: &MetadataChanges, image: &Arc<MetadataImage>);

    /// Returns whether the publisher applies an image before requests can see it, and before the other publishers.
    fn precedes_image(&self) -> bool {
        false
    }

    /// Reports, once, that the publisher has received everything that was committed when this node joined the quorum.
    fn caught_up(&mut self) {}
}

/// A shared handle to the latest image. It is cheap to clone. A request takes one image and uses it throughout.
#[derive(Clone, Debug)]
pub struct MetadataHandle {
    image: Arc<ArcSwap<MetadataImage>>,
    offset: watch::Receiver<Offset>,
}

impl MetadataHandle {
    pub fn image(&self) -> Arc<MetadataImage> {
        self.image.load_full()
    }

    /// Returns the cell that holds the latest image.
    pub fn shared(&self) -> Arc<ArcSwap<MetadataImage>> {
        Arc::clone(&self.image)
    }

    /// Returns the latest image like [`Self::image`], without changing its reference count. Hold the guard only
    /// briefly.
    pub fn peek(&self) -> arc_swap::Guard<Arc<MetadataImage>> {
        self.image.load()
    }

    /// Returns the offset of the last record in the latest image.
    pub fn offset(&self) -> Offset {
        *self.offset.borrow()
    }

    /// Waits until an image that contains `offset` has been published. Returns at once if the node is stopping.
    pub async fn wait_for(&self, offset: Offset) {
        // An error means that there will be no newer image.
        let _ = self.offset.clone().wait_for(|published| *published >= offset).await;
    }

    /// Waits for the next image.
    pub async fn changed(&mut self) {
        if self.offset.changed().await.is_err() {
            std::future::pending::<()>().await;
        }
    }
}

/// The builder of images, which also passes them to the publishers.
pub struct MetadataLoader {
    image: Arc<MetadataImage>,
    /// The records after `image` that are not published yet, for example because a metadata transaction is open.
    delta: Option<MetadataDelta>,
    last: Provenance,
    shared: Arc<ArcSwap<MetadataImage>>,
    offset: watch::Sender<Offset>,
    /// Set when the first publisher is added.
    publishing: Option<Publishing>,
    has_caught_up: bool,
}

/// The thread that calls the publishers.
struct Publishing {
    tasks: mpsc::UnboundedSender<Task>,
    thread: Loop,
    /// The offset of the last image sent to the thread.
    newest: Offset,
}

enum Task {
    Image { changes: Box<MetadataChanges>, image: Arc<MetadataImage> },
    Add { publisher: Box<dyn Publisher>, image: Arc<MetadataImage>, added: oneshot::Sender<()> },
    CaughtUp,
}

impl Publishing {
    /// Starts the thread. It calls `published` with the offset of each image after all publishers have applied it.
    fn start(
        shared: Arc<ArcSwap<MetadataImage>>,
        mut has_caught_up: bool,
        published: impl Fn(Offset) + Send + 'static,
    ) -> io::Result<Self> {
        let (tasks, mut inbox) = mpsc::unbounded_channel();
        let publish = async move {
            let mut publishers: Vec<Box<dyn Publisher>> = Vec::new();
            while let Some(task) = inbox.recv().await {
                match task {
                    Task::Image { changes, image } => {
                        for publisher in publishers.iter_mut().filter(|it| it.precedes_image()) {
                            publisher.publish(&changes, &image);
                        }
                        shared.store(Arc::clone(&image));
                        for publisher in publishers.iter_mut().filter(|it| !it.precedes_image()) {
                            publisher.publish(&changes, &image);
                        }
                        published(image.provenance.offset);
                    }
                    Task::Add { mut publisher, image, added } => {
                        publisher.publish(&changes_from_empty(&image), &image);
                        if has_caught_up {
                            publisher.caught_up();
                        }
                        publishers.push(publisher);
                        // The receiver may have been dropped.
                        let _ = added.send(());
                    }
                    Task::CaughtUp => {
                        has_caught_up = true;
                        publishers.iter_mut().for_each(|publisher| publisher.caught_up());
                    }
                }
            }
        };
        let thread = loops::spawn("metadata", publish)?;
        Ok(Self { tasks, thread, newest: Offset::NONE })
    }

    fn send(&self, task: Task) {
        self.tasks.send(task).expect("invariant: the publishing thread outlives the loader");
    }
}

/// Returns the changes from an empty image to `image`.
fn changes_from_empty(image: &MetadataImage) -> MetadataChanges {
    let mut delta = MetadataDelta::new(&MetadataImage::default());
    for record in image.write(image.metadata_version()) {
        delta.replay(&record).expect("invariant: the records of an image can be replayed");
    }
    delta.into_changes()
}

impl MetadataLoader {
    pub fn new() -> (Self, MetadataHandle) {
        let image = Arc::new(MetadataImage::default());
        let shared = Arc::new(ArcSwap::new(image.clone()));
        let (sender, receiver) = watch::channel(Offset::NONE);
        let handle = MetadataHandle { image: shared.clone(), offset: receiver };
        let last = image.provenance;
        (
            Self { image, delta: None, last, shared, offset: sender, publishing: None, has_caught_up: false },
            handle,
        )
    }

    /// Adds a publisher and sends it the whole current image. `added` is notified once the publisher has applied it.
    ///
    /// `published` must result in a call to [`Self::published`]. Must be called inside the node's runtime.
    pub fn add_publisher(
        &mut self,
        publisher: Box<dyn Publisher>,
        added: oneshot::Sender<()>,
        published: impl Fn(Offset) + Send + 'static,
    ) -> io::Result<()> {
        if self.publishing.is_none() {
            self.publishing =
                Some(Publishing::start(Arc::clone(&self.shared), self.has_caught_up, published)?);
        }
        if let Some(publishing) = &self.publishing {
            publishing.send(Task::Add { publisher, image: Arc::clone(&self.image), added });
        }
        Ok(())
    }

    /// Records that the loaded records reach a leader's high watermark. It has no effect while some are unpublished.
    pub fn caught_up(&mut self) {
        if self.delta.is_none()
            && !std::mem::replace(&mut self.has_caught_up, true)
            && let Some(publishing) = &self.publishing
        {
            publishing.send(Task::CaughtUp);
        }
    }

    /// Records that all publishers have applied the image at `offset`.
    pub fn published(&mut self, offset: Offset) {
        self.offset.send_replace(offset);
    }

    /// Returns the end offset of the committed records that all publishers have applied, at most `high_watermark`.
    /// The high watermark may already cover records that have not been passed to [`Self::load`].
    pub fn published_end(&self, high_watermark: Offset) -> Offset {
        let applied = if self.is_publishing() { *self.offset.borrow() } else { self.last.offset };
        Offset(applied.0 + 1).min(high_watermark)
    }

    fn is_publishing(&self) -> bool {
        self.publishing.as_ref().is_some_and(|publishing| publishing.newest > *self.offset.borrow())
    }

    /// Waits until the publishers have applied all loaded images, and stops their thread. No images may follow.
    pub async fn close(&mut self) {
        if let Some(Publishing { tasks, thread, .. }) = self.publishing.take() {
            drop(tasks);
            thread.ended().await;
        }
    }

    /// Returns the latest image.
    pub fn image(&self) -> &Arc<MetadataImage> {
        &self.image
    }

    /// Replaces all loaded metadata with a snapshot. The next [`Self::load`] publishes it.
    pub fn load_snapshot(
        &mut self,
        id: SnapshotId,
        timestamp: Millis,
        records: &[MetadataRecord],
    ) -> Result<(), ReplayError> {
        let mut delta = MetadataDelta::from_snapshot(&self.image);
        for record in records {
            delta.replay(record)?;
        }
        delta.finish_snapshot()?;
        self.last = Provenance { offset: Offset(id.end.0 - 1), epoch: id.epoch.0, time: timestamp };
        self.delta = Some(delta);
        Ok(())
    }

    /// Replays committed batches and publishes one image that contains them and any snapshot loaded before.
    pub fn load(&mut self, batches: &[Committed]) -> Result<(), ReplayError> {
        if let Some(last) = batches.last() {
            let delta = self.delta.get_or_insert_with(|| MetadataDelta::new(&self.image));
            for batch in batches {
                delta.set_time(batch.timestamp);
                batch.records.iter().try_for_each(|record| delta.replay(record))?;
            }
            self.last =
                Provenance { offset: Offset(last.end.0 - 1), epoch: last.epoch.0, time: last.timestamp };
        }
        self.publish();
        Ok(())
    }

    /// Returns whether a metadata transaction is open. Its records are not published until it ends.
    pub fn in_transaction(&self) -> bool {
        self.delta.as_ref().is_some_and(MetadataDelta::in_transaction)
    }

    /// Returns the state after all loaded records, except those of an open transaction. The published image is older if
    /// the records before that transaction were loaded together with its beginning.
    pub fn loaded_image(&self) -> MetadataImage {
        self.delta.as_ref().map_or_else(|| (*self.image).clone(), |delta| delta.apply(self.last))
    }

    fn publish(&mut self) {
        let Some(delta) = self.delta.take_if(|delta| !delta.in_transaction()) else { return };
        let image = Arc::new(delta.apply(self.last));
        self.image = Arc::clone(&image);
        let (offset, changes, is_publishing) =
            (image.provenance.offset, delta.into_changes(), self.is_publishing());
        match &mut self.publishing {
            // Do not wake the publishing thread for an image without changes, the usual case in an idle cluster.
            Some(publishing) if is_publishing || !changes.is_empty() => {
                publishing.newest = offset;
                publishing.send(Task::Image { changes: Box::new(changes), image });
            }
            _ => {
                self.shared.store(image);
                self.published(offset);
            }
        }
    }
}
