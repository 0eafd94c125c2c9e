//! The format of `.ottla-checks`, which lists what a log directory should contain. See `docs/formats/checks.md`.

use std::collections::BTreeMap;
use std::fmt::{self, Write};
use std::ops::Range;
use std::str::{FromStr, SplitAsciiWhitespace};

use ottla_model::{BrokerEpoch, Millis, Offset, TopicPartition, Uuid};
use ottla_record::crc::crc32c;

use crate::damage::Proof;
use crate::damage::known_gaps::KnownGaps;
use crate::index::Digest;
use crate::segment::Staleness;

const VERSION_LINE: &str = "version 1";
const STALENESS: [Staleness; 3] = [Staleness::Current, Staleness::LacksBatches, Staleness::LacksMarker];

/// The contents of the file.
#[derive(Clone, Default, PartialEq, Debug)]
pub(crate) struct ChecksFile {
    /// The broker epoch of the clean shutdown that wrote the file.
    pub shutdown: Option<BrokerEpoch>,
    /// The id of the process that wrote the file, if it leaves a marker for every later change. It is stored at the end
    /// of each `log` line, where earlier releases ignore it.
    pub run: Option<u64>,
    pub logs: BTreeMap<TopicPartition, ListedLog>,
}

/// One replica.
#[derive(Clone, PartialEq, Debug)]
pub(crate) struct ListedLog {
    pub topic_id: Uuid,
    pub log_start: Offset,
    pub synced_end: Offset,
    pub lost_end: Offset,
    /// Whether the log stands in for a lost one.
    pub is_replacement: bool,
    pub epochs_checksum: u32,
    pub gaps: KnownGaps,
    pub scrub: ScrubState,
    /// Ascending.
    pub segments: Vec<ListedSegment>,
    pub damage: Vec<ListedDamage>,
}

#[derive(Clone, Copy, PartialEq, Debug)]
pub(crate) struct ListedSegment {
    pub base_offset: Offset,
    pub size: u64,
    pub txn_digest: Digest,
    pub is_txn_index_damaged: bool,
    pub staleness: Staleness,
    pub rewritten_end: Offset,
}

#[derive(Clone, PartialEq, Debug)]
pub(crate) struct ListedDamage {
    pub offsets: Range<Offset>,
    pub since: Millis,
    pub is_gap: bool,
    pub proof: Proof,
}

/// The scrub's progress in one log. Times are wall-clock times.
#[derive(Clone, Default, PartialEq, Eq, Debug)]
pub struct ScrubState {
    /// When the log was created, or first opened without a listing.
    pub known_since: Millis,
    /// The start of the last complete pass.
    pub last_pass: Option<Millis>,
    /// Whether an operator has requested a pass that has not ended.
    pub is_requested: bool,
    pub pass: Option<ScrubPass>,
}

/// A pass in progress.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ScrubPass {
    pub began: Millis,
    /// The offsets that are left.
    pub offsets: Range<Offset>,
}

impl ListedLog {
    /// Returns the segments whose base offsets are in `offsets`.
    pub fn segments_in(&self, offsets: Range<Offset>) -> &[ListedSegment] {
        let rest = &self.segments[self.segments.partition_point(|it| it.base_offset < offsets.start)..];
        &rest[..rest.partition_point(|it| it.base_offset < offsets.end)]
    }

    pub fn segment(&self, base_offset: Offset) -> Option<&ListedSegment> {
        self.segments_in(base_offset..Offset::MAX).first().filter(|it| it.base_offset == base_offset)
    }

    fn write(
        &self,
        TopicPartition { topic, partition }: &TopicPartition,
        run: &str,
        text: &mut String,
    ) -> fmt::Result {
        let Self { topic_id, log_start, synced_end, epochs_checksum, gaps, scrub, .. } = self;
        write!(text, "log {topic} {partition} {topic_id} {log_start} {synced_end} {epochs_checksum}")?;
        writeln!(text, " {} {}{run}", gaps.compacted_end, gaps.unordered_epochs_end)?;
        let last_pass = scrub.last_pass.unwrap_or(Millis::NONE);
        write!(text, "scrub {} {} {}", scrub.known_since.0, last_pass.0, u8::from(scrub.is_requested))?;
        writeln!(text, " {}{}", self.lost_end, if self.is_replacement { " 1" } else { "" })?;
        if let Some(ScrubPass { began, offsets }) = &scrub.pass {
            writeln!(text, "pass {} {} {}", offsets.start, offsets.end, began.0)?;
        }
        for ListedSegment { base_offset, size, txn_digest, is_txn_index_damaged, staleness, rewritten_end } in
            &self.segments
        {
            let (Digest { entries, sum }, damaged) = (txn_digest, u8::from(*is_txn_index_damaged));
            write!(text, "segment {base_offset} {size} {entries} {sum} {damaged} {}", *staleness as u8)?;
            writeln!(text, " {rewritten_end}")?;
        }
        for ListedDamage { offsets, since, is_gap, proof } in &self.damage {
            write!(text, "damage {} {} {} {}", offsets.start, offsets.end, since.0, u8::from(*is_gap))?;
            writeln!(text, " {}", *proof as u8)?;
        }
        gaps.confirmed
            .iter()
            .try_for_each(|offsets| writeln!(text, "confirmed {} {}", offsets.start, offsets.end))
    }

    /// Parses the fields of a `log` line that follow the partition.
    fn parse(fields: &mut Fields<'_>) -> Option<Self> {
        Some(Self {
            topic_id: fields.next()?,
            log_start: fields.offset()?,
            synced_end: fields.offset()?,
            lost_end: Offset::ZERO,
            is_replacement: false,
            epochs_checksum: fields.next()?,
            gaps: KnownGaps {
                compacted_end: fields.offset()?,
                unordered_epochs_end: fields.offset()?,
                confirmed: Vec::new(),
            },
            scrub: ScrubState::default(),
            segments: Vec::new(),
            damage: Vec::new(),
        })
    }

    fn add_line(&mut self, kind: &str, fields: &mut Fields<'_>) -> Option<()> {
        match kind {
            "scrub" => {
                self.scrub.known_since = Millis(fields.next()?);
                self.scrub.last_pass = Some(Millis(fields.next()?)).filter(|time| *time != Millis::NONE);
                self.scrub.is_requested = fields.flag()?;
                self.lost_end = fields.offset().unwrap_or_default();
                self.is_replacement = fields.flag().unwrap_or_default();
            }
            "pass" => {
                self.scrub.pass =
                    Some(ScrubPass { offsets: fields.offsets()?, began: Millis(fields.next()?) })
            }
            "segment" => self.segments.push(ListedSegment {
                base_offset: fields.offset()?,
                size: fields.next()?,
                txn_digest: Digest { entries: fields.next()?, sum: fields.next()? },
                is_txn_index_damaged: fields.flag()?,
                staleness: *STALENESS.get(fields.next::<usize>()?)?,
                rewritten_end: fields.offset().unwrap_or_default(),
            }),
            "damage" => self.damage.push(ListedDamage {
                offsets: fields.offsets()?,
                since: Millis(fields.next()?),
                is_gap: fields.flag()?,
                proof: *[Proof::None, Proof::Loss, Proof::OpenEndedLoss]
                    .get(fields.next().unwrap_or(0_usize))?,
            }),
            "confirmed" => self.gaps.confirm(fields.offsets()?),
            _ => return None,
        }
        Some(())
    }
}

impl ChecksFile {
    /// Discards the listed log start offsets, so that the checkpoint's offsets apply whatever they are.
    pub fn forget_log_starts(&mut self) {
        self.logs.values_mut().for_each(|log| log.log_start = Offset::MAX);
    }

    pub fn format(&self) -> String {
        let mut text = format!("{VERSION_LINE}\n");
        text.extend(self.shutdown.map(|epoch| format!("shutdown {}\n", epoch.0)));
        let run = self.run.map(|run| format!(" {run}")).unwrap_or_default();
        for (partition, log) in &self.logs {
            log.write(partition, &run, &mut text).expect("a string accepts every write");
        }
        let checksum = crc32c(text.as_bytes());
        text + &format!("checksum {checksum}\n")
    }

    /// Returns `None` for a damaged file, or an unknown version.
    pub fn parse(text: &str) -> Option<Self> {
        let (body, checksum) = text.strip_suffix('\n')?.rsplit_once("checksum ")?;
        let mut lines = body.lines();
        if checksum.parse() != Ok(crc32c(body.as_bytes())) || lines.next() != Some(VERSION_LINE) {
            return None;
        }
        let (mut shutdown, mut run, mut logs) = (None, None, Vec::new());
        for line in lines {
            let mut fields = Fields(line.split_ascii_whitespace());
            match fields.0.next()? {
                "shutdown" => shutdown = Some(BrokerEpoch(fields.next()?)),
                "log" => {
                    logs.push((
                        TopicPartition::new(fields.0.next()?, fields.next()?),
                        ListedLog::parse(&mut fields)?,
                    ));
                    run = fields.next();
                }
                kind => logs.last_mut()?.1.add_line(kind, &mut fields)?,
            }
        }
        Some(Self { shutdown, run, logs: logs.into_iter().collect() })
    }
}

struct Fields<'a>(SplitAsciiWhitespace<'a>);

impl Fields<'_> {
    fn next<T: FromStr>(&mut self) -> Option<T> {
        self.0.next()?.parse().ok()
    }

    fn flag(&mut self) -> Option<bool> {
        Some(self.next::<u8>()? != 0)
    }

    fn offset(&mut self) -> Option<Offset> {
        self.next().map(Offset).filter(|offset| *offset >= Offset::ZERO)
    }

    fn offsets(&mut self) -> Option<Range<Offset>> {
        Some(self.offset()?..self.offset()?)
    }
}
