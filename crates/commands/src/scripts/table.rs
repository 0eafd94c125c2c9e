//! The table layout of Apache Kafka's tools: cells are padded to a minimum width, as by Java's `printf`.

use crate::escape;

/// Joins cells with one space, padding each to its width.
pub fn line<S: AsRef<str>>(cells: &[S], widths: &[usize]) -> String {
    let mut text = String::new();
    for (at, cell) in cells.iter().enumerate() {
        let (cell, width) = (escape::name(cell.as_ref()), widths.get(at).copied().unwrap_or(0));
        if at > 0 {
            text.push(' ');
        }
        text.push_str(&cell);
        text.extend(std::iter::repeat_n(' ', width.saturating_sub(cell.chars().count())));
    }
    text
}

/// Pads each cell to the widest of its column, and ends it with a tab.
pub fn tabbed<const N: usize>(rows: &[[String; N]]) -> Vec<String> {
    let widths: Vec<_> = (0..N).map(|at| width(0, rows.iter().map(|row| row[at].as_str()))).collect();
    let filled = |row: &[String; N]| {
        row.iter().zip(&widths).map(|(cell, width)| format!("{:width$}\t", escape::name(cell))).collect()
    };
    rows.iter().map(filled).collect()
}

/// Returns the width of the widest text, and at least `least`.
pub fn width<'a>(least: usize, texts: impl Iterator<Item = &'a str>) -> usize {
    texts.map(|text| text.chars().count()).max().unwrap_or(0).max(least)
}

/// Joins values with commas.
pub fn joined<T: ToString>(values: &[T]) -> String {
    values.iter().map(T::to_string).collect::<Vec<_>>().join(",")
}
