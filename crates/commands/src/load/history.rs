//! `ottla cluster history` and `ottla cluster events`.

use anyhow::Result;
use ottla_admin::load::{self, Event, History};
use ottla_admin::utc::Timestamp;
use ottla_client::{Admin, Peers};

use super::{TIMEOUT, bytes, count, remark_on};
use crate::exit::Usage;
use crate::table::{Format, Severity, Table};

#[derive(clap::Args)]
pub struct Args {
    /// Only from this time on: 2026-11-22T18:16:52Z, milliseconds since 1970, or a time before now such as -12h
    #[arg(long, value_name = "TIME", allow_hyphen_values = true)]
    since: Option<Timestamp>,
}

pub async fn history(admin: &Admin, args: &Args, format: Format) -> Result<()> {
    if admin.client().peers() == Peers::Controllers {
        return Err(Usage("controllers keep no history of the load: use --bootstrap".into()).into());
    }
    let History { rows, reports } = History::fetch(admin, args.since, TIMEOUT).await?;
    let mut table =
        Table::new(&["time", "broker", "bytes_in_per_second", "bytes_out_per_second", "requests_per_second"]);
    for row in rows {
        table.row([
            row.time.to_seconds().into(),
            row.broker.0.into(),
            bytes(row.rates.bytes_in),
            bytes(row.rates.bytes_out),
            count(row.rates.requests),
        ]);
    }
    table.print_or(format, "there are no samples; a broker takes one per diagnosis.sample.interval.ms")?;
    remark_on(&reports, "use the metrics instead");
    Ok(())
}

pub async fn events(admin: &Admin, args: &Args, format: Format) -> Result<()> {
    let events = load::events(admin, args.since, TIMEOUT).await?;
    let reason = match events {
        Some(_) => "there are no events",
        None => "no node reports events, as Apache Kafka does not",
    };
    event_table(events.unwrap_or_default()).print_or(format, reason)
}

pub fn event_table(events: Vec<Event>) -> Table {
    let mut table = Table::new(&["time", "kind", "broker", "topic", "message"]);
    for Event { time, kind, broker, topic, message } in events {
        let is_fenced = kind == "broker_fenced";
        table.row([
            time.to_seconds().into(),
            kind.into(),
            broker.map(|id| id.0).into(),
            topic.into(),
            message.into(),
        ]);
        table.mark_if(is_fenced, Severity::Warning);
    }
    table
}
