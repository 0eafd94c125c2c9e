//! The options through which a command takes a user's new password.

use std::io::{self, IsTerminal};
use std::path::PathBuf;

use anyhow::{Context, Result};
use ottla_auth::Secret;

use crate::exit::{Usage, usage};
use crate::text;

#[derive(clap::Args)]
#[group(multiple = false)]
pub struct PasswordSource {
    /// Read the password from this file [default: from stdin, with a prompt on a terminal]
    #[arg(long, value_name = "FILE")]
    password_file: Option<PathBuf>,
    /// Read the password from this environment variable
    #[arg(long, value_name = "NAME")]
    password_env: Option<String>,
    /// The password itself, which other users of this machine can see
    #[arg(long)]
    password: Option<String>,
}

impl PasswordSource {
    /// Returns the password. One line ending at the end of a file or of stdin is not part of it.
    pub fn read(&self, user: &str) -> Result<Secret> {
        let password: Secret = match (&self.password, &self.password_env, &self.password_file) {
            (Some(password), ..) => password.as_str().into(),
            // The error for a value that is not Unicode would show that value.
            (_, Some(name), _) => std::env::var(name)
                .map_err(|_| Usage(format!("the environment variable {name} is not set, or is not text")))?
                .into(),
            (.., Some(file)) => {
                let failed = |error| Usage(format!("cannot read {}: {error}", file.display()));
                single_line(&text::read(file).map_err(failed)?.into())?
            }
            _ if io::stdin().is_terminal() => prompt(user)?,
            _ => single_line(&text::read_stdin().context("read the password from stdin")?.into())?,
        };
        if password.expose().is_empty() {
            return usage(format!("the password of {user} is empty"));
        }
        Ok(password)
    }
}

fn single_line(text: &Secret) -> Result<Secret> {
    let mut lines = text.expose().lines();
    match (lines.next(), lines.next()) {
        (line, None) => Ok(line.unwrap_or_default().into()),
        _ => usage("the password has more than one line"),
    }
}

/// Reads the password twice from the terminal, without showing it.
fn prompt(user: &str) -> Result<Secret> {
    let read = |label: &str| {
        eprint!("{label}: ");
        console::Term::stderr().read_secure_line().map(Secret::from).context("read the password")
    };
    let password = read(&format!("New password of {user}"))?;
    if read("Repeat it")? != password {
        return usage("the passwords differ; nothing was changed");
    }
    Ok(password)
}
