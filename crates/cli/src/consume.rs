//! `ottla consume`: prints the records of topics until it is stopped or reaches a limit.
//!
//! Without `--group`, partitions are assigned manually and read from `--offset`. A group member commits exactly the
//! records that were printed.

mod envelope;
mod format;
mod start;

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::io::{self, BufWriter, Write};
use std::os::fd::AsFd;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use anyhow::{Context, Result};
use ottla_admin::selection::{self, Selection};
use ottla_admin::start::Start;
use ottla_client::config::CONSUMER;
use ottla_client::consumer::{OffsetSpec, Rebalance, RebalanceListener};
use ottla_client::{Admin, Consumer, Records};
use ottla_model::{Offset, TopicPartition};
use rustix::event::{self, PollFd, PollFlags, Timespec};
use rustix::fs::{FileType, fstat};

use self::format::Template;
pub use self::format::escape;
use crate::connect::{self, Options};
use crate::exit::{Reported, usage};
use crate::interrupt::Interrupt;
use crate::progress;
use crate::select;
use crate::table::Format;

/// How long a poll may wait before the end condition is checked again.
const POLL: Duration = Duration::from_millis(200);

#[derive(clap::Args)]
pub struct Args {
    #[command(flatten)]
    connection: Options,
    /// Topics with optional partitions: orders, orders:0,3-5
    #[arg(required = true, value_name = "TOPIC[:PARTITIONS]", value_parser = select::partitions)]
    topics: Vec<Selection>,
    /// Where to start: beginning, end, N, -N (N records before the end) or @TIME; a group starts at its committed
    /// offsets
    #[arg(short, long, allow_hyphen_values = true, value_name = "OFFSET", value_parser = start::parse)]
    offset: Option<Start>,
    /// Read as a member of this group, and commit the records that were printed
    #[arg(short, long, value_name = "GROUP")]
    group: Option<String>,
    /// Stop at the current end of the partitions
    #[arg(short = 'e', long)]
    until_end: bool,
    /// Stop after N records
    #[arg(short = 'n', long, value_name = "N")]
    count: Option<u64>,
    /// The record format: %t topic, %p partition, %o offset, %k key, %s value, %h headers, %T timestamp, %K and %S key
    /// and value length (-1 for null), %R value length as four bytes, %% a percent sign; \n, \r, \t, \\, \xHH
    #[arg(short, long, value_name = "FORMAT", conflicts_with = "output")]
    format: Option<Template>,
    /// The text to print for a null key or value
    #[arg(long, value_name = "TEXT", default_value = "", hide_default_value = true)]
    null: String,
    /// Print transactional records only once they are committed
    #[arg(long)]
    read_committed: bool,
    /// Write to this file instead of stdout
    #[arg(short = 'O', long, value_name = "FILE")]
    to: Option<PathBuf>,
}

pub fn run(args: Args) -> Result<()> {
    connect::run(async move {
        let reset = match (&args.group, args.offset) {
            // Report records that retention deletes while we read, instead of skipping them.
            (None, _) => "none",
            (Some(_), None | Some(Start::Spec(OffsetSpec::Earliest))) => "earliest",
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
        } else if args.offset.is_some() {
            config.set("auto.offset.reset", reset)?;
        }
        if args.read_committed {
            config.set("isolation.level", "read_committed")?;
        }
        let admin = args.connection.admin_with(&config).await?;
        let consumer = Consumer::with_client(admin.client().clone(), &config)?;
        Reading::begin(&args, &admin, consumer).await?.run().await
    })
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
    /// The end offset of each partition when it was assigned; empty without `--until-end`.
    ends: BTreeMap<TopicPartition, Offset>,
    until_end: bool,
    left: u64,
    printed: u64,
    template: Option<Template>,
    null: String,
    out: Box<dyn Write>,
    /// Whether the output is stdout, which its reader may close.
    to_stdout: bool,
    progress: Option<indicatif::ProgressBar>,
}

/// Tracks whether the group has completed an assignment, which may be empty for this member.
struct Assigned(Arc<AtomicBool>);

impl RebalanceListener for Assigned {
    async fn assigned(&mut self, _: &mut Rebalance<'_>, _: &[TopicPartition]) {
        self.0.store(true, Ordering::Relaxed);
    }

    async fn revoked(&mut self, _: &mut Rebalance<'_>, _: &[TopicPartition]) {
        self.0.store(false, Ordering::Relaxed);
    }

    async fn lost(&mut self, _: &mut Rebalance<'_>, _: &[TopicPartition]) {
        self.0.store(false, Ordering::Relaxed);
    }
}

impl Reading {
    async fn begin(args: &Args, admin: &Admin, mut consumer: Consumer) -> Result<Self> {
        let metadata = selection::metadata_for(admin, &args.topics).await?;
        let wanted = selection::partitions(&metadata, &args.topics)?;
        let mut ends = BTreeMap::new();
        let mut total = args.count;
        let assigned = Arc::new(AtomicBool::new(args.group.is_none()));
        if args.group.is_some() {
            if let Some(part) = args.topics.iter().find(|topic| topic.partitions.is_some()) {
                return usage(format!(
                    "the group assigns the partitions of {}; with --group, name the topic without partitions",
                    part.topic
                ));
            }
            consumer.set_listener(Assigned(Arc::clone(&assigned)));
            consumer.subscribe(args.topics.iter().map(|topic| &topic.topic))?;
        } else {
            consumer.assign(wanted.iter().cloned())?;
            if args.until_end {
                ends = consumer.end_offsets(&wanted).await?;
            }
            args.offset.unwrap_or(Start::Spec(OffsetSpec::Earliest)).seek(&mut consumer, &wanted).await?;
            if args.until_end {
                let mut there = 0;
                for (partition, end) in &ends {
                    there += (end.0 - consumer.position(partition).await?.0).max(0) as u64;
                }
                total = Some(total.unwrap_or(u64::MAX).min(there));
            }
        }
        // Show progress only when writing to a file. Output on a terminal, also through a pipe, would garble it.
        let (out, unseen): (Box<dyn Write>, bool) = match &args.to {
            Some(file) => {
                let file = File::create(file).with_context(|| format!("create {}", file.display()))?;
                (Box::new(BufWriter::new(file)), true)
            }
            None => (Box::new(BufWriter::new(io::stdout())), is_file(io::stdout())),
        };
        let template = match (args.connection.output, &args.format) {
            (Format::Json, _) => None,
            (Format::Table, Some(template)) => Some(template.clone()),
            (Format::Table, None) => Some(Template::default()),
        };
        Ok(Self {
            admin: admin.clone(),
            consumer,
            wanted,
            group: args.group.clone(),
            assigned,
            ends,
            until_end: args.until_end,
            left: args.count.unwrap_or(u64::MAX),
            printed: 0,
            template,
            null: args.null.clone(),
            out,
            to_stdout: args.to.is_none(),
            progress: unseen.then(|| progress::bar("records", total)),
        })
    }

    async fn run(mut self) -> Result<()> {
        let read = self.read().await;
        self.progress = None;
        // Even after an error, commit what was printed and leave the group.
        let closed = self.consumer.close().await;
        read?;
        Ok(closed?)
    }

    async fn read(&mut self) -> Result<()> {
        let mut interrupt = Interrupt::listen().context("install signal handlers")?;
        while self.left > 0 && !self.is_at_end().await? {
            let records = tokio::select! {
                biased;
                () = interrupt.received() => match self.until_end || self.left < u64::MAX - self.printed {
                    // Some of the requested records were not printed.
                    true => return Err(Reported(interrupt.status().unwrap_or(130)).into()),
                    false => break,
                },
                records = self.consumer.poll(POLL) => records?,
            };
            if let Err(error) = self.print(&records) {
                // It is unknown how many of these records were written, so none is committed.
                for batch in records.batches().iter().rev() {
                    if let Some(first) = batch.iter().next() {
                        self.consumer.seek(batch.partition(), first.offset())?;
                    }
                }
                return Err(error);
            }
            if records.is_empty() && self.to_stdout && is_abandoned(io::stdout()) {
                break;
            }
        }
        Ok(())
    }

    fn print(&mut self, records: &Records) -> Result<()> {
        let mut left_off = BTreeSet::new();
        for batch in records.batches() {
            let end = self.ends.get(batch.partition()).copied();
            for record in batch {
                if self.left == 0 || end.is_some_and(|end| record.offset() >= end) {
                    // Rewind so that this record and later batches are not committed, and pause so that they are not
                    // fetched again while other partitions are read.
                    if left_off.insert(batch.partition()) {
                        self.consumer.seek(batch.partition(), record.offset())?;
                        self.consumer.pause(batch.partition())?;
                    }
                    break;
                }
                match &self.template {
                    Some(template) => template.write(&record, &self.null, &mut self.out)?,
                    None => envelope::write(&record, &mut self.out)?,
                }
                self.left -= 1;
                self.printed += 1;
            }
        }
        self.out.flush()?;
        if let Some(progress) = &self.progress {
            progress.set_position(self.printed);
        }
        Ok(())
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

/// Returns whether the output is a regular file.
fn is_file(out: impl AsFd) -> bool {
    fstat(out).is_ok_and(|stat| FileType::from_raw_mode(stat.st_mode) == FileType::RegularFile)
}

/// Returns whether the output is a pipe whose reader has closed it.
fn is_abandoned(out: impl AsFd) -> bool {
    let mut fds = [PollFd::new(&out, PollFlags::empty())];
    let ready = event::poll(&mut fds, Some(&Timespec::default()));
    ready.is_ok() && fds[0].revents().intersects(PollFlags::ERR | PollFlags::HUP)
}
