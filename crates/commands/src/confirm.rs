//! The confirmation prompt for destructive commands.

use std::io::{self, BufRead, IsTerminal, Write};
use std::sync::OnceLock;

use anyhow::{Context, Result, bail};

use crate::exit::usage;

/// The name or the address of the cluster that the command connects to.
static CLUSTER: OnceLock<String> = OnceLock::new();

/// Sets the cluster that all prompts name.
pub fn set_cluster(description: String) {
    CLUSTER.get_or_init(|| description);
}

#[derive(clap::Args)]
pub struct Consent {
    /// Do not prompt for confirmation
    #[arg(short, long)]
    yes: bool,
}

impl Consent {
    /// Returns whether [`Self::confirm`] will prompt on a terminal.
    pub fn is_open(&self) -> bool {
        !self.yes && io::stdin().is_terminal()
    }

    /// Succeeds if the user confirms. Without a terminal, `--yes` is required.
    pub fn confirm(&self, what: &str) -> Result<()> {
        self.confirm_on(what, CLUSTER.get().map(String::as_str))
    }

    /// As [`Self::confirm`], with a prompt that names `target` instead of the cluster.
    pub fn confirm_on(&self, what: &str, target: Option<&str>) -> Result<()> {
        if self.yes {
            return Ok(());
        }
        if !io::stdin().is_terminal() {
            return usage(format!("{what}: stdin is not a terminal; pass --yes to confirm"));
        }
        let target = target.map_or(String::new(), |target| format!(" on {target}"));
        eprint!("{what}{target}? [y/N] ");
        io::stderr().flush().context("write the prompt")?;
        let mut answer = String::new();
        io::stdin().lock().read_line(&mut answer).context("read the confirmation")?;
        match answer.trim().to_ascii_lowercase().as_str() {
            "y" | "yes" => Ok(()),
            _ => bail!("not confirmed; nothing was changed"),
        }
    }
}
