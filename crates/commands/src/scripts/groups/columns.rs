//! The tables of `--describe`, and the cells that all group types have.

use std::collections::BTreeMap;

use ottla_client::Admin;
use ottla_client::admin::GroupDescription;
use ottla_client::model::TopicPartition;

use super::super::table;

/// A table that is built column by column. All columns must have the same number of cells.
#[derive(Default)]
pub struct Columns(Vec<Column>);

struct Column {
    /// The header, and then a cell for each row.
    cells: Vec<String>,
    width: usize,
    is_verbose: bool,
}

impl Columns {
    /// Adds a column whose cells are padded to `width`.
    pub fn fixed(self, header: &str, width: usize, cells: impl IntoIterator<Item: ToString>) -> Self {
        self.with(Column::new(header, width, cells))
    }

    /// Adds a column that is as wide as its widest cell, and at least `least`.
    pub fn fitted(self, header: &str, least: usize, cells: impl IntoIterator<Item: ToString>) -> Self {
        let column = Column::new(header, least, cells);
        self.with(Column {
            width: table::width(least, column.cells[1..].iter().map(String::as_str)),
            ..column
        })
    }

    /// Adds a column like [`Self::fixed`] that only `--verbose` shows.
    pub fn verbose(self, header: &str, width: usize, cells: impl IntoIterator<Item: ToString>) -> Self {
        self.with(Column { is_verbose: true, ..Column::new(header, width, cells) })
    }

    fn with(mut self, column: Column) -> Self {
        self.0.push(column);
        self
    }

    /// Returns whether there are no rows below the header.
    pub fn is_empty(&self) -> bool {
        self.0.first().is_none_or(|column| column.cells.len() == 1)
    }

    /// Returns the header and the rows, each with a line end.
    pub fn text(&self, verbose: bool) -> String {
        let shown = || self.0.iter().filter(|column| verbose || !column.is_verbose);
        let widths: Vec<_> = shown().map(|column| column.width).collect();
        let line = |row| table::line(&Vec::from_iter(shown().map(|column| column.cell(row))), &widths) + "\n";
        (0..self.0.first().map_or(0, |column| column.cells.len())).map(line).collect()
    }
}

impl Column {
    fn new(header: &str, width: usize, cells: impl IntoIterator<Item: ToString>) -> Self {
        let cells: &mut dyn Iterator<Item = String> = &mut cells.into_iter().map(|cell| cell.to_string());
        let cells = std::iter::once(header.to_owned()).chain(cells);
        Self { cells: cells.collect(), width, is_verbose: false }
    }

    fn cell(&self, row: usize) -> &str {
        &self.cells[row]
    }
}

/// Returns the value, or `-`.
pub fn or_dash(value: Option<impl ToString>) -> String {
    value.map_or_else(|| "-".to_owned(), |value| value.to_string())
}

/// Returns the coordinator as `host:port (id)`, with `gap` before the parenthesis.
pub fn coordinator(admin: &Admin, group: &GroupDescription, gap: &str) -> String {
    let metadata = admin.client().metadata();
    let address = metadata.broker(group.coordinator).map(|broker| format!("{}:{}", broker.host, broker.port));
    format!("{}{gap}({})", address.unwrap_or_default(), group.coordinator)
}

/// Returns partitions as `topic:0,1;other:2`.
pub fn assignment(partitions: &[TopicPartition]) -> String {
    let mut topics = BTreeMap::<&str, Vec<i32>>::new();
    for place in partitions {
        topics.entry(&place.topic).or_default().push(place.partition);
    }
    let topics = topics.into_iter().map(|(topic, mut numbers)| {
        numbers.sort_unstable();
        format!("{topic}:{}", table::joined(&numbers))
    });
    topics.collect::<Vec<_>>().join(";")
}
