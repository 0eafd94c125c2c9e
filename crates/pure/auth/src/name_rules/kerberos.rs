//! `sasl.kerberos.principal.to.local.rules`.

use super::pattern::{JavaPattern, Matches};
use super::{Case, RuleError};
use crate::quote;

/// A list of rules, of which the first that applies to a Kerberos principal gives the user name.
#[derive(Clone, Debug)]
pub struct KerberosNameMapper {
    /// `None` is the rule `DEFAULT`.
    rules: Vec<Option<Rule>>,
}

/// `RULE:[components:format](filter)s/pattern/replacement/g/L`.
#[derive(Clone, Debug)]
struct Rule {
    components: usize,
    format: String,
    filter: Option<JavaPattern>,
    substitution: Option<(JavaPattern, String, Matches)>,
    case: Case,
}

impl KerberosNameMapper {
    /// Parses a comma-separated list of rules.
    pub fn parse(text: &str) -> Result<Self, RuleError> {
        let rules = text.split(',').map(str::trim).filter(|rule| !rule.is_empty());
        let rules = rules.map(|rule| if rule == "DEFAULT" { Ok(None) } else { Rule::parse(rule).map(Some) });
        Ok(Self { rules: rules.collect::<Result<_, _>>()? })
    }

    /// Returns the user name for `name@REALM` or `name/host@REALM`. `DEFAULT` applies to `default_realm` only.
    pub fn map(&self, principal: &str, default_realm: &str) -> Result<String, RuleError> {
        let error =
            |problem: &str| RuleError(format!("the Kerberos principal {} {problem}", quote(principal)));
        let (name, realm) = principal.split_once('@').ok_or_else(|| error("has no realm"))?;
        let parts: Vec<_> = [realm].into_iter().chain(name.split('/')).collect();
        // A backslash escapes a separator, which would make two principals look alike.
        if parts.len() > 3 || realm.contains(['/', '@']) || principal.contains('\\') {
            return Err(error("is not of the form name@REALM or name/host@REALM"));
        }
        for rule in &self.rules {
            let user = match rule {
                None => (realm == default_realm).then(|| parts[1].to_owned()),
                Some(rule) => rule.apply(&parts)?,
            };
            match user {
                Some(user) if user.contains(['/', '@']) => {
                    return Err(error("maps to a name with '/' or '@'"));
                }
                Some(user) => return Ok(user),
                None => {}
            }
        }
        Err(error("matches no rule of sasl.kerberos.principal.to.local.rules"))
    }
}

impl Rule {
    fn parse(text: &str) -> Result<Self, RuleError> {
        let invalid = || {
            RuleError(format!(
                "invalid rule {text}: expected DEFAULT or RULE:[n:format](filter)s/pattern/replacement/[g][/L|/U]"
            ))
        };
        let (head, mut rest) =
            text.strip_prefix("RULE:[").and_then(|rest| rest.split_once(']')).ok_or_else(invalid)?;
        let (components, format) = head.split_once(':').ok_or_else(invalid)?;
        let (mut filter, mut substitution) = (None, None);
        if let Some((pattern, tail)) = rest.strip_prefix('(').and_then(|rest| rest.split_once(')')) {
            (filter, rest) = (Some(JavaPattern::new(pattern)?), tail);
        }
        if let Some(body) = rest.strip_prefix("s/") {
            let (pattern, body) = body.split_once('/').ok_or_else(invalid)?;
            let (replacement, tail) = body.split_once('/').ok_or_else(invalid)?;
            let (matches, tail) =
                tail.strip_prefix('g').map_or((Matches::First, tail), |t| (Matches::All, t));
            (substitution, rest) =
                (Some((JavaPattern::new(pattern)?, replacement.to_owned(), matches)), tail);
        }
        let case = Case::parse(rest.strip_prefix('/').unwrap_or(rest)).ok_or_else(invalid)?;
        let components = components.parse().map_err(|_| invalid())?;
        Ok(Self { components, format: format.to_owned(), filter, substitution, case })
    }

    /// Applies the rule to the realm (`$0`) and the components (`$1`, `$2`) of a principal.
    fn apply(&self, parts: &[&str]) -> Result<Option<String>, RuleError> {
        if parts.len() - 1 != self.components {
            return Ok(None);
        }
        let mut pieces = self.format.split('$');
        let mut name = pieces.next().unwrap_or_default().to_owned();
        for piece in pieces {
            let text = piece.trim_start_matches(|c: char| c.is_ascii_digit());
            let part =
                piece[..piece.len() - text.len()].parse().ok().and_then(|index: usize| parts.get(index));
            name +=
                part.ok_or_else(|| RuleError(format!("invalid component in the format {}", self.format)))?;
            name += text;
        }
        if let Some(filter) = &self.filter
            && !filter.matches(&name)?
        {
            return Ok(None);
        }
        if let Some((pattern, replacement, matches)) = &self.substitution {
            name = pattern.replace(&name, replacement, *matches)?;
        }
        Ok(Some(self.case.apply(name)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn map(rules: &str, principal: &str) -> Result<String, RuleError> {
        KerberosNameMapper::parse(rules).unwrap().map(principal, "HOME.TEST")
    }

    #[test]
    fn default_rule_applies_to_the_default_realm_only() {
        assert_eq!(map("DEFAULT", "ann@HOME.TEST").unwrap(), "ann");
        assert_eq!(map("DEFAULT", "kafka/host@HOME.TEST").unwrap(), "kafka");
        assert!(map("DEFAULT", "ann@OTHER.TEST").unwrap_err().to_string().contains("matches no rule"));
    }

    #[test]
    fn first_applicable_rule_gives_the_name() {
        let rules = r"RULE:[1:$1@$0](.*@AD\.TEST)s/@.*///L, RULE:[2:$1.$2](app\..*)s/\./_/g/U,
                      RULE:[2:$2-$1]s/-/+/, RULE:[1:$1]L";
        assert_eq!(map(rules, "Ann@AD.TEST").unwrap(), "ann");
        assert_eq!(map(rules, "app/a.b@X").unwrap(), "APP_A_B");
        assert_eq!(map(rules, "db/a-b@X").unwrap(), "a+b-db");
        assert_eq!(map(rules, "Bob@X").unwrap(), "bob");
    }

    #[test]
    fn malformed_principals_and_results_are_rejected() {
        for principal in ["ann", "a/b/c@HOME.TEST", "a@b@HOME.TEST", r"admin\/x@HOME.TEST"] {
            assert!(map("DEFAULT", principal).is_err(), "{principal}");
        }
        for rules in ["RULE:[1:$1@$0],DEFAULT", "RULE:[1:$2]", "RULE:[1:$]"] {
            assert!(map(rules, "ann@HOME.TEST").is_err(), "{rules}");
        }
    }

    #[test]
    fn invalid_rules_are_rejected() {
        for rules in
            ["default", "RULE:[x:$1]", "RULE:[1:$1", "RULE:[1:$1](a", "RULE:[1:$1]s/a/b", "RULE:[1:$1]/X"]
        {
            assert!(KerberosNameMapper::parse(rules).is_err(), "{rules}");
        }
    }
}
