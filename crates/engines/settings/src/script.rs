//! Finds the JVM options in the shell scripts beside `zoo.cfg`, without running them.
//!
//! Every assignment counts, whatever condition surrounds it, so a protection in any branch is found. Variables are
//! expanded and sourced files are followed. The output of a command is unknown.

use std::collections::BTreeMap;
use std::io::ErrorKind;
use std::iter::Peekable;
use std::path::Path;
use std::str::Chars;

use crate::setting::{INCLUDES_MAX, ReadFile};
use crate::unapplied::Unapplied;
use crate::words;

/// Stands in a word for text that only a shell could compute.
const COMPUTED: char = '\u{fffd}';
/// The longest value of a variable that is expanded. It is Linux's limit for one variable.
const VALUE_BYTES_MAX: usize = 128 << 10;

/// What the scripts of one directory set.
#[derive(Default)]
pub struct Scripts {
    /// Each option after its file, in the order of the assignments.
    pub options: Vec<(String, String)>,
    /// Whether a shell might skip some assignments.
    pub has_conditions: bool,
    pub unreadable: Vec<Unapplied>,
    pub warnings: Vec<String>,
    variables: BTreeMap<String, String>,
    includes: usize,
}

impl Scripts {
    /// Reads the two scripts in the order of `zkEnv.sh`. `variables` are those of the process.
    pub fn read(directory: &Path, variables: &BTreeMap<String, String>, read: ReadFile<'_>) -> Self {
        let mut scripts = Self { variables: variables.clone(), ..Self::default() };
        // The caller has these options already, with their variables as the source.
        scripts.variables.retain(|name, _| !holds_server_options(name));
        scripts
            .variables
            .insert("ZOOCFGDIR".to_owned(), Path::new(".").join(directory).display().to_string());
        for name in ["zookeeper-env.sh", "java.env"] {
            scripts.add_file(&directory.join(name), read);
        }
        scripts
    }

    /// Returns whether a part of `option` is unknown.
    pub fn is_computed(option: &str) -> bool {
        option.contains(COMPUTED)
    }

    /// Returns whether the file exists.
    fn add_file(&mut self, path: &Path, read: ReadFile<'_>) -> bool {
        let source = path.display().to_string();
        let text = match read(path) {
            Ok(text) => text.replace("\r\n", "\n").replace('\r', "\n"),
            Err(error) if error.kind() == ErrorKind::NotFound => return false,
            Err(error) => {
                self.unreadable.push(Unapplied::new(
                    &source,
                    "JVM options",
                    format!("cannot read the file: {error}"),
                ));
                return true;
            }
        };
        let (mut rest, mut previous) = (text.chars().peekable(), String::new());
        while let Some(word) = self.next_word(&mut rest) {
            self.has_conditions |= ["if", "case", "&&", "||"].contains(&word.as_str());
            if ["source", "."].contains(&previous.as_str()) {
                self.include(path, &word, read);
            } else if word.starts_with("-D") {
                // An element of an array, or an assignment that lacks its quotes.
                self.add_options(&source, &word);
            } else if let Some((name, value)) = word.split_once('=') {
                self.assign(&source, name, value);
            }
            previous = word;
        }
        true
    }

    fn include(&mut self, script: &Path, file: &str, read: ReadFile<'_>) {
        let source = script.display().to_string();
        self.includes += 1;
        if self.includes > INCLUDES_MAX {
            return self.unreadable.push(Unapplied::new(
                &source,
                file,
                format!("more than {INCLUDES_MAX} files are sourced"),
            ));
        }
        // A computed directory is usually that of the script.
        let beside = script.with_file_name("").join(file.trim_start_matches([COMPUTED, '/']));
        if !self.add_file(Path::new(file), read) && !self.add_file(&beside, read) {
            self.warnings
                .push(format!("{source}: cannot find the sourced file {file}; its JVM options are not read"));
        }
    }

    fn assign(&mut self, source: &str, target: &str, value: &str) {
        let name = target.trim_end_matches('+');
        if holds_server_options(name) {
            return self.add_options(source, value);
        }
        let earlier = self.variables.remove(name).unwrap_or_default();
        let value = match target.ends_with('+') {
            true => earlier + value,
            // Keeps the options of both branches.
            false if self.has_conditions && earlier.contains("-D") => format!("{earlier} {value}"),
            false if self.has_conditions && !earlier.is_empty() && earlier != value => {
                format!("{COMPUTED} {value}")
            }
            false => value.to_owned(),
        };
        self.variables.insert(name.to_owned(), value);
    }

    fn add_options(&mut self, source: &str, options: &str) {
        for word in words::of_script_variable(options) {
            match word.trim_start_matches(COMPUTED) {
                "" => self
                    .warnings
                    .push(format!("{source}: JVM options from a command or an unset variable are not read")),
                option => self.options.push((source.to_owned(), option.to_owned())),
            }
        }
    }

    /// Returns the next word, without its quotes and with its variables expanded.
    fn next_word(&self, rest: &mut Peekable<Chars<'_>>) -> Option<String> {
        let (mut word, mut quote) = (String::new(), None);
        while let Some(next) = rest.next() {
            match (quote, next) {
                (Some(open), _) if next == open => quote = None,
                (Some('\''), _) => word.push(next),
                (_, '\\') => word.extend(rest.next().filter(|escaped| *escaped != '\n')),
                (_, '$') => word += &self.expand(rest),
                (_, '`') => word += &output_of(&enclosed(rest, '`', '`')),
                (None, '"' | '\'') => quote = Some(next),
                (None, '#') if word.is_empty() => _ = rest.find(|next| *next == '\n'),
                (None, _) if next.is_whitespace() || matches!(next, ';' | '(' | ')') => {
                    if !word.is_empty() {
                        break;
                    }
                }
                _ => word.push(next),
            }
        }
        Some(word).filter(|word| !word.is_empty())
    }

    /// Returns the value of the expression after a `$`.
    fn expand(&self, rest: &mut Peekable<Chars<'_>>) -> String {
        let is_name = |letter: &char| letter.is_ascii_alphanumeric() || *letter == '_';
        let expression = match rest.next_if(|next| matches!(next, '(' | '{')) {
            Some('(') => return output_of(&enclosed(rest, '(', ')')),
            Some(_) => enclosed(rest, '{', '}'),
            None => std::iter::from_fn(|| rest.next_if(is_name)).collect(),
        };
        let (name, operation) = expression.split_at(expression.chars().take_while(is_name).count());
        let default = operation.trim_start_matches(':').strip_prefix(['-', '=']);
        match (self.variables.get(name).filter(|value| value.len() <= VALUE_BYTES_MAX), default) {
            (Some(value), Some(_)) if !value.is_empty() => value.clone(),
            (_, Some(default)) => default.replace(['"', '\''], "").replace('$', &COMPUTED.to_string()),
            (Some(value), None) if operation.is_empty() => value.clone(),
            // The earlier options of such a variable have been recorded.
            _ if holds_server_options(name) => String::new(),
            _ => output_of(operation),
        }
    }
}

/// Returns whether a start script passes the variable to a server's JVM. Debian's passes `JAVA_OPTS`.
fn holds_server_options(variable: &str) -> bool {
    ["SERVER_JVMFLAGS", "JVMFLAGS", "JAVA_OPTS", "EXTRA_ARGS", "JAVA_TOOL_OPTIONS"].contains(&variable)
        || variable.ends_with("_JAVA_OPTIONS")
        || variable.starts_with("KAFKA_") && variable.ends_with("_OPTS")
}

/// Returns a stand-in for the output of a command, with the `-D` options that the command mentions.
fn output_of(command: &str) -> String {
    let options = command.split([' ', '\n', '"', '\'', '+']).filter(|word| word.starts_with("-D"));
    options.fold(COMPUTED.to_string(), |output, option| format!("{output} {option}{COMPUTED}"))
}

/// Returns the text up to the `close` that matches an `open` which has been read.
fn enclosed(rest: &mut Peekable<Chars<'_>>, open: char, close: char) -> String {
    let mut depth = 1;
    let is_inside = |next: &char| {
        depth += if *next == close { -1 } else { i32::from(*next == open) };
        depth > 0
    };
    rest.take_while(is_inside).collect()
}
