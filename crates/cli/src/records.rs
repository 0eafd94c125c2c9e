//! `ottla records`: deletes the oldest records of partitions.

use std::str::FromStr;

use anyhow::Result;
use ottla_admin::selection::{self, Selection};
use ottla_model::Offset;

use crate::confirm::Consent;
use crate::connect::{self, Actions};
use crate::exit::{self, Reported};
use crate::select;
use crate::table::Table;

pub type Args = Actions<Action>;

#[derive(clap::Subcommand)]
pub enum Action {
    /// Delete the records before an offset
    Delete {
        /// Topics with optional partitions: orders, orders:0,3-5
        #[arg(required = true, value_name = "TOPIC[:PARTITIONS]", value_parser = select::partitions)]
        topics: Vec<Selection>,
        /// The first offset to keep, or `end` to delete all records
        #[arg(long, value_name = "OFFSET")]
        before: Before,
        #[command(flatten)]
        consent: Consent,
    },
}

/// An offset, or the end.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Before(Option<Offset>);

impl FromStr for Before {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        match (text, text.parse()) {
            ("end", _) => Ok(Self(None)),
            (_, Ok(offset @ 0..)) => Ok(Self(Some(Offset(offset)))),
            _ => Err("expected an offset or end"),
        }
    }
}

pub fn run(args: Args) -> Result<()> {
    connect::run(async move {
        let admin = args.connection.admin().await?;
        let Action::Delete { topics, before: Before(before), consent } = args.action;
        let partitions = selection::partitions(&*admin.metadata().await?, &topics)?;
        let which =
            before.map_or("all records".to_owned(), |before| format!("the records before offset {before}"));
        consent.confirm(&format!("delete {which} of {} partitions", partitions.len()))?;
        let mut table = Table::new(&["topic", "partition", "log_start_offset"]);
        let mut failed = None;
        for place in partitions {
            match admin.delete_records(&place, before).await {
                Ok(start) => {
                    table.row([(&*place.topic).into(), place.partition.into(), start.0.into()]);
                }
                Err(error) => {
                    let error = anyhow::Error::from(error).context(place.to_string());
                    failed = failed.max(Some(exit::code(&error)));
                    exit::report(&error);
                }
            }
        }
        let printed = table.print(args.connection.output);
        failed.map_or(printed, |code| Err(Reported(code).into()))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn before_is_an_offset_or_end() {
        let before = |text: &str| text.parse::<Before>();
        assert_eq!((before("end"), before("7")), (Ok(Before(None)), Ok(Before(Some(Offset(7))))));
        assert!(before("-1").is_err() && before("").is_err());
    }
}
