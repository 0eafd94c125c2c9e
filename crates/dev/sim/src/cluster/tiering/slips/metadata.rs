//! The loss of records of `__remote_log_metadata`. It bypasses the API, which rejects such requests.

use std::io;
use std::ops::Range;

use ottla_model::Offset;
use ottla_tier::METADATA_TOPIC;

use super::{Exit, Records, Replicas, disks};
use crate::cluster::layout::BROKERS;
use crate::cluster::run::Run;
use crate::cluster::session::Partition;
use crate::cluster::tiering::counts::Event;
use crate::cluster::tiering::observer::OBSERVE_EVERY_MS;
use crate::cluster::tiering::state::Tiering;
use crate::cluster::topics::TIER_METADATA_PARTITIONS;

/// A partition that loses at most this many records soon grows past its former end.
const FEW_RECORDS: i64 = 12;

impl Run<'_, Tiering> {
    pub(super) fn lose_metadata(&mut self, records: Records) -> Result<(), String> {
        let partitions: Vec<_> =
            (0..TIER_METADATA_PARTITIONS).map(|index| Partition::new(METADATA_TOPIC, index)).collect();
        let is_single = records != Records::First && self.world.random.chance(400);
        let hosts = self.prepare(&partitions, if is_single { Replicas::Only } else { Replicas::All })?;
        // The observer must have read every record that a broker has acted on.
        self.advance(OBSERVE_EVERY_MS - self.world.now_ms % OBSERVE_EVERY_MS)?;
        self.wait(|_, state| (!state.has_all_segments).then(|| format!("{METADATA_TOPIC} is unreadable")))?;
        if records != Records::First {
            self.take_down(&hosts, Exit::Kill)?;
        }
        for partition in partitions {
            let lost = self.lose_records(partition, records, &hosts);
            let lost = lost.map_err(|error| format!("cannot change {partition}: {error}"))?;
            self.world.note(format!("{partition} loses the offsets {}..{}", lost.start, lost.end));
            let event = match records {
                Records::All => Event::LostAllMetadata,
                Records::First => Event::LostFirstMetadata,
                Records::Last => Event::LostLastMetadata,
            };
            let mut state = self.shared.lock();
            state.history.counts.count(event, usize::from(!lost.is_empty()));
            state.segments.lose(partition.index, lost);
        }
        if records == Records::First {
            // The other brokers still know the lost records.
            let id = self.any_broker();
            self.take_down(&[id], Exit::Shutdown)?;
        }
        self.world.held_down.clear();
        Ok(())
    }

    /// Removes records from the replicas on `hosts`, and returns their offsets.
    fn lose_records(
        &mut self,
        partition: Partition,
        records: Records,
        hosts: &[i32],
    ) -> io::Result<Range<Offset>> {
        let end = self.shared.lock().segments.position(partition.index);
        let count_max = if self.world.random.chance(300) { FEW_RECORDS.min(end.0) } else { end.0 };
        let count = (1 + self.world.random.below(count_max)).min(end.0);
        if records == Records::First {
            // Few records at the start would only list segments that have expired.
            let start = Offset(count.max(end.0 - count));
            for node in self.world.hosts[..BROKERS as usize].iter().filter_map(|host| host.node()) {
                let handle = node.broker().partitions.by_name(partition.topic, partition.index);
                let handle = handle.map_err(|code| io::Error::other(code.name()))?;
                handle.submit(move |partition| partition.log.increment_log_start(start));
            }
            return Ok(Offset::ZERO..start);
        }
        let mut kept = Offset::ZERO;
        for id in hosts {
            let host = &mut self.world.hosts[*id as usize - 1];
            host.may_find_damage |= records == Records::Last;
            match records {
                Records::Last => kept = disks::truncate(host, partition, end + -count)?,
                _ => _ = disks::remove(host, partition)?,
            }
        }
        self.world.forget_committed(partition.topic, partition.index);
        self.shared.lock().segments.rewind(partition.index, kept);
        Ok(kept..end)
    }
}
