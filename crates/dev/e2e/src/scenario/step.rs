//! The syntax of scenario files.
//!
//! ```text
//! # what this shows
//! file offsets.json
//! | {"partitions": []}
//! @ sort numbers
//! kafka-topics --create --topic a --config 'retention.ms=1000'
//! | a line of standard input
//! ```
//!
//! `--bootstrap-server` is added unless a step names `{bootstrap}` or `{controller}`, or is `local`. `{data}` and
//! `{home}` are the node's directories (in a cluster, those of the first node; `{home2}` is that of the second).
//! On a secured node, the super user's `--command-config` is added too, `{keystore}` is the node's key store, and
//! `{hmac}` is the HMAC of the delegation token that was printed last.
//!
//! A line that starts with `@` lists modifiers for the next step:
//!
//! | modifier | effect |
//! |---|---|
//! | `sort` | the order of lines is not compared |
//! | `numbers` | all numbers are masked |
//! | `local` | the tool contacts no node |
//! | `stdout` | stderr is not compared |
//! | `status` | only the exit code is compared |
//! | `until=TEXT` | the step repeats until its output contains TEXT, and fails on a timeout |
//! | `gone=TEXT` | the step repeats until its output no longer contains TEXT, and fails on a timeout |
//!
//! Steps that call no tool: `file NAME` writes its input to `{home}`; `copy NAME` copies a directory of `{data}` to
//! `{home}/meta`; `coordinators` creates `__consumer_offsets` and waits until it is loaded; `transaction ID TOPIC`
//! leaves a transaction open in partition 0, and `hanging ID TOPIC` one that its coordinator does not know. In a
//! cluster, `stop 3`, `start 3` and `kill 3` act on a node, and `sync` waits until all replicas are in the ISR.
//! `join TYPE GROUP TOPIC` adds an idle member to a `consumer`, `share` or `streams` group, until `leave TYPE GROUP`.

use anyhow::{Context, Result, bail};

/// One call of a tool, or a preparation for later calls.
#[derive(Clone, Debug, Default)]
pub struct Step {
    pub line: usize,
    /// The step as the file spells it, with its modifiers and input.
    pub source: String,
    pub words: Vec<String>,
    pub input: String,
    pub sort: bool,
    pub numbers: bool,
    pub local: bool,
    pub stdout_only: bool,
    pub status_only: bool,
    pub until: Option<String>,
    pub gone: Option<String>,
}

impl Step {
    fn modify(&mut self, modifier: &str) -> Result<()> {
        match modifier.split_once('=') {
            Some(("until", text)) => self.until = Some(text.into()),
            Some(("gone", text)) => self.gone = Some(text.into()),
            _ => match modifier {
                "sort" => self.sort = true,
                "numbers" => self.numbers = true,
                "local" => self.local = true,
                "stdout" => self.stdout_only = true,
                "status" => self.status_only = true,
                _ => bail!("unknown modifier {modifier:?}"),
            },
        }
        Ok(())
    }
}

/// Parses the text of a scenario file.
pub fn parse(text: &str) -> Result<Vec<Step>> {
    let mut steps: Vec<Step> = Vec::new();
    let mut next = Step::default();
    for (number, line) in (1..).zip(text.lines()) {
        if let Some(input) = line.strip_prefix('|') {
            let step = steps.last_mut().with_context(|| format!("line {number}: input before a step"))?;
            step.input.push_str(&input.strip_prefix(' ').unwrap_or(input).replace("\\t", "\t"));
            step.input.push('\n');
            step.source.push_str(&format!("{line}\n"));
        } else if let Some(modifiers) = line.strip_prefix('@') {
            for modifier in split(modifiers)? {
                next.modify(&modifier).with_context(|| format!("line {number}"))?;
            }
            next.source.push_str(&format!("{line}\n"));
        } else if !line.trim().is_empty() && !line.starts_with('#') {
            next.source.push_str(&format!("$ {line}\n"));
            steps.push(Step { line: number, words: split(line)?, ..std::mem::take(&mut next) });
        }
    }
    Ok(steps)
}

/// Splits a line at spaces, except inside single quotes.
fn split(line: &str) -> Result<Vec<String>> {
    let (mut words, mut word, mut quoted, mut in_word) = (Vec::new(), String::new(), false, false);
    for c in line.chars() {
        match c {
            '\'' => (quoted, in_word) = (!quoted, true),
            ' ' if !quoted => {
                if in_word {
                    words.push(std::mem::take(&mut word));
                }
                in_word = false;
            }
            c => {
                word.push(c);
                in_word = true;
            }
        }
    }
    if quoted {
        bail!("unclosed quote: {line}");
    }
    if in_word {
        words.push(word);
    }
    Ok(words)
}
