//! Exit codes: 0 success, 1 failure, 2 usage error, 3 no broker or registry reachable, 4 authentication failed.
//!
//! This is the only place that maps errors to exit codes. A command selects the code by the type of its error.

use std::io;
use std::process::ExitCode;

use ottla_admin::Error as AdminError;
use ottla_client::{ConfigError, Error};
use ottla_registry_client::RegistryError;

use crate::print::labelled;
pub use crate::usage_error::{Usage, usage};

/// No broker responds: exit code 3.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct Unreachable(pub String);

/// An error that has already been printed on stderr. Only its exit code is left.
#[derive(Debug, thiserror::Error)]
#[error("the errors have already been reported")]
pub struct Reported(pub u8);

/// The text and the exit code of an error, with advice that only [`report`] prints.
#[derive(Debug, thiserror::Error)]
#[error("{text}")]
struct Hinted {
    text: String,
    code: u8,
    hint: String,
}

/// Adds lines of advice to an error. They are printed after the cause, and do not change the exit code.
pub fn with_hint(error: impl Into<anyhow::Error>, hint: impl Into<String>) -> anyhow::Error {
    let error = error.into();
    Hinted { text: text(&error), code: code(&error), hint: hint.into() }.into()
}

/// The failures of a command that continues with its other objects after one has failed.
#[derive(Default)]
pub struct Failures(Option<u8>);

impl Failures {
    /// Returns the value, or else prints the error under the object's name.
    pub fn check<T>(
        &mut self,
        name: impl ToString,
        result: Result<T, impl Into<anyhow::Error>>,
    ) -> Option<T> {
        let error = match result {
            Ok(value) => return Some(value),
            Err(error) => error.into().context(name.to_string()),
        };
        report(&error);
        self.0 = self.0.max(Some(code(&error)));
        None
    }

    /// Fails with the highest exit code of any failure, or else returns the result of printing.
    pub fn or(self, printed: anyhow::Result<()>) -> anyhow::Result<()> {
        self.0.map_or(printed, |code| Err(Reported(code).into()))
    }
}

/// Prints the error, if there is one, and returns the exit code.
pub fn end(outcome: anyhow::Result<()>) -> ExitCode {
    let Err(error) = outcome else { return ExitCode::SUCCESS };
    if is_broken_pipe(&error) {
        // The reader closed the pipe, as `head` does.
        return ExitCode::SUCCESS;
    }
    if !error.is::<Reported>() {
        report(&error);
    }
    ExitCode::from(code(&error))
}

/// Prints an error on stderr. Each of its lines, such as one per invalid config, gets the prefix `error:`.
pub fn report(error: &anyhow::Error) {
    let text = text(error);
    ottla_login::restart_if_kerberos_requires(&text);
    if crate::terminal_log::is_json() {
        return eprintln!("{}", crate::terminal_log::error_as_json(&text));
    }
    for line in text.lines() {
        labelled("error", line);
    }
    if let Some(Hinted { hint, .. }) = error.downcast_ref() {
        hint.lines().for_each(|line| labelled("hint", line));
    }
}

/// Formats an error with its causes, each only once. A name is left out if the broker's message quotes it.
pub fn text(error: &anyhow::Error) -> String {
    // A broker's message is a sentence, and the error code follows it.
    let causes = error.chain().map(|cause| match cause.is::<Error>() || cause.is::<AdminError>() {
        true => cause.to_string().replace(".: ", ": "),
        false => cause.to_string(),
    });
    causes.fold(String::new(), |text, cause| match () {
        () if text.is_empty() || cause.contains(&format!("'{text}'")) => cause,
        () if text.ends_with(&cause) => text,
        () => format!("{text}: {cause}"),
    })
}

/// Returns the exit code for an error.
pub fn code(error: &anyhow::Error) -> u8 {
    for cause in error.chain() {
        if let Some(Reported(code)) = cause.downcast_ref() {
            return *code;
        }
        if let Some(Hinted { code, .. }) = cause.downcast_ref() {
            return *code;
        }
        if cause.is::<Usage>() || cause.is::<ConfigError>() {
            return 2;
        }
        if cause.is::<Unreachable>() {
            return 3;
        }
        if let Some(error) = cause.downcast_ref() {
            return code_of(error);
        }
        if let Some(error) = cause.downcast_ref() {
            return code_of_admin(error);
        }
        match cause.downcast_ref() {
            Some(RegistryError::Config(_)) => return 2,
            Some(RegistryError::Unreachable(_)) => return 3,
            Some(RegistryError::Authentication(_)) => return 4,
            _ => {}
        }
    }
    1
}

fn code_of_admin(error: &AdminError) -> u8 {
    use AdminError::*;
    match error {
        Client(error) | Partition(_, error) | LogDirMove(_, error) => code_of(error),
        PartitionOutOfRange(..)
        | WholeTopicsOnly(_)
        | UnknownBroker(_)
        | InvalidBrokerId(_)
        | TooFewBrokers { .. }
        | File(_) => 2,
        _ => 1,
    }
}

fn code_of(error: &Error) -> u8 {
    match error {
        _ if error.is_authentication() => 4,
        Error::Config(_) | Error::Invalid(_) | Error::RecordTooLarge { .. } => 2,
        // A broker that kept returning errors was reachable.
        Error::TimedOut { last: Some(last), .. } => code_of(last),
        Error::Abortable(cause) | Error::Fatal(cause) => code_of(cause),
        Error::Disconnected { .. } | Error::TimedOut { .. } => 3,
        _ => 1,
    }
}

/// Returns whether the error was caused by a closed pipe.
pub fn is_broken_pipe(error: &anyhow::Error) -> bool {
    let broken = |error: &io::Error| error.kind() == io::ErrorKind::BrokenPipe;
    error.chain().any(|cause| {
        cause.downcast_ref().is_some_and(broken)
            || cause
                .downcast_ref::<serde_json::Error>()
                .is_some_and(|error| error.io_error_kind() == Some(io::ErrorKind::BrokenPipe))
    })
}
