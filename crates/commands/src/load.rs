//! `ottla clients`, `ottla top`, `ottla cluster history` and `ottla cluster events`: who causes the load, and what
//! happened earlier.

pub mod clients;
pub mod history;
pub mod top;

use std::time::Duration;

use ottla_admin::load::Reports;
use ottla_admin::quantity;
use serde_json::Value;

/// The time that a broker has to respond, after which the others are shown without it.
const TIMEOUT: Duration = Duration::from_secs(10);

#[derive(clap::Args)]
struct Sampling {
    /// The time over which the rates are measured, such as 500ms or 10s
    #[arg(long, value_name = "PERIOD", default_value = "2s", value_parser = quantity::period)]
    sample: Duration,
}

/// Returns a rate of bytes as a whole number.
fn bytes(rate: Option<f64>) -> Value {
    rate.map(|rate| rate.round() as i64).into()
}

/// Returns a rate of records or requests with two decimals.
pub fn count(rate: Option<f64>) -> Value {
    rate.map(|rate| (rate * 100.0).round() / 100.0).into()
}

/// Names the brokers whose part is missing. `instead` says what is shown for those that are not Ottla.
fn remark_on(reports: &Reports, instead: &str) {
    for (broker, error) in &reports.failures {
        warning!("broker {broker} is left out: {error}");
    }
    let ids: Vec<_> = reports.unsupported.iter().map(ToString::to_string).collect();
    match ids.len() {
        0 => {}
        1 => note!("broker {} does not report its load, as Apache Kafka does not; {instead}", ids[0]),
        _ => note!("brokers {} do not report their load, as Apache Kafka does not; {instead}", ids.join(",")),
    }
}
