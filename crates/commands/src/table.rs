//! Prints results as an aligned table with totals, or as JSON.
//!
//! The column names are also the JSON field names, so they must stay stable. Only a terminal gets colours, wrapped
//! cells, and units for the columns of `bytes` and `ms`. Programs get one line per row and plain numbers.

mod fit;

use std::collections::BTreeMap;
use std::io::{self, IsTerminal, Write};

use anyhow::Result;
use comfy_table::{CellAlignment, presets};
use console::{Style, Term};
use ottla_admin::units;
use serde_json::{Map, Value};

use crate::escape;

/// The output format.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum Format {
    Table,
    Json,
}

impl Format {
    /// Returns whether the output is a table on a terminal.
    pub fn is_for_person(self) -> bool {
        self == Self::Table && io::stdout().is_terminal()
    }

    /// Returns the value of a config. On a terminal, a size or a period is followed by its readable form.
    pub fn config_value(self, name: &str, value: &str) -> String {
        match units::config(name, value) {
            readable if !readable.is_empty() && self.is_for_person() => format!("{value} ({readable})"),
            _ => value.to_owned(),
        }
    }
}

/// How much attention a row needs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Severity {
    /// Yellow: a lag, or less redundancy than configured.
    Warning,
    /// Red: something is offline.
    Error,
}

/// Rows with named columns.
pub struct Table {
    columns: Vec<&'static str>,
    rows: Vec<Vec<Value>>,
    totals: Option<Vec<Value>>,
    /// The rows that stand out, by index.
    marks: BTreeMap<usize, Severity>,
}

impl Table {
    pub fn new(columns: &'static [&'static str]) -> Self {
        Self { columns: columns.to_vec(), rows: Vec::new(), totals: None, marks: BTreeMap::new() }
    }

    /// Adds a row with one value per column.
    pub fn row<const N: usize>(&mut self, values: [Value; N]) {
        self.push(values.into());
    }

    /// Adds a row like [`Self::row`], to a table whose columns are chosen at run time.
    pub fn push(&mut self, values: Vec<Value>) {
        let columns = &self.columns;
        assert_eq!(values.len(), columns.len(), "a row needs one value for each of the columns {columns:?}");
        self.rows.push(values);
    }

    /// Colours the last row on a terminal if `condition` holds. The highest severity of a row applies.
    pub fn mark_if(&mut self, condition: bool, severity: Severity) {
        if condition && let Some(last) = self.rows.len().checked_sub(1) {
            self.marks.entry(last).and_modify(|known| *known = severity.max(*known)).or_insert(severity);
        }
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

    /// Returns the table without these columns.
    pub fn without(mut self, columns: &[&str]) -> Self {
        for at in (0..self.columns.len()).rev() {
            if columns.contains(&self.columns[at]) {
                self.columns.remove(at);
                self.rows.iter_mut().chain(&mut self.totals).for_each(|row| drop(row.remove(at)));
            }
        }
        self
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

    /// Prints like [`Self::print`], and says why if there are no rows.
    pub fn print_or(&self, format: Format, reason: &str) -> Result<()> {
        self.print(format)?;
        if self.is_empty() {
            note!("{reason}");
        }
        Ok(())
    }

    /// Writes the table with numbers aligned right, everything else aligned left, and no trailing spaces.
    pub fn write(&self, out: &mut (impl Write + IsTerminal), indent: &str) -> Result<()> {
        let width = out.is_terminal().then(|| {
            let size = Term::stdout().size_checked().or_else(|| Term::stderr().size_checked());
            size.map_or(usize::MAX, |(_, columns)| usize::from(columns).saturating_sub(indent.len()))
        });
        self.lines(width).iter().try_for_each(|line| Ok(writeln!(out, "{indent}{line}")?))
    }

    /// Returns the lines for a terminal of this width, or else for a program.
    pub fn lines(&self, terminal: Option<usize>) -> Vec<String> {
        let header = self.columns.iter().map(|column| column.replace('_', " ").to_uppercase()).collect();
        let cell = |(column, value): (&&str, &Value)| match terminal {
            Some(_) => readable(column, value),
            None => text(value),
        };
        let rows = self.rows.iter().chain(&self.totals);
        let rows = rows.map(|row| self.columns.iter().zip(row).map(cell).collect());
        let texts: Vec<Vec<String>> = std::iter::once(header).chain(rows).collect();
        let is_number = |at: usize| {
            self.rows.iter().any(|row| row[at].is_number())
                && self.rows.iter().all(|row| row[at].is_number() || row[at].is_null())
        };
        let is_number: Vec<_> = (0..self.columns.len()).map(is_number).collect();
        let Some(width) = terminal else { return aligned(&texts, &is_number) };
        let fitted = match self.rows.len() {
            _ if fit::fits(&texts, width) => Some(texts.clone()),
            1 => None,
            _ => fit::wrapped(&texts, &is_number, width),
        };
        let Some(fitted) = fitted else {
            let block = |(at, row): (usize, &Vec<String>)| {
                let lines = aligned(&fit::turned(&texts[0], row), &[false; 2]);
                lines.iter().map(|line| self.style(at).apply_to(line).to_string()).collect::<Vec<_>>()
            };
            let blocks: Vec<_> = texts.iter().enumerate().skip(1).map(block).collect();
            return blocks.join(&String::new());
        };
        let height = |row: &Vec<String>| row.iter().map(|cell| cell.split('\n').count()).max().unwrap_or(1);
        let rows = fitted.iter().enumerate().flat_map(|(at, row)| std::iter::repeat_n(at, height(row)));
        let lines = aligned(&fitted, &is_number).into_iter().zip(rows);
        lines.map(|(line, at)| self.style(at).apply_to(line).to_string()).collect()
    }

    /// Returns the style of a row, where the header is row 0.
    fn style(&self, row: usize) -> Style {
        match row.checked_sub(1).map(|at| self.marks.get(&at)) {
            None => Style::new().bold(),
            Some(Some(Severity::Error)) => Style::new().red(),
            Some(Some(Severity::Warning)) => Style::new().yellow(),
            Some(None) => Style::new(),
        }
    }
}

fn aligned(rows: &[Vec<String>], is_number: &[bool]) -> Vec<String> {
    // comfy-table would wrap a wider line of a cell, but programs expect one line per row.
    if rows.iter().flatten().flat_map(|text| text.lines()).any(|line| line.len() > 65_000) {
        return rows.iter().map(|row| row.join("  ").trim_end().to_owned()).collect();
    }
    let mut table = comfy_table::Table::new();
    table.load_style(presets::NOTHING).add_rows(rows.to_vec());
    for (column, is_number) in table.column_iter_mut().zip(is_number) {
        column.set_padding((0, fit::GAP as u16));
        column.set_cell_alignment(if *is_number { CellAlignment::Right } else { CellAlignment::Left });
    }
    table.lines().map(|line| line.trim_end().to_owned()).collect()
}

/// Formats a cell for a terminal.
fn readable(column: &str, value: &Value) -> String {
    match value.as_i64() {
        Some(bytes @ 0..) if column.split('_').any(|word| word == "bytes") => units::bytes(bytes as f64),
        Some(ms @ 0..) if column.ends_with("_ms") => units::period(ms),
        _ => text(value),
    }
}

/// Prints a JSON value over several lines.
pub fn print_json(value: &Value) -> Result<()> {
    let mut out = escape::stdout();
    serde_json::to_writer_pretty(&mut out, value)?;
    writeln!(out)?;
    Ok(())
}

/// Formats a cell as part of one line.
fn text(value: &Value) -> String {
    match value {
        Value::Null => "-".into(),
        Value::Bool(true) => "yes".into(),
        Value::Bool(false) => "no".into(),
        Value::String(text) => escape::line(text).into_owned(),
        Value::Array(values) if values.is_empty() => "-".into(),
        Value::Array(values) => values.iter().map(text).collect::<Vec<_>>().join(","),
        value => escape::lines(&value.to_string()).into_owned(),
    }
}
