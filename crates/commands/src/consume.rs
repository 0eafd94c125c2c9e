//! `ottla consume`: prints the records of topics until it is stopped or reaches a limit.
//!
//! Without `--group`, partitions are assigned manually and read from `--offset`. A group member commits exactly the
//! records that were printed, and a member of a share group acknowledges them.

mod delayed;
pub(crate) mod format;
mod held;
mod last;
mod layout;
mod output;
pub(crate) mod range;
mod search;
mod share;

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use anyhow::{Context, Result};
use ottla_admin::decode::Number;
use ottla_admin::offsets::{self, Leaderless};
use ottla_admin::selection::{self, Selection};
use ottla_admin::start::Start;
use ottla_admin::units::plural;
use ottla_client::config::CONSUMER;
use ottla_client::consumer::{OffsetSpec, Rebalance, RebalanceListener};
use ottla_client::{Admin, Consumer, Records, Waiting};
use ottla_model::{Offset, TopicPartition};

use self::delayed::DelayNote;
use self::format::Template;
pub use self::format::escape;
use self::layout::Layout;
use self::output::{Output, POLL};
use self::range::{Range, Stop};
use self::search::SearchOptions;
use crate::connect::{self, Options};
use crate::exit::usage;
use crate::interrupt::Interrupt;
use crate::registry_option::RegistryOption;
use crate::{select, withheld};

const BEGINNING: Start = Start::Spec(OffsetSpec::Earliest);

#[derive(clap::Args)]
pub struct Args {
    #[command(flatten)]
    connection: Options,
    #[command(flatten)]
    registry: RegistryOption,
    /// Topics or patterns, with optional partitions: orders, 'orders-*', orders:0,3-5
    #[arg(required = true, value_name = "TOPIC[:PARTITIONS]", value_parser = select::partitions)]
    topics: Vec<Selection>,
    /// Where to start: beginning, end, N, -N (N records before the end) or @TIME. START:STOP, such as 5:10 or
    /// @-2h:@-1h, also stops before STOP [default: the beginning, or a group's committed offsets]
    #[arg(short = 'o', long = "offset", allow_hyphen_values = true, value_name = "OFFSET", value_parser = range::parse)]
    offsets: Vec<Range>,
    /// The same as --offset beginning
    #[arg(long, hide = true, conflicts_with = "offsets")]
    from_beginning: bool,
    /// Read as a member of this group, and commit the records that were printed
    #[arg(short, long, value_name = "GROUP")]
    group: Option<String>,
    /// Join --group as a share group, whose members take records from the same partitions
    #[arg(long, requires = "group")]
    share: bool,
    /// With --share, how to acknowledge the records that were printed [default: accept]
    #[arg(long, value_enum, requires = "share")]
    ack: Option<share::Ack>,
    /// Stop at the current end of the partitions
    #[arg(short = 'e', long)]
    until_end: bool,
    /// Stop after N records have been printed
    #[arg(short = 'n', long, aliases = ["max-messages", "num"], value_name = "N")]
    count: Option<u64>,
    /// Print the N newest records of all partitions together, by timestamp and oldest first, and stop
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..))]
    #[arg(conflicts_with_all = ["offsets", "from_beginning", "group", "count", "latest_per_key"])]
    last: Option<u32>,
    /// Read to the end, and print each partition's last record of each key, without deleted keys; holds at most 256 MiB
    #[arg(long, conflicts_with = "group")]
    latest_per_key: bool,
    /// Indent values that are JSON or have a schema. With --output json, add such a value as the field `json` instead
    #[arg(long, conflicts_with = "fields")]
    pretty: bool,
    /// The record format: %t topic, %p partition, %o offset, %k key, %s value, %h headers, %T timestamp, %K and %S key
    /// and value length (-1 for null), %R value length as four bytes, %{time} the time in UTC, %{key:hex},
    /// %{value:base64} and so on, %% a percent sign; \n, \r, \t, \\, \xHH
    #[arg(short, long, value_name = "FORMAT", conflicts_with = "output")]
    format: Option<Template>,
    /// Print each record as JSON, with its key and value decoded by their schemas in the registry, or with the fields
    /// of a record of __consumer_offsets or another internal topic [default: for internal topics on a terminal]
    #[arg(long, conflicts_with = "format")]
    decode: bool,
    /// Print keys as big-endian numbers of this type; without --format, before each value and a tab
    #[arg(long, value_name = "TYPE", value_parser = layout::number())]
    key_as: Option<Number>,
    /// Print values as big-endian numbers of this type
    #[arg(long, value_name = "TYPE", value_parser = layout::number())]
    value_as: Option<Number>,
    /// The text to print for a null key or value
    #[arg(long, value_name = "TEXT", default_value = "", hide_default_value = true)]
    null: String,
    /// Print transactional records only once they are committed
    #[arg(long)]
    read_committed: bool,
    /// Also print the records of a delayed or scheduled topic that are not due yet
    #[arg(long)]
    include_delayed: bool,
    /// Write to this file instead of stdout
    #[arg(short = 'O', long, value_name = "FILE")]
    to: Option<PathBuf>,
    #[command(flatten)]
    search: SearchOptions,
}

impl Args {
    /// Returns the start and the stop that the options select.
    fn range(&self) -> Result<Range> {
        let mut range = Range { start: self.from_beginning.then_some(BEGINNING), stop: None };
        for Range { start, stop } in &self.offsets {
            if range.start.and(*start).is_some() || range.stop.and(*stop).is_some() {
                return usage("--offset gives more than one start or stop");
            }
            range = Range { start: range.start.or(*start), stop: range.stop.or(*stop) };
        }
        Ok(range)
    }

    /// Returns the topics of these partitions, for a group to subscribe to.
    fn whole_topics<'a>(&self, partitions: &'a [TopicPartition]) -> Result<BTreeSet<&'a str>> {
        if let Some(part) = self.topics.iter().find(|topic| topic.partitions.is_some()) {
            return usage(format!(
                "the group assigns the partitions of {}; with --group, name the topic without partitions",
                part.topic
            ));
        }
        Ok(partitions.iter().map(|partition| &*partition.topic).collect())
    }
}

pub fn run(args: Args) -> Result<()> {
    let topics = args.topics.clone();
    consume(args).map_err(|error| crate::hints::denial::of_consumer(error, &topics))
}

fn consume(args: Args) -> Result<()> {
    connect::run(async move {
        if args.group.is_some() && !args.search.filter().is_empty() {
            return usage(
                "--key, --header, --contains and --where do not work with --group, which would lose the skipped records",
            );
        }
        if let (true, Some(group)) = (args.share, &args.group) {
            return share::run(&args, group).await;
        }
        let range = args.range()?;
        let reset = match (&args.group, range.start) {
            // Report records that retention deletes while we read, instead of skipping them.
            (None, _) => "none",
            _ if range.stop.is_some() => return usage("with --group, stop with --until-end or --count"),
            (Some(_), None | Some(BEGINNING)) => "earliest",
            (Some(_), Some(Start::Spec(OffsetSpec::Latest))) => "latest",
            _ => {
                return usage(
                    "with --group, --offset must be beginning or end; it applies to partitions without a committed offset",
                );
            }
        };
        let own = [("allow.auto.create.topics", "false"), ("auto.offset.reset", reset)];
        let mut config = args.connection.config(&[CONSUMER], &own)?;
        // Options override the config file, which may belong to another consumer.
        config.set("group.id", args.group.as_deref().unwrap_or_default())?;
        if args.group.is_none() {
            config.set("enable.auto.commit", "false")?;
        } else if range.start.is_some() {
            config.set("auto.offset.reset", reset)?;
        }
        if args.read_committed {
            config.set("isolation.level", "read_committed")?;
        }
        if args.include_delayed {
            config.set("fetch.include.delayed", "true")?;
        }
        let delay_note = DelayNote::new(!config.bool("fetch.include.delayed"));
        let layout = Layout::of(&args, &config)?;
        let admin = args.connection.admin_with(&config).await?;
        let consumer = Consumer::with_client(admin.client().clone(), &config)?;
        let wanted = selection::resolve(&admin, &args.topics).await?;
        let is_committed = config.text("isolation.level") == "read_committed";
        let noted = if is_committed { withheld::note(&admin, &wanted).await } else { Vec::new() };
        let (reading, total) = Reading::begin(&args, range, &admin, consumer, wanted.clone()).await?;
        let (output, is_endless) =
            (Output::open(&args, layout, total, reading.until_end)?, !reading.until_end);
        tokio::select! {
            biased;
            read = reading.run(output, delay_note, args.last) => read,
            never = withheld::keep_noting(&admin, &wanted, noted), if is_committed && is_endless => match never {},
        }
    })
}

/// Says where the group's offsets take precedence over `--offset`.
async fn note_committed(consumer: &Consumer, group: &str, wanted: &[TopicPartition]) -> Result<()> {
    let committed = Vec::from_iter(consumer.committed(wanted).await?.into_keys());
    if !committed.is_empty() {
        note!(
            "--offset does not apply to {}, where {group} has committed offsets; `ottla groups reset` changes them",
            select::describe(&committed)
        );
    }
    Ok(())
}

/// How long [`note_deleted`] may delay the start.
const NOTE_TIMEOUT: std::time::Duration = std::time::Duration::from_secs(3);

/// Names the offsets that were deleted before the group has read them.
async fn note_deleted(admin: &Admin, group: &str, wanted: &[TopicPartition]) -> Result<()> {
    let committed = admin.committed_offsets(group).await?;
    let read = Vec::from_iter(wanted.iter().filter(|of| committed.contains_key(of)).cloned());
    for (of, start) in offsets::lookup(admin, &read, OffsetSpec::Earliest, Leaderless::Skip).await? {
        let first = committed[&of].offset;
        if let Some(start) = start.filter(|start| first < start.offset) {
            let (group, last) = (group.escape_debug(), start.offset + -1);
            warning!("the offsets {first} to {last} of {of} were deleted before group {group} read them");
        }
    }
    Ok(())
}

/// The state of a running `ottla consume`.
struct Reading {
    admin: Admin,
    consumer: Consumer,
    /// All selected partitions, including those assigned to other members.
    wanted: Vec<TopicPartition>,
    group: Option<String>,
    /// Whether this consumer has received its assignment.
    assigned: Arc<AtomicBool>,
    /// The offset at which to stop in each partition; empty without `--until-end` or a stop.
    ends: BTreeMap<TopicPartition, Offset>,
    until_end: bool,
}

/// Tracks whether the group has completed an assignment, which may be empty for this member. The first one ends the
/// wait to join.
struct Assigned(Arc<AtomicBool>, Option<Waiting>);

impl RebalanceListener for Assigned {
    async fn assigned(&mut self, _: &mut Rebalance<'_>, _: &[TopicPartition]) {
        self.0.store(true, Ordering::Relaxed);
        drop(self.1.take());
    }

    async fn revoked(&mut self, _: &mut Rebalance<'_>, _: &[TopicPartition]) {
        self.0.store(false, Ordering::Relaxed);
    }

    async fn lost(&mut self, _: &mut Rebalance<'_>, _: &[TopicPartition]) {
        self.0.store(false, Ordering::Relaxed);
    }
}

impl Reading {
    /// Assigns or subscribes the consumer. Also returns the number of records to print, if it is known.
    async fn begin(
        args: &Args,
        range: Range,
        admin: &Admin,
        mut consumer: Consumer,
        wanted: Vec<TopicPartition>,
    ) -> Result<(Self, Option<u64>)> {
        let reads_to_end = args.until_end || args.latest_per_key || args.last.is_some();
        let stop = range.stop.or(reads_to_end.then_some(Stop::End));
        let mut ends = BTreeMap::new();
        let mut total = args.count;
        let assigned = Arc::new(AtomicBool::new(args.group.is_none()));
        if let Some(group) = &args.group {
            let topics = args.whole_topics(&wanted)?;
            if range.start.is_some() {
                note_committed(&consumer, group, &wanted).await?;
            }
            let joining = admin.client().waiting(&format!("joining group {group}"));
            // Ignore a failure here. The consumer runs into the same cause, and reports it.
            let _ = tokio::time::timeout(NOTE_TIMEOUT, note_deleted(admin, group, &wanted)).await;
            consumer.set_listener(Assigned(Arc::clone(&assigned), Some(joining)));
            consumer.subscribe(topics)?;
        } else {
            consumer.assign(wanted.iter().cloned())?;
            if let Some(stop) = stop {
                ends = stop.offsets(&consumer, &wanted).await?;
            }
            range.start.unwrap_or(BEGINNING).seek(&mut consumer, &wanted).await?;
            if stop.is_some() && args.search.filter().is_empty() {
                let mut there = 0;
                for (partition, end) in &ends {
                    there += (end.0 - consumer.position(partition).await?.0).max(0) as u64;
                }
                total = Some(total.unwrap_or(u64::MAX).min(there));
            }
        }
        let (admin, group, until_end) = (admin.clone(), args.group.clone(), stop.is_some());
        Ok((Self { admin, consumer, wanted, group, assigned, ends, until_end }, total))
    }

    async fn run(mut self, mut output: Output, mut delay_note: DelayNote, last: Option<u32>) -> Result<()> {
        let mut interrupt = Interrupt::listen().context("install signal handlers")?;
        let read = match last {
            None => self.read(&mut output, &mut interrupt, &mut delay_note).await,
            Some(count) => self.read_last(count, &mut output, &mut interrupt, &mut delay_note).await,
        };
        let read = read.and_then(|()| output.write_held());
        // Even after an error, commit what was printed and leave the group.
        let closed = self.consumer.close().await;
        read?;
        Ok(closed?)
    }

    async fn read(
        &mut self,
        output: &mut Output,
        interrupt: &mut Interrupt,
        delay_note: &mut DelayNote,
    ) -> Result<()> {
        while !output.is_full() && !self.is_at_end().await? {
            let Some(records) = output.next(interrupt, self.consumer.poll(POLL)).await? else { break };
            if records.is_empty() {
                delay_note.after_empty_poll(&self.admin, &self.consumer, &self.ends).await;
            }
            if records.is_empty() && !self.until_end {
                self.note_end(output);
            }
            if let Err(error) = self.print(&records, output) {
                // It is unknown how many of these records were written, so none is committed.
                for batch in records.batches().iter().rev() {
                    if let Some(first) = batch.iter().next() {
                        self.consumer.seek(batch.partition(), first.offset())?;
                    }
                }
                return Err(error);
            }
        }
        Ok(())
    }

    /// Tells a person once that all records so far have been printed.
    fn note_end(&self, output: &mut Output) {
        if !output.notes_end || !self.assigned.load(Ordering::Relaxed) {
            return;
        }
        let assigned = self.consumer.assignment();
        if assigned.iter().all(|partition| self.consumer.lag(partition) == Some(0)) {
            match assigned.len() {
                0 => note!("the other members of the group have all partitions; waiting"),
                count => note!("at the end of {}; waiting for new records", plural(count, "partition")),
            }
            output.notes_end = false;
        }
    }

    fn print(&mut self, records: &Records, output: &mut Output) -> Result<()> {
        let mut left_off = BTreeSet::new();
        for batch in records.batches() {
            let end = self.ends.get(batch.partition()).copied();
            for record in batch {
                if output.is_full() || end.is_some_and(|end| record.offset() >= end) {
                    // Rewind so that this record and later batches are not committed, and pause so that they are not
                    // fetched again while other partitions are read.
                    if left_off.insert(batch.partition()) {
                        self.consumer.seek(batch.partition(), record.offset())?;
                        self.consumer.pause(batch.partition())?;
                    }
                    break;
                }
                output.write(&record)?;
            }
        }
        output.flush()
    }

    async fn is_at_end(&mut self) -> Result<bool> {
        if !self.until_end || !self.assigned.load(Ordering::Relaxed) {
            return Ok(false);
        }
        let assigned = self.consumer.assignment();
        let new: Vec<_> = assigned.iter().filter(|of| !self.ends.contains_key(*of)).cloned().collect();
        if !new.is_empty() {
            self.ends.extend(self.consumer.end_offsets(&new).await?);
        }
        for partition in &assigned {
            let position = self.consumer.position(partition).await?;
            if self.ends.get(partition).is_some_and(|end| position < *end) {
                return Ok(false);
            }
        }
        self.is_settled(&assigned).await
    }

    /// Returns whether the group has assigned all partitions and this member knows its share. With cooperative
    /// assignment, a new member gets its share one rebalance after it joined.
    async fn is_settled(&self, assigned: &BTreeSet<TopicPartition>) -> Result<bool> {
        let Some(group) = &self.group else { return Ok(true) };
        let group = self.admin.describe_group(group).await?;
        let mut shares = group.members.iter().map(|member| member.partitions.iter().cloned().collect());
        if group.state != "Stable" || !shares.any(|share: BTreeSet<_>| share == *assigned) {
            return Ok(false);
        }
        let given: BTreeSet<_> = group.members.iter().flat_map(|member| &member.partitions).collect();
        let metadata = self.admin.client().metadata();
        let is_there = |place: &&TopicPartition| metadata.partition(&place.topic, place.partition).is_some();
        Ok(self.wanted.iter().filter(is_there).all(|place| given.contains(place)))
    }
}
