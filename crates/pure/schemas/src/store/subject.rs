//! Subjects, and the contexts that they are in.

use std::borrow::Borrow;
use std::fmt;
use std::sync::Arc;

use super::error::{Code, StoreError};
use crate::limits::SUBJECT_BYTES_MAX;

/// The context of a subject without a qualifier.
pub const DEFAULT_CONTEXT: &str = ".";

/// The scope whose config and mode are the last fallback of every context.
const ALL_CONTEXTS: &str = ":.__GLOBAL:";

/// A subject, written `name` or `:.context:name`.
///
/// With an empty name it is the scope of a config or a mode: a context, or [all of them](Self::all_contexts).
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Subject(Arc<str>);

impl Subject {
    /// Returns the subject or scope that `text` names. Any text is accepted, as another registry may have stored it.
    pub fn new(text: &str) -> Self {
        let (context, name) = split(text);
        Self::in_context(context, name)
    }

    /// Returns the subject `name` in `context`, which starts with a dot.
    pub fn in_context(context: &str, name: &str) -> Self {
        match context {
            DEFAULT_CONTEXT if !name.starts_with(":.") => Self(name.into()),
            _ => Self(format!(":{context}:{name}").into()),
        }
    }

    /// Returns the subject that `text` names within `context`, unless it has a qualifier of its own.
    pub fn relative(text: &str, context: &str) -> Self {
        if text.starts_with(":.") { Self::new(text) } else { Self::in_context(context, text) }
    }

    /// Returns the context, which starts with a dot.
    pub fn context(&self) -> &str {
        split(&self.0).0
    }

    /// Returns the name without the context.
    pub fn name(&self) -> &str {
        split(&self.0).1
    }

    /// Returns the name with its context.
    pub fn as_str(&self) -> &str {
        &self.0
    }

    /// Returns the scope `:.__GLOBAL:`.
    pub fn all_contexts() -> Self {
        Self(ALL_CONTEXTS.into())
    }

    /// Returns whether this is the scope `:.__GLOBAL:`.
    pub fn is_all_contexts(&self) -> bool {
        self.as_str() == ALL_CONTEXTS
    }

    /// Returns whether this is the scope of the default context, which `/config` and `/mode` name.
    pub fn is_global(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns whether a subject is this one, or is in the context or contexts that this scope names.
    pub(super) fn covers(&self, subject: &Self) -> bool {
        self == subject
            || self.is_all_contexts()
            || (self.name().is_empty() && self.context() == subject.context())
    }

    /// Returns whether the subject matches the parameter `subjectPrefix`, in which `:*:` stands for any context.
    pub fn has_prefix(&self, prefix: &str) -> bool {
        let (context, start) = prefix.strip_prefix(":*:").map_or(split(prefix), |it| (self.context(), it));
        context == self.context() && self.name().starts_with(start)
    }

    /// Checks a subject or scope before something is stored under it.
    pub(super) fn check_scope(&self) -> Result<(), StoreError> {
        let reason = if self.0.len() > SUBJECT_BYTES_MAX {
            format!("it is longer than {SUBJECT_BYTES_MAX} bytes")
        } else if self.0.contains(char::is_control) {
            "it contains a control character".to_owned()
        } else if self.0.starts_with(":*:")
            || (self.0.starts_with(ALL_CONTEXTS) && !self.is_all_contexts())
            || ["__GLOBAL", "__EMPTY"].contains(&self.name())
        {
            "the name is reserved".to_owned()
        } else {
            return Ok(());
        };
        Err(self.invalid(&reason))
    }

    /// Checks a subject before a schema is stored under it.
    pub(super) fn check(&self) -> Result<(), StoreError> {
        if self.name().is_empty() { Err(self.invalid("it has no name")) } else { self.check_scope() }
    }

    fn invalid(&self, reason: &str) -> StoreError {
        let shown: String = self.0.chars().take(100).collect();
        let message =
            format!("The specified subject '{}' is not a valid subject: {reason}", shown.escape_debug());
        StoreError::new(Code::InvalidSubject, message)
    }
}

fn split(text: &str) -> (&str, &str) {
    match text.strip_prefix(':').filter(|rest| rest.starts_with('.')) {
        Some(rest) => rest.split_once(':').unwrap_or((rest, "")),
        None => (DEFAULT_CONTEXT, text),
    }
}

impl Borrow<str> for Subject {
    fn borrow(&self) -> &str {
        &self.0
    }
}

impl fmt::Display for Subject {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(&self.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn qualifier_of_the_default_context_is_dropped() {
        for (text, written, context, name) in [
            ("a", "a", ".", "a"),
            (":.:a", "a", ".", "a"),
            (":.eu:a:b", ":.eu:a:b", ".eu", "a:b"),
            (":.eu", ":.eu:", ".eu", ""),
            (":a:b", ":a:b", ".", ":a:b"),
            (":.::.eu:a", ":.::.eu:a", ".", ":.eu:a"),
        ] {
            let subject = Subject::new(text);
            assert_eq!((subject.as_str(), subject.context(), subject.name()), (written, context, name));
        }
    }

    #[test]
    fn prefix_selects_one_context_unless_it_has_the_wildcard() {
        let matching = |prefix| ["ab", ":.eu:ab", ":.eu:b"].map(|it| Subject::new(it).has_prefix(prefix));
        assert_eq!(matching("a"), [true, false, false]);
        assert_eq!(matching(":.eu:"), [false, true, true]);
        assert_eq!(matching(":*:a"), [true, true, false]);
    }
}
