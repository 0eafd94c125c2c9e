//! The uploader: one task that divides the new records of all led partitions into objects.
//!
//! An interval begins with the first append. An object is uploaded as soon as it is full, and the rest at the end of
//! the interval. The uploader only plans; `object` reads and uploads in tasks of their own.
//!
//! The rest after a full object is uploaded even below the minimum size. Otherwise a busy leader would send part of
//! each interval directly, or double its requests. Only followers in the ISR cause uploads, so that a dead one costs
//! nothing.

use std::collections::BTreeMap;
use std::mem;
use std::sync::Arc;

use ottla_commit_log::ReadPlan;
use ottla_record::Batches;
use ottla_replication::DirectCause;
use ottla_runtime::clock;
use tokio::time::{Instant, sleep_until};

use super::led::{Led, LedPartitions};
use super::object::Object;
use super::settings::Settings;
use super::shared::Shared;

/// A run of up to this size is checked for having only control batches. A marker has 78 bytes.
const CONTROL_BYTES_MAX: usize = 1024;
/// The runs that all partitions together remember for followers outside the ISR. Each takes about 80 bytes.
const REMEMBERED_RUNS_MAX: usize = 100_000;

pub async fn run(shared: Arc<Shared>, led: Arc<LedPartitions>) {
    loop {
        led.waiter.changed(1).await;
        let mut changed = BTreeMap::new();
        let bytes = led.take_changes(&mut changed);
        // Releases and high watermarks wake the waiter too, and must not begin an interval.
        if !changed.is_empty() {
            let (settings, began) = (shared.settings(), Instant::now());
            let (object, has_uploaded) = (Object::default(), false);
            Interval { shared: &shared, led: &led, settings, began, changed, object, has_uploaded }
                .run(bytes)
                .await;
        }
        // Appends may arrive without a pause, and this loop need not wait for anything else.
        tokio::task::coop::consume_budget().await;
    }
}

struct Interval<'a> {
    shared: &'a Arc<Shared>,
    led: &'a LedPartitions,
    settings: Settings,
    began: Instant,
    /// The partitions with unclaimed records.
    changed: BTreeMap<u32, Led>,
    /// The claimed runs that do not fill an object yet.
    object: Object,
    /// Whether this interval has filled an object.
    has_uploaded: bool,
}

impl Interval<'_> {
    /// Runs until every record that was appended during the interval is claimed and in an upload, or released.
    async fn run(mut self, mut unclaimed_bytes: usize) {
        let mut end = std::pin::pin!(sleep_until(self.began + self.settings.interval));
        loop {
            let missing =
                self.settings.object_bytes_max.saturating_sub(self.object.bytes() + unclaimed_bytes);
            let is_over = tokio::select! {
                biased;
                _ = self.shared.bypassed() => true,
                () = &mut end => true,
                () = self.led.waiter.changed(missing as u64) => false,
            };
            self.led.take_changes(&mut self.changed);
            self.claim_changed();
            if is_over {
                break;
            }
            unclaimed_bytes = 0;
        }
        match self.shared.bypass() {
            Some(cause) => self.object.send_directly(cause),
            None if self.object.bytes() == 0 => {}
            None if self.has_uploaded || self.object.bytes() >= self.settings.object_bytes_min => {
                self.upload()
            }
            None => self.object.send_directly(DirectCause::SmallObject),
        }
    }

    fn claim_changed(&mut self) {
        let mut changed: Vec<Led> = mem::take(&mut self.changed).into_values().collect();
        // Partitions with the same followers are adjacent, so that a follower needs few reads.
        changed.sort_by_cached_key(|led| {
            let mut replicas = led.handle.replicas.load().all.clone();
            replicas.sort_unstable();
            (replicas, led.handle.topic_id.0, led.handle.name.partition)
        });
        let remembered = REMEMBERED_RUNS_MAX / self.led.count().max(1);
        for led in changed {
            let replicas = led.handle.replicas.load_full();
            let is_accepted = {
                let mut releases = led.releases.lock();
                let kept = if replicas.in_sync.len() < replicas.all.len() { remembered } else { 0 };
                releases.forget_below(led.handle.view().high_watermark(), kept);
                releases.forget_before(clock::steady() + -self.settings.offered_ms_max());
                releases.is_accepted_by(&replicas.in_sync)
            };
            match self.shared.bypass().or((!is_accepted).then_some(DirectCause::CatchUp)) {
                Some(cause) => led.unclaimed_end().into_iter().for_each(|end| led.send_directly(end, cause)),
                None => self.claim(&led),
            }
        }
    }

    /// Adds the new records of a partition to the object, and uploads each object that they fill.
    fn claim(&mut self, led: &Led) {
        let Some(end) = led.unclaimed_end() else { return };
        loop {
            let offset = led.releases.lock().unclaimed();
            if offset >= end {
                return;
            }
            let room = self.settings.object_bytes_max - self.object.bytes();
            let run = match led.handle.read_uncommitted_run(offset, room) {
                Ok(Some(run)) if run.plan.size_bytes > 0 && run.offsets.end > offset => run,
                // The records have been deleted or cannot be read. The follower's fetch reports that.
                _ => return led.send_directly(end, DirectCause::CatchUp),
            };
            if has_only_control_batches(&run.plan) {
                led.send_directly(run.offsets.end, DirectCause::ControlBatches);
            } else if run.plan.size_bytes > room && self.object.bytes() > 0 {
                self.upload();
            } else {
                self.object.claim(led, run);
                if self.object.bytes() >= self.settings.object_bytes_max {
                    self.upload();
                }
            }
        }
    }

    fn upload(&mut self) {
        let deadline = Instant::now() + self.settings.upload_timeout(self.began.elapsed());
        self.shared.workers.spawn(mem::take(&mut self.object).upload(self.shared.clone(), deadline));
        self.has_uploaded = true;
    }
}

fn has_only_control_batches(plan: &ReadPlan) -> bool {
    let are_control = |bytes| Batches::new(bytes).all(|batch| batch.is_ok_and(|it| it.header.is_control()));
    plan.size_bytes <= CONTROL_BYTES_MAX && plan.to_bytes().is_ok_and(are_control)
}
