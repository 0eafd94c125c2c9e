//! `ssl.principal.mapping.rules` (KIP-371).

use super::pattern::{JavaPattern, Matches};
use super::{Case, RuleError};
use crate::quote;

/// A list of rules, of which the first that matches a whole distinguished name gives the user name.
#[derive(Clone, Debug)]
pub struct SslPrincipalMapper {
    rules: Vec<Rule>,
}

#[derive(Clone, Debug)]
enum Rule {
    Default,
    Replace { pattern: Box<JavaPattern>, replacement: String, case: Case },
}

impl Default for SslPrincipalMapper {
    fn default() -> Self {
        Self { rules: vec![Rule::Default] }
    }
}

impl SslPrincipalMapper {
    /// Parses a comma-separated list of `DEFAULT` and `RULE:pattern/replacement/[L|U]`.
    pub fn parse(text: &str) -> Result<Self, RuleError> {
        let mut rules = Vec::new();
        let mut rest = text.trim();
        while !rest.is_empty() {
            let invalid = || {
                RuleError(format!(
                    "invalid rule at {rest}: expected DEFAULT or RULE:pattern/replacement/[L|U]"
                ))
            };
            let (rule, tail) = if let Some(body) = rest.strip_prefix("RULE:") {
                let (pattern, body) = split_at_slash(body).ok_or_else(invalid)?;
                let (replacement, body) = split_at_slash(body).ok_or_else(invalid)?;
                let (flag, tail) = body.split_once(',').unwrap_or((body, ""));
                let case = Case::parse(flag.trim_end()).ok_or_else(invalid)?;
                let pattern = Box::new(JavaPattern::new(pattern)?);
                (Some(Rule::Replace { pattern, replacement: replacement.to_owned(), case }), tail)
            } else {
                let (word, tail) = rest.split_once(',').unwrap_or((rest, ""));
                match word.trim_end() {
                    "DEFAULT" => (Some(Rule::Default), tail),
                    "" => (None, tail),
                    _ => return Err(invalid()),
                }
            };
            rules.extend(rule);
            rest = tail.trim_start();
        }
        Ok(Self { rules })
    }

    /// Returns the user name for a subject in Java's RFC 2253 form. After an error the connection must be closed.
    pub fn map(&self, distinguished_name: &str) -> Result<String, RuleError> {
        for rule in &self.rules {
            let Rule::Replace { pattern, replacement, case } = rule else {
                return Ok(distinguished_name.to_owned());
            };
            if pattern.matches(distinguished_name)? {
                return Ok(case.apply(pattern.replace(distinguished_name, replacement, Matches::All)?));
            }
        }
        Err(RuleError(format!(
            "no rule of ssl.principal.mapping.rules matches {}",
            quote(distinguished_name)
        )))
    }
}

/// Splits at the first slash that no backslash escapes.
fn split_at_slash(text: &str) -> Option<(&str, &str)> {
    let mut is_escaped = false;
    let slash = text.bytes().position(|byte| {
        let is_end = byte == b'/' && !is_escaped;
        is_escaped = byte == b'\\' && !is_escaped;
        is_end
    })?;
    Some((&text[..slash], &text[slash + 1..]))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn map(rules: &str, name: &str) -> Result<String, RuleError> {
        SslPrincipalMapper::parse(rules).unwrap().map(name)
    }

    #[test]
    fn first_matching_rule_gives_the_name() {
        let rules = "RULE:^CN=(.*?),OU=Apps.*$/$1/ ,\n RULE:^CN=(.*?),OU=(.*?),O=.*$/$1@$2/L,, DEFAULT";
        assert_eq!(map(rules, "CN=Billing,OU=Apps,O=Shop").unwrap(), "Billing");
        assert_eq!(map(rules, "CN=Ann,OU=Staff,O=Shop").unwrap(), "ann@staff");
        assert_eq!(map(rules, r"CN=Lee\, Ann").unwrap(), r"CN=Lee\, Ann");
        assert_eq!(SslPrincipalMapper::default().map("CN=a,O=b").unwrap(), "CN=a,O=b");
    }

    #[test]
    fn name_is_rejected_unless_a_rule_matches_all_of_it() {
        for rules in ["RULE:CN=([a-z]+)/$1/", "RULE:CN=a|nothing/x/", ""] {
            let error = map(rules, "CN=a,O=b\n").unwrap_err().to_string();
            assert_eq!(error, r#"no rule of ssl.principal.mapping.rules matches "CN=a,O=b\n""#);
        }
        assert!(map(r"RULE:CN=(\w+)/$1/", "CN=jürgen").is_err());
    }

    #[test]
    fn patterns_and_replacements_work_as_in_java() {
        for (rule, name, expected) in [
            (r"RULE:^CN=([^,]*)\/(.*)$/$2\/$1_x/U", "CN=a/b", "B/A_X"),
            (r"RULE:^CN=(a)(b)?$/$10$2$3\$/", "CN=a", "a0$3$"),
            (r"RULE:^(?=.*OU=x)CN=(?<user>[\w.]+),.*$/${user}/", "CN=a.b,OU=x", "a.b"),
            (r"RULE:^\Q1.2=#\E(\p{Alnum}+)\,\D\S$/$1/", "1.2=#16ab,CN", "16ab"),
            (r"RULE:(?i)^cn=([a-z]+),.*$/$1/", "CN=Ann,O=b", "Ann"),
            (r"RULE:^.*[Cc][Nn]=([a-zA-Z0-9.]*).*$/$1/L", "O=x,CN=Host.A,C=b", "host.a"),
            // The empty match at the end is replaced too.
            ("RULE:.*/admin/", "CN=a", "adminadmin"),
            // The replacement searches again, without the need to match everything.
            ("RULE:CN=(.*?)/$1-/", "CN=a", "-a"),
        ] {
            assert_eq!(map(rule, name).as_deref(), Ok(expected), "{rule}");
        }
        assert!(map("RULE:^CN=a$/$1/", "CN=a").is_err());
    }

    #[test]
    fn invalid_rules_are_rejected() {
        for rules in
            ["default", "DEFAULT/L", "RULE:a/b", "RULE:a/b/X", "RULE:a/b/LU", "RULE:(/b/", r"RULE:a\/b/"]
        {
            assert!(SslPrincipalMapper::parse(rules).is_err(), "{rules}");
        }
    }
}
