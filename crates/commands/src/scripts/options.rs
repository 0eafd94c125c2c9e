//! Options as Apache's tools take them: `--name value`, `--name=value`, repeated or not, in any order. After `--`,
//! an unambiguous prefix stands for the name.
//!
//! This module knows no particular tool. Its error messages are those of Apache Kafka's tools.

use std::fmt::Write as _;

/// The reason why a script exits early.
#[derive(Debug)]
pub enum Exit {
    /// A usage error: the message and the help go to stderr, and the status is 1.
    Usage(String),
    /// The message goes to stderr, the status is 1.
    Failed(String),
    /// Exit with this status; any message has already been printed.
    Status(u8),
}

impl Exit {
    /// Returns the message that has not been printed yet.
    pub fn message(self) -> String {
        match self {
            Self::Usage(message) | Self::Failed(message) => message,
            Self::Status(_) => String::new(),
        }
    }
}

pub type Outcome<T = ()> = Result<T, Exit>;

/// Parses the arguments of a script with clap. As in Apache Kafka's tools, an unambiguous prefix stands for an option
/// or a subcommand, and a usage error exits with 1, not 2.
pub fn parsed<A: clap::Parser>(name: &str, words: &[String]) -> Outcome<A> {
    let command = A::command().infer_long_args(true).infer_subcommands(true);
    let matches = command.try_get_matches_from(std::iter::once(name).chain(words.iter().map(String::as_str)));
    matches.and_then(|matches| A::from_arg_matches(&matches)).map_err(|error| {
        let status = u8::from(error.use_stderr());
        let _ = error.print();
        Exit::Status(status)
    })
}

impl From<String> for Exit {
    /// An invalid option is a usage error.
    fn from(message: String) -> Self {
        Self::Usage(message)
    }
}

/// Whether an option takes a value.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Argument {
    None,
    Required,
    Optional,
}

/// The options of a script, declared as the help shows them. Each line has `--name`, `--name <value>` or, for an
/// optional value, `--name [value]`, then two spaces and the description.
pub struct Table(Vec<Opt>);

/// A row of the table.
pub struct Opt {
    shown: &'static str,
    pub name: &'static str,
    argument: Argument,
    about: &'static str,
}

impl Table {
    pub fn new(texts: &[&'static str]) -> Self {
        let lines = texts.iter().flat_map(|text| text.lines()).filter(|line| !line.trim().is_empty());
        let mut rows: Vec<_> = lines.map(Opt::declared).collect();
        rows.sort_unstable_by_key(|row| row.shown);
        Self(rows)
    }

    /// Returns the option that a word such as `--topic`, `--top` or `-topic` names.
    pub fn find(&self, word: &str) -> Result<&Opt, String> {
        let prefix = word.strip_prefix("--");
        let name = prefix.or(word.strip_prefix('-')).unwrap_or(word);
        if let Some(row) = self.0.iter().find(|row| row.name == name) {
            return Ok(row);
        }
        let is_meant = |row: &&Opt| prefix.is_some_and(|it| !it.is_empty() && row.name.starts_with(it));
        match &self.0.iter().filter(is_meant).collect::<Vec<_>>()[..] {
            [] => Err(format!("{name} is not a recognized option")),
            [row] => Ok(row),
            rows => {
                let names: Vec<_> = rows.iter().map(|row| format!("--{}", row.name)).collect();
                Err(format!(
                    "{name} is not a recognized option: it is ambiguous between {}",
                    names.join(", ")
                ))
            }
        }
    }

    /// The table as help shows it.
    pub fn help(&self) -> String {
        let width = self.0.iter().map(|row| row.shown.len()).max().unwrap_or(0);
        let mut text = format!("{:width$}  Description\n{:width$}  -----------\n", "Option", "------");
        for row in &self.0 {
            let _ = writeln!(text, "{:width$}  {}", row.shown, row.about);
        }
        text
    }
}

impl Opt {
    fn declared(line: &'static str) -> Self {
        let (shown, about) = line.trim().split_once("  ").unwrap_or((line.trim(), ""));
        let (option, value) = shown.split_once(' ').unwrap_or((shown, ""));
        let argument = match value.chars().next() {
            None => Argument::None,
            Some('[') => Argument::Optional,
            Some(_) => Argument::Required,
        };
        Self { shown, name: option.trim_start_matches('-'), argument, about: about.trim() }
    }
}

/// A parsed command line.
#[derive(Debug, Default)]
pub struct Options {
    found: Vec<(&'static str, Option<String>)>,
    line: String,
}

impl Options {
    /// Parses a command line. Words that belong to no option are ignored, as in Apache Kafka's tools.
    pub fn parse(table: &Table, arguments: &[String]) -> Result<Self, String> {
        let mut options = Self { found: Vec::new(), line: arguments.join(" ") };
        let mut rest = arguments.iter().peekable();
        while let Some(word) = rest.next() {
            if !word.starts_with('-') {
                continue;
            }
            if word == "--" {
                break;
            }
            let (name, attached) = match word.split_once('=') {
                Some((name, value)) => (name, Some(value.to_owned())),
                None => (word.as_str(), None),
            };
            let row = table.find(name)?;
            let value = match row.argument {
                Argument::None => None,
                Argument::Required => match attached.or_else(|| rest.next().cloned()) {
                    Some(value) => Some(value),
                    None => return Err(format!("Option {} requires an argument", row.name)),
                },
                Argument::Optional => {
                    attached.or_else(|| rest.next_if(|next| !next.starts_with('-')).cloned())
                }
            };
            options.found.push((row.name, value));
        }
        Ok(options)
    }

    pub fn has(&self, name: &str) -> bool {
        self.found.iter().any(|(found, _)| *found == name)
    }

    /// Returns the original command line.
    pub fn line(&self) -> &str {
        &self.line
    }

    /// All options with their values, in order.
    pub fn all(&self) -> impl Iterator<Item = (&'static str, Option<&str>)> {
        self.found.iter().map(|(name, value)| (*name, value.as_deref()))
    }

    /// All values of an option, in order.
    pub fn values(&self, name: &str) -> impl Iterator<Item = &str> {
        self.found.iter().filter(move |(found, _)| *found == name).filter_map(|(_, value)| value.as_deref())
    }

    /// Returns the non-empty items of an option that takes a comma-separated list and may be repeated.
    pub fn list(&self, name: &str) -> Vec<&str> {
        self.values(name).flat_map(|list| list.split(',')).filter(|item| !item.is_empty()).collect()
    }

    /// The value of an option that may be given once.
    pub fn value(&self, name: &str) -> Result<Option<&str>, String> {
        let mut values = self.values(name);
        match (values.next(), values.next()) {
            (_, Some(_)) => {
                Err(format!("Found multiple arguments for option {name}, but you asked for only one"))
            }
            (value, None) => Ok(value),
        }
    }

    pub fn number<T: std::str::FromStr>(&self, name: &str) -> Result<Option<T>, String> {
        let parsed =
            |text: &str| text.parse().map_err(|_| format!("Cannot parse argument '{text}' of option {name}"));
        self.value(name)?.map(parsed).transpose()
    }

    /// Fails with a usage error if one of these options is missing.
    pub fn require(&self, names: &[&str]) -> Outcome {
        match names.iter().find(|name| !self.has(name)) {
            Some(name) => Err(Exit::Usage(format!("Missing required argument \"[{name}]\""))),
            None => Ok(()),
        }
    }

    /// Fails with a usage error if `name` is given together with one of `others`.
    pub fn exclude(&self, name: &str, others: &[&str]) -> Outcome {
        match others.iter().find(|other| **other != name && self.has(other)) {
            Some(other) if self.has(name) => {
                Err(Exit::Usage(format!("Option \"[{name}]\" can't be used with option \"[{other}]\"")))
            }
            _ => Ok(()),
        }
    }
}
