//! The notes that say why the load or the events of a cluster are missing or incomplete.

use ottla_admin::load::Reports;
use ottla_client::Error;

use crate::failure::Failure;
use crate::load::{is_denied, is_unsupported};
use crate::ui::blocks::Notice;
use crate::ui::cell::Tone;

/// The most failed brokers that a notice lists.
const FAILURES_MAX: usize = 5;

/// Returns the failure of a request that needs DESCRIBE on the cluster. A denial names the missing permission.
pub fn failure(error: Error) -> Failure {
    let is_denied = is_denied(&error);
    let failure = Failure::from(error);
    match is_denied {
        true => Failure { message: "Your principal needs DESCRIBE on the cluster.".into(), ..failure },
        false => failure,
    }
}

/// Names the brokers whose part is missing. `instead` says what is shown for those that are not Ottla.
pub fn notice(reports: &Reports, instead: &str) -> Option<Notice> {
    if is_unsupported(reports) {
        return Some(
            Notice::new(Tone::Neutral, "Apache Kafka does not report its load").lines([instead.into()]),
        );
    }
    let failures = reports.failures.iter().take(FAILURES_MAX);
    let mut lines: Vec<_> =
        failures.map(|(id, error)| format!("Broker {id} is left out: {error}.")).collect();
    if !reports.unsupported.is_empty() {
        let ids: Vec<_> = reports.unsupported.iter().map(ToString::to_string).collect();
        lines.push(format!("Brokers that run Apache Kafka do not report it: {}. {instead}", ids.join(", ")));
    }
    (!lines.is_empty()).then(|| Notice::new(Tone::Neutral, "The load is incomplete").lines(lines))
}
