//! `cargo xtask soak`: runs the soak of the black-box tests for a given time.

use anyhow::{Context, Result};

use crate::{command, e2e};

#[derive(clap::Args)]
pub struct Args {
    /// How long to run, in whole minutes or hours, such as 5m or 1h. The check for leaks needs at least 30m
    #[arg(long, default_value = "1h", value_parser = parse_minutes)]
    duration: u32,
}

pub fn run(args: &Args) -> Result<()> {
    let test = e2e::Args { full: true, arguments: vec!["soak::three_nodes".to_owned()] };
    command::run(e2e::prepare(&test)?.env("E2E_SOAK_MINUTES", args.duration.to_string()))
}

fn parse_minutes(text: &str) -> Result<u32> {
    let with_unit = |unit, minutes: u32| text.strip_suffix(unit)?.parse::<u32>().ok()?.checked_mul(minutes);
    let minutes = with_unit('m', 1).or_else(|| with_unit('h', 60)).filter(|minutes| *minutes > 0);
    minutes.context("expected a positive number of minutes or hours, such as 5m or 1h")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn duration_is_positive_whole_minutes_or_hours() {
        assert_eq!([parse_minutes("5m").unwrap(), parse_minutes("2h").unwrap()], [5, 120]);
        for text in ["", "5", "0m", "-1h", "1.5h", "30s", "99999999h"] {
            assert!(parse_minutes(text).is_err(), "{text}");
        }
    }
}
