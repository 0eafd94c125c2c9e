//! `ottla consume --last`: finds the newest records without reading whole partitions.
//!
//! It reads ever larger ranges backwards from the end until it has enough records. Timestamps need not rise with the
//! offsets, so it then asks the brokers whether an earlier record is newer than the oldest of those.

use std::collections::BTreeMap;

use anyhow::Result;
use ottla_model::{Millis, Offset, TopicPartition};

use super::Reading;
use super::delayed::DelayNote;
use super::held::Held;
use super::output::Output;
use crate::interrupt::Interrupt;

impl Reading {
    /// Offers all records to the output that may be among the newest `count`.
    pub(super) async fn read_last(
        &mut self,
        count: u32,
        output: &mut Output,
        interrupt: &mut Interrupt,
        delay_note: &mut DelayNote,
    ) -> Result<()> {
        let mut width = i64::from(count);
        loop {
            let oldest = output.held.as_ref().and_then(Held::oldest_if_full);
            let starts = match oldest {
                None => self.starts_before_ends(width).await?,
                Some(oldest) => self.starts_after(oldest).await?,
            };
            if starts == self.ends {
                return Ok(());
            }
            for (partition, start) in &starts {
                self.consumer.seek(partition, *start)?;
                match *start < self.ends[partition] {
                    true => self.consumer.resume(partition)?,
                    false => self.consumer.pause(partition)?,
                }
            }
            self.read(output, interrupt, delay_note).await?;
            if oldest.is_some() {
                return Ok(());
            }
            (self.ends, width) = (starts, width.saturating_mul(4));
        }
    }

    async fn starts_before_ends(&self, width: i64) -> Result<BTreeMap<TopicPartition, Offset>> {
        let firsts = self.consumer.beginning_offsets(&self.wanted).await?;
        let start =
            |of, end: Offset| Offset(end.0 - width).max(firsts.get(of).copied().unwrap_or(end)).min(end);
        Ok(self.ends.iter().map(|(of, end)| (of.clone(), start(of, *end))).collect())
    }

    async fn starts_after(&self, time: Millis) -> Result<BTreeMap<TopicPartition, Offset>> {
        let after = Millis(time.0.saturating_add(1).max(0));
        let times = Vec::from_iter(self.wanted.iter().map(|of| (of.clone(), after)));
        let found = self.consumer.offsets_for_times(&times).await?;
        let start = |of, end: Offset| found.get(of).map_or(end, |found| found.offset.min(end));
        Ok(self.ends.iter().map(|(of, end)| (of.clone(), start(of, *end))).collect())
    }
}
