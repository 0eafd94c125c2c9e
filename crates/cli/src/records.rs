//! `ottla records`: deletes the oldest records of partitions.

use std::str::FromStr;

use anyhow::Result;
use ottla_admin::selection::{self, Selection};
use ottla_model::Offset;

use crate::confirm::Consent;
use crate::connect::Actions;
use crate::exit::Failures;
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
    args.run(async |admin, Action::Delete { topics, before: Before(before), consent }, format| {
        let partitions = selection::partitions(&*selection::metadata_for(&admin, &topics).await?, &topics)?;
        let which =
            before.map_or("all records".to_owned(), |before| format!("the records before offset {before}"));
        consent.confirm(&format!("delete {which} of {} partitions", partitions.len()))?;
        let mut table = Table::new(&["topic", "partition", "log_start_offset"]);
        let mut failures = Failures::default();
        for of in partitions {
            if let Some(start) = failures.check(&of, admin.delete_records(&of, before).await) {
                table.row([(&*of.topic).into(), of.partition.into(), start.0.into()]);
            }
        }
        failures.or(table.print(format))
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
