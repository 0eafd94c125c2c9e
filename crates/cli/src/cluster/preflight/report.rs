//! The findings of a preflight check, and the verdict that follows from them.

use std::collections::BTreeMap;
use std::fmt::Display;

use anyhow::Result;
use ottla_commands::exit::{self, Reported};
use ottla_commands::table::{Format, print_json};
use ottla_model::lists::abridged;
use serde_json::json;

/// The subject of findings about the whole cluster.
pub const CLUSTER: &str = "cluster";
/// The most subjects that the text lists for one message. JSON has all.
const SUBJECTS_MAX: usize = 10;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Severity {
    Blocker,
    Warning,
    Unchecked,
}

impl Severity {
    fn name(self) -> &'static str {
        match self {
            Self::Blocker => "blocker",
            Self::Warning => "warning",
            Self::Unchecked => "unchecked",
        }
    }
}

/// The findings so far.
#[derive(Debug, Default)]
pub struct Report {
    /// The subjects of each severity, message and remedy.
    findings: BTreeMap<(Severity, String, String), Vec<String>>,
}

impl Report {
    /// Adds something that must change before the migration.
    pub fn blocker(&mut self, subject: &str, message: impl Display, remedy: &str) {
        self.add(Severity::Blocker, subject, message, remedy);
    }

    /// Adds a consequence of the migration that the operator may accept.
    pub fn warning(&mut self, subject: &str, message: impl Display, remedy: &str) {
        self.add(Severity::Warning, subject, message, remedy);
    }

    /// Adds something that this command cannot see.
    pub fn unchecked(&mut self, subject: &str, message: impl Display, remedy: &str) {
        self.add(Severity::Unchecked, subject, message, remedy);
    }

    /// Returns the response to a request for `what`. If there is none, it could have shown a blocker, so the cluster
    /// is not ready.
    pub fn require<T>(
        &mut self,
        subject: &str,
        what: &str,
        result: Result<T, impl Into<anyhow::Error>>,
    ) -> Option<T> {
        const REMEDY: &str = "repeat the check while all nodes run, as a user with DESCRIBE and DESCRIBE_CONFIGS on the cluster and all topics";
        let error = match result {
            Ok(response) => return Some(response),
            Err(error) => exit::text(&error.into()),
        };
        self.unchecked(subject, format!("cannot read {what}: {error}"), REMEDY);
        self.blocker(CLUSTER, "the check is incomplete, because requests have failed", REMEDY);
        None
    }

    fn add(&mut self, severity: Severity, subject: &str, message: impl Display, remedy: &str) {
        let subjects = self.findings.entry((severity, message.to_string(), remedy.into())).or_default();
        if subjects.last().is_none_or(|last| last != subject) {
            subjects.push(subject.into());
        }
    }

    fn count(&self, severity: Severity) -> usize {
        self.findings.keys().filter(|(found, ..)| *found == severity).count()
    }

    /// Prints the report, and fails if it has a blocker.
    pub fn finish(&self, format: Format) -> Result<()> {
        let is_ready = self.count(Severity::Blocker) == 0;
        let printed = match format {
            Format::Json => {
                let findings = self.findings.iter().flat_map(|((severity, message, remedy), subjects)| {
                    subjects.iter().map(move |subject| {
                        json!({"severity": severity.name(), "subject": subject, "message": message, "remedy": remedy})
                    })
                });
                print_json(&json!({"ready": is_ready, "findings": Vec::from_iter(findings)}))
            }
            Format::Table => {
                print!("{self}");
                Ok(())
            }
        };
        if is_ready { printed } else { Err(Reported(1).into()) }
    }
}

impl Display for Report {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        for ((severity, message, remedy), subjects) in &self.findings {
            let subjects = abridged(subjects, SUBJECTS_MAX);
            // The text comes partly from the cluster, and must not control the terminal.
            let line = format!("{subjects}: {message}").replace(char::is_control, " ");
            writeln!(f, "{}: {line}\n  remedy: {remedy}", severity.name())?;
        }
        let [blockers, warnings, unchecked] =
            [Severity::Blocker, Severity::Warning, Severity::Unchecked].map(|severity| self.count(severity));
        let verdict = if blockers == 0 { "ready" } else { "not ready" };
        writeln!(
            f,
            "\n{verdict} to migrate (blockers: {blockers}, warnings: {warnings}, unchecked: {unchecked})"
        )
    }
}
