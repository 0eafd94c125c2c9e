//! Patterns for topic and group names: globs for `ottla`, regular expressions for Apache Kafka's script names.

use std::str::FromStr;

use globset::{GlobBuilder, GlobSet, GlobSetBuilder};
use ottla_auth::{JavaPattern, RuleError};

/// A pattern that cannot be compiled.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum PatternError {
    /// The glob is empty.
    #[error("a name cannot be empty")]
    Empty,
    /// The glob is too large.
    #[error(transparent)]
    Glob(#[from] globset::Error),
    /// The text is not a regular expression. The message is Apache Kafka's.
    #[error("{0} is an invalid regex.")]
    Regex(String),
}

/// A name in which `*` matches any text and `?` any byte. No other character is special.
#[derive(Clone, Debug)]
pub struct Glob {
    text: String,
    matcher: GlobSet,
}

/// Ends every glob and name, because globset's path shortcuts treat a final `/` or `.` specially.
const END: &str = "$";

impl FromStr for Glob {
    type Err = PatternError;

    fn from_str(text: &str) -> Result<Self, PatternError> {
        if text.is_empty() {
            return Err(PatternError::Empty);
        }
        let mut escaped = String::new();
        for character in text.chars() {
            match character {
                // `**` would match path components.
                '*' if escaped.ends_with('*') => {}
                '[' | ']' | '{' | '}' | '\\' => escaped.extend(['\\', character]),
                _ => escaped.push(character),
            }
        }
        let glob = GlobBuilder::new(&(escaped + END)).backslash_escape(true).build()?;
        Ok(Self { text: text.into(), matcher: GlobSetBuilder::new().add(glob).build()? })
    }
}

impl AsRef<str> for Glob {
    fn as_ref(&self) -> &str {
        &self.text
    }
}

impl Glob {
    /// Returns the pattern as it was written.
    pub fn as_str(&self) -> &str {
        &self.text
    }

    /// Returns whether the pattern matches the whole name.
    pub fn matches(&self, name: &str) -> bool {
        self.matcher.is_match(format!("{name}{END}"))
    }
}

/// Returns the sorted names among `all` that the globs match, or every name if there are no globs.
///
/// A glob that equals an existing name selects only that name, because group ids may contain `*` and `?`. A glob
/// without wildcards must exist; otherwise it is returned as the error.
pub fn choose<'a>(all: impl Iterator<Item = &'a str>, globs: &[Glob]) -> Result<Vec<String>, String> {
    let all: std::collections::BTreeSet<&str> = all.collect();
    let exists = |glob: &Glob| all.contains(glob.as_str());
    if let Some(missing) = globs.iter().find(|glob| !glob.text.contains(['*', '?']) && !exists(glob)) {
        return Err(missing.text.clone());
    }
    let selects = |glob: &Glob, name: &str| if exists(glob) { glob.text == name } else { glob.matches(name) };
    let chosen = all.iter().filter(|name| globs.is_empty() || globs.iter().any(|glob| selects(glob, name)));
    Ok(chosen.map(|name| (*name).to_owned()).collect())
}

/// A topic pattern of Apache Kafka's tools: a Java regular expression in which commas separate alternatives.
#[derive(Clone, Debug)]
pub struct TopicRegex(JavaPattern);

impl TopicRegex {
    /// Compiles the pattern, ignoring spaces and surrounding quotes.
    pub fn new(text: &str) -> Result<Self, PatternError> {
        let text = text.trim().replace(',', "|").replace(' ', "");
        let text = text.trim_matches(['"', '\'']);
        JavaPattern::new(text).map(Self).map_err(|_| PatternError::Regex(text.into()))
    }

    /// Returns whether the pattern matches the whole name. Fails if that takes too much backtracking.
    pub fn matches(&self, name: &str) -> Result<bool, RuleError> {
        self.0.matches(name)
    }
}
