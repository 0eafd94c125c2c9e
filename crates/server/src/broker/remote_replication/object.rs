//! The upload of one object.
//!
//! An object is the runs of its partitions, one after the other. It has no index and is never overwritten. The first
//! upload that fails or times out cancels the others and begins an outage, in which all records are released at once.
//! Releases are in order, so later records would otherwise wait for each earlier timeout.

use std::io;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use ottla_commit_log::{BatchRun, ReadPart, ReadPlan};
use ottla_model::Offset;
use ottla_record::crc::crc32c;
use ottla_replication::{DirectCause, Extent, ObjectName, Route};
use ottla_runtime::{clock, loops, random};
use ottla_store::Store;
use tokio::time::{Instant, timeout_at};
use tracing::debug;

use super::led::Led;
use super::shared::Shared;

/// An object that is being assembled: the runs of batches that it will hold. They are read from the logs later.
#[derive(Default)]
pub struct Object {
    runs: Vec<(Led, Range<Offset>)>,
    /// One for each run.
    plans: Vec<ReadPlan>,
    bytes: usize,
}

impl Object {
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// Claims `run`, which starts at the partition's first unclaimed offset, and adds it.
    pub fn claim(&mut self, led: &Led, run: BatchRun) {
        self.runs.push((led.clone(), led.releases.lock().claim(run.offsets.end, clock::steady())));
        self.bytes += run.plan.size_bytes;
        self.plans.push(run.plan);
    }

    /// Resolves all runs without an extent.
    pub fn send_directly(self, cause: DirectCause) {
        for (led, offsets) in self.runs {
            led.handle.resolve(&led.releases, offsets.start, Route::Direct(cause));
        }
    }

    /// Reads and uploads the object, and resolves its runs by `deadline` at the latest.
    pub async fn upload(mut self, shared: Arc<Shared>, deadline: Instant) {
        let began = Instant::now();
        let uploaded = tokio::select! {
            biased;
            cause = shared.bypassed() => Err(cause),
            written = timeout_at(deadline, self.write(&shared)) => {
                let written = written.unwrap_or(Err(DirectCause::StoreUnavailable));
                shared.uploads.lock().add(began.elapsed(), written.is_err());
                if matches!(written, Err(DirectCause::StoreUnavailable)) {
                    shared.set_bypass(Some(DirectCause::StoreUnavailable));
                }
                written
            }
        };
        let (object, parts) = match uploaded {
            Ok(uploaded) => uploaded,
            Err(cause) => return self.send_directly(cause),
        };
        // A partition may have several runs. In reverse, its first run releases them all at once. Otherwise a follower
        // could fetch in between, and would read the object twice.
        for ((led, offsets), Part { position, length, crc }) in self.runs.into_iter().zip(parts).rev() {
            let base = offsets.start;
            led.handle.resolve(
                &led.releases,
                base,
                Route::Object(Extent { offsets, object, position, length, crc }),
            );
        }
    }

    async fn write(&mut self, shared: &Shared) -> Result<(ObjectName, Vec<Part>), DirectCause> {
        let _permits = shared.admit_upload(self.bytes).await;
        let (plans, bytes) = (std::mem::take(&mut self.plans), self.bytes);
        let read =
            loops::run_long(move || read(&plans, bytes)).await.unwrap_or_else(|error| Err(error.into()));
        let (bytes, parts) = read.map_err(|error| {
            // The segment has been truncated or deleted, or the followers' fetches will report the error.
            debug!(%error, "cannot read the records of an upload");
            DirectCause::CatchUp
        })?;
        Ok((put(shared, bytes).await.ok_or(DirectCause::StoreUnavailable)?, parts))
    }
}

/// The place and the checksum of a run in its object.
struct Part {
    position: u32,
    length: u32,
    crc: u32,
}

/// Returns the `size` bytes of all plans. Blocks.
fn read(plans: &[ReadPlan], size: usize) -> io::Result<(Bytes, Vec<Part>)> {
    let (mut object, mut parts, mut position) = (vec![0; size], Vec::with_capacity(plans.len()), 0);
    for plan in plans {
        let run = &mut object[position..position + plan.size_bytes];
        match &plan.part {
            Some(ReadPart::File { file, position, .. }) => file.get()?.read_exact_at(run, *position)?,
            Some(ReadPart::Memory(bytes)) => run.copy_from_slice(bytes),
            None => {}
        }
        parts.push(Part { position: position as u32, length: run.len() as u32, crc: crc32c(run) });
        position += plan.size_bytes;
    }
    Ok((object.into(), parts))
}

/// Writes a new object. Returns `None` after an error, which the store's monitor has logged.
pub async fn put(shared: &Shared, bytes: Bytes) -> Option<ObjectName> {
    let object = ObjectName { time: clock::now(), id: random::u64() };
    shared.has_written.store(true, Ordering::Relaxed);
    shared.store.put(&shared.key(shared.broker.node_id, object), bytes).await.ok().map(|()| object)
}
