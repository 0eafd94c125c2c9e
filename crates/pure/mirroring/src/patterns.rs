//! The regular expressions with which a mirror selects topics, groups, ACLs and configs.

use std::collections::BTreeSet;

use ottla_metadata::configs::mirrors::RECEIPTS_PREFIX;
use ottla_patterns::{Dialect, Pattern, PatternError, compile_budget, match_budget};

use crate::status::HELD;

/// The key with the topics to mirror.
pub const TOPICS_INCLUDE: &str = "topics.include";

/// Topics that hold the state of one cluster. No expression selects them.
pub const INTERNAL: [&str; 5] = [
    "__cluster_metadata",
    "__consumer_offsets",
    "__remote_log_metadata",
    "__share_group_state",
    "__transaction_state",
];

/// A list of Java regular expressions, each of which matches whole names.
#[derive(Clone, Debug, Default)]
pub struct Patterns {
    /// The expressions that match only one name. A mirror can have thousands.
    names: BTreeSet<String>,
    others: Vec<Pattern>,
}

impl Patterns {
    /// Compiles the expressions, or returns a message about the first invalid one.
    pub fn new(expressions: impl IntoIterator<Item = impl AsRef<str>>) -> Result<Self, String> {
        let (mut patterns, budget) = (Self::default(), compile_budget());
        for expression in expressions {
            let text = expression.as_ref();
            match literal(text) {
                Some(name) => drop(patterns.names.insert(name)),
                None => patterns.others.push(match Pattern::compile(text, Dialect::Java, &budget) {
                    Ok(pattern) => pattern,
                    Err(PatternError::Invalid(_)) => {
                        return Err(format!("{text} is not a valid regular expression"));
                    }
                    Err(_) => return Err("the regular expressions are too large to compile".to_owned()),
                }),
            }
        }
        Ok(patterns)
    }

    /// Returns the names that are spelled out.
    pub fn names(&self) -> &BTreeSet<String> {
        &self.names
    }

    /// Returns whether the list matches nothing.
    pub fn is_empty(&self) -> bool {
        self.names.is_empty() && self.others.is_empty()
    }

    /// Returns whether an expression matches the name. One that backtracks too much does not.
    pub fn matches(&self, name: &str) -> bool {
        let budget = match_budget(name.len());
        self.names.contains(name) || self.others.iter().any(|it| it.matches(name, &budget) == Ok(true))
    }

    /// As [`Self::matches`], but an expression that backtracks too much matches. For exclusions.
    pub fn may_match(&self, name: &str) -> bool {
        let budget = match_budget(name.len());
        self.names.contains(name) || self.others.iter().any(|it| it.matches(name, &budget) != Ok(false))
    }
}

/// Splits a config's value at its commas, except those of a repetition such as `{1,3}`.
pub fn split(list: &str) -> Vec<&str> {
    let mut is_in_braces = false;
    let is_separator = move |character| {
        is_in_braces = character == '{' || (is_in_braces && character != '}');
        character == ',' && !is_in_braces
    };
    list.split(is_separator).map(str::trim).filter(|item| !item.is_empty()).collect()
}

/// Returns the expressions for a command's arguments. An argument that is a valid topic name matches only that name.
pub fn of_arguments(arguments: &[String]) -> Vec<String> {
    let expression =
        |text: &str| if is_topic_name(text) { text.replace('.', "\\.") } else { text.to_owned() };
    arguments.iter().flat_map(|argument| split(argument)).map(expression).collect()
}

/// Returns whether a command's arguments can select topics that they do not name.
pub fn is_open(arguments: &[String]) -> bool {
    arguments.is_empty() || of_arguments(arguments).iter().any(|it| literal(it).is_none())
}

/// Returns the only name that an expression matches, if that is evident.
pub fn literal(expression: &str) -> Option<String> {
    let name = expression.replace("\\.", ".");
    (is_topic_name(&name) && name.replace('.', "\\.") == expression).then_some(name)
}

fn is_topic_name(text: &str) -> bool {
    text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"._-".contains(&byte))
}

/// What a mirror copies.
#[derive(Clone, Debug)]
pub struct Selection {
    /// `topics.include`.
    pub topics: Patterns,
    /// The expressions of `topics.include` that have been started, and not stopped since.
    pub started: Patterns,
    topics_exclude: Patterns,
    groups: [Patterns; 2],
    acls: [Patterns; 2],
    configs_exclude: Patterns,
}

impl Selection {
    /// Reads the expressions from a mirror's configs, or returns a message that names an invalid one.
    pub fn new<'a>(get: impl Fn(&str) -> Option<&'a str>) -> Result<Self, String> {
        let list = |key, default| split(get(key).unwrap_or(default));
        let read = |key, default| Patterns::new(list(key, default)).map_err(|why| format!("{key}: {why}"));
        let held = BTreeSet::from_iter(list(HELD, ""));
        Ok(Self {
            topics: read(TOPICS_INCLUDE, "")?,
            started: Patterns::new(list(TOPICS_INCLUDE, "").into_iter().filter(|it| !held.contains(it)))?,
            topics_exclude: read("topics.exclude", "__.*")?,
            groups: [read("groups.include", ".*")?, read("groups.exclude", "")?],
            acls: [read("acls.include", ".*")?, read("acls.exclude", "")?],
            configs_exclude: read("topic.properties.exclude", "")?,
        })
    }

    /// Returns whether a topic is internal or in `topics.exclude`.
    pub fn excludes_topic(&self, name: &str) -> bool {
        INTERNAL.contains(&name) || self.topics_exclude.may_match(name)
    }

    /// Returns whether a group's offsets are copied.
    pub fn has_group(&self, id: &str) -> bool {
        self.groups[0].matches(id) && !self.groups[1].may_match(id) && !id.starts_with(RECEIPTS_PREFIX)
    }

    /// Returns the selected groups if `groups.include` spells out all of them.
    pub fn named_groups(&self) -> Option<impl Iterator<Item = &String>> {
        let Patterns { names, others } = &self.groups[0];
        others.is_empty().then(|| names.iter().filter(|id| self.has_group(id)))
    }

    /// Returns whether the expressions for ACLs select one with this resource name and principal.
    pub fn has_acl(&self, resource: &str, principal: &str) -> bool {
        let ([include, exclude], texts) = (&self.acls, [resource, principal]);
        texts.iter().any(|text| include.matches(text)) && !texts.iter().any(|text| exclude.may_match(text))
    }

    /// Returns whether a topic config is in `topic.properties.exclude`.
    pub fn excludes_config(&self, name: &str) -> bool {
        self.configs_exclude.may_match(name)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn argument_is_a_name_unless_it_has_other_characters() {
        let expressions = of_arguments(&["a.b".into(), "logs-.*, x{1,2}".into()]);
        assert_eq!(expressions, [r"a\.b", "logs-.*", "x{1,2}"]);
        let patterns = Patterns::new(&expressions).unwrap();
        assert_eq!(Vec::from_iter(patterns.names()), ["a.b"]);
        for (name, matches) in
            [("a.b", true), ("a-b", false), ("logs-1", true), ("my-logs-1", false), ("xx", true)]
        {
            assert_eq!(patterns.matches(name), matches, "{name}");
        }
        assert!(Patterns::new(["a.b"]).unwrap().matches("a-b"));
    }

    #[test]
    fn held_expressions_are_not_started_and_internal_topics_are_always_excluded() {
        let configs = [(TOPICS_INCLUDE, "a.*,b"), (HELD, "a.*"), ("topics.exclude", "")];
        let selection = Selection::new(|key| Some(configs.iter().find(|it| it.0 == key)?.1)).unwrap();
        assert!(selection.topics.matches("a1") && !selection.started.matches("a1"));
        assert!(selection.started.matches("b"));
        assert!(selection.excludes_topic("__consumer_offsets") && !selection.excludes_topic("__own"));
        let error = Selection::new(|key| (key == "groups.exclude").then_some("(")).unwrap_err();
        assert_eq!(error, "groups.exclude: ( is not a valid regular expression");
    }
}
