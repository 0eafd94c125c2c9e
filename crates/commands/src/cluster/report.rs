//! `ottla cluster report`: writes an archive with the state of a cluster, without secrets and records.
//!
//! Every part is optional and has a time limit, because a report is needed most when the cluster is failing.

mod cluster;
mod nodes;

use std::collections::BTreeMap;
use std::fs::OpenOptions;
use std::io::Write;
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, Result};
use flate2::Compression;
use flate2::write::GzEncoder;
use ottla_admin::health::Health;
use ottla_timers::Timer;
use serde_json::{Value, json};

use crate::connect::{self, Options};
use crate::exit;
use crate::table::{Format, print_json};
use crate::utc::Timestamp;

/// The time limit of each request or series of requests.
const TIMEOUT: Duration = Duration::from_secs(10);

#[derive(clap::Args)]
pub struct Args {
    /// The archive to write, a tar.gz; an existing file is replaced
    #[arg(long, value_name = "FILE")]
    to: PathBuf,
}

/// The files of a report by their path in its folder, and one line for everything that is missing.
#[derive(Default)]
struct Contents {
    files: BTreeMap<String, Vec<u8>>,
    errors: Vec<String>,
}

pub fn run(connection: &Options, args: &Args, commit: Option<&str>) -> Result<()> {
    let (config, now) = (connection.config_anywhere(&[], &[])?, Timestamp::now());
    let mut contents = connect::run(async {
        let admin = connection.unwatched_admin(&config).await?;
        let (health, mut contents) =
            (Health::check(&admin, Timer::ReportHealth.or(TIMEOUT)).await?, Contents::default());
        nodes::collect(&admin, &config, &health, &mut contents).await;
        cluster::collect(&admin, health, &mut contents).await;
        Ok(contents)
    })?;
    contents.errors.sort();
    let manifest = json!({
        "version": env!("CARGO_PKG_VERSION"),
        "commit": commit,
        "time": now.to_seconds(),
        "errors": contents.errors,
    });
    contents.add_json("manifest.json", Ok(manifest));
    contents.write(&args.to, now).with_context(|| format!("write {}", args.to.display()))?;
    let file = args.to.display().to_string();
    match connection.output {
        Format::Json => print_json(&json!({"file": file, "errors": contents.errors})),
        Format::Table => {
            contents.errors.iter().for_each(|error| warning!("{}", crate::escape::line(error)));
            Ok(writeln!(std::io::stdout(), "wrote {file}")?)
        }
    }
}

/// Returns the result of `future`, or an error after [`TIMEOUT`].
async fn limited<T, E: Into<anyhow::Error>>(future: impl Future<Output = Result<T, E>>) -> Result<T> {
    let result = tokio::time::timeout(TIMEOUT, Box::pin(future)).await;
    result.ok().with_context(|| format!("no response within {} s", TIMEOUT.as_secs()))?.map_err(Into::into)
}

impl Contents {
    /// Adds a file, or the reason why it is missing.
    fn add(&mut self, path: &str, content: Result<Vec<u8>>) {
        match content {
            Ok(bytes) => drop(self.files.insert(path.to_owned(), bytes)),
            Err(error) => self.add_error(path, &error),
        }
    }

    fn add_json(&mut self, path: &str, content: Result<Value>) {
        self.add(path, content.map(|value| format!("{value:#}\n").into_bytes()));
    }

    /// Records why a file is missing or incomplete.
    fn add_error(&mut self, path: &str, error: &anyhow::Error) {
        self.errors.push(format!("{path}: {}", exit::text(error)));
    }

    fn write(&self, to: &Path, now: Timestamp) -> std::io::Result<()> {
        let folder = format!("ottla-report-{}", now.to_seconds().replace(['-', ':'], ""));
        let mut archive = tar::Builder::new(GzEncoder::new(Vec::new(), Compression::default()));
        for (path, bytes) in &self.files {
            let mut header = tar::Header::new_ustar();
            header.set_size(bytes.len() as u64);
            header.set_mode(0o644);
            header.set_uid(0);
            header.set_gid(0);
            header.set_mtime(now.0.max(0) as u64 / 1000);
            archive.append_data(&mut header, format!("{folder}/{path}"), &bytes[..])?;
        }
        let bytes = archive.into_inner()?.finish()?;
        // The names of topics, groups and hosts are not for every user of this machine.
        OpenOptions::new().write(true).create(true).truncate(true).mode(0o600).open(to)?.write_all(&bytes)
    }
}
