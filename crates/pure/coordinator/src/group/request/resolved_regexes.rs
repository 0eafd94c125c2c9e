//! Matches regular expressions against topic names, outside the coordinator.

use ottla_metadata::MetadataImage;
use ottla_model::Offset;
use ottla_patterns::{Dialect, Pattern};
use ottla_protocol::Str;

/// The topics that a group's regular expressions match.
#[derive(Debug)]
pub struct ResolvedRegexes {
    /// The offset of the image whose topics were matched.
    pub(crate) version: Offset,
    /// Each expression with its sorted topics.
    pub(crate) topics: Vec<(Str, Vec<Str>)>,
}

impl ResolvedRegexes {
    /// Matches each expression against the whole name of every topic, and keeps those that the member `may_describe`.
    /// An invalid expression, which only another broker can have stored, matches nothing.
    ///
    /// Gives up and returns `None` as soon as the caller's time limit `is_exceeded`, or one match takes too long.
    pub fn new(
        regexes: Vec<Str>,
        image: &MetadataImage,
        may_describe: impl Fn(&str) -> bool,
        is_exceeded: impl Fn() -> bool,
    ) -> Option<Self> {
        let resolve = |regex: Str| {
            if is_exceeded() {
                return None;
            }
            let mut topics = Vec::new();
            match Pattern::new(&regex, Dialect::Re2) {
                Ok(compiled) => {
                    for topic in image.topics.iter_by_name("") {
                        if is_exceeded() {
                            return None;
                        }
                        if compiled.matches_name(&topic.name).ok()? && may_describe(&topic.name) {
                            topics.push(Str::from(&*topic.name));
                        }
                    }
                }
                Err(reason) => {
                    tracing::warn!(
                        regex = regex.as_str(),
                        "ignoring a member's invalid regular expression: {reason}"
                    )
                }
            }
            Some((regex, topics))
        };
        Some(Self {
            version: image.provenance.offset,
            topics: regexes.into_iter().map(resolve).collect::<Option<_>>()?,
        })
    }
}
