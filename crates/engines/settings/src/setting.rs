//! A setting with its source, and the files that settings come from.

use std::path::Path;
use std::{fs, io};

use ottla_auth::Secret;
use ottla_model::text;

/// The most files that one script or one file of security properties may include, directly or not.
pub const INCLUDES_MAX: usize = 16;

/// Returns the text of a file.
pub type ReadFile<'a> = &'a dyn Fn(&Path) -> io::Result<String>;

/// Reads a file in UTF-8, UTF-16 or ISO 8859-1.
pub fn read_text(path: &Path) -> io::Result<String> {
    fs::read(path).map(|bytes| text::decode(&bytes))
}

/// A value and the place where it was set.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Setting {
    /// The variable, or the file and the line.
    pub source: String,
    /// `None` if only running a shell script would give the value.
    pub value: Option<Secret>,
}

impl Setting {
    /// Returns a setting whose value is known.
    pub fn new(source: &str, value: &str) -> Self {
        Self { source: source.to_owned(), value: Some(value.into()) }
    }

    /// Returns the value if it is known.
    pub fn text(&self) -> Option<&str> {
        self.value.as_ref().map(Secret::expose)
    }
}
