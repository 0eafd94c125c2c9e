//! `kafka-dump-log`: prints segments, snapshots and indexes, which it reads with the code of `ottla dump`.
//!
//! As in Apache Kafka's tool, a wrong checksum or index entry is printed but does not change the exit code. Only a file
//! that cannot be read to its end does.

mod batches;
mod decoder;
mod indexes;

use std::io::{BufWriter, StdoutLock, Write};
use std::path::Path;

use anyhow::{Context, Result};

use self::decoder::Decoder;
use super::options::{Exit, Options, Outcome};
use crate::escape::{self, Guarded};
use crate::exit;

pub const OPTIONS: &str = "
    --files <paths>                The files, separated by commas; required
    --deep-iteration               Print a line for each record
    --print-data-log               Print keys and values; implies --deep-iteration
    --skip-record-metadata         Print only the keys and values of records
    --max-bytes <bytes>            Read at most this much of each segment
    --index-sanity-check           Check only the size and the last entry of indexes
    --verify-index-only            Compare indexes with their segments, without printing the entries
    --max-message-size <bytes>     Has no effect: batches of any size are read
    --offsets-decoder              Decode the records of __consumer_offsets
    --transaction-log-decoder      Decode the records of __transaction_state
    --share-group-state-decoder    Decode the records of __share_group_state
    --cluster-metadata-decoder     Decode the records of the metadata log and its snapshots
    --remote-log-metadata-decoder  Not supported
    --key-decoder-class [class]    Only Apache Kafka's string, integer and long decoders are supported
    --value-decoder-class [class]  Like --key-decoder-class, for values
";

/// The output of one run.
struct Dump<'a> {
    options: &'a Options,
    /// The decoder of keys and values, if they are printed.
    decoder: Option<Decoder>,
    bytes_max: Option<u64>,
    out: BufWriter<Guarded<StdoutLock<'static>>>,
    /// The lines about inconsistencies, which go to stderr after the last file.
    findings: Vec<String>,
}

pub fn run(options: &Options) -> Outcome {
    options.require(&["files"])?;
    options.number::<i32>("max-message-size")?;
    let files = options.value("files")?.unwrap_or_default();
    let mut dump = Dump {
        options,
        decoder: Decoder::new(options)?,
        bytes_max: options.number("max-bytes")?,
        out: BufWriter::new(escape::stdout()),
        findings: Vec::new(),
    };
    let dumped = files.trim_end_matches(',').split(',').try_for_each(|name| {
        let path = normalized(name);
        let dumped = dump.file(Path::new(&path)).with_context(|| format!("cannot dump {path}"));
        dumped.and(dump.out.flush().context("write to stdout"))
    });
    for line in &dump.findings {
        eprintln!("{line}");
    }
    match dumped {
        Err(error) if !exit::is_broken_pipe(&error) => Err(Exit::Failed(exit::text(&error))),
        _ => Ok(()),
    }
}

/// Removes repeated slashes, as `java.io.File` does.
fn normalized(path: &str) -> String {
    let mut letters: Vec<_> = path.chars().collect();
    letters.dedup_by(|a, b| *a == '/' && *b == '/');
    letters.into_iter().collect()
}

impl Dump<'_> {
    fn file(&mut self, path: &Path) -> Result<()> {
        writeln!(self.out, "Dumping {}", path.display())?;
        match path.extension().and_then(|extension| extension.to_str()) {
            Some("log") => self.segment(path),
            Some("checkpoint") => self.metadata_snapshot(path),
            Some("index") => self.offset_index(path),
            Some("timeindex") => self.time_index(path),
            Some("txnindex") => self.transaction_index(path),
            Some("snapshot") => self.producer_snapshot(path),
            _ => {
                eprintln!("Ignoring unknown file {}", path.display());
                Ok(())
            }
        }
    }

    /// Adds lines to the findings, under a heading that ends with the file's absolute path.
    fn report(&mut self, heading: &str, path: &Path, lines: Vec<String>) -> Result<()> {
        if !lines.is_empty() {
            self.findings.push(format!("{heading}{}", std::path::absolute(path)?.display()));
            self.findings.extend(lines);
        }
        Ok(())
    }
}
