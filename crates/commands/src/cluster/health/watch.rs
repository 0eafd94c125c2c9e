//! `ottla cluster health --watch`: prints a report at each interval until it is interrupted.

use std::io::{self, Write};
use std::time::Duration;

use anyhow::Result;
use console::Term;
use ottla_admin::health_notes;
use ottla_client::{Admin, ClientConfig};
use serde_json::json;

use super::{Args, Report, check};
use crate::connect::Options;
use crate::table::Format;
use crate::utc::Timestamp;
use crate::{escape, exit};

/// Redraws the report on a terminal, and otherwise appends it. A cluster that cannot be reached is a status too.
pub async fn run(connection: &Options, config: &ClientConfig, args: &Args, interval: Duration) -> Result<()> {
    let mut admin = None;
    loop {
        let report = match report(connection, config, args, &mut admin).await {
            Ok(report) => Ok(report),
            Err(error) if exit::code(&error) == 3 => Err(exit::text(&error)),
            Err(error) => return Err(error),
        };
        print(&report, connection.output)?;
        tokio::time::sleep(interval).await;
    }
}

async fn report(
    connection: &Options,
    config: &ClientConfig,
    args: &Args,
    admin: &mut Option<Admin>,
) -> Result<Report> {
    let admin = match admin {
        Some(admin) => admin,
        None => admin.insert(connection.unwatched_admin(config).await?),
    };
    let mut report = check(admin, args).await?;
    report.notes = health_notes::collect(admin, &report.health, args.timeout).await;
    Ok(report)
}

/// Prints a report, or the reason why there is none. JSON takes one line.
fn print(report: &Result<Report, String>, format: Format) -> Result<()> {
    let time = Timestamp::now().to_seconds();
    if format == Format::Json {
        let mut object = match report {
            Ok(report) => report.to_json(),
            Err(cause) => json!({"status": "unreachable", "problems": [cause]}),
        };
        object["time"] = time.into();
        return Ok(writeln!(escape::stdout(), "{object}")?);
    }
    if format.is_for_person() {
        Term::stdout().clear_screen()?;
    }
    let mut out = io::stdout().lock();
    match report {
        Ok(report) => report.write(&mut out)?,
        Err(cause) => writeln!(out, "status       unreachable\nproblem      {}", escape::line(cause))?,
    }
    Ok(writeln!(out, "checked      {time}\n")?)
}
