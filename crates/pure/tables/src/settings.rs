//! The table properties with which users control its writers.

use serde_json::Value;

const METRICS: &str = "write.metadata.metrics.";
/// The longest bound that a manifest gets.
pub const BOUND_BYTES_MAX: usize = 32;
/// The properties after `write.` that concern only other operations, or the catalog.
const IRRELEVANT: [&str; 8] = [
    "delete.",
    "update.",
    "merge.",
    "spark.",
    "wap.",
    "distribution-mode",
    "metadata.delete-",
    "metadata.previous-",
];

/// What a manifest may say about a column.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Metrics {
    /// Nothing.
    None,
    /// The numbers of values and nulls.
    Counts,
    /// Also bounds. Those of strings and binary data may have this many bytes.
    Bounds(usize),
}

impl Metrics {
    /// Returns the metrics mode of the column with this full name. A mode that cannot be parsed counts as `none`, so
    /// that no value of the column appears in a manifest.
    pub(crate) fn of(properties: &Value, column: &str) -> Self {
        let mode =
            |key: &str| properties[format!("{METRICS}{key}")].as_str().map(|it| it.trim().to_lowercase());
        match mode(&format!("column.{column}")).or_else(|| mode("default")).as_deref() {
            None | Some("full") => Self::Bounds(BOUND_BYTES_MAX),
            Some("counts") => Self::Counts,
            Some(other) => {
                let length =
                    other.strip_prefix("truncate(").and_then(|it| it.strip_suffix(')')?.parse().ok());
                length.map_or(Self::None, |it: usize| Self::Bounds(it.min(BOUND_BYTES_MAX)))
            }
        }
    }
}

/// Returns the settings of a table that this writer does not follow.
pub(crate) fn ignored(table: &Value) -> Vec<String> {
    let is_followed = |key: &str, value: &Value| match key {
        "parquet.compression-codec" => value == "zstd",
        "format.default" => value == "parquet",
        "metadata.metrics.default" => true,
        _ => key.starts_with("metadata.metrics.column.") || IRRELEVANT.iter().any(|it| key.starts_with(it)),
    };
    let properties = table["properties"].as_object().into_iter().flatten();
    let ignored = properties.filter(|(name, value)| {
        name.strip_prefix("write.").map_or(name.starts_with("encryption."), |key| !is_followed(key, value))
    });
    let is_sorted = table["default-sort-order-id"].as_i64().is_some_and(|it| it != 0);
    ignored.map(|it| it.0.clone()).chain(is_sorted.then(|| "the sort order".to_owned())).collect()
}
