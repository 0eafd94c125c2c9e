//! `ottla man`: manual pages for all commands.

use std::io::Write;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result};
use clap::Command;

#[derive(clap::Args)]
pub struct Args {
    /// The directory in which to write one page per command
    directory: PathBuf,
}

/// Writes `ottla.1`, `ottla-topics.1`, `ottla-topics-list.1` and so on.
pub fn run(args: &Args, command: Command) -> Result<()> {
    let directory = &args.directory;
    std::fs::create_dir_all(directory).with_context(|| format!("create {}", directory.display()))?;
    let mut command = command.disable_help_subcommand(true);
    command.build();
    page(directory, &command, "ottla").with_context(|| format!("write into {}", directory.display()))
}

fn page(directory: &Path, command: &Command, name: &str) -> Result<()> {
    let mut text = Vec::new();
    let own = command.clone().name(leak(name)).after_help(None::<&str>);
    clap_mangen::Man::new(own).render(&mut text)?;
    // clap_mangen would run the examples together as one paragraph.
    writeln!(text, ".SH EXAMPLES\n.nf")?;
    for line in command.get_after_help().map(ToString::to_string).unwrap_or_default().lines().skip(1) {
        let escaped = line.trim().replace('\\', "\\e").replace('-', "\\-").replace('\'', "\\(aq");
        writeln!(text, "\\&{escaped}")?;
    }
    writeln!(text, ".fi")?;
    std::fs::write(directory.join(format!("{name}.1")), text)?;
    for child in command.get_subcommands().filter(|child| !child.is_hide_set()) {
        page(directory, child, &format!("{name}-{}", child.get_name()))?;
    }
    Ok(())
}

/// Clap needs a `'static` name. The process exits soon, so the leak is harmless.
fn leak(name: &str) -> &'static str {
    Box::leak(name.to_owned().into_boxed_str())
}
