//! A comparison of a JSON field with a constant, such as `total>=5`.

use std::cmp::Ordering::{self, Equal, Greater, Less};
use std::str::FromStr;

use super::document::{Document, Path};
use super::number;

/// Each operator, after those that begin with it, and the orders that satisfy it.
const OPERATORS: [(&str, &[Ordering]); 6] = [
    ("!=", &[Less, Greater]),
    ("<=", &[Less, Equal]),
    (">=", &[Greater, Equal]),
    ("=", &[Equal]),
    ("<", &[Less]),
    (">", &[Greater]),
];

const EXPECTED: &str =
    "expected a field, one of = != < <= > >=, and a value, such as status=FAILED or total>=5";

/// A condition, written as a path, an operator and a value. Spaces around them are ignored. A value in double quotes
/// is a JSON string.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Condition {
    path: Path,
    accepted: &'static [Ordering],
    operand: String,
    is_quoted: bool,
}

impl Condition {
    /// Returns whether the field exists and compares as required: as a number if both sides are numbers, and else as
    /// text, by code points.
    pub fn holds(&self, document: &Document<'_>) -> bool {
        document.get(&self.path).is_some_and(|field| {
            let number = field.number().filter(|_| !self.is_quoted);
            let order = number.and_then(|number| number::compare(number, &self.operand));
            self.accepted.contains(&order.unwrap_or_else(|| (*field.text()).cmp(&self.operand)))
        })
    }
}

impl FromStr for Condition {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let (path, rest) = text.split_at(text.find(['=', '!', '<', '>']).ok_or(EXPECTED)?);
        let (operator, accepted) =
            OPERATORS.into_iter().find(|(it, _)| rest.starts_with(it)).ok_or(EXPECTED)?;
        let operand = rest[operator.len()..].trim();
        // These are mistyped operators far more often than values.
        if operand.starts_with(['=', '<', '>']) {
            return Err(format!(
                "{EXPECTED}; put a value that starts with {} in double quotes",
                &operand[..1]
            ));
        }
        if operand.is_empty() && operator.starts_with(['<', '>']) {
            return Err(EXPECTED.into());
        }
        let quoted = Some(operand).filter(|it| it.starts_with('"')).map(serde_json::from_str::<String>);
        let quoted = quoted.transpose().map_err(|_| "a value in double quotes must be a JSON string")?;
        let is_quoted = quoted.is_some();
        Ok(Self {
            path: path.parse()?,
            accepted,
            operand: quoted.unwrap_or_else(|| operand.into()),
            is_quoted,
        })
    }
}
