//! Reads the records of `ottla produce` from arguments, files, lines or JSON.

use std::fs::File;
use std::io::{self, BufReader, IsTerminal};
use std::os::fd::AsFd;
use std::path::Path;

use anyhow::{Context, Result};
use indicatif::ProgressBar;

use super::encode::Encoders;
use super::input::{Input, OwnedRecord};
use super::{Args, envelope, misreading};
use crate::exit::{Reported, Usage, with_hint};
use crate::interrupt::Interrupt;
use crate::progress;
use crate::table::Format;

/// A record and its position in the input, such as `record 7` or a file name.
pub type Placed = (String, OwnedRecord);

/// The opened input. It has not been read yet.
pub struct Source {
    args: Args,
    encoders: Encoders,
    /// The stream of lines, which is unused if the arguments have files or values.
    stream: File,
}

impl Source {
    pub fn open(args: &Args, encoders: Encoders) -> Result<Self> {
        let stream = match args.lines.as_ref().filter(|file| file.as_os_str() != "-") {
            Some(file) => {
                File::open(file).map_err(|error| Usage(format!("open {}: {error}", file.display())))?
            }
            None => File::from(io::stdin().as_fd().try_clone_to_owned().context("open stdin")?),
        };
        Ok(Self { args: args.clone(), encoders, stream })
    }

    /// Returns whether a person types the records.
    pub fn is_typed(&self) -> bool {
        self.args.files.is_empty() && self.args.values.is_empty() && self.stream.is_terminal()
    }

    /// Returns a progress bar. It is hidden if the input is typed, because it would get in the way.
    pub fn progress(&self) -> ProgressBar {
        // The lines of JSON would garble it.
        match self.is_typed() || (self.args.connection.output == Format::Json && io::stdout().is_terminal()) {
            true => ProgressBar::hidden(),
            false => progress::bar("records", None),
        }
    }

    /// Returns the records. After a signal the next item is an error with the signal's exit code, and a line that the
    /// signal cuts short is dropped. The caller must stop at the first error.
    pub fn records(self, interrupt: Interrupt) -> Box<dyn Iterator<Item = Result<Placed>>> {
        if self.is_typed() && self.args.delimiter.is_none() {
            note!("type one record per line for {}; Ctrl-D ends the input", self.args.topic);
        }
        let Self { args, encoders, stream } = self;
        if !args.values.is_empty() {
            let values = args.values.clone().into_iter().zip(1_u64..);
            return Box::new(
                values.map(move |(value, number)| read_line(&args, &encoders, value.into_bytes(), number)),
            );
        }
        if !args.files.is_empty() {
            return Box::new(read_files(args, encoders, interrupt));
        }
        let mut input = Input::new(BufReader::new(interrupt.reader(stream)), args.delimiter.clone());
        let lines = std::iter::from_fn(move || input.next_part().context("read the input").transpose());
        let mut needs_check = !args.json && args.delimiter.is_none();
        // A blank line is no JSON value, but it may stand for null.
        let skips_blank = args.json || (args.schema.is_some() && args.null.as_deref() != Some(""));
        Box::new(lines.zip(1_u64..).filter_map(move |(line, number)| match line {
            Ok(line) if skips_blank && envelope::is_blank(&line) => None,
            Ok(line) => {
                if needs_check && !envelope::is_blank(&line) {
                    needs_check = false;
                    check_first_line(&args, &line);
                }
                Some(read_line(&args, &encoders, line, number))
            }
            Err(error) => Some(Err(interrupt.status().map_or(error, |status| Reported(status).into()))),
        }))
    }
}

/// Prints a note if the input does not seem to have a value on each line.
fn check_first_line(args: &Args, line: &[u8]) {
    let file = args.lines.as_deref().filter(|file| file.as_os_str() != "-");
    if let Some(note) = misreading::of_first_line(line, &args.topic, file) {
        note!("{note}");
    }
}

/// Returns a record for each file of the arguments. The first file that seems to hold several records gets a note.
fn read_files(args: Args, encoders: Encoders, interrupt: Interrupt) -> impl Iterator<Item = Result<Placed>> {
    let mut has_noted = false;
    args.files.into_iter().map(move |file| {
        if let Some(status) = interrupt.status() {
            return Err(Reported(status).into());
        }
        let value = read_file(&file)?;
        if !has_noted && let Some(note) = misreading::of_whole_file(&value, &args.topic, &file) {
            has_noted = true;
            note!("{note}");
        }
        let record = OwnedRecord::of_line(value, None, args.null.as_deref());
        encoded((file.display().to_string(), record), &encoders, args.key.as_deref())
    })
}

fn read_file(file: &Path) -> Result<Vec<u8>> {
    std::fs::read(file).map_err(|error| {
        let unread = Usage(format!("read {}: {error}", file.display()));
        match error.kind() {
            io::ErrorKind::NotFound => {
                with_hint(unread, "an argument names a file; use --value to send text")
            }
            _ => unread.into(),
        }
    })
}

fn read_line(args: &Args, encoders: &Encoders, line: Vec<u8>, number: u64) -> Result<Placed> {
    let place = format!("record {number}");
    let record = match args.json {
        true => envelope::read(&line, encoders.parts()).with_context(|| place.clone())?,
        false => encoders.split(line, args.key_separator.as_ref(), args.null.as_deref()),
    };
    encoded((place, record), encoders, args.key.as_deref())
}

fn encoded((place, record): Placed, encoders: &Encoders, key: Option<&str>) -> Result<Placed> {
    match encoders.encode(record, key) {
        Ok(record) => Ok((place, record)),
        Err(error) => Err(with_hint(
            error.context(place.clone()),
            format!("stopped at {place}; no later record was sent"),
        )),
    }
}
