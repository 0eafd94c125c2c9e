//! Prints results as an aligned table with totals, or as JSON.
//!
//! The column names are also the JSON field names, so they must stay stable.

use std::io::{self, Write};

use anyhow::Result;
use comfy_table::{CellAlignment, presets};
use serde_json::{Map, Value};

/// The output format.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum Format {
    Table,
    Json,
}

/// Rows with named columns.
pub struct Table {
    columns: &'static [&'static str],
    rows: Vec<Vec<Value>>,
    totals: Option<Vec<Value>>,
}

impl Table {
    pub fn new(columns: &'static [&'static str]) -> Self {
        Self { columns, rows: Vec::new(), totals: None }
    }

    /// Adds a row with one value per column.
    pub fn row<const N: usize>(&mut self, values: [Value; N]) {
        self.push(values.into());
    }

    /// Adds a row like [`Self::row`], to a table whose columns are chosen at run time.
    pub fn push(&mut self, values: Vec<Value>) {
        let columns = self.columns;
        assert_eq!(values.len(), columns.len(), "a row needs one value for each of the columns {columns:?}");
        self.rows.push(values);
    }

    /// Adds a line with the sums of these columns. It appears only in table output, and only below several rows.
    pub fn total(&mut self, summed: &[&str]) {
        let sum = |at: usize| -> Value {
            let numbers = self.rows.iter().filter_map(|row| row[at].as_i64());
            numbers.fold(0i64, i64::saturating_add).into()
        };
        let totals =
            self.columns.iter().enumerate().map(|(at, column)| match (at, summed.contains(column)) {
                (_, true) => sum(at),
                (0, _) => "total".into(),
                _ => "".into(),
            });
        self.totals = (self.rows.len() > 1).then(|| totals.collect());
    }

    pub fn is_empty(&self) -> bool {
        self.rows.is_empty()
    }

    /// Returns the rows as an array of objects.
    pub fn to_json(&self) -> Value {
        let object = |row: &Vec<Value>| {
            let fields = self.columns.iter().map(|column| column.to_string()).zip(row.iter().cloned());
            Value::Object(fields.collect::<Map<_, _>>())
        };
        self.rows.iter().map(object).collect()
    }

    /// Prints the table in the given format.
    pub fn print(&self, format: Format) -> Result<()> {
        match format {
            Format::Table => self.write(&mut io::stdout().lock(), ""),
            Format::Json => print_json(&self.to_json()),
        }
    }

    /// Writes the table with numbers aligned right, everything else aligned left, and no trailing spaces.
    pub fn write(&self, out: &mut impl Write, indent: &str) -> Result<()> {
        let header = self.columns.iter().map(|column| column.replace('_', " ").to_uppercase()).collect();
        let rows = self.rows.iter().chain(&self.totals);
        let texts: Vec<Vec<String>> =
            std::iter::once(header).chain(rows.map(|row| row.iter().map(text).collect())).collect();
        let is_number = |at: usize| {
            self.rows.iter().any(|row| row[at].is_number())
                && self.rows.iter().all(|row| row[at].is_number() || row[at].is_null())
        };
        // comfy-table would wrap a wider cell, but programs expect one line per row.
        let lines: Vec<String> = if texts.iter().flatten().any(|text| text.len() > 65_000) {
            texts.iter().map(|row| row.join("  ")).collect()
        } else {
            let mut table = comfy_table::Table::new();
            table.load_style(presets::NOTHING).add_rows(texts);
            for (at, column) in table.column_iter_mut().enumerate() {
                column.set_padding((0, 2));
                column.set_cell_alignment(if is_number(at) {
                    CellAlignment::Right
                } else {
                    CellAlignment::Left
                });
            }
            table.lines().collect()
        };
        for line in lines {
            writeln!(out, "{indent}{}", line.trim_end())?;
        }
        Ok(())
    }
}

/// Prints a JSON value over several lines.
pub fn print_json(value: &Value) -> Result<()> {
    let mut out = io::stdout().lock();
    serde_json::to_writer_pretty(&mut out, value)?;
    writeln!(out)?;
    Ok(())
}

fn text(value: &Value) -> String {
    match value {
        Value::Null => "-".into(),
        Value::Bool(true) => "yes".into(),
        Value::Bool(false) => "no".into(),
        Value::String(text) => text.clone(),
        Value::Array(values) if values.is_empty() => "-".into(),
        Value::Array(values) => values.iter().map(text).collect::<Vec<_>>().join(","),
        value => value.to_string(),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn lines(table: &Table) -> String {
        let mut out = Vec::new();
        table.write(&mut out, "").unwrap();
        String::from_utf8(out).unwrap()
    }

    #[test]
    fn table_output_is_aligned_and_has_totals() {
        let mut table = Table::new(&["topic", "log_end_offset", "replicas", "rack"]);
        table.row([json!("orders"), json!(5), json!([1, 2]), json!(null)]);
        table.total(&["log_end_offset"]);
        assert_eq!(
            lines(&table),
            "TOPIC   LOG END OFFSET  REPLICAS  RACK\norders               5  1,2       -\n"
        );
        table.row([json!("größe"), json!(null), json!([]), json!("a")]);
        table.total(&["log_end_offset"]);
        let expected = [
            "TOPIC   LOG END OFFSET  REPLICAS  RACK",
            "orders               5  1,2       -",
            "größe                -  -         a",
            "total                5",
            "",
        ];
        assert_eq!(lines(&table), expected.join("\n"));
    }

    #[test]
    fn very_wide_cell_stays_on_its_line() {
        for width in [60_000, 70_000] {
            let mut table = Table::new(&["value", "count"]);
            table.row([json!("x".repeat(width)), json!(12345)]);
            assert_eq!(lines(&table).lines().skip(1).collect::<Vec<_>>(), ["x".repeat(width) + "  12345"]);
        }
    }

    #[test]
    fn json_output_has_one_field_per_column_and_no_totals() {
        let mut table = Table::new(&["topic", "offset"]);
        assert_eq!(table.to_json(), json!([]));
        table.row([json!("orders"), json!(5)]);
        table.total(&["offset"]);
        assert_eq!(table.to_json(), json!([{"topic": "orders", "offset": 5}]));
    }
}
