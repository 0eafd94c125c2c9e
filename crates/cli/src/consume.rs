//! `ottla consume`: records of topics, in a format of the user's, as long as there are some or until enough.
//!
//! Partitions are read by hand, from where `--offset` says, or as a member of a group, which commits what was printed
//! and nothing else.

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
use ottla_client::consumer::{OffsetSpec, Rebalance, RebalanceListener};
use ottla_client::{Admin, Consumer, Records};
use ottla_model::{Offset, TopicPartition};
use rustix::event::{self, PollFd, PollFlags, Timespec};
use rustix::fs::{FileType, fstat};

use self::format::Template;
pub use self::format::escape;
use crate::connect::{self, Options};
use crate::exit::{Told, usage};
use crate::interrupt::Interrupt;
use crate::progress;
use crate::select;
use crate::table::Format;

/// How long a poll may wait before it is looked whether the end is reached.
const POLL: Duration = Duration::from_millis(200);

#[derive(clap::Args)]
pub struct Args {
    #[command(flatten)]
    connection: Options,
    /// Topics, or some partitions of them: orders, orders:0,3-5
    #[arg(required = true, value_name = "TOPIC[:PARTITIONS]", value_parser = select::partitions)]
    topics: Vec<Selection>,
    /// Where to begin: beginning, end, N, -N (so many before the end), @TIME; a group begins at what it has committed
    #[arg(short, long, allow_hyphen_values = true, value_name = "OFFSET", value_parser = start::parse)]
    offset: Option<Start>,
    /// Read as a member of this group and commit what was printed
    #[arg(short, long, value_name = "GROUP")]
    group: Option<String>,
    /// End where the partitions end now
    #[arg(short = 'e', long)]
    until_end: bool,
    /// End after so many records
    #[arg(short = 'n', long, value_name = "N")]
    count: Option<u64>,
    /// How a record is printed: %t topic, %p partition, %o offset, %k key, %s value, %h headers, %T timestamp, %K and
    /// %S lengths of key and value (-1 for none), %R the value's length in four bytes, %% a percent sign; \n, \r, \t,
    /// \\, \xHH
    #[arg(short, long, value_name = "FORMAT", conflicts_with = "output")]
    format: Option<Template>,
    /// What is printed for a key or value that is none
    #[arg(long, value_name = "TEXT", default_value = "", hide_default_value = true)]
    null: String,
    /// Records of transactions only when they are committed
    #[arg(long)]
    read_committed: bool,
    /// Write into this file
    #[arg(short = 'O', long, value_name = "FILE")]
    to: Option<PathBuf>,
}

pub fn run(args: Args) -> Result<()> {
    connect::run(async move {
        let reset = match (&args.group, args.offset) {
            // What retention took away under us is told, not passed over.
            (None, _) => "none",
            (Some(_), None | Some(Start::Spec(OffsetSpec::Earliest))) => "earliest",
            (Some(_), Some(Start::Spec(OffsetSpec::Latest))) => "latest",
            _ => return usage("a group begins at beginning or end where it has committed nothing"),
        };
        let own = [("allow.auto.create.topics", "false"), ("auto.offset.reset", reset)];
        let mut config = args.connection.config(&own)?;
        // The options say more than the settings of a file, which may be those of another consumer.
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

/// What is read, how much is left, and where it goes.
struct Reading {
    admin: Admin,
    consumer: Consumer,
    /// All partitions of the topics, whoever reads them.
    wanted: Vec<TopicPartition>,
    group: Option<String>,
    /// Whether it is known which partitions are ours.
    assigned: Arc<AtomicBool>,
    /// Where each partition ends for us, as it was when we got it; empty without `--until-end`.
    ends: BTreeMap<TopicPartition, Offset>,
    until_end: bool,
    left: u64,
    printed: u64,
    template: Option<Template>,
    null: String,
    out: Box<dyn Write>,
    /// Whether it goes to stdout, whose reader may go.
    to_stdout: bool,
    progress: Option<indicatif::ProgressBar>,
}

/// Knows whether the group has given out partitions; some members get none.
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
        let metadata = admin.metadata().await?;
        let wanted = selection::partitions(&metadata, &args.topics)?;
        let mut ends = BTreeMap::new();
        let mut total = args.count;
        let assigned = Arc::new(AtomicBool::new(args.group.is_none()));
        if args.group.is_some() {
            if let Some(part) = args.topics.iter().find(|topic| topic.partitions.is_some()) {
                return usage(format!(
                    "a group gives out the partitions of {}; name the topic alone",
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
        // Records that a person sees, or another command's words about them, would stand in the line of progress.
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
        // Whatever ended it, what was printed is committed, and the group left.
        let closed = self.consumer.close().await;
        read?;
        Ok(closed?)
    }

    async fn read(&mut self) -> Result<()> {
        let mut interrupt = Interrupt::listen().context("listen to signals")?;
        while self.left > 0 && !self.is_at_end().await? {
            let records = tokio::select! {
                biased;
                () = interrupt.asked() => match self.until_end || self.left < u64::MAX - self.printed {
                    // Some of what was asked for is missing.
                    true => return Err(Told(interrupt.status().unwrap_or(130)).into()),
                    false => break,
                },
                records = self.consumer.poll(POLL) => records?,
            };
            if let Err(error) = self.print(&records) {
                // How much of them has arrived is not known: none counts as printed.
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
                    // Not printed, so not consumed, nor is what other batches bring behind it; and not to be fetched
                    // again while others are read.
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

    /// Whether the group has given out all partitions, and we have heard of ours. Of what cooperative members give up,
    /// newcomers get their share one rebalance after they joined.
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

/// Whether what is written here goes to a file, which nobody looks at meanwhile.
fn is_file(out: impl AsFd) -> bool {
    fstat(out).is_ok_and(|stat| FileType::from_raw_mode(stat.st_mode) == FileType::RegularFile)
}

/// Whether nobody reads any more what is written here: the other end of a pipe is closed.
fn is_abandoned(out: impl AsFd) -> bool {
    let mut fds = [PollFd::new(&out, PollFlags::empty())];
    let ready = event::poll(&mut fds, Some(&Timespec::default()));
    ready.is_ok() && fds[0].revents().intersects(PollFlags::ERR | PollFlags::HUP)
}
