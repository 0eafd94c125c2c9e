//! Config providers (KIP-297, KIP-421): resolves references such as `${env:NAME}` or `${file:/path:key}`.
//!
//! The three providers that come with Apache Kafka are built in, with their allow-lists, and so are Strimzi's two for
//! Kubernetes. A provider is examined only when a value refers to it, so an unused one that is incomplete or
//! unavailable does no harm. Messages name variables, paths and keys, but never a value. The caller decides whether an
//! unresolved reference matters.

#![warn(missing_docs)]

mod kubernetes;

use std::collections::BTreeMap;
use std::path::{Component, Path, PathBuf};

use ottla_auth::JavaPattern;
use ottla_model::{properties, text};

const PROVIDERS: &str = "config.providers";
const ALLOWLIST: &str = "param.allowlist.pattern";
const PACKAGE: &str = "org.apache.kafka.common.config.provider.";

/// The providers that a set of properties declares.
#[derive(Debug)]
pub struct Providers {
    /// `config.providers` and `config.providers.*`
    configs: BTreeMap<String, String>,
}

/// A value whose references have been replaced.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Resolved {
    /// The resulting value.
    pub value: String,
    /// A message for each reference that an allow-list excludes. It stays in the value as written, as in Kafka.
    pub warnings: Vec<String>,
}

/// The reason why a reference has no value.
enum Failure {
    NotAllowed(String),
    Unresolved(String),
}

/// Returns whether the config `name` declares or configures providers.
pub fn is_provider_config(name: &str) -> bool {
    name.strip_prefix(PROVIDERS).is_some_and(|rest| rest.is_empty() || rest.starts_with('.'))
}

impl Providers {
    /// Collects the providers' configs from name-value pairs. Of duplicate names, the last one takes effect.
    pub fn new<N: AsRef<str>, V: AsRef<str>>(pairs: impl IntoIterator<Item = (N, V)>) -> Self {
        let own = pairs.into_iter().filter(|(name, _)| is_provider_config(name.as_ref()));
        let owned =
            own.map(|(name, value)| (name.as_ref().to_owned(), value.as_ref().trim_ascii().to_owned()));
        Self { configs: owned.collect() }
    }

    /// Replaces each `${provider:key}` and `${provider:path:key}` whose provider is listed in `config.providers`.
    ///
    /// # Errors
    /// Returns a message if a provider is unavailable, or if its variable, file or key does not exist.
    pub fn resolve(&self, value: &str) -> Result<Resolved, String> {
        self.resolve_with(value, |provider, key| self.get(provider, key))
    }

    /// Resolves a value that is in use again. Returns `None` while a part of it is missing or blank, as it is when its
    /// file is being replaced.
    pub fn resolve_again(&self, value: &str) -> Option<String> {
        let get = |provider: &str, key: &str| match self.get(provider, key)? {
            part if part.trim().is_empty() => Err(Failure::Unresolved(format!("{key} is blank"))),
            part => Ok(part),
        };
        self.resolve_with(value, get).ok().map(|resolved| resolved.value)
    }

    fn resolve_with(
        &self,
        value: &str,
        get: impl Fn(&str, &str) -> Result<String, Failure>,
    ) -> Result<Resolved, String> {
        let mut resolved = Resolved::default();
        let mut rest = value;
        while let Some((before, after)) = rest.split_once("${")
            && let Some((reference, after)) = after.split_once('}')
        {
            resolved.value.push_str(before);
            let as_written = format!("${{{reference}}}");
            let declared = reference.split_once(':').filter(|(provider, _)| self.is_declared(provider));
            resolved.value += &match declared.map(|(provider, key)| get(provider, key)) {
                None => as_written,
                Some(Ok(value)) => value,
                Some(Err(Failure::NotAllowed(why))) => {
                    resolved.warnings.push(format!("{as_written} is not replaced: {why}"));
                    as_written
                }
                Some(Err(Failure::Unresolved(why))) => return Err(why),
            };
            rest = after;
        }
        resolved.value.push_str(rest);
        Ok(resolved)
    }

    /// Like [`Self::resolve`], for a value such as a password, in which the text of a reference must not stay.
    ///
    /// # Errors
    /// Also fails if an allow-list excludes a reference, or if the value or a quoted part of it is nothing but a
    /// reference to a provider that is not declared.
    pub fn resolve_fully(&self, value: &str) -> Result<Resolved, String> {
        let mut references =
            value.split(['"', '\'']).filter_map(|part| part.trim().strip_prefix("${")?.strip_suffix('}'));
        if references.any(|it| it.split_once(':').is_none_or(|(provider, _)| !self.is_declared(provider))) {
            return Err(format!(
                "a reference of the form ${{...}} is not replaced, because it names no provider in {PROVIDERS}"
            ));
        }
        let mut resolved = self.resolve(value)?;
        resolved.warnings.pop().map_or(Ok(resolved), Err)
    }

    /// Returns the name of each declared provider's `allowlist.pattern` that cannot be compiled, with the reason.
    pub fn invalid_patterns(&self) -> impl Iterator<Item = (String, String)> {
        let declared = self.configs.get(PROVIDERS).into_iter().flat_map(|names| names.split(','));
        declared.map(str::trim).filter_map(|provider| {
            let error = JavaPattern::new(self.config(provider, ALLOWLIST)?).err()?;
            Some((format!("{PROVIDERS}.{provider}.{ALLOWLIST}"), error.to_string()))
        })
    }

    fn is_declared(&self, provider: &str) -> bool {
        let names = self.configs.get(PROVIDERS).map_or("", String::as_str);
        !provider.is_empty() && names.split(',').any(|name| name.trim() == provider)
    }

    fn config(&self, provider: &str, name: &str) -> Option<&str> {
        self.configs.get(&format!("{PROVIDERS}.{provider}.{name}")).map(String::as_str)
    }

    /// Looks up `key`, which is `path:key` for files and directories.
    fn get(&self, provider: &str, key: &str) -> Result<String, Failure> {
        let unresolved = |why| Err(Failure::Unresolved(why));
        let Some(class) = self.config(provider, "class") else {
            return unresolved(format!("{PROVIDERS}.{provider}.class is not set"));
        };
        if let Some(kind) = kubernetes::Kind::of_class(class) {
            // Configs are trimmed, so a line break as the separator arrives empty.
            let separator = self.config(provider, "param.separator").filter(|it| !it.is_empty());
            return kind.get(key, separator.unwrap_or("\n")).map_err(Failure::Unresolved);
        }
        match class.strip_prefix(PACKAGE) {
            Some("EnvVarConfigProvider") => self.variable(provider, key.rsplit(':').next().unwrap_or(key)),
            Some("FileConfigProvider") => {
                let (path, key) = split_path(key)?;
                let file = properties::parse(&self.read(provider, path)?)
                    .map_err(|error| Failure::Unresolved(format!("{path}, {error}")))?;
                match file.into_iter().rfind(|property| property.name == key) {
                    Some(property) => Ok(property.value),
                    None => unresolved(format!("{path} has no property {key}")),
                }
            }
            Some("DirectoryConfigProvider") => match split_path(key)? {
                (_, name) if name.contains('/') => {
                    unresolved(format!("{name} is not a file name: it contains a slash"))
                }
                (directory, name) => self.read(provider, &format!("{directory}/{name}")),
            },
            _ => unresolved(format!(
                "{PROVIDERS}.{provider}.class={class}: only EnvVarConfigProvider, FileConfigProvider and \
                 DirectoryConfigProvider of Apache Kafka, and Strimzi's providers for Kubernetes, are available"
            )),
        }
    }

    /// Returns an environment variable whose whole name matches `allowlist.pattern`.
    fn variable(&self, provider: &str, name: &str) -> Result<String, Failure> {
        if let Some(pattern) = self.config(provider, ALLOWLIST) {
            let is_allowed = JavaPattern::new(pattern).and_then(|pattern| pattern.matches(name));
            if !is_allowed.map_err(|error| Failure::Unresolved(format!("allowlist.pattern: {error}")))? {
                return Err(Failure::NotAllowed(format!(
                    "{name} does not match allowlist.pattern {pattern}"
                )));
            }
        }
        std::env::var(name)
            .map_err(|_| Failure::Unresolved(format!("environment variable {name} is not set")))
    }

    /// Reads a file that is within `allowed.paths`, if that is set.
    fn read(&self, provider: &str, path: &str) -> Result<String, Failure> {
        let mut file = PathBuf::from(path);
        if let Some(allowed) = self.config(provider, "param.allowed.paths").filter(|list| !list.is_empty()) {
            file = normalized(path);
            let mut roots = allowed.split(',').map(str::trim_ascii).filter(|root| !root.is_empty());
            let escapes = file.components().any(|part| part == Component::ParentDir);
            if escapes || !roots.any(|root| file.starts_with(normalized(root))) {
                return Err(Failure::NotAllowed(format!("{path} is not within allowed.paths")));
            }
        }
        let unreadable = |error| Failure::Unresolved(format!("cannot read {path}: {error}"));
        Ok(text::decode(&std::fs::read(file).map_err(unreadable)?))
    }
}

/// Splits `path:key` at the first colon, as Kafka does. If that path does not exist, the path may contain colons.
fn split_path(reference: &str) -> Result<(&str, &str), Failure> {
    let first = reference.split_once(':').filter(|(path, _)| Path::new(path).exists());
    first.or_else(|| reference.rsplit_once(':')).ok_or_else(|| {
        Failure::Unresolved(format!("${{...:{reference}}} has no path: expected ${{provider:path:key}}"))
    })
}

/// Resolves `..` without accessing the file system. Symbolic links are not followed, as in Kafka.
fn normalized(path: &str) -> PathBuf {
    let mut result = PathBuf::new();
    for part in Path::new(path).components() {
        match (part, result.components().next_back()) {
            (Component::ParentDir, Some(Component::Normal(_))) => _ = result.pop(),
            _ => result.push(part),
        }
    }
    result
}

#[cfg(test)]
mod tests {
    use super::*;

    fn providers(params: &[(&str, &str)]) -> Providers {
        let class =
            |name: &str, class: &str| (format!("{PROVIDERS}.{name}.class"), format!("{PACKAGE}{class}"));
        let mut pairs = vec![
            (PROVIDERS.to_owned(), "env,file, dir,classless,vault".to_owned()),
            class("env", "EnvVarConfigProvider"),
            class("file", "FileConfigProvider"),
            class("dir", "DirectoryConfigProvider"),
            class("vault", "VaultProvider"),
        ];
        pairs.extend(params.iter().map(|(name, value)| (format!("{PROVIDERS}.{name}"), (*value).to_owned())));
        Providers::new(pairs)
    }

    /// Returns a directory with the files `secret`, `open/file` and `open-too/file`, and its path.
    fn files() -> (tempfile::TempDir, String) {
        let dir = tempfile::tempdir().unwrap();
        std::fs::write(dir.path().join("secret"), "key=hidden").unwrap();
        for name in ["open", "open-too"] {
            std::fs::create_dir(dir.path().join(name)).unwrap();
            std::fs::write(dir.path().join(name).join("file"), "\u{feff}key=a=ü\r\nb\\:c=d").unwrap();
        }
        let path = dir.path().display().to_string();
        (dir, path)
    }

    #[test]
    fn values_come_from_files_directories_and_the_environment() {
        let (_dir, path) = files();
        for (value, expected) in [
            (format!("<${{file:{path}/open/file:key}}>${{file:{path}/open/file:b:c}}"), "<a=ü>d"),
            (format!("${{dir:{path}:secret}}"), "key=hidden"),
            ("${env:PATH}".to_owned(), std::env::var("PATH").unwrap().as_str()),
            ("${other:x} ${env} ${open".to_owned(), "${other:x} ${env} ${open"),
        ] {
            let expected = Resolved { value: expected.to_owned(), warnings: Vec::new() };
            assert_eq!(providers(&[]).resolve(&value), Ok(expected));
        }
    }

    #[test]
    fn unresolved_reference_is_an_error_that_names_the_cause() {
        let (_dir, path) = files();
        for (value, why) in [
            (format!("${{file:{path}/secret:no}}"), "has no property no"),
            (format!("${{file:{path}/missing:key}}"), "cannot read"),
            (format!("${{dir:{path}:open/file}}"), "contains a slash"),
            ("${file:key}".to_owned(), "has no path"),
            ("${env:NO_SUCH_VARIABLE}".to_owned(), "environment variable NO_SUCH_VARIABLE is not set"),
            ("${classless:x}".to_owned(), "config.providers.classless.class is not set"),
            ("${vault:x}".to_owned(), "only EnvVarConfigProvider"),
        ] {
            let error = providers(&[]).resolve(&value).unwrap_err();
            assert!(error.contains(why), "{value}: {error}");
        }
    }

    #[test]
    fn value_in_use_is_not_resolved_again_while_a_part_is_blank_or_missing() {
        let (dir, path) = files();
        std::fs::write(dir.path().join("blank"), "\n").unwrap();
        let again = |name| providers(&[]).resolve_again(&format!("password='${{dir:{path}:{name}}}'"));
        assert_eq!(
            ["secret", "blank", "missing"].map(again),
            [Some("password='key=hidden'".into()), None, None]
        );
    }

    fn is_read(param: &str, allowed: &str, reference: &str) -> bool {
        let resolved = providers(&[(param, allowed)]).resolve(reference).unwrap();
        assert_eq!(resolved.warnings.len(), usize::from(resolved.value == reference));
        resolved.warnings.is_empty()
    }

    #[test]
    fn variable_is_read_only_if_the_pattern_matches_its_whole_name() {
        let is_read = |pattern| is_read("env.param.allowlist.pattern", pattern, "${env:PATH}");
        for pattern in ["PATH", "KAFKA_.*|PA.*", "^P\\w+$", "(?i)path", "^(?!AWS_).*", r"\QPA\E\p{Upper}++"] {
            assert!(is_read(pattern), "{pattern}");
        }
        for pattern in ["", "PAT", "ATH", "PA|TH", "KAFKA_.*", "(?!P).*"] {
            assert!(!is_read(pattern), "{pattern}");
        }
    }

    #[test]
    fn file_is_read_only_within_the_allowed_paths() {
        let (_dir, path) = files();
        let allowed = format!("/nowhere, {path}/open,");
        for (directory, name, expected) in [
            ("open", "file", true),
            ("open-too/../open", "file", true),
            ("open-too", "file", false),
            ("open/..", "secret", false),
        ] {
            let file = format!("${{file:{path}/{directory}/{name}:key}}");
            assert_eq!(is_read("file.param.allowed.paths", &allowed, &file), expected, "{file}");
            let entry = format!("${{dir:{path}/{directory}:{name}}}");
            assert_eq!(is_read("dir.param.allowed.paths", &allowed, &entry), expected, "{entry}");
        }
        assert!(is_read("dir.param.allowed.paths", "", &format!("${{dir:{path}:secret}}")));
    }
}
