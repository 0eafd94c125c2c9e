//! `ottla clients`: lists the clients or their connections, the busiest first.

use anyhow::Result;
use ottla_admin::load::{ClientRow, ClientSample, Grouping};
use serde_json::Value;

use super::{Sampling, TIMEOUT, bytes, count, remark_on};
use crate::connect::{self, Options};
use crate::table::{Severity, Table};

/// The columns of a connection. A client has all but the first two.
const COLUMNS: &[&str] = &[
    "broker",
    "port",
    "client_id",
    "principal",
    "host",
    "software",
    "software_version",
    "connections",
    "topics",
    "bytes_in",
    "bytes_out",
    "throttled_ms",
    "bytes_in_per_second",
    "bytes_out_per_second",
    "requests_per_second",
];

#[derive(clap::Args)]
pub struct Args {
    /// List each open connection, with its broker and the client's port
    #[arg(long)]
    connections: bool,
    #[command(flatten)]
    sampling: Sampling,
    #[command(flatten)]
    connection: Options,
}

pub fn run(args: &Args) -> Result<()> {
    connect::run(async {
        let admin = args.connection.admin().await?;
        let earlier = ClientSample::take(&admin, TIMEOUT).await?;
        if !earlier.reports.responses.is_empty() {
            tokio::time::sleep(args.sampling.sample).await;
        }
        let sample = ClientSample::take(&admin, TIMEOUT).await?;
        let (grouping, first) =
            if args.connections { (Grouping::ByConnection, 0) } else { (Grouping::ByClient, 2) };
        let mut table = Table::new(&COLUMNS[first..]);
        for row in sample.since(&earlier, grouping, &admin, admin.client().api_timeout()).await? {
            let is_throttled = row.throttled_ms > Some(0);
            table.push(cells(row).split_off(first));
            table.mark_if(is_throttled, Severity::Warning);
        }
        table.print(args.connection.output)?;
        remark_on(&sample.reports, "the members of groups are listed instead");
        Ok(())
    })
}

fn cells(row: ClientRow) -> Vec<Value> {
    vec![
        row.broker.map(|id| id.0).into(),
        row.port.into(),
        row.client_id.into(),
        row.principal.into(),
        row.host.into(),
        row.software.into(),
        row.software_version.into(),
        row.connections.into(),
        row.topics.into(),
        row.bytes_in.into(),
        row.bytes_out.into(),
        row.throttled_ms.into(),
        bytes(row.rates.bytes_in),
        bytes(row.rates.bytes_out),
        count(row.rates.requests),
    ]
}
