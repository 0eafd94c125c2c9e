//! A table's turn at reading its topic.
//!
//! Each table that reads has its own consumer, so that an error or a pause affects no other table. A consumer costs
//! connections and fetch buffers, so only a few exist at once, and tables with new records take turns. The table keeps
//! the position itself, so its consumer can be dropped at any time.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use ottla_client::Consumer;
use ottla_client::consumer::{self, EncodedBatch};
use ottla_model::{LeaderEpoch, Offset, TopicPartition};
use ottla_store::BoxFuture;
use ottla_tables::{LastRecord, Offsets, Position};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use crate::cluster::{ByPartition, Cluster, Topic};
use crate::error::{Error, Result};

pub const READERS_MAX: usize = 8;
/// How often a table that waits checks for other work.
pub const TICK: Duration = Duration::from_millis(200);
/// The length of a turn while other tables wait.
const TURN: Duration = Duration::from_secs(2);
/// The most times that a turn's length doubles after turns without records. A fetch from tiered storage may need longer
/// than one turn.
const DOUBLINGS_MAX: u32 = 4;

/// The queue of the tables that want to read.
pub struct Turns {
    permits: Arc<Semaphore>,
    /// Counts the waiting tables: each holds a clone, so the strong count shows whether any table waits.
    waiters: Arc<()>,
}

impl Default for Turns {
    fn default() -> Self {
        Self { permits: Arc::new(Semaphore::new(READERS_MAX)), waiters: Arc::default() }
    }
}

#[derive(Default)]
pub struct Reader {
    /// The place in the queue.
    waiting: Option<BoxFuture<'static, Option<OwnedSemaphorePermit>>>,
    turn: Option<Turn>,
    empty_turns: u32,
    /// The partitions that [`Self::take_unchecked`] has seen.
    checked: BTreeSet<i32>,
}

struct Turn {
    consumer: Consumer,
    partitions: Vec<TopicPartition>,
    started: Instant,
    _permit: Option<OwnedSemaphorePermit>,
}

impl Reader {
    /// Returns whether the table has a turn, or waits for one.
    pub fn is_active(&self) -> bool {
        self.turn.is_some() || self.waiting.is_some()
    }

    /// Returns the next batches, or none after a [`TICK`]. Partitions that have reached their `ends` are not read.
    ///
    /// The caller must process all batches and then call [`Self::advance`], or else drop the reader.
    pub async fn poll(
        &mut self,
        turns: &Turns,
        cluster: &Cluster,
        topic: &Topic,
        offsets: &Offsets,
        ends: Option<&ByPartition>,
    ) -> Result<Vec<EncodedBatch>> {
        let turn = match &mut self.turn {
            Some(turn) => turn,
            None => {
                let (permits, waiter) = (Arc::clone(&turns.permits), Arc::clone(&turns.waiters));
                let waiting = self.waiting.get_or_insert(Box::pin(async move {
                    let _waiter = waiter;
                    permits.acquire_owned().await.ok()
                }));
                let Ok(_permit) = tokio::time::timeout(TICK, waiting).await else { return Ok(Vec::new()) };
                self.waiting = None;
                let consumer = cluster.consumer()?;
                self.turn.insert(Turn { consumer, partitions: Vec::new(), started: Instant::now(), _permit })
            }
        };
        turn.assign(topic, offsets, ends)?;
        let polled = turn.consumer.poll_encoded(TICK).await;
        // The consumer addresses the topic by name, so it would also read a recreated topic, or the topic of another
        // cluster.
        if cluster.topic(&topic.source.topic)?.is_none_or(|now| now.source != topic.source) {
            return Err(Error::Changed("the topic has been deleted or replaced".into()));
        }
        if let Err(ottla_client::Error::Truncated { partition, offset, .. }) = &polled {
            return Err(Error::Diverged(format!(
                "the log of {partition} was truncated below the table's next offset {offset}, as after an unclean \
                 election. To continue at that offset, without any new records before it, run `ottla iceberg adopt FILE \
                 {}`; to copy the whole topic again, add --to-earliest",
                partition.topic
            )));
        }
        if polled.as_ref().is_ok_and(|batches| !batches.is_empty()) {
            self.empty_turns = 0;
        }
        Ok(polled?)
    }

    /// Returns the last copied record of each partition of which `batches` has this reader's first batch. The caller
    /// must compare those records with the log, or else drop the reader.
    pub fn take_unchecked(
        &mut self,
        offsets: &Offsets,
        batches: &[EncodedBatch],
    ) -> BTreeMap<TopicPartition, LastRecord> {
        let first =
            batches.iter().map(EncodedBatch::partition).filter(|it| self.checked.insert(it.partition));
        first.filter_map(|it| Some((it.clone(), offsets.position(it.partition).last_record?))).collect()
    }

    /// Moves the offsets past all that was polled, which includes markers, aborted records and gaps.
    pub fn advance(&self, offsets: &mut Offsets, ends: Option<&ByPartition>) {
        for (TopicPartition { partition, .. }, at) in self.turn.iter().flat_map(|it| it.consumer.positions())
        {
            let (offset, before) = (at.offset.0.min(end_of(ends, partition)), offsets.position(partition));
            if offset > before.offset {
                offsets.positions.insert(partition, position(offset, at.leader_epoch, before.last_record));
            }
        }
    }

    /// Returns whether the last fetches have reached the last stable offsets.
    pub fn is_at_end(&self) -> bool {
        self.turn.as_ref().is_some_and(|turn| {
            turn.partitions.iter().all(|it| turn.consumer.lag(it).is_some_and(|lag| lag <= 0))
        })
    }

    /// Ends the turn if another table waits, and this table has used up its time or reached the end. Returns whether
    /// the turn has ended.
    pub fn give_way(&mut self, turns: &Turns) -> bool {
        let is_late = self
            .turn
            .as_ref()
            .is_some_and(|it| it.started.elapsed() >= TURN * (1 << self.empty_turns.saturating_sub(1)));
        let is_over = Arc::strong_count(&turns.waiters) > 1 && (is_late || self.is_at_end());
        if is_over {
            (self.turn, self.empty_turns) = (None, self.empty_turns.min(DOUBLINGS_MAX) + 1);
        }
        is_over
    }
}

impl Turn {
    fn assign(&mut self, topic: &Topic, offsets: &Offsets, ends: Option<&ByPartition>) -> Result<()> {
        let wanted = topic
            .partitions
            .iter()
            .filter(|it| offsets.position(it.partition).offset < end_of(ends, it.partition));
        if wanted.clone().eq(&self.partitions) {
            return Ok(());
        }
        let before = std::mem::replace(&mut self.partitions, wanted.cloned().collect());
        self.consumer.assign(self.partitions.iter().cloned())?;
        for added in self.partitions.iter().filter(|it| before.binary_search(it).is_err()) {
            let Position { offset, leader_epoch, .. } = offsets.position(added.partition);
            let epoch = leader_epoch.map_or(LeaderEpoch::NONE, LeaderEpoch);
            self.consumer.seek(added, consumer::Position { offset: Offset(offset), epoch })?;
        }
        Ok(())
    }
}

/// Returns the offset before which reading ends. A partition that was added after `ends` were listed is not read.
pub fn end_of(ends: Option<&ByPartition>, partition: i32) -> i64 {
    ends.map_or(i64::MAX, |it| it.get(&partition).copied().unwrap_or(0))
}

/// Returns the number of offsets before `ends` that are still to be read.
pub fn distance(offsets: &Offsets, ends: &ByPartition) -> i64 {
    ends.iter().map(|(partition, end)| (end - offsets.position(*partition).offset).max(0)).sum()
}

#[inline]
pub fn position(offset: i64, epoch: LeaderEpoch, last_record: Option<LastRecord>) -> Position {
    Position { offset, leader_epoch: Some(epoch.0).filter(|it| *it >= 0), last_record }
}
