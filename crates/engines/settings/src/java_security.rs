//! Reads the file that `-Djava.security.properties` names.

use std::collections::BTreeMap;
use std::io;
use std::path::Path;

use ottla_model::properties;

use crate::setting::{INCLUDES_MAX, ReadFile, Setting};
use crate::unapplied::Unapplied;
use crate::value::unquoted;

pub const FILE_PROPERTY: &str = "java.security.properties";

/// Java's security properties, as far as the operator has overridden them.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct JavaSecurity {
    pub properties: BTreeMap<String, Setting>,
    /// Set if Java might have found properties that are missing here.
    pub unreadable: Option<Unapplied>,
    pub warning: Option<String>,
    includes: usize,
}

impl JavaSecurity {
    pub fn read(location: &Setting, read: ReadFile<'_>) -> Self {
        // A second equals sign tells Java to read no other file. The value may also be a URL.
        let path = location.text().unwrap_or_default().trim_start_matches('=');
        let path = unquoted(path).unwrap_or(path);
        let path =
            path.strip_prefix("file:").map_or_else(|| path.to_owned(), |path| path.replace("%20", " "));
        let mut security = Self::default();
        let outcome = match location.value.is_none() || path.contains("://") || path.contains("${") {
            true => Err(io::Error::other("the location is not a literal path")),
            false => security.add_file(Path::new(&path), read),
        };
        let effect = match outcome {
            Ok(()) => format!(
                "only the restrictions on TLS and SASL in {path} are read; its other properties are ignored"
            ),
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                format!("{path} does not exist and is ignored, as in Java")
            }
            Err(error) => {
                let reason = format!("cannot read {path}, which may restrict TLS: {error}");
                security.unreadable = Some(Unapplied::unsupported(&location.source, FILE_PROPERTY, &reason));
                reason
            }
        };
        Self { warning: Some(format!("{}: -D{FILE_PROPERTY}: {effect}", location.source)), ..security }
    }

    fn add_file(&mut self, path: &Path, read: ReadFile<'_>) -> io::Result<()> {
        for property in properties::parse(&read(path)?).map_err(io::Error::other)? {
            let value = property.value.trim();
            if property.name != "include" {
                let source = format!("{}, line {} (-D{FILE_PROPERTY})", path.display(), property.line);
                self.properties.insert(property.name, Setting::new(&source, value));
                continue;
            }
            self.includes += 1;
            if self.includes > INCLUDES_MAX {
                return Err(io::Error::other(format!("more than {INCLUDES_MAX} files are included")));
            }
            let included = self.add_file(&path.with_file_name("").join(value), read);
            included.map_err(|error| io::Error::other(format!("{value}: {error}")))?;
        }
        Ok(())
    }
}
