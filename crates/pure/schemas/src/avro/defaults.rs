//! Checks the default values of fields, as leniently as Avro for Java: any branch of a union may match, and any string
//! passes for an enum, bytes or a fixed type.

use ottla_budget::Budget;
use serde_json::Value;

use super::model::{Kind, TypeId, Types};
use super::wire;
use crate::format::SchemaError;

/// The values and fields that the check may visit per byte of text. Only unions of records make it visit one twice.
const STEPS_PER_BYTE: usize = 16;

/// Returns a default as Avro for Java stores it, which converts a string for a `float` or `double` to a number.
pub fn canonical(kind: &Kind, default: &Value) -> Value {
    let number = default.as_str().filter(|_| matches!(kind, Kind::Float | Kind::Double)).and_then(|text| {
        let text = text.trim();
        let digits = text.strip_suffix(['f', 'F', 'd', 'D']).unwrap_or(text);
        wire::non_finite(text).or_else(|| digits.parse().ok().filter(|it: &f64| it.is_finite()))
    });
    number.map_or_else(|| default.clone(), wire::double_to_json)
}

/// Checks the defaults of all records that are not imported. `text_bytes` is the size of their text.
pub fn check(types: &Types, text_bytes: usize, budget: &Budget) -> Result<(), SchemaError> {
    let mut checker = Checker { types, budget, steps: (text_bytes + 4096) * STEPS_PER_BYTE };
    for node in types.nodes.iter().filter(|it| it.named.as_ref().is_some_and(|it| !it.is_imported)) {
        let Kind::Record(record) = &node.kind else { continue };
        for field in &record.fields {
            let Some(default) = &field.default else { continue };
            let is_non_finite = matches!(types[field.id].kind, Kind::Float | Kind::Double)
                && default.as_str().and_then(wire::non_finite).is_some();
            if is_non_finite || checker.fits(field.id, default) {
                continue;
            }
            let _temporary = budget.scope();
            budget.allocate(4 * text_bytes)?;
            let reason = match checker.steps {
                0 => "is too complex to check".to_owned(),
                _ => format!("is not a valid {}", types[field.id].describe()),
            };
            let (name, owner, default) = (&field.name, node.label(), default.to_string());
            return Err(SchemaError(format!(
                "field '{name:.100}' of {owner:.200}: the default {default:.100} {reason}"
            )));
        }
    }
    Ok(())
}

struct Checker<'a> {
    types: &'a Types,
    budget: &'a Budget,
    /// The work that is left. At 0, no value fits.
    steps: usize,
}

impl Checker<'_> {
    fn spend(&mut self, steps: usize) -> bool {
        self.steps = self.steps.saturating_sub(steps);
        self.steps > 0 && self.budget.spend(steps as u64).is_ok()
    }

    fn fits(&mut self, id: TypeId, value: &Value) -> bool {
        let types = self.types;
        self.spend(1)
            && match (&types[id].kind, value) {
                (Kind::Null, Value::Null) | (Kind::Boolean, Value::Bool(_)) => true,
                (Kind::Int, _) => value.as_i64().is_some_and(|it| i32::try_from(it).is_ok()),
                (Kind::Long, _) => value.is_i64(),
                (Kind::Float | Kind::Double, Value::Number(_)) => true,
                (Kind::String | Kind::Bytes(_) | Kind::Enum(_) | Kind::Fixed(..), Value::String(_)) => true,
                (Kind::Array(item), Value::Array(items)) => items.iter().all(|it| self.fits(*item, it)),
                (Kind::Map(item), Value::Object(items)) => items.values().all(|it| self.fits(*item, it)),
                (Kind::Union(branches), _) => branches.iter().any(|branch| self.fits(*branch, value)),
                (Kind::Record(record), Value::Object(values)) => record.fields.iter().all(|field| {
                    self.spend(1 + field.name.len() / 32)
                        && values
                            .get(&field.name)
                            .map_or(field.default.is_some(), |it| self.fits(field.id, it))
                }),
                _ => false,
            }
    }
}
