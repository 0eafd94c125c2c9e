//! `ottla completion`: shell completion of commands, options and the names of topics, groups, subjects and clusters.
//!
//! The shell's script calls `ottla` with the words typed so far. Names come from the cluster that those words select.
//! If it does not respond in time, no names are offered and nothing is reported.

use std::ffi::OsString;
use std::io::{self, Write};
use std::path::Path;
use std::sync::Arc;

use anyhow::{Context, Result};
use clap::{Args as _, Command, FromArgMatches};
use clap_complete::engine::{self, ArgValueCandidates, CompletionCandidate};
use clap_complete::env::{Bash, CompleteEnv, Elvish, EnvCompleter, Fish, Powershell, Shells, Zsh};

use crate::connect::{self, Options};
use crate::print::{self, Remarks};
use crate::registry_option::RegistryOption;
use crate::{clusters, help, schemas};

/// The variable through which a script requests completions.
const VARIABLE: &str = "OTTLA_COMPLETE";
const SHELLS: Shells<'static> = Shells(&[&WholeWordBash, &Elvish, &Fish, &Powershell, &Zsh]);
/// How long the cluster may take, unless a client config sets `default.api.timeout.ms`.
const TIMEOUT_MS: &str = "1000";
/// Completes the first time too, when zsh loads the script from `$fpath` as the function `_ottla`.
const ZSH_AUTOLOAD: &str = r#"if [ "$funcstack[1]" = _ottla ]; then _clap_dynamic_completer_ottla "$@"; fi"#;

#[derive(clap::Args)]
pub struct Args {
    /// The shell to generate the script for
    shell: clap_complete::Shell,
}

/// Prints a script for the shell to source. It calls the `ottla` on the `PATH`.
pub fn run(args: &Args) -> Result<()> {
    let (name, mut out) = (args.shell.to_string(), io::stdout());
    let shell = SHELLS.completer(&name).with_context(|| format!("{name} is not supported"))?;
    shell.write_registration(VARIABLE, "ottla", "ottla", "ottla", &mut out)?;
    if name == "zsh" {
        writeln!(out, "{ZSH_AUTOLOAD}")?;
    }
    Ok(())
}

/// Prints completions and exits if a shell's script has started this process.
pub fn respond_if_requested(root: fn() -> Command) {
    CompleteEnv::with_factory(|| with_names(root())).var(VARIABLE).shells(SHELLS).complete();
}

/// What an argument names.
#[derive(Clone, Copy)]
enum Names {
    Topics,
    Groups,
    Subjects,
    Clusters,
}

fn with_names(root: Command) -> Command {
    print::limit(Remarks::None);
    let words: Arc<[OsString]> = whole_words(std::env::args_os().skip_while(|word| word != "--")).into();
    let has = |wanted: &str| words.iter().any(|word| word == wanted);
    help::map_commands(root, &|path, command| {
        command.mut_args(|arg| {
            let names = match (path, arg.get_id().as_str()) {
                (["topics", "create"], "topics") => return arg,
                (_, "topic" | "topics" | "hanging") => Names::Topics,
                (_, "group" | "groups") => Names::Groups,
                (["schemas", _], "subject" | "subjects") | (_, "schema" | "key_schema") => Names::Subjects,
                (_, "bootstrap" | "bootstrap_controller") => Names::Clusters,
                (["configs", _], "name") if has("topic") => Names::Topics,
                (["configs", _], "name") if has("group") => Names::Groups,
                _ => return arg,
            };
            let words = Arc::clone(&words);
            arg.add(ArgValueCandidates::new(move || {
                // A shell inserts a candidate as it is, so names with special characters are left out.
                let is_plain = |name: &String| name.chars().all(|c| c.is_alphanumeric() || "._-".contains(c));
                let mut names = lookup(names, &words).unwrap_or_default();
                names.sort();
                names.into_iter().filter(is_plain).map(CompletionCandidate::new).collect::<Vec<_>>()
            }))
        })
    })
}

fn lookup(names: Names, words: &[OsString]) -> Result<Vec<String>> {
    if let Names::Clusters = names {
        return Ok(clusters::names());
    }
    let options = words.iter().enumerate().filter_map(|(at, word)| {
        let count = if word == "--registry" { 2 } else { connect::option_words(word.to_str()?)? };
        words.get(at..at + count)
    });
    let parser = Options::augment_args(Command::new("ottla").no_binary_name(true));
    let matches = RegistryOption::augment_args(parser).try_get_matches_from(options.flatten())?;
    let options = Options::from_arg_matches(&matches)?;
    if let Names::Subjects = names {
        return schemas::names(&options, &RegistryOption::from_arg_matches(&matches)?, TIMEOUT_MS);
    }
    let config = options.config(&[], &[("default.api.timeout.ms", TIMEOUT_MS)])?;
    let admin = ottla_client::Admin::new(&config)?;
    let fetch = async {
        anyhow::Ok(match names {
            Names::Groups => admin.list_groups().await?.into_iter().map(|group| group.id).collect(),
            _ => admin.metadata().await?.topics.keys().map(ToString::to_string).collect(),
        })
    };
    connect::run(async { tokio::time::timeout(config.millis("default.api.timeout.ms"), fetch).await? })
}

/// Joins the words that bash has split at `:` and `=`, such as `host`, `:`, `9092`. `--name=` becomes `--name`.
fn whole_words(words: impl IntoIterator<Item = OsString>) -> Vec<OsString> {
    let (mut whole, mut is_open) = (Vec::<OsString>::new(), false);
    for word in words {
        let is_break = !word.is_empty() && word.as_encoded_bytes().iter().all(|byte| b":=".contains(byte));
        match whole.last_mut() {
            Some(last) if word == "=" && last.as_encoded_bytes().starts_with(b"--") => continue,
            Some(last) if is_break || is_open => last.push(word),
            _ => whole.push(word),
        }
        is_open = is_break;
    }
    whole
}

/// Clap's support for bash, which would otherwise count the parts of `host:9092` as further arguments.
struct WholeWordBash;

impl EnvCompleter for WholeWordBash {
    fn name(&self) -> &'static str {
        Bash.name()
    }

    fn is(&self, name: &str) -> bool {
        Bash.is(name)
    }

    fn write_registration(
        &self,
        variable: &str,
        name: &str,
        binary: &str,
        completer: &str,
        out: &mut dyn Write,
    ) -> io::Result<()> {
        Bash.write_registration(variable, name, binary, completer, out)
    }

    fn write_complete(
        &self,
        command: &mut Command,
        words: Vec<OsString>,
        directory: Option<&Path>,
        out: &mut dyn Write,
    ) -> io::Result<()> {
        let cursor: Option<usize> = std::env::var("_CLAP_COMPLETE_INDEX").ok().and_then(|at| at.parse().ok());
        let words = whole_words(words.into_iter().take(cursor.unwrap_or(0) + 1));
        let cursor = words.len().saturating_sub(1);
        let candidates = engine::complete(command, words, cursor, directory)?;
        let values: Vec<_> =
            candidates.iter().map(|candidate| candidate.get_value().to_string_lossy()).collect();
        write!(out, "{}", values.join(&std::env::var("_CLAP_IFS").unwrap_or_else(|_| "\n".into())))
    }
}
