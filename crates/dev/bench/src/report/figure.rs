//! One measured figure with each subject's value, its target, and its JSON form.

use std::collections::BTreeMap;

use anyhow::{Context, Result};
use serde::{Deserialize, Serialize};
use serde_json::{Value as Json, json};

use crate::warm_up::WARM_SHARE;

/// The suffix of the figure that is measured at a rate that Apache Kafka holds.
pub const PACED_P99: &str = "paced p99";
/// Follows a value of a JVM that was not warm.
pub const COLD_MARK: &str = "*";
pub const COLD_NOTE: &str = "The JVM's compiler threads took 5% or more of its CPU time.";

pub const OTTLA: &str = "ottla";
/// Each subject's key in JSON, and its name in tables and charts.
pub const COLUMNS: [(&str, &str); 7] = [
    (OTTLA, "Ottla"),
    ("baseline", "Baseline"),
    ("kafka", "Kafka"),
    ("limit", "Limit"),
    ("peer", "Peer"),
    ("librdkafka", "librdkafka"),
    ("java", "Java"),
];

/// A bound on Ottla's value, or on its ratio to another subject's. It is an upper bound unless it says otherwise.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Target {
    None,
    Value(f64),
    OfKafka(f64),
    OfLimit(f64),
    OfBaseline(f64),
    OfLibrdkafka(f64),
    /// Relative to the lower value of librdkafka and Java.
    OfBetterClient(f64),
    AtLeast(f64),
    AtLeastOfKafka(f64),
    /// Relative to the higher value of librdkafka and Java.
    AtLeastOfBetterClient(f64),
}

impl Target {
    fn is_lower_bound(self) -> bool {
        matches!(self, Self::AtLeast(_) | Self::AtLeastOfKafka(_) | Self::AtLeastOfBetterClient(_))
    }
}

#[derive(Clone)]
pub struct Figure {
    pub cell: String,
    pub name: String,
    pub unit: String,
    pub target: Target,
    /// By the keys of [`COLUMNS`].
    pub values: BTreeMap<&'static str, Value>,
}

/// One subject's value of a figure.
#[derive(Clone, Default)]
pub struct Value {
    pub number: f64,
    /// The share of the subject's CPU time that a JVM's compiler threads took.
    pub compiler_share: f64,
    /// The value in each second of the run. Most figures have none.
    pub timeline: Vec<f64>,
}

impl From<f64> for Value {
    fn from(number: f64) -> Self {
        Self { number, ..Self::default() }
    }
}

impl Value {
    pub fn is_cold(&self) -> bool {
        self.compiler_share >= WARM_SHARE
    }
}

/// A figure compared with its target.
pub struct Verdict {
    /// The target in words.
    pub target: String,
    /// Ottla's value by that of the subject which the target names.
    pub ratio: Option<f64>,
    /// The factor by which Ottla would have to improve, so the target is met up to 1. `None` if a value is missing.
    pub distance: Option<f64>,
}

impl Figure {
    pub fn value(&self, column: &str) -> Option<f64> {
        self.values.get(column).map(|value| value.number)
    }

    /// Formats a subject's value, with its mark.
    pub fn shown(&self, column: &str) -> String {
        let is_cold = self.values.get(column).is_some_and(Value::is_cold);
        number(self.value(column)) + if is_cold { COLD_MARK } else { "" }
    }

    pub fn has_cold_value(&self) -> bool {
        self.values.values().any(Value::is_cold)
    }

    /// Sets a subject's value, unless it has a better one. Lower is better, except for rates and lower bounds.
    pub fn keep_best(&mut self, column: &'static str, value: Value) {
        let is_higher_better = self.unit.ends_with("/s") || self.target.is_lower_bound();
        if self.value(column).is_none_or(|best| (value.number > best) == is_higher_better) {
            self.values.insert(column, value);
        }
    }

    /// Returns Ottla's value divided by that of another subject.
    pub fn ratio(&self, column: &str) -> Option<f64> {
        Some(self.value(OTTLA)? / self.value(column).filter(|value| *value > 0.0)?)
    }

    /// Returns the name without the cell's. The figure that is named after its cell is the CPU time.
    pub fn short_name(&self) -> &str {
        match self.name.strip_prefix(&self.cell) {
            Some("") => "cpu",
            rest => rest.and_then(|rest| rest.strip_prefix(' ')).unwrap_or(&self.name),
        }
    }

    pub fn is_of_clients(&self) -> bool {
        self.values.contains_key("java")
    }

    /// Returns `None` if the figure has no target.
    pub fn verdict(&self) -> Option<Verdict> {
        let clients = self.ratio("librdkafka").zip(self.ratio("java"));
        let (bound, reference, ratio) = match self.target {
            Target::None => return None,
            Target::Value(bound) | Target::AtLeast(bound) => (bound, "", None),
            Target::OfKafka(bound) | Target::AtLeastOfKafka(bound) => {
                (bound, " of Kafka", self.ratio("kafka"))
            }
            Target::OfLimit(bound) => (bound, " of the limit", self.ratio("limit")),
            Target::OfBaseline(bound) => (bound, " of the baseline", self.ratio("baseline")),
            Target::OfLibrdkafka(bound) => (bound, " of librdkafka", self.ratio("librdkafka")),
            Target::OfBetterClient(bound) => (bound, " of the better client", clients.map(|(a, b)| a.max(b))),
            Target::AtLeastOfBetterClient(bound) => {
                (bound, " of the better client", clients.map(|(a, b)| a.min(b)))
            }
        };
        let compared = if reference.is_empty() { self.value(OTTLA) } else { ratio };
        let (relation, distance) = if self.target.is_lower_bound() {
            ("at least", compared.map(|compared| bound / compared))
        } else {
            ("at most", compared.map(|compared| compared / bound))
        };
        Some(Verdict { target: format!("{relation} {bound}{reference}"), ratio, distance })
    }

    pub fn to_json(&self) -> Json {
        let mut row = json!({
            "cell": self.cell,
            "figure": self.name,
            "unit": self.unit,
            "target": self.target,
            "ottla": self.value(OTTLA),
        });
        let others: &[&str] = if self.is_of_clients() {
            &["librdkafka", "java"]
        } else {
            &["baseline", "kafka", "limit", "peer"]
        };
        for column in others {
            row[column] = json!(self.value(column));
            row[format!("ottla_by_{column}")] = json!(self.ratio(column));
        }
        for (column, value) in &self.values {
            if value.compiler_share > 0.0 {
                row[format!("{column}_compiler_share")] = json!(value.compiler_share);
            }
            if !value.timeline.is_empty() {
                row[format!("{column}_timeline")] = json!(value.timeline);
            }
        }
        row
    }

    /// Parses a row of [`Self::to_json`]. The cell and the target are optional.
    pub fn from_json(row: &Json) -> Result<Self> {
        let text = |key| row[key].as_str().map(str::to_owned);
        let name = text("figure").with_context(|| format!("a row has no figure: {row}"))?;
        let value = |(column, _): (&'static str, _)| {
            let value = Value {
                number: row[column].as_f64()?,
                compiler_share: row[format!("{column}_compiler_share")].as_f64().unwrap_or(0.0),
                timeline: Vec::deserialize(&row[format!("{column}_timeline")]).unwrap_or_default(),
            };
            Some((column, value))
        };
        Ok(Self {
            cell: text("cell").unwrap_or_else(|| name.split(' ').next().unwrap_or_default().to_owned()),
            unit: text("unit").unwrap_or_default(),
            target: Option::deserialize(&row["target"])?.unwrap_or(Target::None),
            values: COLUMNS.into_iter().filter_map(value).collect(),
            name,
        })
    }
}

/// Returns the columns in which at least one of the figures has a value.
pub fn columns_of(figures: &[&Figure]) -> Vec<(&'static str, &'static str)> {
    COLUMNS.into_iter().filter(|(key, _)| figures.iter().any(|figure| figure.value(key).is_some())).collect()
}

/// Formats a value with at least three digits, or a missing one as a dash.
pub fn number(value: Option<f64>) -> String {
    match value {
        None => "-".to_owned(),
        Some(value) if value < 1.0 => format!("{value:.3}"),
        Some(value) if value < 10.0 => format!("{value:.2}"),
        Some(value) if value < 100.0 => format!("{value:.1}"),
        Some(value) => {
            let mut digits = format!("{value:.0}");
            for at in (1..digits.len().saturating_sub(2)).rev().step_by(3) {
                digits.insert(at, ',');
            }
            digits
        }
    }
}
