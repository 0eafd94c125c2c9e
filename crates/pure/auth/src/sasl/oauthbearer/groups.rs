//! The groups of a signed token. A login has all of them or fails, because a missing group could drop a denial.

use serde_json::Value;

use super::InvalidToken;
use super::claim_path::ClaimPath;
use super::jwt::Members;

/// The most groups of a token.
pub const GROUPS_MAX: usize = 256;
/// The most bytes of a group's name in a token, and of the prefix.
pub const GROUP_BYTES_MAX: usize = 256;

/// The `sasl.oauthbearer.groups.*` configs.
#[derive(Clone, Debug)]
pub struct GroupsClaim {
    pub path: ClaimPath,
    pub prefix: String,
}

impl PartialEq for GroupsClaim {
    fn eq(&self, other: &Self) -> bool {
        (&self.path.names, &self.prefix) == (&other.path.names, &other.prefix)
    }
}

impl GroupsClaim {
    /// Returns the groups with their prefix, in the token's order.
    pub(super) fn read(&self, claims: &Members) -> Result<Vec<String>, InvalidToken> {
        let invalid = |problem: &str| InvalidToken::new(format!("the token's claim {} {problem}", self.path));
        let wrong_type = || invalid("must be a string or an array of strings, because it names the groups");
        let outermost = self.path.names[0].as_str();
        if claims.get("_claim_names").is_some_and(|names| names.get(outermost).is_some()) {
            return Err(invalid(
                "is replaced by an entry in _claim_names, as Entra ID does above 200 groups; make the provider send \
                 only the groups that are assigned to this application",
            ));
        }
        let values = match self.path.find(claims).map_err(|_| wrong_type())? {
            None if outermost == "groups" && claims.get("hasgroups").is_some_and(|it| *it != false) => {
                return Err(invalid("is replaced by hasgroups, as Entra ID does if the groups do not fit"));
            }
            None => &[],
            Some(Value::Array(values)) => &values[..],
            Some(value) => std::slice::from_ref(value),
        };
        if values.len() > GROUPS_MAX {
            return Err(invalid(&format!("has {} groups, and the limit is {GROUPS_MAX}", values.len())));
        }
        let group = |value: &Value| match value.as_str().ok_or_else(wrong_type)? {
            name if name.len() > GROUP_BYTES_MAX => Err(invalid(&format!(
                "has a group of {} bytes, and the limit is {GROUP_BYTES_MAX}",
                name.len()
            ))),
            name => Ok(format!("{}{name}", self.prefix)),
        };
        values.iter().map(group).collect()
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn read(path: &str, claims: Value) -> Result<Vec<String>, String> {
        let claim = GroupsClaim { path: ClaimPath::parse(path).unwrap(), prefix: "idp/".into() };
        claim.read(&Members::of(claims)).map_err(|invalid| invalid.cause)
    }

    #[test]
    fn claim_is_an_array_or_one_unsplit_string_or_missing() {
        assert_eq!(read("groups", json!({"groups": ["b", " A"]})).unwrap(), ["idp/b", "idp/ A"]);
        assert_eq!(read("['a'].['b']", json!({"a": {"b": "x,y z"}})).unwrap(), ["idp/x,y z"]);
        assert_eq!(read("['a'].['b']", json!({"_claim_names": {"groups": "src1"}})), Ok(Vec::new()));
        assert_eq!(read("groups", json!({"groups": vec!["x".repeat(256); 256]})).unwrap().len(), 256);
    }

    #[test]
    fn groups_that_cannot_all_be_read_fail_the_login() {
        for (claims, cause) in [
            (json!({"groups": 7}), "must be a string or an array"),
            (json!({"groups": null}), "must be a string or an array"),
            (json!({"groups": ["a", ["b"]]}), "must be a string or an array"),
            (json!({"groups": vec!["x"; 257]}), "has 257 groups"),
            (json!({"groups": "é".repeat(129)}), "a group of 258 bytes"),
            (json!({"_claim_names": {"groups": "src1"}}), "_claim_names"),
            (json!({"groups": ["a"], "_claim_names": {"groups": "src1"}}), "_claim_names"),
            (json!({"hasgroups": true}), "hasgroups"),
        ] {
            let error = read("groups", claims).unwrap_err();
            assert!(error.contains(cause), "{error}");
        }
        assert!(read("['a'].['b']", json!({"a": [{"b": "x"}]})).is_err());
    }
}
