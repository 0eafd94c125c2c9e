//! `ottla top`: shows the busiest brokers, topics and partitions.

use std::sync::Arc;

use anyhow::Result;
use console::Term;
use ottla_admin::load::{Rates, Top, TopSample};
use serde_json::{Value, json};

use super::{Sampling, TIMEOUT, bytes, count, remark_on};
use crate::connect::{self, Options};
use crate::table::{Format, Table, print_json};

#[derive(clap::Args)]
pub struct Args {
    /// The number of rows of each kind
    #[arg(short = 'n', long, value_name = "COUNT", default_value_t = 20)]
    rows: usize,
    #[command(flatten)]
    sampling: Sampling,
    #[command(flatten)]
    connection: Options,
}

pub fn run(args: &Args) -> Result<()> {
    connect::run(async {
        let (admin, format) = (args.connection.admin().await?, args.connection.output);
        let mut metadata = admin.metadata().await?;
        let mut earlier = TopSample::take(&admin, Arc::clone(&metadata), TIMEOUT).await?;
        loop {
            tokio::time::sleep(args.sampling.sample).await;
            let sample = TopSample::take(&admin, metadata, TIMEOUT).await?;
            let tables = tables(&sample.since(&earlier), args.rows);
            if format.is_for_person() {
                Term::stdout().clear_screen()?;
            }
            print(&tables, format)?;
            remark_on(&sample.reports, "records are counted by offsets instead");
            if !format.is_for_person() {
                return Ok(());
            }
            (earlier, metadata) = (sample, admin.metadata().await?);
        }
    })
}

fn print([brokers, topics, partitions]: &[Table; 3], format: Format) -> Result<()> {
    if format == Format::Json {
        let (brokers, topics, partitions) = (brokers.to_json(), topics.to_json(), partitions.to_json());
        return print_json(&json!({"brokers": brokers, "topics": topics, "partitions": partitions}));
    }
    brokers.print(format)?;
    for table in [topics, partitions] {
        println!();
        table.print(format)?;
    }
    Ok(())
}

fn tables(top: &Top, rows_max: usize) -> [Table; 3] {
    const SIZE: &str = "size_bytes";
    const RECORDS: &str = "records_in_per_second";
    const IN: &str = "bytes_in_per_second";
    const OUT: &str = "bytes_out_per_second";
    let load = |size_bytes: Option<i64>, rates: Rates| -> Vec<Value> {
        vec![size_bytes.into(), count(rates.records_in), bytes(rates.bytes_in), bytes(rates.bytes_out)]
    };
    let mut brokers = Table::new(&["broker", SIZE, RECORDS, IN, OUT, "requests_per_second"]);
    for row in top.brokers.iter().take(rows_max) {
        let requests = vec![count(row.rates.requests)];
        brokers.push([vec![row.broker.0.into()], load(row.size_bytes, row.rates), requests].concat());
    }
    let mut topics = Table::new(&["topic", SIZE, RECORDS, IN, OUT]);
    for row in top.topics.iter().take(rows_max) {
        topics.push([vec![(&*row.topic).into()], load(row.size_bytes, row.rates)].concat());
    }
    let mut partitions = Table::new(&["topic", "partition", "leader", SIZE, RECORDS, IN, OUT]);
    for row in top.partitions.iter().take(rows_max) {
        let (of, leader) = (&row.partition, row.leader.map(|id| id.0));
        let names = vec![(&*of.topic).into(), of.partition.into(), leader.into()];
        partitions.push([names, load(row.size_bytes, row.rates)].concat());
    }
    [brokers, topics, partitions]
}
