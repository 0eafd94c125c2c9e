//! The destination of `ottla consume`: writes records, counts them against `--count` and shows the progress.

use std::fs::File;
use std::io::{self, BufWriter, IsTerminal, Write};
use std::os::fd::AsFd;
use std::time::Duration;

use anyhow::{Context, Result};
use ottla_client::{RecordRef, Records};
use rustix::event::{self, PollFd, PollFlags, Timespec};
use rustix::fs::{FileType, fstat};

use super::Args;
use super::format::Template;
use super::held::Held;
use super::layout::Layout;
use crate::escape::Guarded;
use crate::exit::Reported;
use crate::interrupt::Interrupt;
use crate::progress;

/// How long a poll may wait before the end condition is checked again.
pub const POLL: Duration = Duration::from_millis(200);

/// Stdout or the file of `--to`.
pub struct Output {
    count: Option<u64>,
    /// Whether the user has requested an end, so that a signal leaves the output incomplete.
    is_bounded: bool,
    printed: u64,
    layout: Layout,
    /// The records that are printed only at the end.
    pub held: Option<Held>,
    out: Box<dyn Write>,
    /// Whether the output is stdout, which its reader may close.
    to_stdout: bool,
    progress: Option<indicatif::ProgressBar>,
    /// Whether a person is to be told when the end of the partitions is reached.
    pub notes_end: bool,
}

impl Output {
    /// Opens the output. `total` is the expected number of records, and `has_end` whether reading stops at an offset.
    pub fn open(args: &Args, layout: Layout, total: Option<u64>, has_end: bool) -> Result<Self> {
        // Show progress only when writing to a file. Output on a terminal, also through a pipe, would garble it.
        let (out, unseen): (Box<dyn Write>, bool) = match &args.to {
            Some(file) => {
                let file = File::create(file).with_context(|| format!("create {}", file.display()))?;
                (Box::new(BufWriter::new(file)), true)
            }
            None if args.format.as_ref().is_some_and(Template::controls_terminal) => {
                (Box::new(BufWriter::new(io::stdout())), is_file(io::stdout()))
            }
            None => (Box::new(BufWriter::new(Guarded::new(io::stdout()))), is_file(io::stdout())),
        };
        let held = args.last.map(Held::newest).or(args.latest_per_key.then(Held::per_key));
        Ok(Self {
            count: args.count,
            is_bounded: has_end || args.count.is_some(),
            printed: 0,
            layout,
            out,
            to_stdout: args.to.is_none(),
            progress: (unseen && held.is_none()).then(|| progress::bar("records", total)),
            held,
            notes_end: !unseen && io::stderr().is_terminal(),
        })
    }

    /// Returns whether `--count` records have been written.
    pub fn is_full(&self) -> bool {
        self.count == Some(self.printed)
    }

    /// Waits for the records of a poll. Returns `None` after a signal, or if the reader of stdout has closed it.
    pub async fn next(
        &self,
        interrupt: &mut Interrupt,
        poll: impl Future<Output = ottla_client::Result<Records>>,
    ) -> Result<Option<Records>> {
        let records = tokio::select! {
            biased;
            () = interrupt.received() => return match self.is_bounded {
                // Some of the requested records were not printed.
                true => Err(Reported(interrupt.status().unwrap_or(130)).into()),
                false => Ok(None),
            },
            records = poll => records?,
        };
        let has_no_reader = records.is_empty() && self.to_stdout && is_abandoned(io::stdout());
        Ok((!has_no_reader).then_some(records))
    }

    /// Writes a record to the buffer, if it matches the filters.
    pub fn write(&mut self, record: &RecordRef<'_>) -> Result<()> {
        if let Some(held) = &mut self.held {
            return held.offer(record, &mut self.layout);
        }
        if self.layout.search.matches(record)? {
            self.layout.write(record, &mut self.out)?;
            self.printed += 1;
        }
        Ok(())
    }

    /// Writes the records that were held back.
    pub fn write_held(&mut self) -> Result<()> {
        let Some(held) = self.held.take() else { return Ok(()) };
        let count = self.count.map_or(usize::MAX, |count| count as usize);
        held.finish().take(count).try_for_each(|text| self.out.write_all(&text))?;
        self.flush()
    }

    /// Writes the buffer, and updates the progress.
    pub fn flush(&mut self) -> Result<()> {
        self.out.flush()?;
        if let Some(progress) = &self.progress {
            progress.set_position(self.printed);
        }
        Ok(())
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
